/* SPDX-License-Identifier: Apache-2.0
 *
 * The configuration of tallyd; see tally.yaml(5) and base/conf_table.h.
 * Precedence, highest first: options, environment, conf.d, file, defaults.
 * Reloadable fields may be read only on the API thread.
 */
#ifndef TALLY_DAEMON_CONF_CONF_H
#define TALLY_DAEMON_CONF_CONF_H

#include <stdint.h>
#include <sys/types.h>

#include "base/buf.h"
#include "base/err.h"
#include "base/log.h"
#include "daemon/util/rate.h"
#include "object/object_store.h"

/* Client roles; each includes the preceding ones. Root and the daemon's own
 * user are always administrators on the Unix socket. */
enum conf_role {
	CONF_ROLE_NONE,
	CONF_ROLE_READONLY,
	CONF_ROLE_READWRITE,
	CONF_ROLE_ADMIN,
};

enum conf_source {
	CONF_FROM_DEFAULT,
	CONF_FROM_FILE,
	CONF_FROM_ENV,
	CONF_FROM_FLAG,
	CONF_FROM_REQUEST, /* until the next reload */
};

enum conf_id {
#define X(id, name, member, kind, def, min, max) CONF_##id,
#include "base/conf_table.h"
#undef X
	CONF_FIELDS
};

/* Strings are owned by the struct. Settings are never NULL once loaded. */
struct conf {
	uint64_t node_id; /* 0 = from DATA_DIR/node.json, or random */
	char *name;       /* "" = derived from the host name and peer port */
	char *cluster_id; /* hexadecimal; "" = any, or a new one */
	char *data_dir;
	char *socket;
	mode_t socket_mode;
	char *socket_group; /* name or number; "" = unchanged */
	gid_t socket_gid;   /* resolved; (gid_t)-1 = unchanged */
	enum conf_role socket_role;
	enum conf_role public_role; /* TCP clients without an API key */
	char *cors_origins;         /* comma-separated; "*" = any */
	struct {
		char *public;  /* HTTP ADDR:PORT; "" = disabled */
		char *private; /* likewise, including admin routes */
		char *metrics; /* likewise, only health checks and metrics */
		char *allow;   /* permitted client ranges; "" = all */
		char *proxies; /* trusted for X-Forwarded-For */
		char *peer;    /* ADDR:PORT; "" = this node has no peers */
	} listen;
	struct {
		char *cert, *key; /* files; "" = no TLS */
		unsigned expiry_warning_s;
	} tls;
	char *advertise;           /* HOST:PORT; "" = from listen.peer */
	char *join;                /* HOST:PORT,HOST:PORT; "" = no other node */
	unsigned bootstrap_expect; /* 0, or the length of join */
	char *role;                /* "voter" or "standby" */
	unsigned max_lag_ms;
	char *instance_secret;      /* "" = use a file; erased after use */
	char *instance_secret_file; /* "" = DATA_DIR/secret */
	struct {
		unsigned election_timeout_ms;
		unsigned heartbeat_ms;
		uint64_t snapshot_log_bytes;
		uint64_t pinned_log_bytes;
		unsigned snapshot_entries;
	} raft;
	struct {
		char *level; /* see tally_log_check_levels */
		enum tally_log_format format;
		char *output; /* "stderr", "stdout" or an absolute path */
		char *fields; /* comma-separated; "" = all */
		bool access;
		unsigned slow_ms; /* 0 = no slow log */
	} log;
	struct {
		char *endpoint;          /* "" = disabled */
		unsigned sample_percent; /* of requests without a traceparent */
	} tracing;
	char *pid_file; /* "" = none */
	struct {
		char *dir;
		unsigned keep;      /* complete backups; 0 = all */
		char *group;        /* name or number; "" = none */
		gid_t gid;          /* resolved; (gid_t)-1 = none */
		unsigned max_age_s; /* 0 = unlimited */
		char *schedule; /* see repo/retention/schedule.h; "" = none */
		unsigned full_every; /* scheduled backups per chain */
		char *s3; /* s3://BUCKET[/PREFIX]; "" = store in dir */
		unsigned compression; /* zstd level; 0 = none */
		uint64_t rate_limit;  /* bytes per second; 0 = unlimited */
		char *key_file;       /* also for the archive; "" = none */
		char *passphrase_file;
		char *old_key_files; /* separated by colons */
		bool allow_plaintext;
	} backup;
	struct { /* "" = from the AWS_* variables */
		char *endpoint;
		char *region;
		char *credentials_file;
	} s3;
	struct {
		bool enabled;
		char *dir; /* "" unless it has a directory of its own */
		char *s3;  /* likewise, for a bucket */
		unsigned max_age_s; /* 0 = unlimited */
		uint64_t max_bytes; /* likewise */
		unsigned base_every_s;
		uint64_t spool_bytes;
	} archive;
	struct {
		char *backend; /* "local" or "s3" */
		char *dir;
		char *s3;
		char *key_file;
		uint64_t cache_bytes;
		unsigned grace_s; /* retention of unreferenced chunks */
		unsigned scrub_s; /* scrub period; 0 = disabled */
	} blobs;
	struct {
		uint64_t max_bytes;
		unsigned default_ttl_s;
		unsigned keys_s; /* no effect, see tally.yaml(5) */
	} cache;
	struct { /* retention per topic; 0 = unlimited */
		unsigned max_count;
		uint64_t max_bytes;
		unsigned max_age_s;
	} events;
	struct { /* watches and subscriptions */
		unsigned max_connections;
	} sessions;
	struct { /* per TCP client; limit 0 = unlimited */
		struct rate_limit values;
		struct rate_limit cache;
		struct rate_limit events;
		struct rate_limit blobs;
		struct rate_limit system;
		struct rate_limit others; /* default for unset categories */
	} rate_limiters;
	struct {
		uint64_t max_bytes; /* 0 = auditing disabled */
		unsigned min_age_s; /* discarding younger lines is reported */
		bool changes;       /* also audit values and blobs */
		bool reads;
	} audit;
	unsigned drain_timeout_s;
	unsigned max_conns;
	struct {
		unsigned header_s, body_s, idle_s; /* of HTTP connections */
		unsigned key_grace_s;
	} timeouts;
	uint64_t max_value_size;
	uint64_t max_blob_size;
	uint64_t max_store_bytes;
	unsigned store_scrub_s; /* scrub period; 0 = disabled */
	uint64_t min_free_bytes;
	unsigned commit_delay_us;
	unsigned io_threads;
	unsigned spin_us;

