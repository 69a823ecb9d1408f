/* SPDX-License-Identifier: Apache-2.0
 *
 * What the handlers of API keys and of tenants share.
 */
#ifndef TALLY_DAEMON_HANDLERS_TENANT_ACCOUNT_H
#define TALLY_DAEMON_HANDLERS_TENANT_ACCOUNT_H

#include "daemon/handlers/handlers.h"

/* Like query_limits, but with the usage and the effective limit of churn. */
int account_get_limits(const struct request *r, struct store_txn *t,
    struct tally_bytes tenant, struct query_limits *out) TALLY_MUST_CHECK;
/* Add the {usage, max_limits} of a tenant in r->view to the object that is open
 * in r->json. */
int account_put_usage(
    struct request *r, struct tally_bytes tenant) TALLY_MUST_CHECK;
/* Append the metrics of all tenants to r->out in Prometheus text format, if the
 * client may see them. */
void account_put_metrics(struct request *r);

/* Report whether an administrator's rights extend to the tenant. */
static inline bool account_may_manage(
    const struct request *r, struct tally_bytes tenant)
{
	return !r->client.is_confined ||
	       tally_bytes_eq(r->client.tenant, tenant);
}

/* Find the root key in r->view, given a key, an alias or the ID of either. A
 * key that the client may not manage gives TALLY_ENOTFOUND. */
int account_find_key(struct request *r, const char *text,
    struct stored_key *out) TALLY_MUST_CHECK;
/* Fail with TALLY_EPERM if the client may not manage the tenant, or with
 * TALLY_EINVAL if X-Tally-Tenant names a different one. */
int account_check_tenant(
    struct request *r, struct tally_bytes tenant) TALLY_MUST_CHECK;

#endif
