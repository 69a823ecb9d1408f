# Cluster tests, with each node in its own network namespace.
dist_check_SCRIPTS += %D%/chaos.sh %D%/intruder.sh %D%/ipv6.sh %D%/restart_all.sh \
	%D%/locked_counter.sh %D%/replace_all.sh %D%/slow_joiner.sh %D%/slow_link.sh \
	%D%/stale.sh %D%/test_network.py %D%/test_recipes.py %D%/test_revert_batches.py \
	%D%/test_undo.py
EXTRA_DIST += %D%/network_client.py %D%/network_site.py %D%/undo_checks.py %D%/undo_client.py \
	%D%/undo_model.py %D%/undo_writes.py
check_tools += %D%/history %D%/lincheck %D%/network_client %D%/wire
tests_cluster_network_client_SOURCES = %D%/network_client.c tests/lib/hooks.c \
	src/libtally/handle.c src/libtally/lease.c src/libtally/request.c
tests_cluster_network_client_LDADD = $(LIBTALLY)
tests_cluster_history_SOURCES = %D%/history.c %D%/history.h %D%/history_call.c %D%/history_ops.c \
	%D%/history_session.c %D%/talk.c %D%/talk.h
tests_cluster_history_LDADD = libbase.a
lin_sources = %D%/lin.c %D%/lin.h %D%/lin_read.c %D%/lin_report.c
tests_cluster_lincheck_SOURCES = %D%/lincheck.c $(lin_sources)
tests_cluster_lincheck_LDADD = libbase.a
tests_cluster_wire_LDADD = libbase.a
if HAVE_CHECK
check_PROGRAMS += %D%/test_lin
tests_cluster_test_lin_SOURCES = %D%/test_lin.c $(lin_sources)
endif
.PHONY: check-long
check-long:
	$(MAKE) check TESTS=%D%/chaos.sh TEST_ROUNDS=$${TEST_ROUNDS:-200} TEST_TIMEOUT=7200
