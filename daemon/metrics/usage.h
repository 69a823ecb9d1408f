/* SPDX-License-Identifier: Apache-2.0
 *
 * Request counters by operation, by error code and by API key. The first two
 * are bounded by their tables. API keys are not, so they never become metric
 * labels, and only those used most recently are retained. API thread only.
 */
#ifndef TALLY_DAEMON_METRICS_USAGE_H
#define TALLY_DAEMON_METRICS_USAGE_H

#include "base/buf.h"
#include "wire/record/api_key.h"
#include "wire/api/op.h"
#include "wire/path.h"

enum { USAGE_KEY_SETS = 256, USAGE_KEY_WAYS = 8 };

struct usage_key {
	uint8_t id[APIKEY_ID_LEN];
	char tenant[TALLY_TENANT_MAX + 1];
	uint64_t last_use; /* a sequence number; 0 = the slot is free */
	unsigned refs;
	/* The holder of a reference updates these. */
	uint64_t requests, writes, events, errors, received_bytes;
	uint64_t subscriptions; /* open watches and subscriptions */
};

void usage_count_request(const struct op *op);
/* Count an error response to op by the class of its HTTP status. */
void usage_count_failure(const struct op *op, int err);
void usage_observe(const struct op *op, uint64_t duration_ns);
/* Count an error response by its code, whether or not it had an operation. */
void usage_count_error(int err);
/* Return the number of responses with a 4xx status, without those that only
 * report the state of the data, such as a missing key or a held lock. */
uint64_t usage_client_errors(void);

/* Return a reference to the counters of an API key, or NULL if every slot that
 * could hold them is referenced. */
struct usage_key *usage_key_get(
    const uint8_t id[APIKEY_ID_LEN], struct tally_bytes tenant);
void usage_key_put(struct usage_key *k);
/* Iterate over the keys. Start with NULL; NULL marks the end. */
const struct usage_key *usage_key_next(const struct usage_key *previous);

/* Append the counters by operation and by error code as Prometheus text.
 * Operations that were never requested are omitted. */
void usage_render_prometheus(struct tally_buf *out);

#endif
