/* SPDX-License-Identifier: Apache-2.0
 *
 * The timelines of a cluster other than the one that a keeper writes.
 *
 * Such a timeline expires only on evidence that the cluster has left it: it is
 * our own branch under an earlier key, or this very machine used to write it.
 * Inactivity alone is no evidence, because a clone cannot tell a rollback from
 * an original that is switched off.
 *
 * The retention period counts from the last write that the keeper has observed,
 * since nodes change to a new key one at a time. That needs no key: it compares
 * the name of the last segment and the bytes of the mark.
 *
 * A *rival* is a timeline of another branch that has not given way to ours: it
 * began later, or was written after ours began. Two copies of the cluster have
 * then run, and only the operator knows which one is real. A rival never
 * expires, and a restore does not choose between the two.
 */
#ifndef TALLY_REPO_SUPERSEDED_H
#define TALLY_REPO_SUPERSEDED_H

#include "repo/keeper/policy.h"

struct superseded {
	struct timeline_summary summary;
	/* Unless the timeline is readable, only its id and bytes are set. */
	struct survey survey;
	bool is_rival;
	bool was_ours; /* there is evidence that the cluster has left it */

	/* The record. */
	tally_nsec since_ns;
	uint64_t last_segment, mark_hash; /* 0 if there is none */
};

/* Zeroed before its first use. */
struct superseded_list {
	struct superseded *items;
	size_t count;
	bool is_unsaved;
};

/* Replace l with the timelines that c or the record of own mentions, and
 * observe whether they have advanced. This invalidates pointers into l. */
int superseded_load(struct repo *r, const struct catalog *c,
    const struct timeline_id *own, tally_nsec now_ns, struct superseded_list *l,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Survey those timelines, and find the rivals of r's branch. */
int superseded_survey(struct repo *r, struct catalog *c,
    const struct repo_origin *origin, struct superseded_list *l,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Store the record, and delete what has expired. Call this only if own holds a
 * restorable state. Sets *has_changed if it has deleted something. */
int superseded_expire(struct repo *r, const struct catalog *c,
    const struct timeline_id *own, const struct repo_limits *limits,
    struct repo_time now, struct superseded_list *l, bool *has_changed,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void superseded_fini(struct superseded_list *l);

#endif
