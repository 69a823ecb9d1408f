# One libcheck program per module; the directories mirror the source tree.
# A program only needs a line in check_PROGRAMS: LDADD is the default.
LDADD = tests/lib/hooks.$(OBJEXT) libtest.a libdaemon.a libcli.a $(LIBTALLY) $(tallyd_LDADD) $(CHECK_LIBS)
check_LIBRARIES += libtest.a
libtest_a_SOURCES = \
	tests/lib/applier.c \
	tests/lib/applier.h \
	tests/lib/audit.c \
	tests/lib/audit.h \
	tests/lib/audit_history.c \
	tests/lib/client_fix.h \
	tests/lib/conf_fix.h \
	tests/lib/fail.c \
	tests/lib/fail.h \
	tests/lib/fake.c \
	tests/lib/fake.h \
	tests/lib/fake_transport.h \
	tests/lib/fsm.c \
	tests/lib/fsm.h \
	tests/lib/gen.c \
	tests/lib/gen.h \
	tests/lib/http_fix.h \
	tests/lib/model.c \
	tests/lib/model.h \
	tests/lib/nodes.c \
	tests/lib/nodes.h \
	tests/lib/object_table.c \
	tests/lib/object_table.h \
	tests/lib/peers.h \
	tests/lib/repo_fix.c \
	tests/lib/repo_fix.h \
	tests/lib/repo_history.c \
	tests/lib/repo_history.h \
	tests/lib/repo_memory.c \
	tests/lib/repo_memory.h \
	tests/lib/run.c \
	tests/lib/run.h \
	tests/lib/sample.c \
	tests/lib/sample.h \
	tests/lib/snapshots.h \
	tests/lib/test_clock.c \
	tests/lib/test_clock.h \
	tests/lib/transport_fix.h \
	tests/lib/trial.c \
	tests/lib/trial.h \
	tests/lib/workload.c \
	tests/lib/workload.h \
	$(END)
