# Benchmarks; see doc/dev/BENCHMARKS.md. They are not part of `make check`.
bench_tools = %D%/load %D%/fsops %D%/disk %D%/gap %D%/lag %D%/paced %D%/fan %D%/probe \
	%D%/unobserved %D%/watchers
EXTRA_PROGRAMS += $(bench_tools)
tests_bench_load_SOURCES = %D%/load.c %D%/proto.c %D%/proto.h %D%/proto_etcd.c
tests_bench_load_LDADD = libbase.a $(SSL_LIBS)
tests_bench_gap_SOURCES = %D%/gap.c %D%/proto.c %D%/proto.h %D%/proto_etcd.c
tests_bench_gap_LDADD = libbase.a $(SSL_LIBS)
tests_bench_fan_SOURCES = %D%/fan.c %D%/proto.c %D%/proto.h %D%/proto_etcd.c
tests_bench_fan_LDADD = libbase.a $(SSL_LIBS)
tests_bench_lag_SOURCES = %D%/lag.c %D%/proto.c %D%/proto.h %D%/proto_etcd.c
tests_bench_lag_LDADD = libbase.a $(SSL_LIBS)
tests_bench_probe_SOURCES = %D%/probe.c %D%/proto.c %D%/proto.h %D%/proto_etcd.c
tests_bench_probe_LDADD = libbase.a $(SSL_LIBS)
tests_bench_paced_SOURCES = %D%/paced.c %D%/proto.c %D%/proto.h %D%/proto_etcd.c
tests_bench_paced_LDADD = libbase.a $(SSL_LIBS) -lm
tests_bench_fsops_LDADD = libbase.a
tests_bench_watchers_LDADD = $(LIBTALLY)
tests_bench_disk_LDADD = libbase.a
tests_bench_unobserved_SOURCES = %D%/unobserved.c $(tallyd_SOURCES)
tests_bench_unobserved_LDADD = $(tallyd_LDADD)
tests_bench_unobserved_LDFLAGS = $(AM_LDFLAGS) \
	-Wl,--wrap=metrics_add,--wrap=metrics_sub,--wrap=metrics_observe \
	-Wl,--wrap=request_count,--wrap=request_observe,--wrap=request_log_end \
	-Wl,--wrap=request_trace_begin,--wrap=request_trace_end
EXTRA_DIST += %D%/run %D%/summary %D%/exhaust.py %D%/sequential.py %D%/parts
CLEANFILES += $(bench_tools)
if ENABLE_FS
bench_fs = tallyfs
endif
.PHONY: bench bench-peers
bench: tallyd tally $(bench_fs) $(bench_tools) tests/cluster/wire$(EXEEXT)
	$(AM_V_at). ./tests/integ/env.sh && CC='$(CC)' bash $(srcdir)/%D%/run
bench-peers:
	$(srcdir)/contrib/setup --peers
