# Helper programs for the test scripts.
check_tools += %D%/writers
tests_fault_writers_LDADD = $(LIBTALLY)
# These libraries are loaded with LD_PRELOAD, so they are built without sanitizers.
check_DATA += %D%/count.so %D%/fast_clock.so %D%/inject.so
EXTRA_DIST += %D%/count.c %D%/fast_clock.c %D%/inject.c
CLEANFILES += %D%/count.so %D%/fast_clock.so %D%/inject.so
link_preload = $(MKDIR_P) $(@D) && $(CC) -Wall -Wextra -O1 -D_GNU_SOURCE -fPIC -shared -o $@
%D%/count.so: %D%/count.c
	$(AM_V_CC)$(link_preload) $(srcdir)/%D%/count.c -ldl
%D%/fast_clock.so: %D%/fast_clock.c
	$(AM_V_CC)$(link_preload) $(srcdir)/%D%/fast_clock.c -ldl
%D%/inject.so: %D%/inject.c
	$(AM_V_CC)$(link_preload) $(srcdir)/%D%/inject.c -ldl
dist_check_SCRIPTS += %D%/blobs_full.sh %D%/test_check.py
dist_check_SCRIPTS += %D%/archive_full.sh %D%/backup_volume.sh %D%/followers_full.sh %D%/snapshot_load.sh
dist_check_SCRIPTS += %D%/snapshot_full.sh %D%/compact_full.sh %D%/test_corruption.py %D%/crash.sh %D%/disk_full.sh %D%/hang.sh %D%/io_error.sh %D%/power_cut.sh %D%/stop_full.sh
dist_check_SCRIPTS += %D%/history_disk.sh %D%/small_member.sh
