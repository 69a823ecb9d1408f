/* SPDX-License-Identifier: Apache-2.0
 *
 * The settings of tallyd, documented in tally.yaml(5). Each can also be set by
 * the environment variable TALLY_<id>.
 *
 *     X(id, name, member of struct conf, kind, default, min, max)
 *
 * A NULL default is computed by conf_fill(). min and max bound a number, a
 * string's length or an address's port. Fields of a section must
 * be adjacent. */
X(NODE_ID, "node_id", node_id, U64, "0", 0, UINT64_MAX)
X(NAME, "name", name, STR, "", 0, 63)
X(CLUSTER_ID, "cluster_id", cluster_id, STR, "", 0, 32)
X(DATA_DIR, "data_dir", data_dir, STR, NULL, 1, 800)
X(SOCKET, "socket", socket, STR, NULL, 1, 107)
X(SOCKET_MODE, "socket_mode", socket_mode, MODE, "0660", 0, 0777)
X(SOCKET_GROUP, "socket_group", socket_group, STR, NULL, 0, 64)
X(SOCKET_ROLE, "socket_role", socket_role, ROLE, "readwrite", 0, 0)
X(PUBLIC_ROLE, "public_role", public_role, ROLE, "none", 0, 0)
X(CORS_ORIGINS, "cors_origins", cors_origins, ORIGINS, "", 0, 200)
X(LISTEN_PUBLIC, "listen.public", listen.public, ADDR, "", 0, 65535)
X(LISTEN_PRIVATE, "listen.private", listen.private, ADDR, "", 0, 65535)
X(LISTEN_METRICS, "listen.metrics", listen.metrics, ADDR, "", 0, 65535)
X(LISTEN_ALLOW, "listen.allow", listen.allow, NETS, "", 0, 0)
X(LISTEN_PROXIES, "listen.proxies", listen.proxies, NETS, "", 0, 0)
X(LISTEN_PEER, "listen.peer", listen.peer, ADDR, "", 0, 65535)
X(TLS_CERT, "tls.cert", tls.cert, STR, "", 0, 800)
X(TLS_KEY, "tls.key", tls.key, STR, "", 0, 800)
X(TLS_EXPIRY_WARNING, "tls.expiry_warning", tls.expiry_warning_s, TIME,
    "1209600", 0, 31536000)
X(ADVERTISE, "advertise", advertise, ADDR, "", 1, 65535)
X(JOIN, "join", join, ADDRS, "", 1, 65535)
X(BOOTSTRAP_EXPECT, "bootstrap_expect", bootstrap_expect, U32, "0", 0, 64)
X(ROLE, "role", role, STR, "voter", 1, 64)
X(MAX_LAG_MS, "max_lag_ms", max_lag_ms, U32, "1000", 100, 86400000)
X(INSTANCE_SECRET, "instance_secret", instance_secret, SECRET, "", 0, 1024)
X(INSTANCE_SECRET_FILE, "instance_secret_file", instance_secret_file, STR, "",
    0, 800)
X(RAFT_ELECTION_TIMEOUT_MS, "raft.election_timeout_ms",
    raft.election_timeout_ms, U32, "1000", 50, 60000)
X(RAFT_HEARTBEAT_MS, "raft.heartbeat_ms", raft.heartbeat_ms, U32, "100", 5,
    30000)
X(RAFT_SNAPSHOT_LOG_BYTES, "raft.snapshot_log_bytes", raft.snapshot_log_bytes,
    SIZE, "32M", 65536, UINT64_C(1) << 40)
X(RAFT_PINNED_LOG_BYTES, "raft.pinned_log_bytes", raft.pinned_log_bytes, SIZE,
    "1G", 65536, UINT64_C(1) << 40)
X(RAFT_SNAPSHOT_ENTRIES, "raft.snapshot_entries", raft.snapshot_entries, U32,
    "8192", 1, 1U << 30)
