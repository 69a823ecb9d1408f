dist_bashcompletion_DATA = %D%/completion/tally %D%/completion/tallyfs
dist_zshcompletion_DATA = %D%/completion/_tally
EXTRA_DIST += %D%/setup %D%/systemd/tallyd.service.in %D%/systemd/tallyfs@.service.in
EXTRA_DIST += %D%/check %D%/quickstart %D%/dev/node %D%/dev/load-keys %D%/dev/cluster %D%/dev/valgrind.supp
EXTRA_DIST += %D%/dev/api-docs %D%/dev/api_results.py %D%/dev/bare-root %D%/dev/tsan.supp %D%/dev/tsan_descriptors.c
EXTRA_DIST += %D%/dev/coverage %D%/dev/coverage.ld %D%/dev/coverage_counters.c
EXTRA_DIST += %D%/debian
# Users create secrets in these two directories, so list their files.
EXTRA_DIST += %D%/container/Containerfile %D%/container/compose.yaml .dockerignore
EXTRA_DIST += %D%/kubernetes/kustomization.yaml %D%/kubernetes/statefulset.yaml
EXTRA_DIST += %D%/kubernetes/services.yaml %D%/kubernetes/disruption-budget.yaml
EXTRA_DIST += %D%/kubernetes/restore.yaml
EXTRA_DIST += %D%/systemd/tally-drill.service.in
EXTRA_DIST += %D%/systemd/tally-mirror@.service.in %D%/kubernetes/mirror-sidecar.yaml
if ENABLE_SERVER
dist_bashcompletion_DATA += %D%/completion/tallyd
# What the guides take from share/tallyfs. The packages and the tarball get it from here.
dist_pkgdata_SCRIPTS = %D%/daily-check %D%/rolling-restart
crondir = $(pkgdatadir)/cron
dist_cron_DATA = %D%/cron/crontab
dist_cron_SCRIPTS = %D%/cron/offsite-backup
grafanadir = $(pkgdatadir)/grafana
dist_grafana_DATA = %D%/grafana/tallyfs.json
logrotatedir = $(pkgdatadir)/logrotate
dist_logrotate_DATA = %D%/logrotate/tallyd
nginxdir = $(pkgdatadir)/nginx
dist_nginx_DATA = %D%/nginx/tally.conf
prometheusdir = $(pkgdatadir)/prometheus
dist_prometheus_DATA = %D%/prometheus/prometheus.yml %D%/prometheus/alerts.yml
dist_prometheus_DATA += %D%/prometheus/alerts_test.yml
endif
if INSTALL_UNITS
systemdsystemunit_DATA = %D%/systemd/tally-mirror@.service
if ENABLE_FS
systemdsystemunit_DATA += %D%/systemd/tallyfs@.service
endif
if ENABLE_SERVER
systemdsystemunit_DATA += %D%/systemd/tallyd.service %D%/systemd/tallyd@.service
systemdsystemunit_DATA += %D%/systemd/tally-drill.service
dist_systemdsystemunit_DATA = %D%/systemd/tally-drill.timer
sysusersdir = $(prefix)/lib/sysusers.d
dist_sysusers_DATA = %D%/sysusers.d/tally.conf
tmpfilesdir = $(prefix)/lib/tmpfiles.d
dist_tmpfiles_DATA = %D%/tmpfiles.d/tally.conf
endif
endif

units = %D%/systemd/tallyd.service %D%/systemd/tallyfs@.service %D%/systemd/tally-drill.service
units += %D%/systemd/tally-mirror@.service
edit_unit = $(SED) -e 's|@sbindir[@]|$(sbindir)|g' -e 's|@bindir[@]|$(bindir)|g'
CLEANFILES += $(units) %D%/systemd/tallyd@.service
%D%/systemd/tallyd.service: %D%/systemd/tallyd.service.in Makefile
%D%/systemd/tallyfs@.service: %D%/systemd/tallyfs@.service.in Makefile
%D%/systemd/tally-drill.service: %D%/systemd/tally-drill.service.in Makefile
%D%/systemd/tally-mirror@.service: %D%/systemd/tally-mirror@.service.in Makefile
$(units):
	$(AM_V_GEN)$(MKDIR_P) $(@D) && $(edit_unit) -e 's|@suffix[@]||g' -e 's|@label[@]||' \
		$(srcdir)/$@.in >$@.tmp && mv $@.tmp $@
# The template differs from tallyd.service only in its directories.
%D%/systemd/tallyd@.service: %D%/systemd/tallyd.service.in Makefile
	$(AM_V_GEN)$(MKDIR_P) $(@D) && $(edit_unit) -e 's|@suffix[@]|-%i|g' -e 's|@label[@]| %i|' \
		$(srcdir)/%D%/systemd/tallyd.service.in >$@.tmp && mv $@.tmp $@

# Build the Debian packages in deb/, from the contents of the release tarball.
deb:
	@$(srcdir)/%D%/setup --check --deb || { echo 'Run contrib/setup --deb first.' >&2; exit 1; }
	rm -rf deb && mkdir deb
	$(MAKE) $(AM_MAKEFLAGS) distdir
	mv $(distdir) deb/
	cd deb/$(distdir) && cp -R %D%/debian debian && \
		$(SED) -e 's/@VERSION[@]/$(VERSION)/' -e "s/@DATE[@]/$$(date -uRr ChangeLog)/" \
			debian/changelog.in >debian/changelog && \
		env -u MAKEFLAGS -u MAKELEVEL dpkg-buildpackage --build=binary --no-sign
	rm -rf deb/$(distdir) deb/*.buildinfo deb/*.changes
	mkdir deb/debug && find deb -maxdepth 1 -name '*-dbgsym_*' -exec mv {} deb/debug \;
	@ls deb/*.deb
.PHONY: deb
