# Benchmarks; see doc/dev/BENCHMARKS.md. They are not part of `make check`.
bench_tools = %D%/load %D%/fsops %D%/gap %D%/lag %D%/probe %D%/watchers
EXTRA_PROGRAMS += $(bench_tools)
tests_bench_load_SOURCES = %D%/load.c %D%/proto.c %D%/proto.h %D%/proto_etcd.c
tests_bench_load_LDADD = libbase.a $(SSL_LIBS)
tests_bench_gap_SOURCES = %D%/gap.c %D%/proto.c %D%/proto.h %D%/proto_etcd.c
tests_bench_gap_LDADD = libbase.a $(SSL_LIBS)
tests_bench_lag_SOURCES = %D%/lag.c %D%/proto.c %D%/proto.h %D%/proto_etcd.c
tests_bench_lag_LDADD = libbase.a $(SSL_LIBS)
tests_bench_probe_SOURCES = %D%/probe.c %D%/proto.c %D%/proto.h %D%/proto_etcd.c
tests_bench_probe_LDADD = libbase.a $(SSL_LIBS)
tests_bench_fsops_LDADD = libbase.a
tests_bench_watchers_LDADD = $(LIBTALLY)
EXTRA_DIST += %D%/run %D%/summary %D%/exhaust.py %D%/sequential.py %D%/parts
CLEANFILES += $(bench_tools)
if ENABLE_FS
bench_fs = tallyfs
endif
.PHONY: bench bench-peers
bench: tallyd tally $(bench_fs) $(bench_tools) tests/cluster/wire$(EXEEXT)
	$(AM_V_at). ./tests/integ/env.sh && PATH=$$top_builddir:$$PATH \
		CC='$(CC)' bash $(srcdir)/%D%/run
bench-peers:
	$(srcdir)/contrib/setup --peers
