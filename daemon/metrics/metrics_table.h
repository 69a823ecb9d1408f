/* SPDX-License-Identifier: Apache-2.0
 *
 * The metric table. Rows of a family must be adjacent and share their help
 * text. The _NS types store nanoseconds and are rendered as seconds.
 *
 *     X(id, type, family, label, value, help)     counters and gauges
 *     H(id, buckets, family, label, value, help)  histograms
 */
#ifndef X
#define X(id, type, family, label, value, help)
#endif
#ifndef H
#define H(id, buckets, family, label, value, help)
#endif

/* In the order of enum metrics_category. */
#define M_OPS "Operations executed, by category."
X(OPS_VALUES, COUNTER, "tally_ops_total", "category", "values", M_OPS)
X(OPS_CACHE, COUNTER, "tally_ops_total", "category", "cache", M_OPS)
X(OPS_EVENTS, COUNTER, "tally_ops_total", "category", "events", M_OPS)
X(OPS_SUBSCRIPTIONS, COUNTER, "tally_ops_total", "category", "subscriptions",
    M_OPS)
X(OPS_BLOBS, COUNTER, "tally_ops_total", "category", "blobs", M_OPS)
X(OPS_SYSTEM, COUNTER, "tally_ops_total", "category", "system", M_OPS)
#undef M_OPS

#define M_REQ "HTTP responses, by status class."
X(HTTP_1XX, COUNTER, "tally_http_requests_total", "code", "1xx", M_REQ)
X(HTTP_2XX, COUNTER, "tally_http_requests_total", "code", "2xx", M_REQ)
X(HTTP_3XX, COUNTER, "tally_http_requests_total", "code", "3xx", M_REQ)
X(HTTP_4XX, COUNTER, "tally_http_requests_total", "code", "4xx", M_REQ)
X(HTTP_5XX, COUNTER, "tally_http_requests_total", "code", "5xx", M_REQ)
#undef M_REQ
X(HTTP_CONNECTIONS, GAUGE, "tally_http_connections", NULL, NULL,
    "Open client connections.")
X(HTTP_ACTIVE, GAUGE, "tally_http_requests_active", NULL, NULL,
    "Requests in progress, including streams.")
X(HTTP_CONNECTIONS_MAX, GAUGE, "tally_http_connections_max", NULL, NULL,
    "Limit of client connections (max_conns, within the open file limit).")
X(HTTP_REFUSED, COUNTER, "tally_http_connections_refused_total", NULL, NULL,
    "Connections refused by a limit or by listen.allow.")
X(TLS_EXPIRY, GAUGE, "tally_tls_certificate_expiry_timestamp_seconds", NULL,
    NULL, "Unix time at which the loaded certificate expires; 0 without TLS.")
X(HTTP_BYTES_RECEIVED, COUNTER, "tally_http_bytes_received_total", NULL, NULL,
    "Bytes read from clients.")
X(HTTP_BYTES_SENT, COUNTER, "tally_http_bytes_sent_total", NULL, NULL,
    "Bytes written to clients.")
X(HTTP_TIMEOUTS, COUNTER, "tally_http_timeouts_total", NULL, NULL,
    "Connections closed because a deadline passed.")

X(RAFT_TERM, GAUGE, "tally_raft_term", NULL, NULL, "Current raft term.")
X(RAFT_COMMIT_INDEX, GAUGE, "tally_raft_commit_index", NULL, NULL,
    "Last log index known to be committed.")
X(RAFT_APPLIED_INDEX, GAUGE, "tally_raft_applied_index", NULL, NULL,
    "Last log index handed to the state machine.")
X(RAFT_LAST_INDEX, GAUGE, "tally_raft_last_index", NULL, NULL,
    "Last index in the log.")
X(RAFT_LOG_ENTRIES, GAUGE, "tally_raft_log_entries", NULL, NULL,
    "Entries in the log.")
X(RAFT_LOG_BYTES, GAUGE, "tally_raft_log_bytes", NULL, NULL,
    "Bytes of log entries since the last snapshot.")
X(RAFT_IS_LEADER, GAUGE, "tally_raft_is_leader", NULL, NULL,
    "1 if this node is the leader.")
X(RAFT_STATE, GAUGE, "tally_raft_state", NULL, NULL,
    "State of this node: 0 unavailable, 1 follower, 2 candidate, 3 leader.")
X(RAFT_APPENDS, COUNTER, "tally_raft_appends_total", NULL, NULL,
    "Writes to the raft log.")
