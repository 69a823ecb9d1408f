/* SPDX-License-Identifier: Apache-2.0
 *
 * The scrub thread. It verifies the store and the log at a steady rate, and
 * those and all chunks on request. Every second it also checks that the store
 * file has not been removed, replaced or truncated. Defects go to the store's
 * corruption handler. Any thread may call these functions.
 */
#ifndef TALLY_DAEMON_REPAIR_SCRUB_H
#define TALLY_DAEMON_REPAIR_SCRUB_H

#include "daemon/apply/apply.h"
#include "daemon/blob/blob.h"

struct scrub;

struct scrub_opts {
	struct store *store;
	struct apply *apply;
	struct node *node;
	const char *data_dir;
	unsigned period_s; /* duration of a background pass; 0 = none */
};

/* Progress of the last requested scrub. */
struct scrub_status {
	uint64_t number; /* of requests since the start; 0 = none */
	bool is_running;
	int err; /* TALLY_ECORRUPT if a single node's log is corrupt */
	uint64_t records, records_total;
	uint64_t chunks_total;
	struct blob_check chunks;
};

/* Create the service. It stays idle until scrub_run supplies the rest. */
struct scrub *scrub_new(const struct scrub_opts *opts);
void scrub_run(struct scrub *s, struct blob *blob);
/* Join the thread. Call before blob_stop and apply_stop. */
void scrub_stop(struct scrub *s);
void scrub_free(struct scrub *s);

/* Scrub everything at full speed, unless that is already in progress. */
void scrub_request(struct scrub *s);
void scrub_status(struct scrub *s, struct scrub_status *out);
/* The rehash callback of cluster_opts; scrub is a struct scrub. */
bool scrub_rehash(bool is_wanted, void *scrub);

#endif
