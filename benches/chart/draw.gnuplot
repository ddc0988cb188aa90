# Draws delays.csv. Run it in the root of the repository.
set terminal svg size 760, 360 font "Helvetica,Arial,sans-serif,14" background "white"
set output "docs/figures/delay-by-size.svg"
set datafile separator comma
data = "benches/chart/delays.csv"

set title "Propagation latency on warm paths: 20 nodes, 50 ms round trip (median and range of 3 runs)"
set logscale xy
set xrange [70:1500000]
set yrange [30:3000]
set xtics nomirror ("100 B" 100, "1 KB" 1e3, "8 KB" 8e3, "30 KB" 3e4, "100 KB" 1e5, "1 MB" 1e6)
set ytics nomirror ("30 ms" 30, "100 ms" 100, "300 ms" 300, "1 s" 1000, "3 s" 3000)
set xlabel "value size"
set border 3 linecolor "#666666"
set grid ytics linetype 1 linecolor "#e5e5e5"
set key top left Left reverse width -7 autotitle columnheader

set style data yerrorlines
set pointsize 0.6
# The series are shifted slightly, so that their ranges do not hide each other.
plot data using ($1 * 0.95):8:9:10 title columnheader(8) linewidth 2 pointtype 9 linecolor "#777777", \
     data using ($1 * 1.05):5:6:7 title columnheader(5) linewidth 2 pointtype 5 linecolor "#d55e00", \
     data using 1:2:3:4 title columnheader(2) linewidth 2.5 pointtype 7 linecolor "#0072b2"
