/* SPDX-License-Identifier: Apache-2.0
 *
 * The timelines of a cluster other than the one that a retention worker writes.
 *
 * Such a timeline never expires, because a clone cannot tell a rollback from an
 * original that is switched off. Only `tally backup prune` deletes it. The
 * exception is the one that the first key has superseded; see plaintext.h.
 *
 * A *divergent* timeline ("rival" in the API) is one of another branch that has
 * not given way to ours: it began later, or was written after ours began. Two
 * copies of the cluster have then run, and only the operator knows which one is
 * real. A restore does not choose between the two.
 */
#ifndef TALLY_REPO_RETENTION_SUPERSEDED_H
#define TALLY_REPO_RETENTION_SUPERSEDED_H

#include "repo/retention/policy.h"

struct superseded {
	struct timeline_summary summary;
	/* Unless the timeline is readable, only its id and bytes are set. */
	struct timeline_inventory inventory;
	bool is_divergent;
};

/* Zeroed before its first use. */
struct superseded_list {
	struct superseded *items;
	size_t count;
};

/* Replace l with the timelines of own's cluster that c mentions, other than
 * own. This invalidates pointers into l. */
void superseded_load(const struct catalog *c, const struct timeline_id *own,
    struct superseded_list *l);
/* Scan those timelines, and find those that diverge from r's branch. An
 * unreadable one is measured only once, unless its inventory is finalized. */
int superseded_inventory(struct repo *r, struct catalog *c,
    struct superseded_list *l, enum chunk_evidence evidence,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void superseded_fini(struct superseded_list *l);

#endif
