/* SPDX-License-Identifier: Apache-2.0
 *
 * Authentication and authorization; "Identity and permissions" in doc/API.md
 * states the rules. API thread only.
 */
#ifndef TALLY_DAEMON_API_AUTH_H
#define TALLY_DAEMON_API_AUTH_H

#include "daemon/api/request.h"

/* Fill r->client from the connection and r->headers, and check that its role
 * permits the operation. Fails with TALLY_EAUTH or TALLY_EPERM, with
 * TALLY_EINVAL for a malformed X-Tally-Caller, or with TALLY_EAGAIN if API keys
 * cannot be verified yet. */
int auth_client(struct request *r) TALLY_MUST_CHECK;
/* Check the target, mode and owner in r->args against the client's rights, and
 * make that owner the one of new entries. Fails with TALLY_EPERM, or with
 * TALLY_EAGAIN or TALLY_ENOQUORUM if the API key cannot be confirmed. */
int auth_arguments(struct request *r) TALLY_MUST_CHECK;
/* Check that the client's API key, if it has one, is still valid in t. Returns
 * 0, TALLY_EAUTH or a store error. *out is its root key. */
int auth_recheck_key(struct request *r, struct store_txn *t,
    struct stored_key *out) TALLY_MUST_CHECK;

/* Report whether listen.allow admits the address. */
bool auth_allows_address(
    const struct conf *conf, const uint8_t address[NET_LEN]);

/* Get the present owner, group and mode of the socket. Returns false unless the
 * client has come through it without an API key. */
bool auth_describe_socket(const struct request *r, struct tally_attr *out);

#endif
