# Everything except main() is in a library, so that tests can link it.
noinst_LIBRARIES += libfs.a
libfs_a_SOURCES = \
	fs/blob/blob.c \
	fs/blob/blob.h \
	fs/blob/job.c \
	fs/blob/job.h \
	fs/blob/keepalive.c \
	fs/blob/keepalive.h \
	fs/blob/push.c \
	fs/blob/push.h \
	fs/blob/upload.c \
	fs/blob/upload.h \
	fs/core/attr_cache.c \
	fs/core/content_cache.c \
	fs/core/content_cache.h \
	fs/core/dir.c \
	fs/core/dir.h \
	fs/core/fs.h \
	fs/core/handle.c \
	fs/core/handle.h \
	fs/core/inode.c \
	fs/core/inode.h \
	fs/core/invalidator.c \
	fs/core/invalidator.h \
	fs/core/page.c \
	fs/core/page.h \
	fs/fuse/ops.c \
	fs/fuse/ops.h \
	fs/fuse/ops_lock.c \
	fs/fuse/ops_name.c \
	fs/fuse/ops_noopen.c \
	fs/fuse/ops_priv.h \
	fs/fuse/ops_restore.c \
	fs/fuse/ops_watch.c \
	fs/kv/coalesce.c \
	fs/kv/coalesce.h \
	fs/kv/file.c \
	fs/kv/file.h \
	fs/kv/file_owner.c \
	fs/kv/file_resize.c \
	fs/kv/keys.c \
	fs/kv/keys.h \
	fs/kv/keys_change.c \
	fs/kv/keys_priv.h \
	fs/kv/prefetch.c \
	fs/kv/prefetch.h \
	fs/lock/held.c \
	fs/lock/held.h \
	fs/lock/lock.c \
	fs/lock/lock.h \
	fs/lock/lock_priv.h \
	fs/lock/session.c \
	fs/options.c \
	fs/options.h \
	fs/rpc/remote.c \
	fs/rpc/remote.h \
	fs/rpc/remote_blob.c \
	fs/rpc/remote_blob.h \
	fs/rpc/remote_fs.c \
	fs/rpc/remote_lock.c \
	fs/rpc/remote_lock.h \
	fs/rpc/remote_priv.h \
	fs/supervisor/channel.c \
	fs/supervisor/channel.h \
	fs/supervisor/supervisor.c \
	fs/supervisor/supervisor.h \
	fs/util/caller.c \
	fs/util/caller.h \
	fs/util/estale.c \
	fs/util/estale.h \
	fs/util/invalidation_map.c \
	fs/util/invalidation_map.h \
	fs/util/line.c \
	fs/util/line.h \
	fs/util/shared_buf.c \
	fs/util/shared_buf.h \
	fs/util/tree.c \
	fs/util/tree.h \
	fs/util/write_buffer.c \
	fs/util/write_buffer.h \
	fs/virtual/ctl.c \
	fs/virtual/ctl.h \
	fs/virtual/ctl_command.c \
	fs/virtual/ctl_command.h \
	fs/virtual/render.c \
	fs/virtual/render.h \
	fs/virtual/topic.c \
	fs/virtual/topic.h \
	fs/virtual/virtual.c \
	fs/virtual/virtual.h \
	fs/virtual/watch.c \
	fs/virtual/watch.h \
	$(END)
bin_PROGRAMS += tallyfs
tallyfs_SOURCES = %D%/main.c
tallyfs_LDADD = libfs.a $(LIBTALLY) $(FUSE_LIBS) -lm
# mount -t tallyfs
install-exec-hook:
	$(MKDIR_P) '$(DESTDIR)$(mounthelperdir)'
	cd '$(DESTDIR)$(mounthelperdir)' && rm -f mount.tallyfs && \
		ln -s '$(bindir)/tallyfs' mount.tallyfs
uninstall-hook:
	rm -f '$(DESTDIR)$(mounthelperdir)/mount.tallyfs'
