// SPDX-License-Identifier: Apache-2.0
/* The decision about a blocked log entry. */
#include <config.h>

#include "daemon/repair/record_policy.h"

/* A member without state can obtain it only from a store without bad records.
 */
static bool has_no_state(const struct record_peer *p)
{
	const struct msg_record *m = &p->response;

	if (!p->has_responded)
		return p->is_spare;
	return !m->applied_index && !m->blocked_index &&
	       !(m->flags & MSG_RECORD_FETCHING);
}

static bool has_released(
    const struct msg_record *m, const struct msg_record *self)
{
	return m->decided_index == self->blocked_index &&
	       m->decided_digest == self->bad_digest;
}

static bool is_source(const struct msg_record *m, const struct msg_record *self)
{
	return m->applied_index >= self->blocked_index && !m->bad_count &&
	       !(m->flags & MSG_RECORD_DIVERGED);
}

static bool is_alike(const struct msg_record *m, const struct msg_record *self)
{
	return m->flags & MSG_RECORD_SURVEYED &&
	       m->blocked_index == self->blocked_index &&
	       m->bad_digest == self->bad_digest;
}

struct record_decision record_decide(
    const struct msg_record *self, const struct record_peer *peers, size_t n)
{
	const bool is_surveyed = self->flags & MSG_RECORD_SURVEYED;
	bool is_released = has_released(self, self);
	bool may_release = self->flags & MSG_RECORD_MAY_RELEASE;
	uint64_t source = 0, awaited = 0;

	for (const struct record_peer *p = peers; p < peers + n; p++) {
		const struct msg_record *m = &p->response;

		if (has_no_state(p))
			continue;
		if (!p->has_responded || !is_alike(m, self))
			awaited = p->id;
		if (!p->has_responded)
			continue;
		if (is_source(m, self))
			source = p->id;
		is_released |= has_released(m, self);
		may_release &= (m->flags & MSG_RECORD_MAY_RELEASE) != 0;
	}
	if (is_released && is_surveyed)
		return (struct record_decision){RECORD_RELEASE, 0};
	if (source)
		return (struct record_decision){RECORD_SNAPSHOT, source};
	if (awaited || !is_surveyed)
		return (struct record_decision){RECORD_WAIT, awaited};
	return (struct record_decision){
	    may_release ? RECORD_RELEASE : RECORD_GIVE_UP, 0};
}

bool record_is_lost(const struct record_peer *peers, size_t n)
{
	for (const struct record_peer *p = peers; p < peers + n; p++)
		if (!has_no_state(p) &&
		    (!p->has_responded ||
			p->response.finding != MSG_RECORD_BAD))
			return false;
	return true;
}
