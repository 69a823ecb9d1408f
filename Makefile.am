ACLOCAL_AMFLAGS = -I contrib/m4
AM_CPPFLAGS = -I$(top_srcdir) -I$(top_srcdir)/src -I$(top_srcdir)/tests \
	$(ARCHIVE_CFLAGS) $(CHECK_CFLAGS) $(CJSON_CFLAGS) $(YAML_CFLAGS) $(FUSE_CFLAGS) \
	$(LLHTTP_CFLAGS) $(LMDB_CFLAGS) $(XXHASH_CFLAGS) $(RAFT_CFLAGS) $(SODIUM_CFLAGS) $(SSL_CFLAGS) \
	$(CURL_CFLAGS) $(EXPAT_CFLAGS) $(UV_CFLAGS) $(ZSTD_CFLAGS) -DTEST_DATA='"$(top_srcdir)/tests/data"'
# For code that is linked into the shared library as well as the programs.
PIC_FLAGS = -fPIC -fno-semantic-interposition
AM_CFLAGS = $(WARN_CFLAGS) $(WERROR) $(HARDEN_CFLAGS) $(SAN_FLAGS) -pthread
AM_LDFLAGS = $(HARDEN_LDFLAGS) $(SAN_FLAGS) -pthread
ARFLAGS = cr
AM_DISTCHECK_CONFIGURE_FLAGS = --enable-werror --with-systemdsystemunitdir=yes
EXTRA_DIST = .clang-format
# Terminates lists that have one item per line.
END =
BUILT_SOURCES =
CLEANFILES =
bin_PROGRAMS =
sbin_PROGRAMS =
noinst_LIBRARIES =
noinst_PROGRAMS =
EXTRA_PROGRAMS =
include_HEADERS =
pkgconfig_DATA =
check_PROGRAMS =
check_LIBRARIES =
check_DATA =
check_tools =
dist_check_SCRIPTS =
all_tests = $(dist_check_SCRIPTS) $(check_PROGRAMS)
include src/local.mk
include src/client/local.mk
include src/libtally/local.mk
include src/python/local.mk
include src/setup/local.mk
if ENABLE_SERVER
include daemon/local.mk
endif
if ENABLE_FS
include fs/local.mk
endif
include contrib/local.mk
include contrib/binary/local.mk
include doc/local.mk
include tests/local.mk

# The sources of scripts, units, manuals and settings name the directories of the
# Debian packages. Their installed copies get those that were configured.
# $(set_paths) DIRECTORY FILE...
set_paths = set_paths() { dir=$$1; shift; for file; do $(SED) -i \
	-e 's|/etc/tally|$(sysconfdir)/tally|g' -e 's|/usr/share/doc/tallyfs|$(docdir)|g' \
	-e 's|/usr/share/tallyfs|$(pkgdatadir)|g' \
	-e '/^PATH=/s|/usr/local/sbin:/usr/local/bin|$(sbindir):$(bindir)|' \
	-e 's|^ConfigurationDirectory=|Environment=CONFIGURATION_DIRECTORY=$(sysconfdir)/|' \
	-e 's|^Environment=CONFIGURATION_DIRECTORY=/etc/|ConfigurationDirectory=|' \
	"$(DESTDIR)$$dir/`basename $$file`" || return; done; }; set_paths
install-exec-hook: $(install_fs)
	@$(set_paths) '$(sbindir)' $(dist_sbin_SCRIPTS)
install-data-hook:
	@$(set_paths) '$(python_moduledir)' __init__.py
	@$(set_paths) '$(pkgdatadir)' $(dist_pkgdata_DATA)
	@$(set_paths) '$(crondir)' $(dist_cron_DATA)
	@$(set_paths) '$(systemdsystemunitdir)' $(systemdsystemunit_DATA)
	@for page in $(dist_man_MANS); do $(set_paths) "$(mandir)/man$${page##*.}" $$page || exit; done
.PHONY: install-mount-helper

if !ENABLE_SERVER
server_targets = bench check dist-bin
$(server_targets): needs-server
needs-server:
	@echo 'This target needs tallyd; configure without --disable-server.' >&2; exit 1
endif