X(RAFT_ELECTIONS, COUNTER, "tally_raft_elections_total", NULL, NULL,
    "Elections that this node has started.")
X(RAFT_SNAPSHOTS, COUNTER, "tally_raft_snapshots_total", NULL, NULL,
    "Snapshots taken.")
X(RAFT_PINNED_LOG_LIMIT, GAUGE, "tally_raft_pinned_log_limit_bytes", NULL, NULL,
    "Log size limit during a snapshot transfer; 0 if none is active.")
X(RAFT_PINS_BROKEN, COUNTER, "tally_raft_pins_broken_total", NULL, NULL,
    "Log compactions forced by the size limit during a snapshot transfer.")
X(RAFT_MEMBERS, GAUGE, "tally_raft_members", NULL, NULL,
    "Cluster members in this node's configuration.")
X(RAFT_VOTERS, GAUGE, "tally_raft_voters", NULL, NULL,
    "Voters in this node's configuration.")
X(RAFT_DROPPED, COUNTER, "tally_raft_dropped_total", NULL, NULL,
    "Messages to followers dropped because the send queue was full.")

X(LINK_CONNECTIONS, GAUGE, "tally_link_connections", NULL, NULL,
    "Open connections to and from other nodes.")
#define M_HANDSHAKE "Handshakes with other nodes, by result."
X(LINK_SHAKES_OK, COUNTER, "tally_link_handshakes_total", "result", "ok",
    M_HANDSHAKE)
X(LINK_SHAKES_FAILED, COUNTER, "tally_link_handshakes_total", "result",
    "failed", M_HANDSHAKE)
X(LINK_SHAKES_TIMEOUT, COUNTER, "tally_link_handshakes_total", "result",
    "timeout", M_HANDSHAKE)
X(LINK_SHAKES_LIMIT, COUNTER, "tally_link_handshakes_total", "result", "limit",
    M_HANDSHAKE)
X(LINK_SHAKES_VERSION, COUNTER, "tally_link_handshakes_total", "result",
    "version", M_HANDSHAKE)
#undef M_HANDSHAKE
X(LINK_BYTES_RECEIVED, COUNTER, "tally_link_bytes_received_total", NULL, NULL,
    "Bytes read from other nodes.")
X(LINK_BYTES_SENT, COUNTER, "tally_link_bytes_sent_total", NULL, NULL,
    "Bytes written to other nodes.")
X(LINK_QUEUE_FULL, COUNTER, "tally_link_queue_full_total", NULL, NULL,
    "Peer messages dropped because a queue was full.")

X(READ_INDEX_ROUNDS, COUNTER, "tally_read_index_rounds_total", NULL, NULL,
    "ReadIndex leadership confirmation rounds.")
#define M_RI "ReadIndex requests for linearizable reads, by result."
X(READ_INDEX_SERVED, COUNTER, "tally_read_index_total", "result", "ok", M_RI)
X(READ_INDEX_FAILED, COUNTER, "tally_read_index_total", "result", "failed",
    M_RI)
#undef M_RI
X(FORWARD_MESSAGES, COUNTER, "tally_forward_messages_total", NULL, NULL,
    "Operation batches forwarded to the leader.")
#define M_FWD "Operations forwarded to the leader, by result."
X(FORWARD_DONE, COUNTER, "tally_forwarded_total", "result", "done", M_FWD)
X(FORWARD_AGAIN, COUNTER, "tally_forwarded_total", "result", "again", M_FWD)
X(FORWARD_UNKNOWN, COUNTER, "tally_forwarded_total", "result", "unknown", M_FWD)
#undef M_FWD
X(FORWARD_TAKEN, COUNTER, "tally_forward_taken_total", NULL, NULL,
    "Forwarded operations received from other nodes.")
X(HASH_MISMATCHES, COUNTER, "tally_state_hash_mismatches_total", NULL, NULL,
    "State hash mismatches with a peer at the same log index.")
X(DIVERGED, GAUGE, "tally_diverged", NULL, NULL,
    "1 if this node has diverged from its peers and stopped serving.")

X(TXN_ACTIVE, GAUGE, "tally_txn_active", NULL, NULL,
    "Writes of this node's clients that are waiting for their result.")
#define M_TXN "Writes of this node's clients, by result."
X(TXN_COMMITTED, COUNTER, "tally_txn_total", "result", "committed", M_TXN)
X(TXN_ABORTED, COUNTER, "tally_txn_total", "result", "aborted", M_TXN)
X(TXN_UNKNOWN, COUNTER, "tally_txn_total", "result", "unknown", M_TXN)
#undef M_TXN

