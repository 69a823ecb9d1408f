/* SPDX-License-Identifier: Apache-2.0
 *
 * Credentials, with which a host vouches for one of its users, as in MUNGE.
 * API thread only.
 *
 * A mount requests one with the host's API key, for the user who opens
 * ctl/credential. Presenting it is like presenting that key with the headers of
 * that request, which the user cannot change. Nothing is stored.
 *
 * The code that authenticates it depends on the key's record, so it ends with
 * the key, and on the cluster secret, so the reader of a backup cannot forge
 * one. A standalone node has no such secret, and chooses one at each start.
 */
#ifndef TALLY_DAEMON_API_CREDENTIAL_H
#define TALLY_DAEMON_API_CREDENTIAL_H

#include "daemon/api/request.h"

/* The byte strings belong to the request. */
struct credential {
	int64_t issued_ms; /* on the cluster's clock */
	bool is_read_only;
	struct tally_bytes caller; /* as in X-Tally-Caller */
	struct tally_bytes user;   /* its name; may be empty */
};

/* Append the text of a credential for the API key or alias of r to out. Returns
 * 0, TALLY_ENOTFOUND if that key has ended, or a store error. */
int credential_issue(struct request *r, const struct credential *c,
    struct tally_buf *out) TALLY_MUST_CHECK;

/* Get the ID of the key or alias that an Authorization header names. Returns
 * false unless it has the form of a credential. */
bool credential_parse_id(struct tally_bytes text, struct key_id *out);
/* Verify the credential that r presents, against the keys in t. Returns 0, a
 * store error, TALLY_ENOTFOUND if its key has ended, TALLY_EAUTH if it is
 * forged or has expired, or TALLY_EAGAIN if this node lacks the newest secret.
 * The last two set r->msg. */
int credential_verify(struct request *r, struct store_txn *t,
    struct credential *out) TALLY_MUST_CHECK;

#endif