check_PROGRAMS += \
	tests/fault/test_fault \
	tests/unit/daemon/apply/test_apply \
	tests/unit/daemon/blob/test_copies \
	tests/unit/daemon/blob/test_directory \
	tests/unit/daemon/cluster/test_clock_vote \
	tests/unit/daemon/cluster/test_coverage \
	tests/unit/daemon/cluster/test_peer \
	tests/unit/daemon/cluster/test_peer_member \
	tests/unit/daemon/cluster/test_step_down \
	tests/unit/daemon/conf/test_conf \
	tests/unit/daemon/conf/test_conf_file \
	tests/unit/daemon/conf/test_keyring \
	tests/unit/daemon/conf/test_secret \
	tests/unit/daemon/consensus/test_adapter \
	tests/unit/daemon/consensus/test_budget \
	tests/unit/daemon/consensus/test_log_mark \
	tests/unit/daemon/consensus/test_node \
	tests/unit/daemon/consensus/test_node_change \
	tests/unit/daemon/consensus/test_node_quiet \
	tests/unit/daemon/consensus/test_pipeline \
	tests/unit/daemon/consensus/test_workarounds \
	tests/unit/daemon/http/test_http \
	tests/unit/daemon/http/test_http_life \
	tests/unit/daemon/http/test_http_text \
	tests/unit/daemon/http/test_multipart \
	tests/unit/daemon/metrics/test_metrics \
	tests/unit/daemon/metrics/test_usage \
	tests/unit/daemon/recovery/test_remote \
	tests/unit/daemon/repair/test_repair \
	tests/unit/daemon/safety/test_policies \
	tests/unit/daemon/safety/test_safety \
	tests/unit/daemon/service/test_lease \
	tests/unit/daemon/status/test_verdict \
	tests/unit/daemon/snapshot/test_snapshot \
	tests/unit/daemon/snapshot/test_snapshot_server \
	tests/unit/daemon/transport/test_transport \
	tests/unit/daemon/transport/test_transport_limits \
	tests/unit/daemon/transport/test_transport_stream \
	tests/unit/daemon/util/test_disk_space \
	tests/unit/daemon/util/test_net \
	tests/unit/daemon/util/test_rate \
	tests/unit/daemon/util/test_user_name \
	tests/unit/src/audit/test_audit \
	tests/unit/src/base/test_backoff \
	tests/unit/src/base/test_base \
	tests/unit/src/base/test_dir_owner \
	tests/unit/src/base/test_duration \
	tests/unit/src/base/test_fatal \
	tests/unit/src/base/test_file \
	tests/unit/src/base/test_json_writer \
	tests/unit/src/base/test_job \
	tests/unit/src/base/test_notify \
	tests/unit/src/base/test_text \
	tests/unit/src/blob/test_chunk \
	tests/unit/src/cli/test_cli \
	tests/unit/src/client/test_call \
	tests/unit/src/client/test_client \
	tests/unit/src/client/test_client_calls \
	tests/unit/src/client/test_client_sources \
	tests/unit/src/fsm/test_fsm_access \
	tests/unit/src/fsm/test_fsm_blob \
	tests/unit/src/fsm/test_fsm_cache \
	tests/unit/src/fsm/test_fsm_clock \
	tests/unit/src/fsm/test_fsm_dir \
	tests/unit/src/fsm/test_fsm_effect \
	tests/unit/src/fsm/test_fsm_event \
	tests/unit/src/fsm/test_fsm_head \
	tests/unit/src/fsm/test_fsm_rollout \
	tests/unit/src/fsm/test_fsm_limits \
	tests/unit/src/fsm/test_fsm_link \
	tests/unit/src/fsm/test_fsm_lock \
	tests/unit/src/fsm/test_fsm_modes \
	tests/unit/src/fsm/test_fsm_random \
	tests/unit/src/fsm/test_fsm_reclaim \
	tests/unit/src/fsm/test_fsm_rename \
	tests/unit/src/fsm/test_fsm_restore \
	tests/unit/src/fsm/test_fsm_undo \
	tests/unit/src/fsm/test_fsm_undo_scope \
	tests/unit/src/fsm/test_fsm_undo_search \
	tests/unit/src/fsm/test_fsm_tenant \
	tests/unit/src/fsm/test_fsm_tree \
	tests/unit/src/fsm/test_fsm_txn \
	tests/unit/src/fsm/test_fsm_value \
	tests/unit/src/fsm/test_history \
	tests/unit/src/fsm/test_history_bounds \
	tests/unit/src/fsm/test_history_chunk \
	tests/unit/src/fsm/test_history_edit \
	tests/unit/src/fsm/test_history_index \
	tests/unit/src/fsm/test_query \
	tests/unit/src/fsm/test_query_faults \
	tests/unit/src/offline/test_raftdir \
	tests/unit/src/object/test_credentials \
	tests/unit/src/object/test_object_store \
	tests/unit/src/repo/test_catalog \
	tests/unit/src/repo/test_copies \
	tests/unit/src/repo/test_crypt \
	tests/unit/src/repo/test_damage \
	tests/unit/src/repo/test_faults \
	tests/unit/src/repo/test_idle \
	tests/unit/src/repo/test_integrity \
	tests/unit/src/repo/test_journal \
	tests/unit/src/repo/test_retention \
	tests/unit/src/repo/test_diff \
	tests/unit/src/repo/test_difference \
	tests/unit/src/repo/test_policy \
	tests/unit/src/repo/test_resolve \
	tests/unit/src/repo/test_restore \
	tests/unit/src/repo/test_snapshot \
	tests/unit/src/repo/test_source \
	tests/unit/src/repo/test_writer \
	tests/unit/src/repo/test_writer_steps \
	tests/unit/src/store/test_store \
	tests/unit/src/store/test_store_faults \
	tests/unit/src/store/test_store_integrity \
	tests/unit/src/store/test_store_lineage \
	tests/unit/src/store/test_store_load \
	tests/unit/src/store/test_store_records \
	tests/unit/src/store/test_store_salvage \
	tests/unit/src/store/test_store_swap \
	tests/unit/src/wire/replication/test_cmd \
	tests/unit/src/wire/record/test_entry \
	tests/unit/src/wire/replication/test_peer_stream \
	tests/unit/src/wire/api/test_point \
	tests/unit/src/wire/api/test_history_author \
	tests/unit/src/wire/api/test_json \
	tests/unit/src/wire/record/test_lineage \
	tests/unit/src/wire/record/test_lock \
	tests/unit/src/wire/replication/test_msg \
	tests/unit/src/wire/test_path \
	$(END)

