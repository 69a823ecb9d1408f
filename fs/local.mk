# Everything of tallyfs but its main, so that tests can link it.
noinst_LIBRARIES += libfs.a
libfs_a_CPPFLAGS = $(AM_CPPFLAGS) $(FUSE_CFLAGS) $(CJSON_CFLAGS)
libfs_a_SOURCES = \
	%D%/ahead.c %D%/ahead.h \
	%D%/blob.c %D%/blob.h %D%/blob_draft.c %D%/blob_draft.h \
	%D%/blob_job.c %D%/blob_job.h %D%/blob_push.c %D%/blob_push.h \
	%D%/cache.c %D%/cache.h \
	%D%/caller.c %D%/caller.h \
	%D%/channel.c %D%/channel.h \
	%D%/ctl.c %D%/ctl.h %D%/ctl_priv.h %D%/ctl_verb.c \
	%D%/dir.c %D%/dir.h \
	%D%/feed.c %D%/feed.h \
	%D%/file.c %D%/file.h %D%/file_owner.c %D%/file_resize.c \
	%D%/fresh.c %D%/fresh.h %D%/remind.c %D%/remind.h \
	%D%/fs.h \
	%D%/gen.c %D%/gen.h \
	%D%/handle.c %D%/handle.h %D%/handle_attr.c \
	%D%/hold.c %D%/hold.h \
	%D%/inode.c %D%/inode.h \
	%D%/kept.c %D%/kept.h \
	%D%/keys.c %D%/keys.h %D%/keys_change.c %D%/keys_priv.h \
	%D%/line.c %D%/line.h \
	%D%/lock.c %D%/lock.h %D%/lock_priv.h %D%/lock_thread.c \
	%D%/ops.c %D%/ops.h %D%/ops_lock.c %D%/ops_name.c %D%/ops_noopen.c %D%/ops_priv.h \
	%D%/ops_restore.c %D%/ops_watch.c \
	%D%/options.c %D%/options.h \
	%D%/page.c %D%/page.h \
	%D%/pin.c %D%/pin.h \
	%D%/remote.c %D%/remote.h %D%/remote_blob.c %D%/remote_blob.h %D%/remote_fs.c %D%/remote_lock.c %D%/remote_lock.h \
	%D%/remote_priv.h \
	%D%/render.c %D%/render.h \
	%D%/retry.c %D%/retry.h \
	%D%/stage.c %D%/stage.h \
	%D%/topic.c %D%/topic.h \
	%D%/tree.c %D%/tree.h \
	%D%/watch.c %D%/watch.h
bin_PROGRAMS += tallyfs
tallyfs_SOURCES = %D%/main.c
tallyfs_CPPFLAGS = $(libfs_a_CPPFLAGS)
tallyfs_LDADD = libfs.a $(LIBTALLY) $(FUSE_LIBS) -lm
# mount -t tallyfs
install-exec-hook:
	$(MKDIR_P) '$(DESTDIR)$(mounthelperdir)'
	cd '$(DESTDIR)$(mounthelperdir)' && rm -f mount.tallyfs && \
		ln -s '$(bindir)/tallyfs' mount.tallyfs
uninstall-hook:
	rm -f '$(DESTDIR)$(mounthelperdir)/mount.tallyfs'
