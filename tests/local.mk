# Automake's test driver has no time limits, and does not say why a test skips.
check-local:
if !HAVE_CHECK
	@echo 'SKIP: the unit tests: configure did not find the library Check'
endif
	@MAKE='$(MAKE)' $(srcdir)/tests/make-check $(all_tests)

check_DATA += tests/integ/env.sh
dist_check_SCRIPTS += \
	tests/guides/aegiskv.sh \
	tests/guides/deed.sh \
	tests/guides/entdb.sh \
	tests/guides/examples.sh \
	tests/guides/ferritedb.sh \
	tests/guides/insidb.sh \
	tests/guides/operations.sh \
	tests/guides/quickstart.sh \
	tests/guides/readme.sh \
	tests/guides/scaling.sh \
	tests/guides/scripting.sh \
	tests/guides/tutorial.sh \
	tests/integ/accounts.sh \
	tests/integ/test_api.py \
	tests/integ/test_api_fuzz.py \
	tests/integ/append.sh \
	tests/integ/apply.sh \
	tests/integ/test_apply_owners.py \
	tests/integ/archive.sh \
	tests/integ/archive_cluster.sh \
	tests/integ/archive_health.sh \
	tests/integ/past_ancestry.sh \
	tests/integ/audit.sh \
	tests/integ/backup.sh \
	tests/integ/backup_chain.sh \
	tests/integ/backup_cluster.sh \
	tests/integ/backup_compat.sh \
	tests/integ/backup_marker.sh \
	tests/integ/backup_s3.sh \
	tests/integ/backup_summary.sh \
	tests/integ/backup_tools.sh \
	tests/integ/bad_records.sh \
	tests/integ/bench.sh \
	tests/integ/bench_publish.sh \
	tests/integ/blobs.sh \
	tests/integ/bulk.sh \
	tests/integ/blobs_cluster.sh \
	tests/integ/blobs_dir.sh \
	tests/integ/blobs_health.sh \
	tests/integ/blobs_leave.sh \
	tests/integ/blobs_s3.sh \
	tests/integ/blobs_s3_capacity.sh \
	tests/integ/blobs_s3_collectors.sh \
	tests/integ/cache.sh \
	tests/integ/test_callers.py \
	tests/integ/check_config.sh \
	tests/integ/cli.sh \
	tests/integ/cli_conventions.sh \
	tests/integ/cli_names.sh \
	tests/integ/clocks.sh \
	tests/integ/wrong_clock.sh \
	tests/integ/cluster_api.sh \
	tests/integ/maintenance.sh \
	tests/integ/cold_objects.sh \
	tests/integ/configure.sh \
	tests/integ/control.sh \
	tests/integ/control_cluster.sh \
	tests/integ/breaker.sh \
	tests/integ/alert_rules.sh \
	tests/integ/prometheus.sh \
	tests/integ/support_bundle.sh \
	tests/integ/copies.sh \
	tests/integ/cors.sh \
	tests/integ/hardening.sh \
	tests/integ/events.sh \
	tests/integ/test_cold_store.py \
	tests/integ/test_copy_modes.py \
	tests/integ/test_current_reads.py \
	tests/integ/test_feeds.py \
	tests/integ/examples.sh \
	tests/integ/elections.sh \
	tests/integ/failed_command.sh \
	tests/integ/failover.sh \
	tests/integ/full_store.sh \
	tests/integ/bursts.sh \
	tests/integ/history_blobs.sh \
	tests/integ/history_expired.sh \
	tests/integ/history_limits.sh \
	tests/integ/history_log.sh \
	tests/integ/test_hostile.py \
	tests/integ/fd_limit.sh \
	tests/integ/gray.sh \
	tests/integ/identity.sh \
	tests/integ/install.sh \
	tests/integ/pinning.sh \
	tests/integ/python_install.sh \
	tests/integ/key_states.sh \
	tests/integ/keys.sh \
	tests/integ/test_pacing.py \
	tests/integ/test_tenant_limits.py \
	tests/integ/tenant_scope.sh \
	tests/integ/tenants.sh \
	tests/integ/lag.sh \
	tests/integ/libraries.sh \
	tests/integ/libtally_install.sh \
	tests/integ/test_listings.py \
	tests/integ/test_local_files.py \
	tests/integ/test_locks.py \
	tests/integ/test_lock_command.py \
	tests/integ/log_output.sh \
	tests/integ/log_quiet.sh \
	tests/integ/logs.sh \
	tests/integ/test_matrix.py \
	tests/integ/moved.sh \
	tests/integ/node_settings.sh \
	tests/integ/mirror.sh \
	tests/integ/mirror_host.sh \
	tests/integ/test_mirror_fleet.py \
	tests/integ/test_nginx.py \
	tests/integ/rollout.sh \
	tests/integ/rollout_rules.sh \
	tests/integ/object_store.sh \
	tests/integ/test_javascript.py \
	tests/integ/test_openapi.py \
	tests/integ/test_operands.py \
	tests/integ/test_own_writes.py \
	tests/integ/rate.sh \
	tests/integ/recover.sh \
	tests/integ/recover_cluster.sh \
	tests/integ/reload.sh \
	tests/integ/last_copy.sh \
	tests/integ/repair.sh \
	tests/integ/test_python.py \
	tests/integ/test_routes.py \
	tests/integ/test_socket.py \
	tests/integ/test_watch.py \
	tests/integ/runner.sh \
	tests/integ/test_fixtures.py \
	tests/integ/test_salvage.py \
	tests/integ/rotate_secret.sh \
	tests/integ/secret.sh \
	tests/integ/snapshots.sh \
	tests/integ/restore_online.sh \
	tests/integ/restore_sources.sh \
	tests/integ/test_revocation.py \
	tests/integ/revert.sh \
	tests/integ/secrets.sh \
	tests/integ/root_links.sh \
	tests/integ/start.sh \
	tests/integ/test_abandoned_writes.py \
	tests/integ/test_stop.py \
	tests/integ/test_tcp.py \
	tests/integ/test_three_years.py \
	tests/integ/test_tls.py \
	tests/integ/timelines.sh \
	tests/integ/tracing.sh \
	tests/integ/upgrade.sh \
	tests/integ/test_ui_cluster.py \
	tests/integ/test_ui_data.py \
	tests/integ/scratch_cluster.sh \
	tests/integ/verdict.sh \
	tests/integ/voters.sh \
	tests/lint/boot_order.sh \
	tests/lint/commands.sh \
	tests/lint/conf.sh \
	tests/lint/docs.sh \
	tests/lint/errors.sh \
	tests/lint/fixtures.sh \
	tests/lint/format.sh \
	tests/lint/includes.sh \
	tests/lint/javascript.sh \
	tests/lint/libraft.sh \
	tests/lint/man.sh \
	tests/lint/released.sh \
	tests/lint/routes.sh \
	tests/lint/python.sh \
	tests/lint/shell.sh \
	tests/lint/source.sh \
	tests/lint/tidy.sh \
	tests/lint/words.sh \
	$(END)
