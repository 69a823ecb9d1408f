noinst_LIBRARIES += libbase.a libcore.a libcli.a
# libbase.a also has the parts of src/wire that the shared library needs.
libbase_a_CFLAGS = $(AM_CFLAGS) $(PIC_FLAGS)
libbase_a_SOURCES = \
	src/base/breaker.c \
	src/base/breaker.h \
	src/base/buf.c \
	src/base/buf.h \
	src/base/bytes.h \
	src/base/clock.c \
	src/base/clock.h \
	src/base/conf_table.h \
	src/base/env.c \
	src/base/env.h \
	src/base/err.c \
	src/base/err.h \
	src/base/err_table.h \
	src/base/file.c \
	src/base/file.h \
	src/base/hash.h \
	src/base/libcurl.c \
	src/base/libcurl.h \
	src/base/list.h \
	src/base/log.c \
	src/base/log.h \
	src/base/log_output.c \
	src/base/log_output.h \
	src/base/log_recent.c \
	src/base/log_recent.h \
	src/base/mem.c \
	src/base/mem.h \
	src/base/notify.c \
	src/base/notify.h \
	src/base/thread.c \
	src/base/thread.h \
	src/wire/json.c \
	src/wire/json.h \
	src/wire/path.c \
	src/wire/path.h \
	src/wire/text.c \
	src/wire/text.h \
	$(END)
libcore_a_SOURCES = \
	src/archive/archive.h \
	src/archive/object.c \
	src/archive/object.h \
	src/archive/replay.c \
	src/archive/retention.c \
	src/archive/sorter.c \
	src/archive/sorter.h \
	src/archive/timeline.c \
	src/archive/timeline.h \
	src/archive/writer.c \
	src/archive/writer.h \
	src/audit/audit.c \
	src/audit/audit.h \
	src/audit/audit_priv.h \
	src/audit/audit_read.c \
	src/audit/audit_read.h \
	src/audit/audit_verify.c \
	src/backup/archive_read.c \
	src/backup/archive_read.h \
	src/backup/archive_write.c \
	src/backup/archive_write.h \
	src/backup/blobs.c \
	src/backup/blobs.h \
	src/backup/catalog.c \
	src/backup/catalog.h \
	src/backup/chain.c \
	src/backup/chain.h \
	src/backup/create.c \
	src/backup/create.h \
	src/backup/crypt.c \
	src/backup/crypt.h \
	src/backup/db.c \
	src/backup/db.h \
	src/backup/filter.c \
	src/backup/filter.h \
	src/backup/index.c \
	src/backup/index.h \
	src/backup/inventory.c \
	src/backup/inventory.h \
	src/backup/io.c \
	src/backup/io.h \
	src/backup/manifest.c \
	src/backup/manifest.h \
	src/backup/pack.c \
	src/backup/pack.h \
	src/backup/part.c \
	src/backup/part.h \
	src/backup/peek.c \
	src/backup/peek.h \
	src/backup/plan.c \
	src/backup/plan.h \
	src/backup/point.c \
	src/backup/point.h \
	src/backup/progress.c \
	src/backup/progress.h \
	src/backup/remote.c \
	src/backup/remote.h \
	src/backup/restore.c \
	src/backup/restore.h \
	src/backup/salvage.c \
	src/backup/salvage.h \
	src/backup/schedule.c \
	src/backup/schedule.h \
	src/backup/source.c \
	src/backup/source.h \
	src/backup/verify.c \
	src/backup/verify.h \
	src/blob/chunk.c \
	src/blob/chunk.h \
	src/fsm/fsm.c \
	src/fsm/fsm.h \
	src/fsm/fsm_access.c \
	src/fsm/fsm_chunk.c \
	src/fsm/fsm_counter.c \
	src/fsm/fsm_deadlock.c \
	src/fsm/fsm_dir.c \
	src/fsm/fsm_entry.c \
	src/fsm/fsm_event.c \
	src/fsm/fsm_expire.c \
	src/fsm/fsm_feed.c \
	src/fsm/fsm_idem.c \
	src/fsm/fsm_lock.c \
	src/fsm/fsm_parents.c \
	src/fsm/fsm_priv.h \
	src/fsm/fsm_rename.c \
	src/fsm/fsm_restore.c \
	src/fsm/fsm_session.c \
	src/fsm/fsm_tenant.c \
	src/fsm/fsm_txn.c \
	src/fsm/fsm_value.c \
	src/fsm/query.c \
	src/fsm/query.h \
	src/fsm/query_event.c \
	src/fsm/query_lock.c \
	src/raftdir/raftdir.c \
	src/raftdir/raftdir.h \
	src/raftdir/raftdir_mark.c \
	src/raftdir/raftdir_priv.h \
	src/raftdir/raftdir_recover.c \
	src/raftdir/raftdir_segment.c \
	src/s3/backend.h \
	src/s3/bucket.c \
	src/s3/directory.c \
	src/s3/object_store.c \
	src/s3/object_store.h \
	src/s3/request.c \
	src/s3/request.h \
	src/s3/xml.c \
	src/s3/xml.h \
	src/store/chunk_index.c \
	src/store/chunk_index.h \
	src/store/journal.c \
	src/store/journal.h \
	src/store/page_reader.c \
	src/store/page_reader.h \
	src/store/store_salvage.c \
	src/store/salvage.h \
	src/store/state_hash.c \
	src/store/state_hash.h \
	src/store/store.c \
	src/store/store.h \
	src/store/store_compact.c \
	src/store/store_journal.c \
	src/store/store_load.c \
	src/store/store_priv.h \
	src/store/store_record.c \
	src/store/store_revision_jump.c \
	src/store/store_scrub.c \
	src/store/store_swap.c \
	src/store/store_txn.c \
	src/store/store_verify.c \
	src/wire/api_key.c \
	src/wire/api_key.h \
	src/wire/attr.c \
	src/wire/attr.h \
	src/wire/blob.c \
	src/wire/blob.h \
	src/wire/cmd.c \
	src/wire/cmd.h \
	src/wire/cmd_table.h \
	src/wire/cmd_version.c \
	src/wire/dump.c \
	src/wire/dump.h \
	src/wire/entry.c \
	src/wire/entry.h \
	src/wire/event.c \
	src/wire/event.h \
	src/wire/lock.c \
	src/wire/lock.h \
	src/wire/log_page.h \
	src/wire/msg.c \
	src/wire/msg.h \
	src/wire/op.c \
	src/wire/op.h \
	src/wire/op_args.h \
	src/wire/op_table.h \
	src/wire/op_table_backup.h \
	src/wire/op_table_control.h \
	src/wire/op_table_logs.h \
	src/wire/op_table_upgrade.h \
	src/wire/peer_stream.c \
	src/wire/peer_stream.h \
	src/wire/quota.h \
	src/wire/resume.h \
	src/wire/stage.c \
	src/wire/stage.h \
	src/wire/topic.c \
	src/wire/topic.h \
	src/wire/units.c \
	src/wire/units.h \
	$(END)