	char *file; /* the main file, or NULL if none was read */
	enum conf_source source[CONF_FIELDS];
	bool is_overridden[CONF_FIELDS]; /* in that file, by one in conf.d */
};

enum conf_action {
	CONF_RUN,
	CONF_CHECK,      /* --check-config */
	CONF_EXIT_OK,    /* output was printed; exit with status 0 */
	CONF_EXIT_USAGE, /* print msg and exit with status 2 */
};

/* Load the configuration from all sources into *out. Call conf_fini() whatever
 * the result. */
enum conf_action conf_from_args(int argc, char **argv, struct conf *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void conf_fini(struct conf *c);
/* Print the configuration to standard output as YAML, and log a warning if it
 * comes from no file. */
void conf_print(const struct conf *c);
/* Log a warning for each setting that has no effect or is unsafe. */
void conf_warn_unused(const struct conf *c);
/* Copy the reloadable fields of now to c. Appends
 * {"changed":[fields],"needs_restart":[fields]} to out, and fails only if that
 * does. API thread only. */
int conf_reload(struct conf *c, const struct conf *now,
    struct tally_buf *out) TALLY_MUST_CHECK;
/* Override one field until the next reload. Returns TALLY_EINVAL if it is
 * unknown or not reloadable, or text is invalid. API thread only. */
int conf_change(struct conf *c, const char *name, const char *text,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Erase instance_secret once the key has been derived. */
void conf_forget_secret(struct conf *c);
/* Split c->join into a NULL-terminated array. A single free() releases it. */
char **conf_join_list(const struct conf *c);
/* Return the S3 options, whose strings are owned by c. */
struct object_store_opts conf_s3_opts(const struct conf *c);

/* Return the directory or s3:// URL to which backups are written. */
static inline const char *conf_backup_location(const struct conf *c)
{
	return *c->backup.s3 ? c->backup.s3 : c->backup.dir;
}

/* Likewise for the archive, or "" if it is disabled. */
static inline const char *conf_archive_location(const struct conf *c)
{
	if (!c->archive.enabled)
		return "";
	if (*c->archive.s3)
		return c->archive.s3;
	return *c->archive.dir ? c->archive.dir : conf_backup_location(c);
}

/* Load the backup key and its predecessors. *out is NULL if there is none.
 * The caller initializes it to NULL, and frees it even after an error. */
struct crypt_key;
int conf_backup_key(const struct conf *c, struct crypt_key **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

const char *conf_name(enum conf_id id);
/* Report whether a field can change while the daemon runs. */
bool conf_is_reloadable(enum conf_id id);
/* Append the unquoted value of a field. Secrets are masked. */
void conf_text(const struct conf *c, enum conf_id id, struct tally_buf *out);
const char *conf_role_name(enum conf_role role);
/* Append {"data_dir":{"value":"...","source":"default"},...}. */
void conf_render_json(const struct conf *c, struct tally_buf *out);
/* Append the configuration as YAML, with each value's source in a comment. */
void conf_render_yaml(const struct conf *c, struct tally_buf *out);

#endif
