# libtally is installed, so it embeds its dependencies. Programs in this tree
# link it before libcore.a and libbase.a.
lib_LIBRARIES += libtally.a
libtally_a_SOURCES = \
	%D%/client.c \
	%D%/client_cluster.c \
	%D%/client_conn.c \
	%D%/client_follow.c \
	%D%/client_lookup.c \
	%D%/client_open.c \
	%D%/client_parse.c \
	%D%/client_probe.c \
	%D%/client_source.c \
	%D%/client_tls.c \
	%D%/client_priv.h \
	%D%/client_values.c \
	src/wire/attr.c src/wire/json.c src/wire/path.c src/wire/text.c
libtally_a_LIBADD = $(libbase_a_OBJECTS)
if LLHTTP_SOURCE
libtally_a_LIBADD += $(libllhttp_a_OBJECTS)
endif
# The request builder is internal to tally and tallyfs.
noinst_LIBRARIES += libcall.a
libcall_a_SOURCES = %D%/call.c %D%/call.h
LIBTALLY = libcall.a libtally.a libcore.a libbase.a $(LLHTTP_LIB) $(CJSON_LIBS) $(SODIUM_LIBS) $(SSL_LIBS)
# `#include <tally.h>` with -I$(includedir)/tally; its own includes name base/ and wire/.
tallyincludedir = $(includedir)/tally
tallyinclude_HEADERS = %D%/tally.h
tallybaseincludedir = $(tallyincludedir)/base
tallybaseinclude_HEADERS = \
	src/base/buf.h src/base/bytes.h src/base/err.h src/base/err_table.h
tallywireincludedir = $(tallyincludedir)/wire
tallywireinclude_HEADERS = src/wire/attr.h
pkgconfig_DATA += %D%/tally.pc
