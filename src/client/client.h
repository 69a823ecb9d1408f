/* SPDX-License-Identifier: Apache-2.0
 *
 * The client that tally, tallyfs and libtally share; it is not installed.
 * All functions block. Threads may share a struct tally: each request uses its
 * own pooled connection. Functions return 0 or a negative TALLY_E* code; the
 * server's message is stored in msg or in the response.
 * Requests are retried after connection failures, 429 and 503 until their
 * deadline. They then fail with TALLY_ECONN, or with TALLY_EUNKNOWN if a write
 * may have been applied. No later refusal changes that, unless the node marks
 * it as the result of the write itself (X-Tally-Final). A write is retried only
 * if it cannot have been executed or has an idempotency key.
 * A response that does not come from tallyd counts as a connection failure.
 * With several sources, the client fails over when the current one is
 * unreachable, responds with 503, or fails a health probe (within 700 ms).
 * It also leaves a node that lags or whose disk hangs, and never uses nodes of
 * different clusters. Reads remain monotonic and see the client's own writes
 * across failover. A forked process may use its parent's client.
 */
#ifndef TALLY_CLIENT_CLIENT_H
#define TALLY_CLIENT_CLIENT_H

#include <stddef.h>
#include <stdint.h>

#include "base/buf.h"
#include "base/bytes.h"
#include "base/err.h"
#include "wire/attr.h"

enum { TALLY_CLUSTER_ID_MAX = 48 }; /* including the NUL */

struct tally;

/* settings.h completes these from the environment and client.conf. */
struct tally_opts {
	const char *source; /* Comma-separated list of PATH, unix:PATH,
			       http://HOST:PORT or https://HOST:PORT. A bare
			       HOST:PORT inherits the preceding scheme. NULL =
			       the user's default socket. */
	const char *tenant; /* NULL = default */
	/* A file containing an API key; NULL = none. If this user may not read
	 * it, root's mount with that key is asked for credentials. */
	const char *key_file;
	bool checks_key; /* fail with TALLY_EAUTH if it contains another key */
	const char *ca_file;  /* PEM CA certificates; NULL = the system's */
	const char *fence;    /* tally_request.fence for the value functions and
				 tally_publish; NULL = none */
	unsigned deadline_ms; /* per request; 0 = 10,000. It restarts while a
				 body is being transferred. */
	unsigned connect_ms;  /* fail after this long without reaching any
				 server; 0 = at the deadline */
	bool outlasts_distrust; /* treat refused certificates as an outage */
	bool is_mount;          /* send X-Tally-Key-Holder and -Abandoned */
	bool linearizable;      /* false = local reads with read-your-writes */
	bool cache; /* value functions use the cache, whose entries expire and
		       may be evicted */
};

/* Validate opts and create a client without connecting. The caller frees *out
 * with tally_close. */
int tally_open(const struct tally_opts *opts, struct tally **out,
    struct tally_errmsg *msg);
/* Return a client whose requests all fail with err and a copy of msg, without
 * connecting. The caller frees it with tally_close. */
struct tally *tally_open_failing(int err, const struct tally_errmsg *msg);
void tally_close(struct tally *t);
/* Return the highest revision seen so far. Local reads send it as
 * min_revision. */
uint64_t tally_seen_revision(const struct tally *t);
/* Return the current source as it was given. The string is valid until
 * tally_close. */
const char *tally_source(const struct tally *t);
/* Return the time limit of a request that has none of its own. */
unsigned tally_deadline_ms(const struct tally *t);
/* Return true if the current source has shown a sign of life after since_ms,
 * which is a result of tally_clock_mono_ms. */
bool tally_is_alive_since(struct tally *t, int64_t since_ms);
/* Return how long connections have recently taken to open, in milliseconds and
 * at most a few seconds. It is a measure of the cluster's load. */
unsigned tally_congestion_ms(const struct tally *t);
/* Allow for a result of tally_congestion_ms from another client with the same
 * sources, as if this one had just measured it. */
void tally_observe_congestion(struct tally *t, unsigned congestion_ms);
/* Make later reads reflect a revision that the caller learned elsewhere, for
 * example from a watch. */
void tally_observe_revision(struct tally *t, uint64_t revision);
/* Return the number of rollbacks detected so far. A rollback is the replacement
 * of the server's data by an older copy or by another cluster. It invalidates
 * all revisions, inode numbers and data that the caller has cached. Requests
 * that began before its detection fail with TALLY_ESTALE, or TALLY_EUNKNOWN if
 * a write may have been applied. Later requests use the new data. */
uint64_t tally_rollbacks(const struct tally *t);
/* Send this umask with writes, instead of reading that of the process for each
 * of them. No request may be in progress. */
void tally_fix_umask(struct tally *t, unsigned mask);
/* Read the key file again, if there is one. Any thread. A lock belongs to its
 * API key, so call this before taking the first: a key that has been replaced
 * is about to be revoked. */
