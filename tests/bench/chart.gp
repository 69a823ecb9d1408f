# SPDX-License-Identifier: Apache-2.0
# The chart of the benchmark "cluster", as PNG on standard output. The file $DATA
# has one line per number of clients: that number, and then the writes per second,
# p50 and p99 in microseconds, first of TallyFS and then of etcd. $VERSIONS and
# $CAPTION go into the title.
data = system('echo "$DATA"')
set terminal pngcairo noenhanced size 1100,500 font 'sans,11'
set multiplot layout 1,2 title "Durable writes of 100 bytes on the leader of three nodes: " \
	. system('echo "$VERSIONS"') . "\n" . system('echo "$CAPTION"') font 'sans,11'
set linetype 1 linecolor '#0072b2' linewidth 2 pointtype 7
set linetype 2 linecolor '#d55e00' linewidth 2 pointtype 5
set border 3
set tics nomirror
set grid ytics linecolor '#d0d0d0' dashtype solid
set key top left reverse Left
set xlabel 'Clients'
set xrange [-0.6:3.6]

set title 'Throughput (higher is better)'
set ylabel 'Writes per second'
set yrange [0:*]
set offsets 0, 0, graph 0.05, 0
set style fill solid noborder
set boxwidth 0.42
plot data using ($0 - 0.22):2 with boxes linetype 1 title 'TallyFS', \
	data using ($0 + 0.22):5 with boxes linetype 2 title 'etcd', \
	data using ($0 - 0.22):2:(sprintf('%.0f', $2)) with labels offset 0,0.6 font ',9' notitle, \
	data using ($0 + 0.22):5:(sprintf('%.0f', $5)) with labels offset 0,0.6 font ',9' notitle, \
	data using 0:(0):xtic(1) with dots linetype -1 notitle

set title 'Latency (lower is better)'
set ylabel 'Milliseconds'
plot data using 0:($4 / 1000):xtic(1) with linespoints linetype 1 title 'TallyFS, p99', \
	data using 0:($7 / 1000) with linespoints linetype 2 title 'etcd, p99', \
	data using 0:($3 / 1000) with linespoints linetype 1 dashtype 2 pointtype 6 title 'TallyFS, p50', \
	data using 0:($6 / 1000) with linespoints linetype 2 dashtype 2 pointtype 4 title 'etcd, p50'
unset multiplot