X(FSM_APPLIED_INDEX, GAUGE, "tally_fsm_applied_index", NULL, NULL,
    "Last log index executed by the state machine.")
X(FSM_VISIBLE_INDEX, GAUGE, "tally_fsm_visible_index", NULL, NULL,
    "Last log index visible to readers.")
X(FSM_QUEUE_ENTRIES, GAUGE, "tally_fsm_queue_entries", NULL, NULL,
    "Committed log entries waiting to be applied.")
X(FSM_APPLY_ERRORS, COUNTER, "tally_fsm_apply_errors_total", NULL, NULL,
    "Times that applying entries stalled on a full disk")
X(FSM_COMMITS, COUNTER, "tally_fsm_commits_total", NULL, NULL,
    "Transactions committed to the store.")
X(FSM_REDO, COUNTER, "tally_fsm_redo_total", NULL, NULL,
    "Batches reapplied after the store ran out of space.")

X(STORE_USED_BYTES, GAUGE, "tally_store_used_bytes", NULL, NULL,
    "Bytes of the store in use.")
X(STORE_DATA_BYTES, GAUGE, "tally_store_data_bytes", NULL, NULL,
    "Bytes of keys and records, which max_store_bytes limits.")
X(STORE_REUSABLE_BYTES, GAUGE, "tally_store_reusable_bytes", NULL, NULL,
    "Disk space occupied by free pages inside the store.")
X(STORE_MAP_BYTES, GAUGE, "tally_store_map_bytes", NULL, NULL,
    "Current size of the store's memory map.")
X(STORE_MAX_BYTES, GAUGE, "tally_store_max_bytes", NULL, NULL,
    "Store size limit (max_store_bytes).")
X(STORE_READERS, GAUGE, "tally_store_readers", NULL, NULL,
    "LMDB reader slots in use.")
X(STORE_READERS_MAX, GAUGE, "tally_store_readers_max", NULL, NULL,
    "LMDB reader slots.")
X(STORE_ENTRIES, GAUGE, "tally_store_entries", NULL, NULL,
    "Entries in the store.")
X(STORE_REVISION, GAUGE, "tally_store_revision", NULL, NULL,
    "Revision of the last change.")

X(AUTH_FAILURES, COUNTER, "tally_auth_failures_total", NULL, NULL,
    "Requests with an invalid, expired or revoked API key.")
/* In the order of enum metrics_category. */
#define M_RATE "Requests rejected by a rate limit, by category."
X(RATE_VALUES, COUNTER, "tally_rate_limited_total", "category", "values",
    M_RATE)
X(RATE_CACHE, COUNTER, "tally_rate_limited_total", "category", "cache", M_RATE)
X(RATE_EVENTS, COUNTER, "tally_rate_limited_total", "category", "events",
    M_RATE)
X(RATE_SUBSCRIPTIONS, COUNTER, "tally_rate_limited_total", "category",
    "subscriptions", M_RATE)
X(RATE_BLOBS, COUNTER, "tally_rate_limited_total", "category", "blobs", M_RATE)
X(RATE_SYSTEM, COUNTER, "tally_rate_limited_total", "category", "system",
    M_RATE)
#undef M_RATE
X(CACHE_BYTES, GAUGE, "tally_cache_bytes", NULL, NULL,
    "Bytes of keys and values in the cache.")
X(CACHE_MAX_BYTES, GAUGE, "tally_cache_max_bytes", NULL, NULL,
    "Cache size limit (cache.max_bytes).")
X(CACHE_HITS, COUNTER, "tally_cache_hits_total", NULL, NULL, "Cache hits.")
X(CACHE_MISSES, COUNTER, "tally_cache_misses_total", NULL, NULL,
    "Cache misses.")
X(CACHE_EVICTED, COUNTER, "tally_cache_evictions_total", NULL, NULL,
    "Cache entries evicted to free space, counted on the leader.")

X(DISK_FREE_BYTES, GAUGE, "tally_disk_free_bytes", NULL, NULL,
    "Free bytes of the file system with the data directory.")
X(DISK_USED_BYTES, GAUGE, "tally_disk_used_bytes", NULL, NULL,
    "Used bytes of the file system with the data directory.")
X(DISK_RESERVE_BYTES, GAUGE, "tally_disk_reserve_bytes", NULL, NULL,
    "Free space below which the store stops growing (min_free_bytes).")

