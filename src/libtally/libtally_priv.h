/* SPDX-License-Identifier: Apache-2.0
 *
 * Internals of the shared library, which presents the client in src/client
 * through the stable interface of tally.h.
 */
#ifndef TALLY_LIBTALLY_PRIV_H
#define TALLY_LIBTALLY_PRIV_H

#include "client/client.h"
#include "client/mount_sync.h"

/* This must come last: its macros shadow the enumerators of base/err.h. */
#include "libtally/tally.h"

struct tally_client {
	struct tally *t;
	struct tally_opts opts; /* owns its strings */
};

/* Return the calling thread's buffer for tally_last_error. */
struct tally_errmsg *libtally_msg(void);
/* Create a client from a copy of opts. */
int libtally_open(
    const struct tally_opts *opts, struct tally_client **out) TALLY_MUST_CHECK;
/* Replace the client's time limit for one call. */
void libtally_call_timeout(struct tally_call *call, unsigned timeout_ms);
/* Treat a refused certificate as an outage. */
void libtally_call_outlast_distrust(struct tally_call *call);
/* Replace the client's fence. The string must outlive the call. */
void libtally_call_fence(struct tally_call *call, const char *fence);

#endif
