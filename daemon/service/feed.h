/* SPDX-License-Identifier: Apache-2.0
 *
 * Dispatches the change feed to the readers that it concerns. Each change is
 * examined once and looked up in an index of tenants, namespaces and prefixes,
 * so a write costs nothing for unrelated readers.
 *
 * The index only decides when a reader runs and which revisions it may skip.
 * The reader reads and filters the changes itself, so the index may select too
 * many readers but never too few. API thread only.
 */
#ifndef TALLY_DAEMON_SERVICE_FEED_H
#define TALLY_DAEMON_SERVICE_FEED_H

#include "daemon/service/host.h"
#include "fsm/query.h"

struct feed;
struct feed_group;

struct feed_reader {
	/* Set by the owner. run may close its own reader, but no other. */
	void (*run)(struct feed_reader *r);
	struct tally_bytes tenant; /* both must outlive the reader */
	struct tally_bytes prefix;
	uint64_t sent;        /* everything up to this revision has been sent */
	bool needs_snapshot;  /* follows visible changes, not executed ones */
	bool is_early;        /* runs before the writer gets its response */
	bool only_departures; /* see feed_is_departure */

	/* Read-only for the owner: it need not read beyond this revision. */
	uint64_t last;

	/* Private; see feed.c. */
	struct feed *feed;
	struct feed_group *group;
	struct list group_node;
	struct list queue_node;
	uint64_t quiet;
	uint64_t backlog_after;
	bool is_in_backlog;
	unsigned slot;
};

extern const struct service feed_service;

/* Have r->run called for changes in the scope whose path starts with the prefix
 * or is a directory above it. The owner makes the first call itself. */
void feed_open(
    struct host *h, struct feed_reader *r, const struct query_scope *scope);
void feed_close(struct feed_reader *r);
/* Follow a change of the tenant's ID, which is 0 until the tenant exists. */
void feed_set_scope(struct feed_reader *r, const struct query_scope *scope);

/* Advance r->sent over revisions that do not concern r. Returns true if the
 * owner should read the changes that follow, and then call feed_wait. */
bool feed_skip(struct feed_reader *r);
/* Run r again when changes that it could not read yet have become visible. */
void feed_wait(struct feed_reader *r);
/* Run r soon, without delaying other requests. */
void feed_schedule(struct feed_reader *r);
/* Have r's next runs take it to the newest executed revision, and return that
 * revision. */
uint64_t feed_catch_up(struct feed_reader *r);

/* Report whether c takes a name away from an entry. */
bool feed_is_departure(const struct fsm_change *c);
/* Report whether any early reader is open. */
bool feed_has_early(struct host *h);
/* Early readers run during SERVICE_EXECUTED, unless a tenant has too many.
 * Report whether some have yet to run for the revision. SERVICE_VISIBLE is
 * raised when that may have changed. */
bool feed_is_notifying(
    struct host *h, struct tally_bytes tenant, uint64_t revision);

#endif
