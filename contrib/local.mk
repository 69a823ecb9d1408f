dist_bashcompletion_DATA = %D%/completion/tallyd
dist_bashcompletion_DATA += %D%/completion/tally
dist_bashcompletion_DATA += %D%/completion/tallyfs
dist_zshcompletion_DATA = %D%/completion/_tally
EXTRA_DIST += %D%/setup %D%/systemd/tallyd.service.in %D%/systemd/tallyfs@.service.in
EXTRA_DIST += %D%/check %D%/quickstart %D%/rolling-restart %D%/dev/node %D%/dev/load-keys %D%/dev/cluster %D%/dev/cppcheck.cfg %D%/dev/cppcheck.suppress %D%/dev/valgrind.supp
EXTRA_DIST += %D%/dev/api-docs %D%/dev/bare-root %D%/dev/tsan.supp %D%/dev/tsan_close.c
EXTRA_DIST += %D%/daily-check %D%/grafana/tallyfs.json
EXTRA_DIST += %D%/prometheus/prometheus.yml %D%/prometheus/alerts.yml %D%/prometheus/alerts_test.yml
EXTRA_DIST += %D%/nginx/tally.conf
if INSTALL_UNITS
systemdsystemunit_DATA = %D%/systemd/tallyd.service
if ENABLE_FS
systemdsystemunit_DATA += %D%/systemd/tallyfs@.service
endif
# sysusers.d and tmpfiles.d are located relative to lib/systemd/system.
sysusersdir = $(systemdsystemunitdir)/../../sysusers.d
dist_sysusers_DATA = %D%/sysusers.d/tally.conf
tmpfilesdir = $(systemdsystemunitdir)/../../tmpfiles.d
dist_tmpfiles_DATA = %D%/tmpfiles.d/tally.conf
endif
CLEANFILES += %D%/systemd/tallyd.service %D%/systemd/tallyfs@.service
%D%/systemd/tallyd.service: %D%/systemd/tallyd.service.in Makefile
%D%/systemd/tallyfs@.service: %D%/systemd/tallyfs@.service.in Makefile
%D%/systemd/tallyd.service %D%/systemd/tallyfs@.service:
	$(AM_V_GEN)$(MKDIR_P) $(@D) && $(SED) -e 's|@sbindir[@]|$(sbindir)|g' -e 's|@bindir[@]|$(bindir)|g' $(srcdir)/$@.in >$@.tmp && mv $@.tmp $@
