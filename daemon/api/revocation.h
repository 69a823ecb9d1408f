/* SPDX-License-Identifier: Apache-2.0
 *
 * Ends requests whose authorization has ended. Handlers need no code for that:
 * to them it looks as if the client had disconnected. API thread only.
 */
#ifndef TALLY_DAEMON_API_REVOCATION_H
#define TALLY_DAEMON_API_REVOCATION_H

#include "daemon/api/request.h"

extern const struct service revocation_service;

/* How far this node can trust its copy of the API keys. */
enum key_trust {
	KEYS_CONFIRMED, /* by a majority, within KEY_LEASE_MS */
	KEYS_IN_GRACE,  /* within timeouts.key_grace */
	KEYS_REFUSED,
};

/* Needs host_connect. A snapshot taken afterwards has the confirmed keys. */
enum key_trust revocation_trust(struct host *h);
/* Fail with a status that makes clients try again, and explain that the API key
 * cannot be confirmed. */
int revocation_fail_unconfirmed(struct request *r);

/* Begin to supervise a request whose client and arguments are known. Fails like
 * revocation_fail_unconfirmed if it needs more trust than there is. */
int revocation_admit(struct request *r) TALLY_MUST_CHECK;
/* Check that r may read from t. Fails with TALLY_EAUTH; with TALLY_ENOTENANT if
 * the tenant is not active, or not the one of an earlier view; or with a store
 * error. request_set_view calls this. */
int revocation_check(struct request *r, struct store_txn *t) TALLY_MUST_CHECK;
/* Report whether r's API key may have ended since its last check. Until the
 * next one, r must be sent nothing that bypasses request_set_view. Cheap. */
bool revocation_is_pending(const struct request *r);

#endif
