# Through a mount; skipped (77) where there is no FUSE. And the parts of fs/ that need none.
dist_check_SCRIPTS += \
	%D%/append.sh \
	%D%/backups.sh \
	%D%/blobs.sh \
	%D%/cluster.sh \
	%D%/cache.sh \
	%D%/coherence.sh \
	%D%/ctl.sh \
	%D%/directory.sh \
	%D%/doors.sh \
	%D%/events.sh \
	%D%/exercise.sh \
	%D%/failover.sh \
	%D%/fresh.sh \
	%D%/fsx.sh \
	%D%/keyfile.sh \
	%D%/locks.sh \
	%D%/matrix_readers.sh \
	%D%/matrix_writers.sh \
	%D%/model.sh \
	%D%/noopen.sh \
	%D%/options.sh \
	%D%/others.sh \
	%D%/programs.sh \
	%D%/restart.sh \
	%D%/rules.sh \
	%D%/service.sh \
	%D%/installed.sh %D%/poison.sh %D%/survive.sh \
	%D%/tools.sh \
	%D%/unlink_open.sh \
	%D%/watch.sh
EXTRA_DIST += %D%/lib.sh %D%/blobs.py %D%/busy.py %D%/coherence.py %D%/directory.py %D%/doors.py %D%/failover.py %D%/fsx.py %D%/locks.py %D%/others.py %D%/rules.py %D%/rules.txt %D%/service.py
if HAVE_CHECK
fs_test_cppflags = $(test_cppflags) -I$(top_srcdir)/fs
fs_test_ldadd = libtest.a libfs.a $(LIBTALLY) libcore.a libbase.a $(FUSE_LIBS) $(CHECK_LIBS) -lm
check_PROGRAMS += tests/unit/test_fs_cache tests/unit/test_fs_caller tests/unit/test_fs_inode tests/unit/test_fs_line tests/unit/test_fs_page tests/unit/test_fs_retry tests/unit/test_fs_stage
tests_unit_test_fs_cache_CPPFLAGS = $(fs_test_cppflags)
tests_unit_test_fs_cache_LDADD = $(fs_test_ldadd)
tests_unit_test_fs_page_CPPFLAGS = $(fs_test_cppflags)
tests_unit_test_fs_page_LDADD = $(fs_test_ldadd)
tests_unit_test_fs_retry_CPPFLAGS = $(fs_test_cppflags)
tests_unit_test_fs_retry_LDADD = $(fs_test_ldadd)
tests_unit_test_fs_caller_CPPFLAGS = $(fs_test_cppflags)
tests_unit_test_fs_caller_LDADD = $(fs_test_ldadd)
tests_unit_test_fs_inode_CPPFLAGS = $(fs_test_cppflags)
tests_unit_test_fs_inode_LDADD = $(fs_test_ldadd)
tests_unit_test_fs_line_CPPFLAGS = $(fs_test_cppflags)
tests_unit_test_fs_line_LDADD = $(fs_test_ldadd)
tests_unit_test_fs_stage_CPPFLAGS = $(fs_test_cppflags)
tests_unit_test_fs_stage_LDADD = $(fs_test_ldadd)
endif