# Programs that inject failures with tests/lib/fail.h.
fail_ldflags = $(AM_LDFLAGS) \
	-Wl,--wrap=tally_try_alloc,--wrap=tally_try_realloc,--wrap=mdb_env_create \
	-Wl,--wrap=mdb_env_open,--wrap=mdb_env_set_mapsize,--wrap=mdb_dbi_open,--wrap=mdb_txn_begin \
	-Wl,--wrap=mdb_txn_renew,--wrap=mdb_get,--wrap=mdb_cursor_open,--wrap=mdb_cursor_get \
	-Wl,--wrap=mdb_put,--wrap=mdb_del,--wrap=mdb_cursor_del,--wrap=mdb_env_sync \
	-Wl,--wrap=mdb_txn_commit,--wrap=stat,--wrap=lstat,--wrap=fstat,--wrap=fstatat \
	-Wl,--wrap=statvfs,--wrap=flock,--wrap=opendir,--wrap=fdopendir,--wrap=readdir,--wrap=read \
	-Wl,--wrap=pread,--wrap=mmap,--wrap=fsync,--wrap=fallocate,--wrap=mkdir,--wrap=mkdirat \
	-Wl,--wrap=rename,--wrap=renameat,--wrap=renameat2,--wrap=link,--wrap=linkat,--wrap=unlink \
	-Wl,--wrap=unlinkat,--wrap=pwrite,--wrap=write,--wrap=open,--wrap=openat
tests_fault_test_fault_LDFLAGS = $(fail_ldflags)
tests_unit_daemon_conf_test_conf_file_LDFLAGS = $(fail_ldflags)
tests_unit_daemon_http_test_http_LDFLAGS = $(fail_ldflags)
tests_unit_daemon_transport_test_transport_LDFLAGS = $(fail_ldflags)
tests_unit_src_base_test_base_LDFLAGS = $(fail_ldflags)
tests_unit_src_base_test_file_LDFLAGS = $(fail_ldflags)
tests_unit_src_client_test_client_calls_LDFLAGS = $(fail_ldflags)
tests_unit_src_fsm_test_fsm_access_LDFLAGS = $(fail_ldflags)
tests_unit_src_fsm_test_fsm_blob_LDFLAGS = $(fail_ldflags)
tests_unit_src_fsm_test_fsm_cache_LDFLAGS = $(fail_ldflags)
tests_unit_src_fsm_test_fsm_clock_LDFLAGS = $(fail_ldflags)
tests_unit_src_fsm_test_fsm_dir_LDFLAGS = $(fail_ldflags)
tests_unit_src_fsm_test_fsm_effect_LDFLAGS = $(fail_ldflags)
tests_unit_src_fsm_test_fsm_event_LDFLAGS = $(fail_ldflags)
tests_unit_src_fsm_test_fsm_head_LDFLAGS = $(fail_ldflags)
tests_unit_src_fsm_test_fsm_limits_LDFLAGS = $(fail_ldflags)
tests_unit_src_fsm_test_fsm_link_LDFLAGS = $(fail_ldflags)
tests_unit_src_fsm_test_fsm_lock_LDFLAGS = $(fail_ldflags)
tests_unit_src_fsm_test_fsm_modes_LDFLAGS = $(fail_ldflags)
tests_unit_src_fsm_test_fsm_rename_LDFLAGS = $(fail_ldflags)
tests_unit_src_fsm_test_fsm_restore_LDFLAGS = $(fail_ldflags)
tests_unit_src_fsm_test_fsm_rollout_LDFLAGS = $(fail_ldflags)
tests_unit_src_fsm_test_fsm_tenant_LDFLAGS = $(fail_ldflags)
tests_unit_src_fsm_test_fsm_tree_LDFLAGS = $(fail_ldflags)
tests_unit_src_fsm_test_fsm_txn_LDFLAGS = $(fail_ldflags)
tests_unit_src_fsm_test_fsm_undo_LDFLAGS = $(fail_ldflags)
tests_unit_src_fsm_test_fsm_undo_scope_LDFLAGS = $(fail_ldflags)
tests_unit_src_fsm_test_fsm_value_LDFLAGS = $(fail_ldflags)
tests_unit_src_fsm_test_history_LDFLAGS = $(fail_ldflags)
tests_unit_src_fsm_test_history_bounds_LDFLAGS = $(fail_ldflags)
tests_unit_src_fsm_test_history_chunk_LDFLAGS = $(fail_ldflags)
tests_unit_src_fsm_test_history_index_LDFLAGS = $(fail_ldflags)
tests_unit_src_fsm_test_query_LDFLAGS = $(fail_ldflags)
tests_unit_src_fsm_test_query_faults_LDFLAGS = $(fail_ldflags)
tests_unit_src_store_test_store_faults_LDFLAGS = $(fail_ldflags)
tests_unit_src_store_test_store_records_LDFLAGS = $(fail_ldflags)
tests_unit_src_store_test_store_salvage_LDFLAGS = $(fail_ldflags)

