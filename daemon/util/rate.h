/* SPDX-License-Identifier: Apache-2.0
 *
 * Per-client token buckets. Each stores only the time at which it will be full
 * (the theoretical arrival time of GCRA, ITU-T I.371), so no timer is needed.
 * The table is set-associative and evicts the fullest bucket.
 * Not thread-safe. */
#ifndef TALLY_DAEMON_UTIL_RATE_H
#define TALLY_DAEMON_UTIL_RATE_H

#include <stdint.h>

enum {
	RATE_CLIENT_LEN = 16,
	RATE_SETS = 4096, /* each holds RATE_WAYS buckets */
	RATE_WAYS = 4,
};

struct rate;
struct rate *rate_new(void);
void rate_free(struct rate *r);

struct rate_limit {
	unsigned limit; /* requests per second; nonzero */
	unsigned burst; /* bucket size; 0 = same as limit */
};
struct rate_answer {
	unsigned left;   /* remaining tokens */
	unsigned wait_s; /* retry delay if rejected, rounded up */
};
/* Take a token from the bucket for (client, kind); false if it is empty. */
bool rate_take(struct rate *r, const uint8_t client[RATE_CLIENT_LEN],
    unsigned kind, const struct rate_limit *l, int64_t now_ns,
    struct rate_answer *out);

#endif
