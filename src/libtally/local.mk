# The shared library is linked like a program, because libtool would replace
# the programs in the build tree with wrapper scripts. Raise the first number of
# the file name, and the soname, when a change breaks existing programs.
libtally_soname = libtally.so.0
libtally_file = libtally.so.0.0.0
execlibdir = $(libdir)
execlib_PROGRAMS = libtally.so.0.0.0
libtally_so_0_0_0_SOURCES = \
	%D%/handle.c \
	%D%/lease.c \
	%D%/libtally_priv.h \
	%D%/request.c \
	$(END)
libtally_so_0_0_0_CFLAGS = $(AM_CFLAGS) $(PIC_FLAGS)
# nodelete: a name lookup thread may outlive dlclose(3).
libtally_so_0_0_0_LDFLAGS = $(AM_LDFLAGS) -shared -Wl,-z,nodelete -Wl,-soname,$(libtally_soname) \
	-Wl,--version-script=$(srcdir)/%D%/libtally.map
libtally_so_0_0_0_LDADD = libclient.a libbase.a $(LLHTTP_LIB) $(CJSON_LIBS) $(SODIUM_LIBS)
EXTRA_libtally_so_0_0_0_DEPENDENCIES = %D%/libtally.map
EXTRA_DIST += %D%/libtally.map
include_HEADERS += %D%/tally.h
pkgconfig_DATA += %D%/tally.pc

install-exec-local: install-libtally-links
uninstall-local: uninstall-libtally-links
install-libtally-links:
	$(MKDIR_P) '$(DESTDIR)$(libdir)'
	ln -sf $(libtally_file) '$(DESTDIR)$(libdir)/$(libtally_soname)'
	ln -sf $(libtally_soname) '$(DESTDIR)$(libdir)/libtally.so'
uninstall-libtally-links:
	rm -f '$(DESTDIR)$(libdir)/$(libtally_soname)' '$(DESTDIR)$(libdir)/libtally.so'
.PHONY: install-libtally-links uninstall-libtally-links
