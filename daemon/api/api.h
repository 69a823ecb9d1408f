/* SPDX-License-Identifier: Apache-2.0
 *
 * The request core. It routes, authorizes and validates each request as the
 * operation table prescribes, and then calls the operation's handler. It knows
 * no operation by name. API thread only.
 */
#ifndef TALLY_DAEMON_API_API_H
#define TALLY_DAEMON_API_API_H

#include "daemon/service/host.h"

struct api;
struct request;

/* What the core serves. */
struct api_features {
	int (*const *handlers)(struct request *r); /* parallel to op_table */
	const struct service *const *services;     /* ends with NULL */
};

/* Create the host and open all services. Until host_connect, reads and writes
 * get status 503. On failure, *out must still be freed. */
int api_new(const struct host_opts *opts, const struct api_features *features,
    struct api **out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
struct host *api_host(struct api *a);
/* Open the configured listeners. */
int api_listen(struct api *a, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Call after the loop and the other threads have stopped. a may be NULL. */
void api_free(struct api *a);
/* Apply the current max_conns, timeouts and cache.max_bytes. */
void api_load_limits(struct api *a);

#endif
