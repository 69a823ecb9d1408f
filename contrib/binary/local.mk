# `make dist-bin`: programs that need only glibc 2.34; see doc/INSTALL.md. They
# are linked from the same objects as the ordinary ones, with static libraries.
binary_programs = %D%/tally %D%/tallyd %D%/tallyfs
EXTRA_PROGRAMS += %D%/tally %D%/tallyd %D%/tallyfs
CLEANFILES += $(binary_programs)
EXTRA_DIST += %D%/install %D%/pack

binary_static = -l:libraft.a -l:libuv_a.a -l:liblmdb.a -l:libyaml.a -l:libfuse3.a -l:libexpat.a \
	-l:libxxhash.a -l:libssl.a -l:libcrypto.a -l:libarchive.a -l:libnettle.a -l:libacl.a \
	-l:liblzma.a -l:libzstd.a -l:liblz4.a -l:libbz2.a -l:libz.a -l:libsodium.a
# Debian has no static form of these, so the tarball has them in lib/tallyfs.
binary_shared = -l:libcjson.so -l:libwslay.so
binary_ldflags = $(AM_LDFLAGS) -Wl,--as-needed,--gc-sections,--exclude-libs,ALL \
	-Wl,--wrap=X509_get_default_cert_file,--wrap=arc4random_buf \
	-Wl,-rpath,'$$ORIGIN/../lib/tallyfs'
binary_ldadd = libcore.a libbase.a $(LLHTTP_LIB) $(binary_static) $(binary_shared) -lm

%C%_tally_SOURCES = $(tally_SOURCES) %D%/builtin.c
%C%_tally_LDFLAGS = $(binary_ldflags)
%C%_tally_LDADD = libcli.a libcall.a libclient.a $(binary_ldadd)
%C%_tallyd_SOURCES = $(tallyd_SOURCES) %D%/builtin.c
%C%_tallyd_LDFLAGS = $(binary_ldflags)
%C%_tallyd_LDADD = libdaemon.a $(binary_ldadd)
%C%_tallyfs_SOURCES = $(tallyfs_SOURCES) %D%/builtin.c
# This lets the linker drop libarchive.
%C%_tallyfs_CFLAGS = $(AM_CFLAGS) -fdata-sections
%C%_tallyfs_LDFLAGS = $(binary_ldflags)
%C%_tallyfs_LDADD = libfs.a libcall.a libclient.a $(binary_ldadd)

.PHONY: dist-bin
dist-bin:
	@$(srcdir)/contrib/setup --check --bin || { echo 'Run contrib/setup --bin first.' >&2; exit 1; }
	@test '$(enable_fs) $(sysconfdir) $(bindir) $(systemdsystemunitdir)' = \
		'yes /etc /usr/local/bin /usr/local/lib/systemd/system' || \
		{ echo 'dist-bin needs tallyfs and the default directories of configure.' >&2; exit 1; }
	$(MAKE) $(AM_MAKEFLAGS) all-am $(binary_programs)
	rm -rf %D%/root
	$(MAKE) $(AM_MAKEFLAGS) -s install DESTDIR='$(abs_builddir)/%D%/root' \
		pythondir='$(pkgdatadir)/python' >/dev/null
	$(AM_V_at)CC='$(CC)' $(srcdir)/%D%/pack $(distdir) $(binary_static) $(binary_shared)