void tally_refresh_key(struct tally *t);
/* Report whether this user lacks the permission to read a key file. */
bool tally_key_is_forbidden(const char *file);
/* Copy the name of the client's tenant to the size bytes at out. That of an API
 * key is known only after the first response. */
void tally_tenant_name(const struct tally *t, char *out, size_t size);
/* Get the ID of the client's cluster, or "" before its first response. */
void tally_cluster_id(const struct tally *t, char out[TALLY_CLUSTER_ID_MAX]);

/* Return true if an entry of a source list has a colon before any slash, as a
 * URL or HOST:PORT does. The plain path of a socket must not. */
bool tally_is_address(const char *source);
/* Return path such that chdir(2) does not affect it. The caller frees it. */
char *tally_absolute_path(const char *path);

/* Return "HOST:DETAIL" as the name of a lock session, shortened to fit. A NULL
 * detail stands for the process ID. The caller frees it. */
char *tally_holder_name(const char *detail);
/* Return the name of a program without its directory, and without any arguments
 * that argv0 includes. The caller frees it. */
char *tally_command_name(const char *argv0);

enum { TALLY_USER_NAME_MAX = 64 }; /* bytes, with the NUL */
/* Get the name of a user of this host, or "" if it is unknown or unfit for
 * X-Tally-User. Waits only during the first second of the user's first lookup.
 * A client must have been opened. */
void tally_lookup_user(uint32_t uid, char out[TALLY_USER_NAME_MAX]);

/* --- generic requests */

struct tally_request {
	const char *method; /* "GET", "POST", "DELETE" */
	const char *target; /* path and query, already encoded */
	struct tally_bytes body;
	const char *type; /* Content-Type; NULL = application/json */
	bool raw;         /* Accept: application/octet-stream */
	bool names_user;  /* send X-Tally-User, even with a read */
	bool is_read;     /* safe to retry; adds consistency and min_revision */
	bool linearizable;       /* force a linearizable read */
	const char *idempotency; /* idempotency key, or NULL */
	const char *if_match;    /* revision in quotes, or NULL */
	const char *if_none_match;
	/* "bytes=0-99", or NULL. If it is ignored, the result is TALLY_EIO. */
	const char *range;
	/* "SESSION[:INO[:NUMBER]]", or NULL. The write is refused unless that
	 * lock is still held when the write is applied. */
	const char *fence;
	uint64_t job_fence; /* the session for X-Tally-Job-Fence, or 0 */
	/* "UID:GID[:GROUP,...]", or NULL. The request is limited to the rights
	 * of this local user. */
	const char *caller;
	const char *headers; /* further lines, each ending in CRLF; or NULL */
	bool all_tenants;    /* omit the client's tenant */
	bool once;           /* return 429 or 503 instead of retrying */
	/* The write has no visible effect until a later request commits it, as
	 * with a chunk of a blob. A lost response is then TALLY_ECONN, not
	 * TALLY_EUNKNOWN. */
	bool is_preparatory;
	/* It contains syntax that a user wrote and that only the daemon checks,
	 * so it may be malformed without a defect in this program. */
	bool has_user_syntax;
	/* It continues a stream or a lock. A refused certificate is then an
	 * outage, since either side's file may be replaced soon. */
	bool outlasts_distrust;
	unsigned deadline_ms; /* 0 = use the client's setting */
	unsigned connect_ms;  /* 0 = use the client's setting */
	unsigned refused_ms;  /* how long to retry a refusal; 0 = until the
				 deadline */
	/* Optional, for a stream: replaces deadline_ms as the silence that is
	 * tolerated. It is read after each call of on_part. */
	const unsigned *quiet_ms;
	/* Optional, for a stream: has the socket while the call waits for more
	 * input, and otherwise -1. Another thread may poll it. */
	_Atomic int *waiting_fd;
	/* Optional; called about every 50 ms while waiting. Returning true
	 * aborts the request with TALLY_EINTR, although a write may still be
	 * applied. */
	bool (*interrupted)(void *arg);
	/* Optional; called before each retry with the last attempt's error. */
	void (*on_retry)(int err, const char *why, void *arg);
	void *arg; /* passed to both callbacks */
	/* Optional; makes several calls act as the attempts of one request. */
	struct tally_attempts *attempts;
};

/* What a request must remember between calls. Before the first, set rollbacks
 * to tally_rollbacks() and the rest to zero. Also set maybe_done if another
 * process may have sent the write with the same idempotency key. */
struct tally_attempts {
	uint64_t rollbacks;
	bool maybe_done;             /* a write may have been applied ... */
	const struct tally_key *key; /* ... with this API key, if known */
};