#define M_REF "Requests rejected by a limit, by reason."
X(REFUSED_FULL, COUNTER, "tally_refused_total", "reason", "full", M_REF)
X(REFUSED_QUOTA, COUNTER, "tally_refused_total", "reason", "quota", M_REF)
X(REFUSED_BUSY, COUNTER, "tally_refused_total", "reason", "busy", M_REF)
X(REFUSED_TOO_LARGE, COUNTER, "tally_refused_total", "reason", "too_large",
    M_REF)
X(REFUSED_NOQUORUM, COUNTER, "tally_refused_total", "reason", "noquorum", M_REF)
X(REFUSED_LOCKS, COUNTER, "tally_refused_total", "reason", "locks", M_REF)
#undef M_REF

X(EXPIRED, COUNTER, "tally_expired_total", NULL, NULL,
    "Entries removed because their time to live had passed.")
X(WATCH_STREAMS, GAUGE, "tally_watch_streams", NULL, NULL,
    "Open watch streams.")
X(WATCH_STREAMS_MAX, GAUGE, "tally_watch_streams_max", NULL, NULL,
    "Limit of watch streams (sessions.max_connections).")
X(WATCH_LAGGED, COUNTER, "tally_watch_lagged_total", NULL, NULL,
    "Watch streams ended because their reader was too slow.")
X(LOCK_SESSIONS, GAUGE, "tally_lock_sessions", NULL, NULL,
    "Open lock sessions.")
X(LOCKS_HELD, GAUGE, "tally_locks_held", NULL, NULL, "Locks that are held.")
X(LOCK_WAITS, GAUGE, "tally_lock_waits", NULL, NULL,
    "Requests that wait for a lock.")
X(LOCK_POLLS, GAUGE, "tally_lock_polls", NULL, NULL,
    "Clients polling this node for lock notifications.")
X(LEASES_EXPIRED, COUNTER, "tally_leases_expired_total", NULL, NULL,
    "Sessions expired by this node as leader.")
X(CHANGES_KEPT, GAUGE, "tally_changes_kept", NULL, NULL,
    "Changes retained for resuming watches.")
X(HISTORY_BYTES, GAUGE, "tally_history_bytes", NULL, NULL,
    "Size of the history, with the chunks that only it retains.")
X(HISTORY_MAX_BYTES, GAUGE, "tally_history_max_bytes", NULL, NULL,
    "Its budget; 0 if the history is off.")
X(HISTORY_CHANGES, GAUGE, "tally_history_changes", NULL, NULL,
    "Changes in the history.")
X(HISTORY_OLDEST, GAUGE, "tally_history_oldest_timestamp_seconds", NULL, NULL,
    "Time of the oldest change in the history; 0 if there is none.")
X(HISTORY_TRIMMED, COUNTER, "tally_history_trimmed_total", NULL, NULL,
    "Changes that the cluster has trimmed or purged from the history.")

X(COPIES_MADE, COUNTER, "tally_copies_made_total", NULL, NULL,
    "Snapshots prepared for transfer to other nodes.")
X(COPIES_FETCHED, COUNTER, "tally_copies_fetched_total", NULL, NULL,
    "Snapshots received and installed.")
X(COPIES_FAILED, COUNTER, "tally_copies_failed_total", NULL, NULL,
    "Failed snapshot transfers.")
X(SNAPSHOT_SENT_BYTES, COUNTER, "tally_copy_sent_bytes_total", NULL, NULL,
    "Snapshot bytes sent.")
X(SNAPSHOT_RECEIVED_BYTES, COUNTER, "tally_copy_received_bytes_total", NULL,
    NULL, "Snapshot bytes received.")

X(BLOB_CHUNKS, GAUGE, "tally_blob_chunks", NULL, NULL,
    "Blob chunks stored on this node.")
X(BLOB_BYTES, GAUGE, "tally_blob_bytes", NULL, NULL,
    "Bytes of blob chunks stored on this node.")
X(BLOB_TOTAL_BYTES, GAUGE, "tally_blob_total_bytes", NULL, NULL,
    "Total size of all blobs.")
X(BLOB_CACHE_BYTES, GAUGE, "tally_blob_cache_bytes", NULL, NULL,
    "Bytes of chunks from blobs.s3 cached on this node.")
X(BLOB_BUCKET_BYTES, GAUGE, "tally_blob_bucket_bytes", NULL, NULL,
    "Bytes of chunks in blobs.s3 at this node's last collection as leader.")
