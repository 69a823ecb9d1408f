/* SPDX-License-Identifier: Apache-2.0
 *
 * Online rotation of the cluster secret.
 *
 * Every member sends its keyring state to each other member until that one has
 * stored it or a newer one, so a rotation survives the crash of any node. The
 * state is only ever sent to the addresses of members, never on request. It
 * bypasses the Raft log, which would retain the secret.
 *
 * A new state still accepts the previous secrets. The leader drops them once
 * all members have the new one. In an emergency, it waits only
 * ROTATION_GRACE_MS and for a majority, and the old connections are closed.
 *
 * A thread of its own does the work, because it writes files.
 */
#ifndef TALLY_DAEMON_CLUSTER_ROTATION_H
#define TALLY_DAEMON_CLUSTER_ROTATION_H

#include "daemon/cluster/cluster.h"
#include "daemon/conf/keyring.h"

enum {
	ROTATION_GRACE_MS = 5000,
	ROTATION_WAIT_MS = 20000, /* longest wait for on_done */
};

struct rotation;

/* A rotation that this node starts. */
struct rotation_job {
	struct keyring_state
	    state; /* the caller sets the secret and is_emergency */
	/* Called once, on the rotation thread,
	 * with the following fields set. */
	void (*on_done)(struct rotation_job *job);
	int err;
	struct tally_errmsg msg;
	bool is_complete;  /* the previous secret is no longer accepted */
	unsigned nmissing; /* members that do not have the new secret */
	char missing[MSG_MEMBERS_MAX][MSG_NAME_MAX + 1];
};

/* Return the keyring's secrets in the form that the transport takes. */
struct transport_secrets rotation_secrets(const struct keyring *keyring);

/* Keys for another purpose, derived from the secrets that are accepted. */
struct rotation_keys {
	uint64_t generation; /* of the keyring */
	unsigned count;
	uint8_t keys[1 + KEYRING_OLD_MAX]
		    [SECRET_LEN]; /* the current one first */
};

/* Start the thread, which has exclusive use of keyring until rotation_stop. */
int rotation_start(struct keyring *keyring, struct transport *transport,
    struct cluster *cluster, struct rotation **out) TALLY_MUST_CHECK;
/* Join the thread; call before cluster_stop, without a job. r may be NULL. */
void rotation_stop(struct rotation *r);
void rotation_free(struct rotation *r); /* after transport_stop */

/* Get the keys that authenticate the credentials of users. Any thread. */
void rotation_credential_keys(struct rotation *r, struct rotation_keys *out);

/* Handle MSG_SECRET. Peer thread. */
void rotation_on_request(struct rotation *r, struct transport_req *req);
/* Start a job, which must stay valid until on_done. The caller must have passed
 * a read barrier, so that the membership is current. Any thread. Returns false
 * if another job is running. */
bool rotation_submit(struct rotation *r, struct rotation_job *job);

#endif
