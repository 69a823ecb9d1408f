# Benchmarks; see doc/BENCHMARKS.md. They are not part of `make check`.
bench_tools = %D%/load %D%/fsops %D%/disk %D%/gap %D%/lag %D%/fan
EXTRA_PROGRAMS += $(bench_tools)
tests_bench_load_SOURCES = %D%/load.c %D%/proto.c %D%/proto.h %D%/proto_etcd.c
tests_bench_load_LDADD = libbase.a $(SSL_LIBS)
tests_bench_gap_SOURCES = %D%/gap.c %D%/proto.c %D%/proto.h %D%/proto_etcd.c
tests_bench_gap_LDADD = libbase.a $(SSL_LIBS)
tests_bench_fan_SOURCES = %D%/fan.c %D%/proto.c %D%/proto.h %D%/proto_etcd.c
tests_bench_fan_LDADD = libbase.a $(SSL_LIBS)
tests_bench_lag_LDADD = $(LIBTALLY)
tests_bench_fsops_LDADD = libbase.a
tests_bench_disk_LDADD = libbase.a
EXTRA_DIST += %D%/run %D%/parts
CLEANFILES += $(bench_tools)
if ENABLE_FS
bench_fs = tallyfs
endif
.PHONY: bench bench-peers
bench: tallyd tally $(bench_fs) $(bench_tools) tests/cluster/wire$(EXEEXT)
	$(AM_V_at). ./tests/integ/env.sh && CC='$(CC)' bash $(srcdir)/%D%/run
bench-peers:
	$(srcdir)/contrib/setup --peers
