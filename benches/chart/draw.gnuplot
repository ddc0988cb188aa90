# Draws delays.csv. Run it in the root of the repository.
set terminal svg size 860, 400 font "Helvetica,Arial,sans-serif,14" background "white"
set output "docs/figures/delay-by-size.svg"
set datafile separator comma
set datafile columnheaders
data = "benches/chart/delays.csv"

set logscale xy
set xrange [70:1500000]
set yrange [45:4000]
set xtics nomirror ("100 B" 100, "1 KB" 1e3, "10 KB" 1e4, "100 KB" 1e5, "1 MB" 1e6)
set ytics nomirror ("100 ms" 100, "300 ms" 300, "1 s" 1000, "3 s" 3000)
set xlabel "value size"
set border 3 linecolor "#666666"
set grid ytics linetype 1 linecolor "#e5e5e5"
set key top left Left reverse invert samplen 2 width -7
set style data yerrorlines
set pointsize 0.6

set multiplot layout 1, 2 margins 0.08, 0.97, 0.16, 0.84 spacing 0.1 \
    title "Propagation latency: 20 nodes, 50 ms round trip (median and range of 5 runs)"
do for [is_warm = 0:1] {
    set title (is_warm ? "After every node has written once" : "The cluster's first write") offset 0, -0.5
    ours = 2 + 3 * is_warm
    iroh = ours + 6
    original = ours + 12

    # The series are shifted slightly, so that their ranges do not hide each other.
    plot data using ($1 * 0.92):original:original + 1:original + 2 title "Quickwit's chitchat 0.13.0" \
             linewidth 2 pointtype 9 linecolor "#777777", \
         data using ($1 * 1.08):iroh:iroh + 1:iroh + 2 title "iroh-gossip 0.101" \
             linewidth 2 pointtype 5 linecolor "#d55e00", \
         data using 1:ours:ours + 1:ours + 2 title "this library (QUIC)" \
             linewidth 2.5 pointtype 7 linecolor "#0072b2"
    unset key
}
unset multiplot