struct tally_response {
	int status;         /* HTTP status; 0 if tallyd did not respond */
	uint64_t revision;  /* X-Tally-Revision */
	uint64_t etag;      /* ETag as a number, 0 if none */
	bool more;          /* X-Tally-More */
	char point[32];     /* X-Tally-Point, or "" */
	char key_owner[24]; /* X-Tally-Key-Owner, or "" */
	char gaps[208];     /* X-Tally-Gaps, or "" */
	char warning[208];  /* X-Tally-Warning, or "" */
	const char *source; /* source of the last attempt */
	/* X-Tally-Malformed, unless the request has_user_syntax: this program
	 * has a defect, or is of another release than the daemon. */
	bool is_malformed;
	struct tally_buf body;
	struct tally_errmsg error; /* message for a failed request */
};

/* Free the body of a response. A response must be zeroed before first use and
 * can be reused. A body larger than body.limit (0 = 256 MiB) fails with
 * TALLY_ETOOBIG. */
void tally_response_fini(struct tally_response *response);
/* Send a request. Return 0 for a 2xx or 304 status, otherwise a TALLY_E* code.
 * The caller must finalize response in either case. */
int tally_do(struct tally *t, const struct tally_request *request,
    struct tally_response *response) TALLY_MUST_CHECK;
/* Like tally_do, but pass a 2xx body to on_part as it arrives. A nonzero result
 * of on_part aborts the request and is returned. deadline_ms becomes an idle
 * timeout. There are no retries after the first part; TALLY_ECONN then means
 * that the body is truncated. */
int tally_stream(struct tally *t, const struct tally_request *request,
    int (*on_part)(struct tally_bytes part, void *arg), void *arg,
    struct tally_response *response) TALLY_MUST_CHECK;

/* Append name=value, percent-encoded, with '?' or '&' as needed. */
void tally_target_add(
    struct tally_buf *target, const char *name, struct tally_bytes value);

/* --- values; keys are paths, and out_revision may be NULL */

/* Append the value of key to out, which the caller has initialized. */
int tally_get(struct tally *t, struct tally_bytes key, struct tally_buf *out,
    uint64_t *out_revision, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Store a value that expires after ttl_s seconds (0 = never). tally_setnx fails
 * with TALLY_EEXIST if the key exists. */
int tally_set(struct tally *t, struct tally_bytes key, struct tally_bytes value,
    uint64_t ttl_s, uint64_t *out_revision,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
int tally_setnx(struct tally *t, struct tally_bytes key,
    struct tally_bytes value, uint64_t ttl_s, uint64_t *out_revision,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
int tally_delete(struct tally *t, struct tally_bytes key,
    uint64_t *out_revision, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Replace (cas) or delete (cad) a key if it has this revision. Return
 * TALLY_ECOMPARE on a mismatch. */
int tally_cas(struct tally *t, struct tally_bytes key, uint64_t revision,
    struct tally_bytes value, uint64_t *out_revision,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
int tally_cad(struct tally *t, struct tally_bytes key, uint64_t revision,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
int tally_bump(struct tally *t, struct tally_bytes key, int64_t by,
    int64_t *out_value, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* --- events and watches */

/* Publish each line, JSON or plain text, as one event. *out_sequence receives
 * the sequence number of the last one. */
int tally_publish(struct tally *t, const char *topic, struct tally_bytes lines,
    uint64_t *out_sequence, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Record that the stream a has reported revision, so that its loss counts as a
 * rollback. Reads do not wait for it. rollbacks is tally_rollbacks() from
 * before the stream began. */
void tally_observe_reported(struct tally *t, const struct tally_response *a,
    uint64_t rollbacks, uint64_t revision);

struct tally_line {
	struct tally_bytes
	    text; /* JSON object; see watch and events/subscribe in API.md */
	const char *op; /* "op" member, such as set, delete, progress or lost;
			   NULL for an event */
};
struct tally_follow {
	const char *topic; /* topic to subscribe to; NULL = watch keys */
	struct tally_bytes prefix; /* key prefix to watch */
	const char *space;         /* namespace to watch; NULL = keys */
	bool watches_ancestors;    /* the directories above the prefix too */
	bool has_from;             /* false = start at the current position */
	uint64_t from; /* Resume after this sequence number or revision. Updated
			  for each line, so the caller can persist it. A resumed
			  watch may repeat its last transaction. */
	/* line is valid only during the call. Return nonzero to stop. */
	int (*on_line)(const struct tally_line *line, void *arg);
	/* Optional. Called once when nodes have refused to resume
	 * for seconds. */
	void (*on_outage)(const char *reason, void *arg);
	bool (*interrupted)(void *arg); /* as in struct tally_request */
	void *arg;
};
/* Deliver lines to f->on_line, reconnecting and failing over as needed. Return
 * the nonzero result of on_line, TALLY_ERANGE if the requested changes are no
 * longer retained or were rolled back (reread the keys), or another error
 * described in response->error. */
int tally_follow(struct tally *t, struct tally_follow *f,
    struct tally_response *response) TALLY_MUST_CHECK;

#endif