X(LOG_LEVEL, "log.level", log.level, LEVEL, "info", 0, 500)
X(LOG_FORMAT, "log.format", log.format, FORMAT, "text", 0, 0)
X(LOG_OUTPUT, "log.output", log.output, OUTPUT, "stderr", 1, 800)
X(LOG_FIELDS, "log.fields", log.fields, NAMES, "", 0, 500)
X(LOG_ACCESS, "log.access", log.access, BOOL, "no", 0, 0)
X(LOG_SLOW_MS, "log.slow_ms", log.slow_ms, U32, "1000", 0, 3600000)
X(TRACING_ENDPOINT, "tracing.endpoint", tracing.endpoint, URL, "", 0, 800)
X(TRACING_SAMPLE_PERCENT, "tracing.sample_percent", tracing.sample_percent, U32,
    "1", 0, 100)
X(PID_FILE, "pid_file", pid_file, STR, "", 0, 800)
X(BACKUP_DIR, "backup.dir", backup.dir, STR, NULL, 1, 800)
X(BACKUP_KEEP, "backup.keep", backup.keep, U32, "0", 0, 1000000)
X(BACKUP_GROUP, "backup.group", backup.group, STR, "", 0, 64)
X(BACKUP_MAX_AGE, "backup.max_age", backup.max_age_s, TIME, "0", 0, 3153600000)
X(BACKUP_SCHEDULE, "backup.schedule", backup.schedule, STR, "", 0, 400)
X(BACKUP_FULL_EVERY, "backup.full_every", backup.full_every, U32, "1", 1, 32)
X(BACKUP_S3, "backup.s3", backup.s3, STR, "", 0, 400)
X(BACKUP_COMPRESSION, "backup.compression", backup.compression, U32, "1", 0, 19)
X(BACKUP_RATE_LIMIT, "backup.rate_limit", backup.rate_limit, SIZE, "0", 0,
    UINT64_C(1) << 40)
X(BACKUP_KEY_FILE, "backup.key_file", backup.key_file, STR, "", 0, 800)
X(BACKUP_PASSPHRASE_FILE, "backup.passphrase_file", backup.passphrase_file, STR,
    "", 0, 800)
X(BACKUP_OLD_KEY_FILES, "backup.old_key_files", backup.old_key_files, STR, "",
    0, 800)
X(BACKUP_ALLOW_PLAINTEXT, "backup.allow_plaintext", backup.allow_plaintext,
    BOOL, "no", 0, 0)
X(S3_ENDPOINT, "s3.endpoint", s3.endpoint, STR, "", 0, 800)
X(S3_REGION, "s3.region", s3.region, STR, "", 0, 63)
X(S3_CREDENTIALS_FILE, "s3.credentials_file", s3.credentials_file, STR, "", 0,
    800)
X(ARCHIVE_ENABLED, "archive.enabled", archive.enabled, BOOL, "no", 0, 0)
X(ARCHIVE_DIR, "archive.dir", archive.dir, STR, "", 0, 800)
X(ARCHIVE_S3, "archive.s3", archive.s3, STR, "", 0, 300)
X(ARCHIVE_MAX_AGE, "archive.max_age", archive.max_age_s, TIME, "604800", 0,
    315360000)
X(ARCHIVE_MAX_BYTES, "archive.max_bytes", archive.max_bytes, SIZE, "0", 0,
    UINT64_C(1) << 60)
X(ARCHIVE_BASE_EVERY, "archive.base_every", archive.base_every_s, TIME, "86400",
    1, 315360000)
X(ARCHIVE_SPOOL_BYTES, "archive.spool_bytes", archive.spool_bytes, SIZE, "256M",
    65536, UINT64_C(1) << 40)
X(BLOBS_BACKEND, "blobs.backend", blobs.backend, STR, "local", 1, 64)
X(BLOBS_DIR, "blobs.dir", blobs.dir, STR, NULL, 1, 900)
X(BLOBS_S3, "blobs.s3", blobs.s3, STR, "", 0, 300)
X(BLOBS_KEY_FILE, "blobs.key_file", blobs.key_file, STR, "", 0, 800)
X(BLOBS_CACHE_BYTES, "blobs.cache_bytes", blobs.cache_bytes, SIZE, "1G",
    32 << 20, UINT64_C(1) << 44)
