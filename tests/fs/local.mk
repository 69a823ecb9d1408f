# Tests that use a mount. They are skipped (status 77) without FUSE.
dist_check_SCRIPTS += \
	tests/fs/append.sh \
	tests/fs/backups.sh \
	tests/fs/blobs.sh \
	tests/fs/cache.sh \
	tests/fs/cluster.sh \
	tests/fs/coherence.sh \
	tests/fs/copy_back.sh \
	tests/fs/ctl.sh \
	tests/fs/readme.sh \
	tests/fs/directory.sh \
	tests/fs/events.sh \
	tests/fs/exercise.sh \
	tests/fs/failover.sh \
	tests/fs/fresh.sh \
	tests/fs/fsx.sh \
	tests/fs/installed.sh \
	tests/fs/interfaces.sh \
	tests/fs/keyfile.sh \
	tests/fs/locks.sh \
	tests/fs/matrix_readers.sh \
	tests/fs/matrix_writers.sh \
	tests/fs/model.sh \
	tests/fs/noopen.sh \
	tests/fs/options.sh \
	tests/fs/poison.sh \
	tests/fs/programs.sh \
	tests/fs/remote_changes.sh \
	tests/fs/restart.sh \
	tests/fs/rules.sh \
	tests/fs/service.sh \
	tests/fs/survive.sh \
	tests/fs/tools.sh \
	tests/fs/unlink_open.sh \
	tests/fs/watch.sh \
	$(END)
EXTRA_DIST += \
	tests/fs/blobs.py \
	tests/fs/busy.py \
	tests/fs/coherence.py \
	tests/fs/directory.py \
	tests/fs/failover.py \
	tests/fs/fsx.py \
	tests/fs/interfaces.py \
	tests/fs/lib.sh \
	tests/fs/locks.py \
	tests/fs/remote_changes.py \
	tests/fs/rules.py \
	tests/fs/rules.txt \
	tests/fs/service.py \
	$(END)
