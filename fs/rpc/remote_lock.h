/* SPDX-License-Identifier: Apache-2.0
 *
 * Lock and session requests; see doc/API.md. The functions block and are
 * thread-safe. Errors are those of remote.h, and TALLY_ELOCKED,
 * TALLY_EDEADLOCK, TALLY_ENOLOCK and TALLY_ESESSION.
 */
#ifndef TALLY_FS_RPC_REMOTE_LOCK_H
#define TALLY_FS_RPC_REMOTE_LOCK_H

#include "fs/rpc/remote.h"
#include "wire/record/lock.h"

int remote_session_open(struct remote *r, struct caller *c, unsigned lease_s,
    const char *name, uint64_t *out) TALLY_MUST_CHECK;
/* Also fails with TALLY_ESESSION if the session has had fewer than `changes`
 * successful lock and unlock requests. */
int remote_session_renew(struct remote *r, struct caller *c, uint64_t session,
    uint64_t changes, unsigned deadline_ms) TALLY_MUST_CHECK;
int remote_session_close(struct remote *r, struct caller *c, uint64_t session,
    unsigned deadline_ms) TALLY_MUST_CHECK;

/* Who requests a lock, for listings. Either name may be empty. */
struct remote_holder {
	char user[LOCK_LABEL_MAX + 1];
	char command[LOCK_LABEL_MAX + 1];
};

struct remote_lock {
	uint64_t session;
	enum lock_kind kind;
	const char *space; /* NULL = keys */
	uint64_t ino;
	uint64_t owner;
	uint64_t start;
	uint64_t end;     /* inclusive */
	uint64_t wait;    /* ID under which to queue the request; 0 = do not */
	uint64_t reclaim; /* the expired session that held the lock, or 0 */
	uint32_t pid;
	struct remote_holder holder;
	bool shared;
	bool is_removed;         /* see remote_lock_fall_back() */
	const char *idempotency; /* NULL = generate a key */
	unsigned deadline_ms;    /* 0 = the default */
};

/* With an API key, the request for a file that has been removed takes another
 * form. If err calls for that, change l and return true. The caller then sends
 * it again, with a new idempotency key. */
bool remote_lock_fall_back(struct remote *r, struct remote_lock *l, int err);

/* On success, *out_granted is false if the request was queued. */
int remote_lock(struct remote *r, struct caller *c, const struct remote_lock *l,
    bool *out_granted) TALLY_MUST_CHECK;
/* Release a range, or cancel the request l->wait even if it was granted. */
int remote_unlock(struct remote *r, struct caller *c,
    const struct remote_lock *l) TALLY_MUST_CHECK;
/* Find a conflicting lock. Returns TALLY_ENOTFOUND if there is none. */
int remote_lock_test(struct remote *r, struct caller *c,
    const struct remote_lock *l, struct lock_entry *out) TALLY_MUST_CHECK;

/* Wait until the session's grant count differs from seen, or for timeout_ms.
 * Calls on_listed for each of the session's locks and queued requests. */
struct remote_poll {
	uint64_t session;
	unsigned timeout_ms;
	uint64_t seen; /* in and out */
	void (*on_listed)(uint64_t wait, bool granted, void *arg);
	void *arg;
};
int remote_lock_poll(
    struct remote *r, struct caller *c, struct remote_poll *p) TALLY_MUST_CHECK;

#endif