X(BLOB_TRANSFERS, GAUGE, "tally_blob_transfers", NULL, NULL,
    "Blob uploads, downloads and dumps in progress.")
X(BLOB_MISSING, GAUGE, "tally_blob_missing", NULL, NULL,
    "Referenced chunks missing from this node.")
X(BLOB_LOST, GAUGE, "tally_blob_lost", NULL, NULL,
    "Blobs with a chunk that no reachable member has.")
X(BLOB_LOST_HISTORY, GAUGE, "tally_blob_lost_history_chunks", NULL, NULL,
    "Chunks that only the history retains and that no reachable member has.")
X(BLOB_FETCHED, COUNTER, "tally_blob_fetched_total", NULL, NULL,
    "Chunks fetched from other nodes.")
X(BLOB_COLLECTED, COUNTER, "tally_blob_collected_total", NULL, NULL,
    "Chunks removed because no blob referred to them.")
X(STORE_SCRUBBED, COUNTER, "tally_store_scrubbed_total", NULL, NULL,
    "Records verified by scrubbing.")
X(STORE_SCRUBS, COUNTER, "tally_store_scrubs_total", NULL, NULL,
    "Scrub passes that ended with a matching state hash.")
X(BLOB_SCRUBBED, COUNTER, "tally_blob_scrubbed_total", NULL, NULL,
    "Chunks verified by scrubbing.")
X(BLOB_CORRUPT, COUNTER, "tally_blob_corrupt_total", NULL, NULL,
    "Corrupt chunks detected.")
X(BLOB_REPAIRED, COUNTER, "tally_blob_repaired_total", NULL, NULL,
    "Corrupt chunks repaired from another node.")

#define M_BAK "Backups taken, by result."
X(BACKUP_OK, COUNTER, "tally_backup_total", "result", "ok", M_BAK)
X(BACKUP_FAILED, COUNTER, "tally_backup_total", "result", "failed", M_BAK)
#undef M_BAK
X(BACKUP_LAST_SUCCESS, GAUGE_NS, "tally_backup_last_success_timestamp_seconds",
    NULL, NULL, "Unix time of the last successful backup; 0 if none.")
X(BACKUP_LAST_DURATION, GAUGE_NS, "tally_backup_last_duration_seconds", NULL,
    NULL, "Duration of the last successful backup.")
X(BACKUP_LAST_SIZE, GAUGE, "tally_backup_last_size_bytes", NULL, NULL,
    "Size of the last complete backup.")
#define M_VERIFY "Verifications of existing backups, by result."
X(BACKUP_VERIFY_OK, COUNTER, "tally_backup_verifications_total", "result", "ok",
    M_VERIFY)
X(BACKUP_VERIFY_FAILED, COUNTER, "tally_backup_verifications_total", "result",
    "failed", M_VERIFY)
#undef M_VERIFY
X(BACKUP_LAST_VERIFIED, GAUGE_NS,
    "tally_backup_last_verified_timestamp_seconds", NULL, NULL,
    "Unix time of the last successful verification; 0 if none.")
#define M_DRILL "Restore drills, by result."
X(BACKUP_DRILL_OK, COUNTER, "tally_backup_drills_total", "result", "ok",
    M_DRILL)
X(BACKUP_DRILL_FAILED, COUNTER, "tally_backup_drills_total", "result", "failed",
    M_DRILL)
#undef M_DRILL
X(BACKUP_DRILL_LAST_SUCCESS, GAUGE_NS,
    "tally_backup_drill_last_success_timestamp_seconds", NULL, NULL,
    "Unix time of the last successful restore drill; 0 if none.")
X(BACKUP_DRILL_LAST_DURATION, GAUGE_NS,
    "tally_backup_drill_last_duration_seconds", NULL, NULL,
    "Duration of the last successful restore drill.")
X(BACKUP_RESTORABLE, GAUGE_NS, "tally_backup_restorable_timestamp_seconds",
    NULL, NULL,
    "Unix time of the newest complete backup of all tenants in this node's location; 0 if none.")
X(BACKUP_STORED, GAUGE, "tally_backup_stored_bytes", NULL, NULL,
    "Size of this cluster's backups and archive in this node's locations.")

X(ARCHIVE_REVISION, GAUGE, "tally_archive_revision", NULL, NULL,
    "Last revision known to be archived.")
X(ARCHIVE_LAG, GAUGE_NS, "tally_archive_lag_seconds", NULL, NULL,
    "Time for which the oldest unarchived revision has waited.")
