/* SPDX-License-Identifier: Apache-2.0
 *
 * The configuration of tallyd: flags beat environment (TALLY_...) beat file
 * beat defaults. Read at start, before there are threads; conf_reload changes
 * some later, which only H reads. conf_table.h lists the fields, tally.yaml(5)
 * explains them.
 */
#ifndef TALLY_DAEMON_CONF_CONF_H
#define TALLY_DAEMON_CONF_CONF_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

#include "base/buf.h"
#include "base/err.h"
#include "base/log.h"
#include "daemon/util/rate.h"

/* What peers of the socket may do; root and the daemon's own user may do
 * everything. Each includes those before it. */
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
	CONF_FROM_REQUEST, /* until it is read again */
};

enum conf_id {
#define X(id, name, member, kind, def, min, max) CONF_##id,
#include "daemon/conf/conf_table.h"
#undef X
	CONF_FIELDS
};

/* Strings are owned by the struct and never NULL after conf_from_args has said
 * CONF_RUN. */
struct conf {
	uint64_t node_id; /* 0 = the one of DATA_DIR/node.json, or a new one */
	char *data_dir;
	char *socket;
	mode_t socket_mode;
	char *socket_group; /* name or number; "" = as it comes */
	gid_t socket_gid;   /* of socket_group; (gid_t)-1 = as it comes */
	enum conf_role socket_role;
	enum conf_role public_role; /* of who comes over TCP */
	struct {
		char *public;  /* ADDR:PORT of HTTP; "" = no TCP */
		char *private; /* the same, for admin routes, too */
		char *allow;   /* who may connect to these; "" = all */
		char *proxies; /* whose word on that is taken */
		char *peer;    /* ADDR:PORT; "" = this node has no peers */
	} listen;
	struct { /* files; "" = no TLS */
		char *cert;
		char *key;
	} tls;
	char *advertise;       /* HOST:PORT; "" = worked out at start */
	char *join;            /* HOST:PORT,HOST:PORT; "" = no other node */
	char *instance_secret; /* "" = in a file; stars once it was taken */
	char *instance_secret_file; /* "" = DATA_DIR/secret */
	struct {
		unsigned election_timeout_ms;
		unsigned heartbeat_ms;
		uint64_t snapshot_log_bytes;
		uint64_t pinned_log_bytes;
		unsigned snapshot_entries;
	} raft;
	struct {
		enum tally_log_level level;
		enum tally_log_format format;
	} log;
	struct {
		char *dir;
		unsigned keep; /* complete backups; 0 = all */
	} backup;
	struct {
		unsigned grace_s; /* before an unused chunk is removed */
		unsigned scrub_s; /* in which all are read once; 0 = never */
	} blobs;
	struct {
		uint64_t max_bytes;
		unsigned default_ttl_s;
		unsigned keys_s; /* no effect, see tally.yaml(5) */
	} cache;
	struct { /* what a topic keeps; 0 = no limit */
		unsigned max_count;
		uint64_t max_bytes;
		unsigned max_age_s;
	} events;
	struct { /* watches and subscriptions */
		unsigned max_connections;
	} sessions;
	struct { /* of each client that comes by TCP; limit 0 = none */
		struct rate_limit values;
		struct rate_limit cache;
		struct rate_limit events;
		struct rate_limit blobs;
		struct rate_limit system;
		struct rate_limit others; /* for those that have none */
	} rate_limiters;
	struct {
		uint64_t max_bytes; /* 0 = no trail */
		bool changes;       /* of values and blobs, too */
	} audit;
	unsigned drain_timeout_s;
	unsigned max_conns;
	uint64_t max_value_size;
	uint64_t max_blob_size;
	uint64_t max_store_bytes;
	uint64_t min_free_bytes;
	unsigned commit_delay_us;
	unsigned spin_us;

	char *file; /* the file that was read, or NULL */
	enum conf_source source[CONF_FIELDS];
};

enum conf_action {
	CONF_RUN,
	CONF_EXIT_OK,    /* --help, --version, --check-config: all is said */
	CONF_EXIT_USAGE, /* msg says what is wrong: exit status 2 */
};

/* Read everything. *out need not be initialized; conf_fini is due in any
 * case. */
enum conf_action conf_from_args(int argc, char **argv, struct conf *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void conf_fini(struct conf *c);
/* Read everything again, args as at the start, and take over what may change
 * while the daemon runs. Appends {"changed":[fields],"needs_restart":[fields]}.
 * TALLY_EINVAL: msg says what is wrong, and c is as before. On H. */
int conf_reload(struct conf *c, int argc, char **argv, struct tally_buf *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Another value for one field, until all is read again: TALLY_EINVAL if there
 * is no such field, it may not change now, or the text is none for it. On H. */
int conf_change(struct conf *c, const char *name, const char *text,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Overwrite the secret's text when its key has been made. */
void conf_forget_secret(struct conf *c);
/* join as an array that ends with NULL; free() it. Pointers into it. */
char **conf_join_list(const struct conf *c);

const char *conf_role_name(enum conf_role role);
/* Append {"data_dir":{"value":"...","source":"default"},...}. */
void conf_render_json(const struct conf *c, struct tally_buf *out);
/* Append the same as a configuration file, sources as comments. */
void conf_render_yaml(const struct conf *c, struct tally_buf *out);

#endif
