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
 * make that owner the one of new entries. Fails with TALLY_EPERM. */
int auth_arguments(struct request *r) TALLY_MUST_CHECK;
/* Fail with TALLY_EPERM, and say what an API key needs to use backups. */
int auth_refuse_backups(struct request *r);

/* Report whether listen.allow admits the address. */
bool auth_allows_address(
    const struct conf *conf, const uint8_t address[NET_LEN]);

/* Get the present owner, group and mode of the socket. Returns false unless the
 * client has come through it without an API key. */
bool auth_describe_socket(const struct request *r, struct tally_attr *out);

/* Report whether uid is root or, on the socket, the daemon's own user. */
bool auth_is_administrator(const struct request *r, uint32_t uid);

#endif
