# Draws the chart. chart.py defines `setup`, and the data of the panels: $defaults and $tuned.
set encoding utf8
set terminal svg size 1040, 600 font "Helvetica,Arial,sans-serif,14" background "white"
set datafile separator ";"
set datafile columnheaders

# Neither, ours and iroh-gossip's, as in the column of the winner.
array colours = [0x666666, 0x0072b2, 0xc45500]
bold(text) = "{/:Bold ".text."}"

set xrange [0:2.45]
set yrange [7.95:-0.55]
unset border
unset xtics
unset ytics
set style fill solid noborder
set errorbars 0
set key at screen 0.5, 0.905 center vertical maxrows 1 Left reverse samplen 1.5 width 2

set label 1 bold("Time until a write has reached all 20 nodes (shorter is better)") \
    at screen 0.5, 0.965 center font ",17"
set label 2 "QUIC, 50 ms round trips, no loss or rate limit. Warm: after every node has written once." \
    at screen 0.5, 0.06 center font ",12" textcolor "#555555"
set label 3 "Medians and ranges; each pair has its own scale. Measured with ".setup."." \
    at screen 0.5, 0.025 center noenhanced font ",12" textcolor "#555555"

array panels = ["$defaults", "$tuned"]
array titles = ["Both with default settings", "Fast network preset, and iroh-gossip tuned"]

set multiplot layout 1, 2 margins 0.17, 0.995, 0.10, 0.81 spacing 0.02
do for [panel = 1:2] {
    data = panels[panel]
    set label 4 bold(titles[panel]) at graph 0, 1.035 left font ",15"

    plot data using ($3 / 2):($1 - 0.19):($3 / 2):(0.17) \
             with boxxyerror linecolor rgb colours[2] title "chitchat (this library)", \
         data using ($7 / 2):($1 + 0.19):($7 / 2):(0.17) \
             with boxxyerror linecolor rgb colours[3] title "iroh-gossip 0.101", \
         for [side = 0:1] data using 3 + 4 * side:($1 - 0.19 + 0.38 * side):4 + 4 * side:5 + 4 * side \
             with xerrorbars pointtype -1 linecolor "#222222" notitle, \
         for [side = 0:1] data using 5 + 4 * side:($1 - 0.19 + 0.38 * side):(strcol(6 + 4 * side)) \
             with labels left offset 0.4, 0 font ",12" notitle, \
         data using (0):1:(panel == 1 ? strcol(2) : "") with labels right offset -1, 0 notitle, \
         data using (1.45):1:(bold(strcol(12))):(colours[$11 + 1]) \
             with labels left font ",13" textcolor rgb variable notitle

    unset key
    unset for [shared = 1:3] label shared
}
unset multiplot
