# The client, which is linked into tally, tallyfs and the shared library.
noinst_LIBRARIES += libclient.a
libclient_a_CFLAGS = $(AM_CFLAGS) $(PIC_FLAGS)
libclient_a_SOURCES = \
	%D%/client.c \
	%D%/client.h \
	%D%/client_cluster.c \
	%D%/client_conn.c \
	%D%/client_credential.c \
	%D%/client_follow.c \
	%D%/client_fork.c \
	%D%/client_lookup.c \
	%D%/client_open.c \
	%D%/client_parse.c \
	%D%/client_probe.c \
	%D%/client_source.c \
	%D%/client_tls.c \
	%D%/client_priv.h \
	%D%/client_values.c \
	%D%/mount_sync.c \
	%D%/mount_sync.h \
	%D%/mount_table.c \
	%D%/mount_table.h \
	%D%/mount_thread.c \
	%D%/settings.c \
	%D%/settings.h \
	$(END)
# The request builder is internal to tally and tallyfs.
noinst_LIBRARIES += libcall.a
libcall_a_SOURCES = %D%/call.c %D%/call.h
LIBTALLY = libcall.a libclient.a libcore.a libbase.a $(LLHTTP_LIB) $(CJSON_LIBS) $(SODIUM_LIBS)