# Programs that use tests/lib/repo_memory.h or fail.h on a repository.
repo_memory_ldflags = -Wl,--wrap=object_directory_open
tests_unit_src_object_test_object_store_LDFLAGS = $(fail_ldflags)
tests_unit_src_repo_test_catalog_LDFLAGS = $(AM_LDFLAGS) $(repo_memory_ldflags)
tests_unit_src_repo_test_crypt_LDFLAGS = $(fail_ldflags)
tests_unit_src_repo_test_damage_LDFLAGS = $(AM_LDFLAGS) $(repo_memory_ldflags)
tests_unit_src_repo_test_faults_LDFLAGS = $(fail_ldflags) $(repo_memory_ldflags)
tests_unit_src_repo_test_diff_LDFLAGS = $(fail_ldflags)
tests_unit_src_repo_test_restore_LDFLAGS = $(fail_ldflags)
tests_unit_src_repo_test_writer_LDFLAGS = $(AM_LDFLAGS) $(repo_memory_ldflags)
tests_unit_src_repo_test_writer_steps_LDFLAGS = $(AM_LDFLAGS) $(repo_memory_ldflags)

# Programs with a fixture of their own.
tests_unit_src_fsm_test_fsm_undo_search_SOURCES = tests/unit/src/fsm/test_fsm_undo_search.c \
	tests/unit/src/fsm/past_model.c tests/unit/src/fsm/past_model.h
tests_unit_src_client_test_client_SOURCES = tests/unit/src/client/test_client.c \
	tests/lib/client_fix.c
tests_unit_src_client_test_client_LDFLAGS = $(AM_LDFLAGS) -Wl,--wrap=tally_clock_mono_ns
tests_unit_src_client_test_client_calls_SOURCES = tests/unit/src/client/test_client_calls.c \
	tests/lib/client_fix.c
tests_unit_src_client_test_client_sources_SOURCES = tests/unit/src/client/test_client_sources.c \
	tests/lib/client_fix.c
tests_unit_daemon_conf_test_conf_SOURCES = tests/unit/daemon/conf/test_conf.c \
	tests/lib/conf_fix.c
tests_unit_daemon_conf_test_conf_file_SOURCES = tests/unit/daemon/conf/test_conf_file.c \
	tests/lib/conf_fix.c
tests_unit_daemon_http_test_http_SOURCES = tests/unit/daemon/http/test_http.c \
	tests/lib/http_fix.c
tests_unit_daemon_http_test_http_life_SOURCES = tests/unit/daemon/http/test_http_life.c \
	tests/lib/http_fix.c
tests_unit_daemon_safety_test_safety_SOURCES = tests/unit/daemon/safety/test_safety.c \
	tests/unit/daemon/safety/node.c tests/unit/daemon/safety/raft.c tests/unit/daemon/safety/world.h
tests_unit_daemon_transport_test_transport_SOURCES = tests/unit/daemon/transport/test_transport.c \
	tests/lib/transport_fix.c
tests_unit_daemon_transport_test_transport_limits_SOURCES = tests/unit/daemon/transport/test_transport_limits.c \
	tests/lib/transport_fix.c
tests_unit_daemon_transport_test_transport_stream_SOURCES = tests/unit/daemon/transport/test_transport_stream.c \
	tests/lib/transport_fix.c

# Programs that replace part of the daemon with a test double. The _tcp variants
# run the same cases over the real transport.
tests_unit_daemon_blob_test_copies_LDFLAGS = $(AM_LDFLAGS) \
	-Wl,--wrap=bucket_io_put,--wrap=bucket_io_get,--wrap=bucket_io_delete,--wrap=bucket_io_list \
	-Wl,--wrap=blob_used,--wrap=blob_list_all,--wrap=blob_catch_up,--wrap=blob_epoch \
	-Wl,--wrap=blob_list_unarchived \
	-Wl,--wrap=store_cluster_id,--wrap=cluster_members,--wrap=transport_call
tests_unit_daemon_repair_test_repair_LDFLAGS = $(AM_LDFLAGS) \
	-Wl,--wrap=apply_new,--wrap=apply_visible,--wrap=snapshot_start,--wrap=snapshot_fetch \
	-Wl,--wrap=snapshot_is_fetching,--wrap=transport_call_wait,--wrap=restart_now,--wrap=mkdir
