/* SPDX-License-Identifier: Apache-2.0
 *
 * Token buckets: so many requests a second of each client, and a burst now and
 * then. A bucket is one number, the time at which it is full again (the
 * "theoretical arrival time" of GCRA, ITU-T I.371), so nothing has to be done
 * while nobody asks. There is room for so many buckets; where it is not enough
 * the one that is nearest to being full is forgotten.
 */
#ifndef TALLY_DAEMON_UTIL_RATE_H
#define TALLY_DAEMON_UTIL_RATE_H

#include <stdbool.h>
#include <stdint.h>

enum {
	RATE_WHO_LEN = 16,
	RATE_SETS = 4096, /* of RATE_WAYS buckets */
	RATE_WAYS = 4,
};

struct rate;
struct rate *rate_new(void);
void rate_free(struct rate *r);

struct rate_limit {
	unsigned limit; /* a second, not 0 */
	unsigned burst; /* at once; 0: as many as limit */
};
struct rate_answer {
	unsigned left;   /* more that it might ask now */
	unsigned wait_s; /* if it may not: until it may, rounded up */
};
/* May this client ask one thing more of this kind? */
bool rate_take(struct rate *r, const uint8_t who[RATE_WHO_LEN], unsigned kind,
    const struct rate_limit *l, int64_t now_ns, struct rate_answer *out);

#endif
