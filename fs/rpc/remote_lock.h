/* SPDX-License-Identifier: Apache-2.0
 *
 * The routes of locks, as the mount needs them; what they do is in doc/API.md.
 * Failures are those of remote.h, and TALLY_ELOCKED, TALLY_ENOLOCK and
 * TALLY_ESESSION.
 */
#ifndef TALLY_FS_RPC_REMOTE_LOCK_H
#define TALLY_FS_RPC_REMOTE_LOCK_H

#include "fs/rpc/remote.h"
#include "wire/lock.h"

int remote_session_open(struct remote *r, struct caller *c, unsigned lease_s,
    const char *name, uint64_t *out) TALLY_MUST_CHECK;
int remote_session_renew(struct remote *r, struct caller *c, uint64_t session,
    unsigned deadline_ms) TALLY_MUST_CHECK;
int remote_session_close(struct remote *r, struct caller *c, uint64_t session,
    unsigned deadline_ms) TALLY_MUST_CHECK;

struct remote_lock {
	uint64_t session;
	enum lock_kind kind;
	uint64_t ino;
	struct tally_bytes path; /* needed with an API key */
	uint64_t owner;
	uint64_t start;
	uint64_t end;
	uint64_t wait; /* 0: does not wait; of remote_unlock: which */
	uint32_t pid;
	bool shared;
	const char *id;       /* idempotency key; NULL = one is made */
	unsigned deadline_ms; /* 0 = the usual one */
};

/* *out_fence 0: it waits. */
int remote_lock(struct remote *r, struct caller *c, const struct remote_lock *l,
    uint64_t *out_fence) TALLY_MUST_CHECK;
/* With l->wait: whatever came of that request is undone. */
int remote_unlock(struct remote *r, struct caller *c,
    const struct remote_lock *l) TALLY_MUST_CHECK;
/* Who keeps it from being granted: TALLY_ENOTFOUND = nobody. */
int remote_lock_test(struct remote *r, struct caller *c,
    const struct remote_lock *l, struct lock_entry *out) TALLY_MUST_CHECK;

/* Wait until the session was granted something that is not in *seen. Calls
 * on_lock for each request that waits, or was granted having waited. */
struct remote_poll {
	uint64_t session;
	unsigned timeout_ms;
	uint64_t seen; /* in and out */
	void (*on_lock)(uint64_t wait, uint64_t fence, void *arg);
	void *arg;
};
int remote_lock_poll(
    struct remote *r, struct caller *c, struct remote_poll *p) TALLY_MUST_CHECK;

#endif