tests_unit_daemon_cluster_test_peer_SOURCES = tests/unit/daemon/cluster/test_peer.c tests/lib/peers.c
tests_unit_daemon_cluster_test_peer_member_SOURCES = tests/unit/daemon/cluster/test_peer_member.c tests/lib/peers.c
tests_unit_daemon_cluster_test_step_down_SOURCES = tests/unit/daemon/cluster/test_step_down.c tests/lib/peers.c
tests_unit_daemon_consensus_test_log_mark_SOURCES = tests/unit/daemon/consensus/test_log_mark.c \
	tests/lib/nodes_pipe.c
tests_unit_daemon_consensus_test_node_SOURCES = tests/unit/daemon/consensus/test_node.c \
	tests/lib/nodes_pipe.c
check_PROGRAMS += tests/unit/daemon/consensus/test_node_tcp
tests_unit_daemon_consensus_test_node_tcp_SOURCES = tests/unit/daemon/consensus/test_node.c \
	tests/lib/nodes_tcp.c
tests_unit_daemon_consensus_test_node_tcp_CPPFLAGS = $(AM_CPPFLAGS) -DNODES_TCP
tests_unit_daemon_consensus_test_node_change_SOURCES = tests/unit/daemon/consensus/test_node_change.c \
	tests/lib/nodes_pipe.c
tests_unit_daemon_consensus_test_node_quiet_SOURCES = tests/unit/daemon/consensus/test_node_quiet.c \
	tests/lib/nodes_pipe.c
check_PROGRAMS += tests/unit/daemon/consensus/test_node_change_tcp
tests_unit_daemon_consensus_test_node_change_tcp_SOURCES = tests/unit/daemon/consensus/test_node_change.c \
	tests/lib/nodes_tcp.c
tests_unit_daemon_consensus_test_node_change_tcp_CPPFLAGS = $(AM_CPPFLAGS) -DNODES_TCP
tests_unit_daemon_snapshot_test_snapshot_SOURCES = tests/unit/daemon/snapshot/test_snapshot.c \
	tests/lib/snapshots.c tests/lib/fake_transport.c
check_PROGRAMS += tests/unit/daemon/snapshot/test_snapshot_tcp
tests_unit_daemon_snapshot_test_snapshot_tcp_SOURCES = tests/unit/daemon/snapshot/test_snapshot.c \
	tests/lib/snapshots.c
tests_unit_daemon_snapshot_test_snapshot_tcp_CPPFLAGS = $(AM_CPPFLAGS) -DSNAPSHOT_TCP
tests_unit_daemon_snapshot_test_snapshot_server_SOURCES = tests/unit/daemon/snapshot/test_snapshot_server.c \
	tests/lib/snapshots.c tests/lib/fake_transport.c
check_PROGRAMS += tests/unit/daemon/snapshot/test_snapshot_server_tcp
tests_unit_daemon_snapshot_test_snapshot_server_tcp_SOURCES = tests/unit/daemon/snapshot/test_snapshot_server.c \
	tests/lib/snapshots.c
tests_unit_daemon_snapshot_test_snapshot_server_tcp_CPPFLAGS = $(AM_CPPFLAGS) -DSNAPSHOT_TCP

if ENABLE_FS
fs_test_ldadd = libtest.a $(tallyfs_LDADD) $(CHECK_LIBS)
EXTRA_DIST += tests/unit/fs/core/fixture.h
check_PROGRAMS += tests/unit/fs/blob/test_edits
tests_unit_fs_blob_test_edits_LDADD = $(fs_test_ldadd)
check_PROGRAMS += tests/unit/fs/core/test_inode
tests_unit_fs_core_test_inode_LDADD = $(fs_test_ldadd)
check_PROGRAMS += tests/unit/fs/core/test_invalidator
tests_unit_fs_core_test_invalidator_LDADD = $(fs_test_ldadd)
check_PROGRAMS += tests/unit/fs/util/test_invalidation_map
tests_unit_fs_util_test_invalidation_map_LDADD = $(fs_test_ldadd)
check_PROGRAMS += tests/unit/fs/util/test_line
tests_unit_fs_util_test_line_LDADD = $(fs_test_ldadd) $(LMDB_LIBS)
tests_unit_fs_util_test_line_LDFLAGS = $(fail_ldflags)
check_PROGRAMS += tests/unit/fs/util/test_parity
tests_unit_fs_util_test_parity_LDADD = libfs.a $(LDADD) $(FUSE_LIBS)
endif