EXTRA_DIST += \
	tests/guides/begin \
	tests/guides/newcomer \
	tests/guides/runbook \
	tests/guides/team_tour \
	tests/guides/transcript.py \
	tests/integ/libtally_api.c \
	tests/integ/ui_support.py \
	$(END)
EXTRA_DIST += \
	tests/conftest.py \
	tests/pytest.ini \
	tests/lib/archive_model.py \
	tests/lib/bursts.py \
	tests/lib/intruder.py \
	tests/lib/otlp_collector.py \
	tests/lib/proxy.py \
	tests/lib/s3_proxy.py \
	tests/lib/systemctl.py \
	tests/lib/ws.py \
	tests/lib/pytest \
	tests/lib/tallytest/__init__.py \
	tests/lib/tallytest/attempts.py \
	tests/lib/tallytest/client.py \
	tests/lib/tallytest/conditions.py \
	tests/lib/tallytest/content_model.py \
	tests/lib/tallytest/files.py \
	tests/lib/tallytest/fuzzer.py \
	tests/lib/tallytest/generator.py \
	tests/lib/tallytest/mount.py \
	tests/lib/tallytest/namespace.py \
	tests/lib/tallytest/node.py \
	tests/lib/tallytest/openapi.py \
	tests/lib/tallytest/process.py \
	tests/lib/tallytest/slow.py \
	tests/lib/tallytest/wait.py \
	$(END)
