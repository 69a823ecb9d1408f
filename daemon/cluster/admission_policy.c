// SPDX-License-Identifier: Apache-2.0
/* The decision on a join request. */
#include <config.h>

#include "daemon/cluster/admission_policy.h"

static const struct admission_member *find_id(
    const struct admission_facts *f, uint64_t id)
{
	for (size_t i = 0; i < f->nmembers; i++)
		if (f->members[i].id == id)
			return &f->members[i];
	return NULL;
}

static bool matches(const struct admission_facts *f,
    const struct admission_member *m, enum admission_match by)
{
	const struct msg_join *j = f->join;

	/* An unfinished replacement shares the name of its predecessor. */
	if (find_id(f, m->replaces))
		return false;
	if (by == MATCH_ID)
		return m->id == j->id ||
		       (j->replaces && (m->id == j->replaces ||
					   m->replaces == j->replaces));
	/* The name and address of a removed member may have been reused. */
	if (j->was_member)
		return false;
	/* Machines may share a host name. */
	if (by == MATCH_NAME)
		return m->has_same_name &&
		       (j->is_name_configured ||
			   m->liveness != ADMISSION_RUNNING);
	/* A node with a name of its own may just have inherited the address. */
	return m->has_same_address && !j->is_name_configured;
}

/* Return the only member that matches, or NULL. */
static const struct admission_member *find_match(
    const struct admission_facts *f, enum admission_match by)
{
	const struct admission_member *found = NULL;

	for (size_t i = 0; i < f->nmembers; i++) {
		if (!matches(f, &f->members[i], by))
			continue;
		if (found)
			return NULL;
		found = &f->members[i];
	}
	return found;
}

static void find_predecessor(
    const struct admission_facts *f, struct admission_decision *d)
{
	const struct admission_member *self = find_id(f, f->join->id);

	d->must_add = !self;
	d->match = MATCH_ID;
	if (self) { /* a spare has never received the log */
		d->predecessor = self->role == MSG_ROLE_SPARE
				     ? find_id(f, self->replaces)
				     : self;
		return;
	}
	for (enum admission_match by = 0; by < MATCHES && !d->predecessor;
	     by++) {
		d->predecessor = find_match(f, by);
		d->match = by;
	}
}

static enum admission_verdict judge(
    const struct admission_facts *f, const struct admission_decision *d)
{
	const struct admission_member *old = d->predecessor;
	const struct msg_join *j = f->join;

	if (f->relation == LINEAGE_CONFLICTS)
		return ADMISSION_CONFLICT;
	if (f->relation == LINEAGE_BEHIND)
		return ADMISSION_WAIT_FOR_LOG;
	if (!old)
		return d->must_add && j->was_member ? ADMISSION_REMOVED
						    : ADMISSION_ADMIT;
	if (old->liveness == ADMISSION_RUNNING)
		return ADMISSION_DUPLICATE;
	if (old->liveness == ADMISSION_UNKNOWN)
		return ADMISSION_WAIT_FOR_DEAD;
	/* A configured id may be one that the predecessor had earlier. */
	if (old->id == j->id || (d->must_add && j->is_id_configured))
		return ADMISSION_NEW_ID;
	return ADMISSION_ADMIT;
}

struct admission_decision admission_decide(const struct admission_facts *f)
{
	struct admission_decision d = {0};

	find_predecessor(f, &d);
	d.verdict = judge(f, &d);
	return d;
}
