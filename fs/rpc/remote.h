/* SPDX-License-Identifier: Apache-2.0
 *
 * The mount's connection to the daemon, on top of libtally.
 *
 * Every read of the store is linearizable, so a node that is cut off cannot
 * serve old data. Only the status of a node is read without a quorum.
 *
 * Every request has a deadline and ends early if its caller is interrupted.
 * A signal ends only a request with REMOTE_LONG_MS, and only after the default
 * deadline. Both give TALLY_EINTR, although a write may still be applied.
 *
 * After the daemon becomes unreachable, requests wait for it for up to
 * REMOTE_AWAY_MS in total and then fail quickly. Every write has an idempotency
 * key, so it can be repeated on another node or after a crash of this process.
 *
 * With a longer -o timeout, system calls are "patient": their requests are
 * repeated until that timeout, or until caller_must_stop() after
 * REMOTE_AWAY_MS, and then fail with the same errors. Background jobs have
 * their own retries.
 *
 * Without a response, a read fails with TALLY_EAGAIN. A write fails with
 * TALLY_ENOQUORUM if it was not applied, or with TALLY_EUNKNOWN if it may have
 * been. All functions are thread-safe.
 */
#ifndef TALLY_FS_RPC_REMOTE_H
#define TALLY_FS_RPC_REMOTE_H

#include <stddef.h>

#include "base/buf.h"
#include "base/bytes.h"
#include "fs/util/caller.h"
#include "wire/path.h"

enum {
	REMOTE_AWAY_MS = 10000,   /* the default deadline */
	REMOTE_QUICK_MS = 2000,   /* the deadline with caller.no_wait */
	REMOTE_LONG_MS = 3600000, /* for operations such as backups */
	REMOTE_SLOW_MS = 1000,    /* after this, a request counts as slow */
	REMOTE_TIMEOUT_MAX_S = 3600,
	REMOTE_WAITING_MAX = 500, /* patient callers; further ones fail */
	REMOTE_ANSWER_MAX = 64 << 20,
	REMOTE_ID_LEN = 80,
};

struct job_pool;
struct remote;
struct tally_request;

struct remote_opts {
	const char *source; /* as for tally_open() */
	const char *tenant;
	const char *key_file;
	const char *ca_file;
	unsigned timeout_ms; /* -o timeout; 0 = REMOTE_AWAY_MS */
	unsigned slow_max;   /* with this many slow requests, others fail */
};