storage_ldadd = libcore.a libbase.a $(RAFT_LIBS) $(UV_LIBS) $(LMDB_LIBS) $(XXHASH_LIBS) $(ARCHIVE_LIBS) \
	$(ZSTD_LIBS) $(SODIUM_LIBS) $(CJSON_LIBS) $(EXPAT_LIBS) $(SSL_LIBS) -lm
libcli_a_SOURCES = \
	src/cli/account.c \
	src/cli/archive.c \
	src/cli/archive.h \
	src/cli/args.c \
	src/cli/audit.c \
	src/cli/backup.c \
	src/cli/blob.c \
	src/cli/bulk.h \
	src/cli/cli.c \
	src/cli/cli.h \
	src/cli/complete.c \
	src/cli/debug.c \
	src/cli/dir.c \
	src/cli/dir.h \
	src/cli/doctor.c \
	src/cli/dump.c \
	src/cli/dump_reader.c \
	src/cli/dump_reader.h \
	src/cli/export.c \
	src/cli/file.c \
	src/cli/help.c \
	src/cli/history.c \
	src/cli/import.c \
	src/cli/job.c \
	src/cli/list.c \
	src/cli/loader.c \
	src/cli/lock.c \
	src/cli/loginfo.c \
	src/cli/logs.c \
	src/cli/member.c \
	src/cli/metrics.c \
	src/cli/node.c \
	src/cli/print.c \
	src/cli/recover.c \
	src/cli/request.c \
	src/cli/restore.c \
	src/cli/restore.h \
	src/cli/restore_online.c \
	src/cli/salvage.c \
	src/cli/status.c \
	src/cli/support.c \
	src/cli/table.c \
	src/cli/watch.c \
	$(END)
bin_PROGRAMS += tally
tally_SOURCES = src/cli/main.c
tally_LDADD = libcli.a $(LIBTALLY) $(storage_ldadd)
libllhttp_a_SHORTNAME = pic
if LLHTTP_SOURCE
# Debian 12 ships llhttp as C sources; nothing of them is copied into this tree.
noinst_LIBRARIES += libllhttp.a
nodist_libllhttp_a_SOURCES = llhttp-api.c llhttp-http.c llhttp-llhttp.c
libllhttp_a_CFLAGS = $(SAN_FLAGS) $(PIC_FLAGS)
libllhttp_a_CPPFLAGS = $(LLHTTP_CFLAGS)
CLEANFILES += $(nodist_libllhttp_a_SOURCES)
LLHTTP_LIB = libllhttp.a
llhttp-api.c llhttp-http.c llhttp-llhttp.c:
	$(AM_V_GEN)echo '#include "$(LLHTTP_SRC)/$(@:llhttp-%=%)"' >$@
else
LLHTTP_LIB = $(LLHTTP_LIBS)
endif