EXTRA_DIST += tests/data tests/lib/bin tests/lib/sh tests/run tests/seeds
# The test builds. `make` links them too, so that no test runs an outdated one.
if ENABLE_SERVER
noinst_PROGRAMS += %D%/bin/tally %D%/bin/tallyd
tests_bin_tally_SOURCES = $(tally_SOURCES) %D%/lib/hooks.c
tests_bin_tally_LDADD = $(tally_LDADD)
tests_bin_tallyd_SOURCES = $(tallyd_SOURCES) %D%/lib/hooks.c
tests_bin_tallyd_LDADD = $(tallyd_LDADD)
if ENABLE_FS
noinst_PROGRAMS += %D%/bin/tallyfs
tests_bin_tallyfs_SOURCES = $(tallyfs_SOURCES) %D%/lib/hooks.c
tests_bin_tallyfs_LDADD = $(tallyfs_LDADD)
endif
endif
EXTRA_DIST += %D%/lint/eslint %D%/lint/new-files .clang-tidy .ruff.toml
check_tools += %D%/lint/op_dump
tests_lint_op_dump_SOURCES = %D%/lint/op_dump.c
tests_lint_op_dump_LDADD = $(storage_ldadd)
check_tools += %D%/integ/next/tallyd
tests_integ_next_tallyd_SOURCES = $(tallyd_SOURCES) %D%/integ/next_format.c
tests_integ_next_tallyd_LDADD = $(tallyd_LDADD)
check_tools += %D%/integ/next/tally
tests_integ_next_tally_SOURCES = $(tally_SOURCES) %D%/integ/next_format.c
tests_integ_next_tally_LDADD = $(tally_LDADD)
check_tools += %D%/integ/faulty/tallyd
tests_integ_faulty_tallyd_SOURCES = $(tallyd_SOURCES) %D%/integ/faulty_set.c
tests_integ_faulty_tallyd_LDADD = $(tallyd_LDADD)
tests_integ_faulty_tallyd_LDFLAGS = $(AM_LDFLAGS) \
	-Wl,--wrap=fsm_op_set,--wrap=fsm_history_trim,--wrap=cmd_entry_end
if HAVE_CHECK
include %D%/unit/local.mk
include %D%/fuzz/local.mk
include %D%/sim/local.mk
endif
if ENABLE_FS
include %D%/fs/local.mk
endif
include %D%/bench/local.mk
include %D%/fault/local.mk
include %D%/cluster/local.mk
include %D%/kernel/local.mk
include %D%/portable/local.mk
include %D%/ship/local.mk
include %D%/soak/local.mk
include %D%/upgrade/local.mk
EXTRA_PROGRAMS += $(check_tools)
check_DATA += $(check_tools)
if HAVE_CHECK
# integ/copies.sh runs its workload.
check_DATA += %D%/unit/src/repo/test_copies
endif
CLEANFILES += $(check_tools)
clean-local:
	rm -rf logs tests/pycache
EXTRA_DIST += tests/in-tier tests/make-check tests/tiers
# Automake generates these only for "all" and "check", not for a single test.
.PHONY: built-sources
built-sources: config.h tests/integ/env.sh