int remote_new(const struct remote_opts *opts, struct remote **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void remote_free(struct remote *r);
/* Let r begin with what another remote has measured of the same link. */
void remote_inherit_congestion(struct remote *r, const struct remote *from);
/* When a write is refused because c's lock session has ended, fn may return
 * another one under which to repeat it, or else 0.
 * Call before remote_start(). */
void remote_on_fence_refused(struct remote *r,
    uint64_t (*fn)(void *arg, const struct caller *c), void *arg);
/* Start the thread that monitors the daemon, after the last fork. */
void remote_start(struct remote *r);
/* Interrupt all present and future requests. */
void remote_stop(struct remote *r);
bool remote_is_stopping(struct remote *r);
/* Sleep for up to ms milliseconds, or until remote_stop(). */
void remote_pause(struct remote *r, unsigned ms);
/* Return the pool for chunk transfers. It has no queue. */
struct job_pool *remote_pool(struct remote *r);

/* --- requests; a target is an encoded path and query */

struct remote_ask {
	const char *target;
	unsigned deadline_ms; /* 0 = the default */
	bool any_status;      /* accept a 503, as from /readyz */
	bool linearizable;    /* also a status, if there is a quorum */
	const char *range;    /* "bytes=0-9", or NULL */
};

/* These two append the response body to out, also if it is an error. */
int remote_get(struct remote *r, struct caller *c, const struct remote_ask *ask,
    struct tally_buf *out) TALLY_MUST_CHECK;
int remote_send(struct remote *r, struct caller *c,
    struct tally_request *request, struct tally_buf *out) TALLY_MUST_CHECK;

/* Pass a stream to on_part until it ends or c is interrupted. Returns
 * TALLY_ECONN if nothing arrives for quiet_ms. */
int remote_stream(struct remote *r, struct caller *c, const char *target,
    unsigned quiet_ms, int (*on_part)(struct tally_bytes part, void *arg),
    void *arg) TALLY_MUST_CHECK;

/* The mount's change feed. The callbacks may change quiet_ms and reported. */
struct remote_feed {
	unsigned quiet_ms;
	/* The last revision received, so that a rollback is detected. */
	uint64_t reported;
	_Atomic int *waiting_fd; /* as in struct tally_request */
	int (*on_part)(struct tally_bytes part, void *arg);
	bool (*interrupted)(void *arg);
	void *arg;
};

/* Like remote_stream(), for the mount itself and in binary form. */
int remote_follow(struct remote *r, const char *target,
    const struct remote_feed *feed, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Have the watch with this feed number report its progress now. A failure is
 * ignored, because it reports periodically too. */
void remote_request_progress(
    struct remote *r, uint64_t feed, unsigned deadline_ms);

/* Generate an idempotency key. */
void remote_new_id(struct remote *r, char out[REMOTE_ID_LEN]);

/* Count a FUSE request that waits for a background job as slow, or stop. */
void remote_set_slow(struct remote *r, bool is_slow);
/* Bracket a long operation. remote_park returns false, with a message in c, if
 * too many are running, so that they cannot occupy every worker. */
bool remote_park(struct remote *r, struct caller *c) TALLY_MUST_CHECK;
void remote_unpark(struct remote *r);

/* --- waiting out an outage */

/* Return the time by which -o timeout exceeds REMOTE_AWAY_MS, or 0. */
unsigned remote_patience_ms(const struct remote *r);
/* If it does, make c patient from now on. */
void remote_make_patient(struct remote *r, struct caller *c);
/* If err stems from an outage and c is patient, wait until another attempt is
 * worthwhile. Returns false if c is to fail with err instead. */
bool remote_await_retry(const struct caller *c, int err);
/* Whether a patient caller that is queued after another must stop waiting. */
bool remote_must_leave_queue(const struct caller *c);
/* Check that the cluster has a quorum, and would recognize the repetition of a
 * write that was first sent at sent_ms. Returns TALLY_ENODATA if it might not,
 * or the error of a read. */
int remote_check_repeatable(
    struct remote *r, struct caller *c, int64_t sent_ms) TALLY_MUST_CHECK;

/* --- what is known without a request */

/* Whether the last attempt to read, or to write, reached a working daemon. */
bool remote_is_up(struct remote *r);
bool remote_is_writable(struct remote *r);
/* Whether an optional read is worth trying: the daemon is up, and has responded
 * since it was last silent throughout a request with caller.no_wait. It takes
 * the monitor several such deadlines to tell a slow node from a hung one. */
bool remote_is_prompt(struct remote *r);
/* Whether any node responds, even if only with refusals. */
bool remote_is_reachable(struct remote *r);
/* Whether the mount connects as root over a Unix socket. */
bool remote_is_root(const struct remote *r);
bool remote_has_key(const struct remote *r);
/* Get the user and group that the API key acts as, according to the last
 * response. Returns false, and sets neither, unless it has an owner. */
bool remote_key_owner(const struct remote *r, uint32_t *uid, uint32_t *gid);
/* See tally_congestion_ms(), tally_seen_revision() and tally_rollbacks(). */
unsigned remote_congestion_ms(struct remote *r);
uint64_t remote_seen_revision(struct remote *r);
uint64_t remote_rollbacks(struct remote *r);
/* See tally_refresh_key(). */
void remote_refresh_key(struct remote *r);
/* Get the result of tally_tenant_name(). */
void remote_tenant_name(struct remote *r, char out[TALLY_TENANT_MAX + 1]);
/* Append the result of tally_cluster_id() to out. */
void remote_cluster_id(struct remote *r, struct tally_buf *out);
/* The bytes of content that a commit may carry;
 * 0 until a node has reported it. */
uint64_t remote_max_inline_blob(struct remote *r);
/* The settings max_value_size, max_blob_size and blobs.grace. */
size_t remote_max_value(struct remote *r);
uint64_t remote_max_blob(struct remote *r);
unsigned remote_grace_s(struct remote *r);
/* A counter that increases with every write and every remote_changed(). */
uint64_t remote_epoch(struct remote *r);
void remote_changed(struct remote *r);

struct remote_usage {
	uint64_t used, free;
};

/* What this mount has used and can still write, in bytes or entries. */
struct remote_space {
	bool is_known;
	struct remote_usage keys, blobs, cache, entries;
};

/* Have the space and the daemon's limits updated in the background, unless they
 * are recent. */
void remote_refresh(struct remote *r);
/* Likewise, and get the space. Waits briefly for the update, unless
 * there is an outage or c has a signal. */
void remote_space(
    struct remote *r, const struct caller *c, struct remote_space *out);

#endif
