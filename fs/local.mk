# Everything except main() is in a library, so that tests can link it.
noinst_LIBRARIES += libfs.a
libfs_a_SOURCES = \
	fs/blob/blob.c \
	fs/blob/blob.h \
	fs/blob/blob_priv.h \
	fs/blob/commit.c \
	fs/blob/edits.c \
	fs/blob/edits.h \
	fs/blob/getattr.c \
	fs/blob/incomplete.c \
	fs/blob/incomplete.h \
	fs/blob/pages.c \
	fs/blob/pages.h \
	fs/blob/pending.c \
	fs/blob/pending.h \
	fs/blob/position.c \
	fs/blob/position.h \
	fs/blob/ranges.c \
	fs/blob/ranges.h \
	fs/blob/read.c \
	fs/blob/reader.c \
	fs/blob/reader.h \
	fs/blob/chunk_keepalive.c \
	fs/blob/chunk_keepalive.h \
	fs/blob/chunk_list.c \
	fs/blob/chunk_list.h \
	fs/blob/write.c \
	fs/blob/transfer.c \
	fs/blob/transfer.h \
	fs/core/attr_cache.c \
	fs/core/attr_cache.h \
	fs/core/barrier.c \
	fs/core/barrier.h \
	fs/core/content_cache.c \
	fs/core/content_cache.h \
	fs/core/dir.c \
	fs/core/dir.h \
	fs/core/fs.h \
	fs/core/handle.c \
	fs/core/handle.h \
	fs/core/inode.c \
	fs/core/inode.h \
	fs/core/inode_hash.c \
	fs/core/inode_hash.h \
	fs/core/inode_name.c \
	fs/core/inode_priv.h \
	fs/core/overwrite.c \
	fs/core/overwrite.h \
	fs/core/file.c \
	fs/core/file.h \
	fs/core/truncation.c \
	fs/core/truncation.h \
	fs/core/invalidator.c \
	fs/core/invalidator.h \
	fs/core/kernel_attr.c \
	fs/core/kernel_attr.h \
	fs/core/kernel_name.c \
	fs/core/kernel_name.h \
	fs/core/missing.c \
	fs/core/missing.h \
	fs/core/ops_table.h \
	fs/core/removals.c \
	fs/core/removals.h \
	fs/core/trimmer.c \
	fs/core/trimmer.h \
	fs/core/writeback.c \
	fs/core/writeback.h \
	fs/fuse/ops.c \
	fs/fuse/ops_allocate.c \
	fs/fuse/ops.h \
	fs/fuse/ops_barrier.c \
	fs/fuse/ops_file.c \
	fs/fuse/ops_job.c \
	fs/fuse/ops_lock.c \
	fs/fuse/ops_name.c \
	fs/fuse/ops_path.c \
	fs/fuse/ops_priv.h \
	fs/fuse/ops_refresh.c \
	fs/fuse/ops_restore.c \
	fs/fuse/read_order.c \
	fs/fuse/read_order.h \
	fs/kv/directory.c \
	fs/kv/directory.h \
	fs/kv/cut.c \
	fs/kv/cut.h \
	fs/kv/entry.c \
	fs/kv/entry.h \
	fs/kv/prefetch.c \
	fs/kv/prefetch.h \
	fs/kv/value.c \
	fs/kv/value.h \
	fs/lock/held.c \
	fs/lock/held.h \
	fs/lock/job.c \
	fs/lock/job.h \
	fs/lock/lock.c \
	fs/lock/lock.h \
	fs/lock/lock_priv.h \
	fs/lock/reclaim.c \
	fs/lock/session.c \
	fs/options.c \
	fs/options.h \
	fs/rpc/identity.c \
	fs/rpc/outage_log.c \
	fs/rpc/outage_log.h \
	fs/rpc/remote.c \
	fs/rpc/remote.h \
	fs/rpc/remote_fs.c \
	fs/rpc/remote_fs.h \
	fs/rpc/remote_lock.c \
	fs/rpc/remote_lock.h \
	fs/rpc/remote_priv.h \
	fs/rpc/target.c \
	fs/rpc/target.h \
	fs/supervisor/channel.c \
	fs/supervisor/channel.h \
	fs/supervisor/dropper.c \
	fs/supervisor/dropper.h \
	fs/supervisor/supervisor.c \
	fs/supervisor/supervisor.h \
	fs/util/caller.h \
	fs/util/invalidation_map.c \
	fs/util/invalidation_map.h \
	fs/util/line.c \
	fs/util/line.h \
	fs/util/read_plan.c \
	fs/util/read_plan.h \
	fs/util/shared_buf.c \
	fs/util/shared_buf.h \
	fs/util/process.c \
	fs/util/process.h \
	fs/util/signals.c \
	fs/util/signals.h \
	fs/util/tree.c \
	fs/util/tree.h \
	fs/virtual/credential.c \
	fs/virtual/credential.h \
	fs/virtual/ctl.c \
	fs/virtual/ctl.h \
	fs/virtual/ctl_command.c \
	fs/virtual/ctl_command.h \
	fs/virtual/ctl_file.c \
	fs/virtual/ctl_file.h \
	fs/virtual/log_file.c \
	fs/virtual/log_file.h \
	fs/virtual/past.c \
	fs/virtual/past.h \
	fs/virtual/past_link.c \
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
tallyfs_SOURCES = %D%/background.c %D%/background.h %D%/main.c \
	%D%/nosymfollow.c %D%/nosymfollow.h
tallyfs_LDADD = libfs.a $(LIBTALLY) $(FUSE_LIBS) -lm
# For mount -t tallyfs, and for the type that /proc/mounts shows. With that one,
# mount(8) would otherwise run libfuse's helper, which adds suid and dev.
install_fs = install-mount-helper
install-mount-helper:
	$(MKDIR_P) '$(DESTDIR)$(mounthelperdir)'
	cd '$(DESTDIR)$(mounthelperdir)' && if test -w .; then \
		rm -f mount.tallyfs mount.fuse.tallyfs && \
		ln -s '$(bindir)/tallyfs' mount.tallyfs && ln -s mount.tallyfs mount.fuse.tallyfs; \
	else \
		echo 'warning: for fstab, root must link $(mounthelperdir)/mount.tallyfs and mount.fuse.tallyfs to $(bindir)/tallyfs' >&2; \
	fi
uninstall-hook:
	rm -f '$(DESTDIR)$(mounthelperdir)'/mount.tallyfs '$(DESTDIR)$(mounthelperdir)'/mount.fuse.tallyfs
