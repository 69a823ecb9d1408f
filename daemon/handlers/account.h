/* SPDX-License-Identifier: Apache-2.0
 *
 * What the handlers of API keys and of tenants share.
 */
#ifndef TALLY_DAEMON_HANDLERS_ACCOUNT_H
#define TALLY_DAEMON_HANDLERS_ACCOUNT_H

#include "daemon/handlers/handlers.h"

/* Append the {usage, max_limits} of a tenant in r->view to r->out. */
int account_put_usage(
    struct request *r, struct tally_bytes tenant) TALLY_MUST_CHECK;
/* Find the root key in r->view, given a key, an alias or the ID of either. */
int account_find_key(struct request *r, const char *text,
    struct stored_key *out) TALLY_MUST_CHECK;
/* Fail with TALLY_EINVAL if X-Tally-Tenant names a different tenant. */
int account_check_tenant(
    struct request *r, struct tally_bytes tenant) TALLY_MUST_CHECK;

#endif