X(ARCHIVE_SPOOL, GAUGE, "tally_archive_spool_bytes", NULL, NULL,
    "Size of the local journal.")
X(ARCHIVE_ERRORS, COUNTER, "tally_archive_errors_total", NULL, NULL,
    "Failed attempts to write the archive.")
X(ARCHIVE_GAPS, COUNTER, "tally_archive_gaps_total", NULL, NULL,
    "Holes that this node has found in the archive, or had to leave.")

X(PROCESS_RESIDENT_MEMORY, GAUGE, "process_resident_memory_bytes", NULL, NULL,
    "Resident memory.")
X(MEMORY_BYTES, GAUGE, "tally_memory_bytes", NULL, NULL,
    "Resident memory without mapped files, which the kernel can reclaim.")
X(MEMORY_LIMIT, GAUGE, "tally_memory_limit_bytes", NULL, NULL,
    "Memory of the host, or the limit of the control group, at startup.")
X(PROCESSORS, GAUGE, "tally_processors", NULL, NULL,
    "Processors available to the process at startup.")
/* In the order of enum tally_log_level. */
#define M_LOG "Records in the server log, by level."
X(LOG_DEBUG, COUNTER, "tally_log_messages_total", "level", "debug", M_LOG)
X(LOG_INFO, COUNTER, "tally_log_messages_total", "level", "info", M_LOG)
X(LOG_WARNING, COUNTER, "tally_log_messages_total", "level", "warning", M_LOG)
X(LOG_ERROR, COUNTER, "tally_log_messages_total", "level", "error", M_LOG)
X(LOG_CRITICAL, COUNTER, "tally_log_messages_total", "level", "critical", M_LOG)
#undef M_LOG
X(LOG_DROPPED, COUNTER, "tally_log_dropped_lines_total", NULL, NULL,
    "Lines that could not be written to log.output.")
#define M_SPANS "Sampled trace spans, by outcome."
X(SPANS_EXPORTED, COUNTER, "tally_trace_spans_total", "result", "exported",
    M_SPANS)
X(SPANS_DROPPED, COUNTER, "tally_trace_spans_total", "result", "dropped",
    M_SPANS)
#undef M_SPANS

X(PROCESS_CPU, COUNTER_NS, "process_cpu_seconds_total", NULL, NULL,
    "Total user and system CPU time.")
X(PROCESS_OPEN_FDS, GAUGE, "process_open_fds", NULL, NULL,
    "Open file descriptors.")
X(PROCESS_MAX_FDS, GAUGE, "process_max_fds", NULL, NULL,
    "Limit of open file descriptors.")
X(PROCESS_READ_BYTES, COUNTER, "process_io_read_bytes_total", NULL, NULL,
    "Bytes read from disk.")
X(PROCESS_WRITTEN_BYTES, COUNTER, "process_io_written_bytes_total", NULL, NULL,
    "Bytes written to disk.")
X(PROCESS_START_TIME, GAUGE_NS, "process_start_time_seconds", NULL, NULL,
    "Unix time at which the process started.")
X(BUILD_INFO, GAUGE, "tally_build_info", "version", PACKAGE_VERSION,
    "Always 1; the version is the label.")

#define M_DUR "Time from receiving a request to completing its response."
H(REQUEST_READ, LATENCY, "tally_request_duration_seconds", "op", "read", M_DUR)
H(REQUEST_WRITE, LATENCY, "tally_request_duration_seconds", "op", "write",
    M_DUR)
H(REQUEST_LIST, LATENCY, "tally_request_duration_seconds", "op", "list", M_DUR)
H(REQUEST_WATCH, LATENCY, "tally_request_duration_seconds", "op", "watch",
    M_DUR)
H(REQUEST_OTHER, LATENCY, "tally_request_duration_seconds", "op", "other",
    M_DUR)
#undef M_DUR
H(RAFT_APPEND, LATENCY, "tally_raft_append_duration_seconds", NULL, NULL,
    "Duration of durable Raft log writes.")
H(ARCHIVE_WRITE, LATENCY, "tally_archive_write_duration_seconds", NULL, NULL,
    "Duration of writing a segment to the archive's directory or bucket.")
H(FSM_COMMIT, LATENCY, "tally_fsm_commit_duration_seconds", NULL, NULL,
    "Duration of store commits.")
H(FSM_COMMIT_OPS, GROUP, "tally_fsm_commit_ops", NULL, NULL,
    "Operations that this node proposed in one commit of the store.")

#undef X
#undef H
