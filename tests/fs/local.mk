# Tests that use a mount. They are skipped (status 77) without FUSE.
dist_check_SCRIPTS += \
	tests/fs/backups.sh \
	tests/fs/blobs_s3.sh \
	tests/fs/cache.sh \
	tests/fs/callers.sh \
	tests/fs/cluster.sh \
	tests/fs/control.sh \
	tests/fs/copy_back.sh \
	tests/fs/credentials.sh \
	tests/fs/ctl.sh \
	tests/fs/dashboard.sh \
	tests/fs/detached.sh \
	tests/fs/events.sh \
	tests/fs/exercise.sh \
	tests/fs/feed.sh \
	tests/fs/hard_links.sh \
	tests/fs/installed.sh \
	tests/fs/keyfile.sh \
	tests/fs/link_tools.sh \
	tests/fs/logs.sh \
	tests/fs/noopen.sh \
	tests/fs/options.sh \
	tests/fs/parity.sh \
	tests/fs/past.sh \
	tests/fs/past_history.sh \
	tests/fs/permissions.sh \
	tests/fs/poison.sh \
	tests/fs/readme.sh \
	tests/fs/restore.sh \
	tests/fs/rollback.sh \
	tests/fs/rollback_locks.sh \
	tests/fs/special_files.sh \
	tests/fs/subdir.sh \
	tests/fs/tools.sh \
	tests/fs/unprivileged.sh \
	tests/fs/watch.sh \
	tests/fs/test_append.py \
	tests/fs/test_barrier.py \
	tests/fs/test_blob_errors.py \
	tests/fs/test_blobs.py \
	tests/fs/test_close_to_open.py \
	tests/fs/test_coherence.py \
	tests/fs/test_ctl_framing.py \
	tests/fs/test_directory.py \
	tests/fs/test_exclusive.py \
	tests/fs/test_failover.py \
	tests/fs/test_fencing.py \
	tests/fs/test_file_locks.py \
	tests/fs/test_fsx.py \
	tests/fs/test_interfaces.py \
	tests/fs/test_mappings.py \
	tests/fs/test_matrix_changes.py \
	tests/fs/test_matrix_faults.py \
	tests/fs/test_matrix_readers.py \
	tests/fs/test_matrix_writers.py \
	tests/fs/test_model.py \
	tests/fs/test_pages.py \
	tests/fs/test_permissions.py \
	tests/fs/test_programs.py \
	tests/fs/test_reclaim.py \
	tests/fs/test_remote_changes.py \
	tests/fs/test_replaced.py \
	tests/fs/test_restart.py \
	tests/fs/test_rules.py \
	tests/fs/test_service.py \
	tests/fs/test_survive.py \
	tests/fs/test_unlink_open.py \
	tests/fs/test_values.py \
	tests/fs/test_write_through.py \
	$(END)
EXTRA_DIST += \
	tests/fs/conftest.py \
	tests/fs/permissions_cases.py \
	tests/fs/rules.txt \
	$(END)
check_tools += %D%/probe
tests_fs_probe_LDADD = $(FUSE_LIBS)
