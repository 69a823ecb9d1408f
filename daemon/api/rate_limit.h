/* SPDX-License-Identifier: Apache-2.0
 *
 * Request rate limits: per API key or address for TCP clients, and per tenant
 * for all clients with an API key.
 */
#ifndef TALLY_DAEMON_API_RATE_LIMIT_H
#define TALLY_DAEMON_API_RATE_LIMIT_H

#include "daemon/api/request.h"
#include "daemon/metrics/metrics.h"

extern const struct service rate_limit_service;

/* Charge the request to its limits. Returns 0 or TALLY_ERATE. */
int rate_limit_charge(
    struct request *r, enum metrics_category category) TALLY_MUST_CHECK;
/* Return handler(r). If r is a read of a tenant that has a rate limit, charge
 * the tenant for the handler's processor time, or return TALLY_ERATE instead
 * while earlier reads are unpaid (daemon/service/pace.h). */
int rate_limit_run(
    struct request *r, int (*handler)(struct request *r)) TALLY_MUST_CHECK;

#endif