X(BLOBS_GRACE, "blobs.grace", blobs.grace_s, TIME, "3600", 1, 31536000)
X(BLOBS_SCRUB, "blobs.scrub", blobs.scrub_s, TIME, "604800", 0, 31536000)
X(CACHE_MAX_BYTES, "cache.max_bytes", cache.max_bytes, SIZE, "256M", 65536,
    UINT64_C(1) << 44)
X(CACHE_DEFAULT_TTL, "cache.default_ttl", cache.default_ttl_s, TIME, "3600", 1,
    2592000)
X(CACHE_KEYS, "cache.keys", cache.keys_s, TIME, "0", 0, 2592000)
X(EVENTS_MAX_COUNT, "events.max_count", events.max_count, U32, "100000", 1,
    100000)
X(EVENTS_MAX_BYTES, "events.max_bytes", events.max_bytes, SIZE, "64M", 4096,
    UINT64_C(1) << 40)
X(EVENTS_MAX_AGE, "events.max_age", events.max_age_s, TIME, "604800", 0,
    315360000)
X(RATE_LIMITERS_VALUES, "rate_limiters.values", rate_limiters.values, RATE, "0",
    0, 1000000)
X(RATE_LIMITERS_CACHE, "rate_limiters.cache", rate_limiters.cache, RATE, "0", 0,
    1000000)
X(RATE_LIMITERS_EVENTS, "rate_limiters.events", rate_limiters.events, RATE, "0",
    0, 1000000)
X(RATE_LIMITERS_BLOBS, "rate_limiters.blobs", rate_limiters.blobs, RATE, "0", 0,
    1000000)
X(RATE_LIMITERS_SYSTEM, "rate_limiters.system", rate_limiters.system, RATE, "0",
    0, 1000000)
X(RATE_LIMITERS_DEFAULT, "rate_limiters.default", rate_limiters.others, RATE,
    "0", 0, 1000000)
X(AUDIT_MAX_BYTES, "audit.max_bytes", audit.max_bytes, SIZE, "256M", 0,
    UINT64_C(1) << 40)
X(AUDIT_MIN_AGE, "audit.min_age", audit.min_age_s, TIME, "86400", 0, 315360000)
X(AUDIT_CHANGES, "audit.changes", audit.changes, BOOL, "yes", 0, 0)
X(AUDIT_READS, "audit.reads", audit.reads, BOOL, "no", 0, 0)
X(DRAIN_TIMEOUT, "drain_timeout", drain_timeout_s, TIME, "10", 0, 3600)
X(SESSIONS_MAX_CONNECTIONS, "sessions.max_connections",
    sessions.max_connections, U32, "20000", 1, 1000000)
X(MAX_CONNS, "max_conns", max_conns, U32, "32768", 1, 1000000)
X(TIMEOUTS_HEADER, "timeouts.header", timeouts.header_s, TIME, "10", 1, 86400)
X(TIMEOUTS_BODY, "timeouts.body", timeouts.body_s, TIME, "30", 1, 86400)
X(TIMEOUTS_KEY_GRACE, "timeouts.key_grace", timeouts.key_grace_s, TIME, "60", 3,
    604800)
X(TIMEOUTS_IDLE, "timeouts.idle", timeouts.idle_s, TIME, "3600", 1, 604800)
X(MAX_VALUE_SIZE, "max_value_size", max_value_size, SIZE, "1020K", 1,
    1984U << 10)
X(MAX_BLOB_SIZE, "max_blob_size", max_blob_size, SIZE, "64G", 1,
    UINT64_C(1) << 37)
X(MAX_STORE_BYTES, "max_store_bytes", max_store_bytes, SIZE, "8G", 1U << 20,
    UINT64_C(1) << 43)
X(MIN_FREE_BYTES, "min_free_bytes", min_free_bytes, SIZE, "64M", 0,
    UINT64_C(1) << 46)
X(STORE_SCRUB, "store_scrub", store_scrub_s, TIME, "86400", 0, 31536000)
X(COMMIT_DELAY_US, "commit_delay_us", commit_delay_us, U32, "2000", 0, 1000000)
X(IO_THREADS, "io_threads", io_threads, U32, "8", 4, 1024)
X(SPIN_US, "spin_us", spin_us, U32, NULL, 0, 1000)
