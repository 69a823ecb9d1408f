// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/util/estale.h"

#include <stddef.h>

#include "base/clock.h"

/* NULL: pid has none. */
static struct retry_slot *retry_slot(struct retry *r, int32_t pid)
{
	for (int i = 0; pid && i < RETRY_SLOTS; i++)
		if (atomic_load(&r->pids[i]) == pid)
			return &r->slots[i];
	return NULL;
}

/* Likewise, unless the call is over. */
static struct retry_slot *retry_live(struct retry *r, int32_t pid)
{
	struct retry_slot *s = retry_slot(r, pid);

	return s && atomic_load(&s->what) != RETRY_OVER ? s : NULL;
}

/* A free one, or that of who began first. */
static struct retry_slot *retry_take(struct retry *r, int32_t pid)
{
	int32_t was;
	int i;

	do {
		i = 0;
		for (int k = 0; k < RETRY_SLOTS && atomic_load(&r->pids[i]);
		     k++)
			if (!atomic_load(&r->pids[k]) ||
			    atomic_load(&r->slots[k].begun_ms) <
				atomic_load(&r->slots[i].begun_ms))
				i = k;
		was = atomic_load(&r->pids[i]);
	} while (!atomic_compare_exchange_strong(&r->pids[i], &was, pid));
	return &r->slots[i];
}

void retry_begin(
    struct retry *r, int32_t pid, enum retry_what what, uint64_t id)
{
	struct retry_slot *s = retry_slot(r, pid);

	if (!pid)
		return;
	if (!s)
		s = retry_take(r, pid);
	atomic_store(&s->nfound, 0);
	atomic_store(&s->refused, id);
	atomic_store(&s->what, what);
	atomic_store(&s->begun_ms, tally_clock_mono_ms());
}

static bool retry_is_recent(struct retry_slot *s)
{
	return tally_clock_mono_ms() - atomic_load(&s->begun_ms) < RETRY_MS;
}

bool retry_is_on(struct retry *r, int32_t pid)
{
	struct retry_slot *s = retry_live(r, pid);

	return s && retry_is_recent(s);
}

bool retry_is_same(struct retry *r, int32_t pid, uint64_t id)
{
	struct retry_slot *s = retry_live(r, pid);

	return s && retry_is_recent(s) && !atomic_load(&s->nfound) &&
	       atomic_load(&s->what) == RETRY_NAME &&
	       atomic_load(&s->refused) == id;
}

void retry_found(struct retry *r, int32_t pid, uint64_t id)
{
	struct retry_slot *s = retry_live(r, pid);

	if (!s || !retry_is_recent(s))
		return;
	atomic_store(&s->found[atomic_load(&s->nfound) % RETRY_FOUND], id);
	atomic_fetch_add(&s->nfound, 1);
	atomic_store(&s->found_ms, tally_clock_mono_ms());
}

static bool retry_has(struct retry_slot *s, uint64_t id)
{
	uint32_t n = atomic_load(&s->nfound);

	if (tally_clock_mono_ms() - atomic_load(&s->found_ms) >= RETRY_MS)
		return false;
	for (uint32_t i = 0; i < n && i < RETRY_FOUND; i++)
		if (atomic_load(&s->found[i]) == id)
			return true;
	return false;
}

bool retry_is_second(struct retry *r, int32_t pid, uint64_t id)
{
	struct retry_slot *s = retry_live(r, pid);

	return s && retry_has(s, id);
}

bool retry_is_second_open(struct retry *r, int32_t pid, uint64_t id)
{
	struct retry_slot *s = retry_slot(r, pid);
	int what = s ? atomic_load(&s->what) : RETRY_OTHER;

	return (what == RETRY_OPEN || what == RETRY_STAT ||
		   what == RETRY_OVER) &&
	       retry_has(s, id);
}

bool retry_may_be_open(struct retry *r, int32_t pid, uint64_t id)
{
	struct retry_slot *s = retry_slot(r, pid);

	return s && (retry_has(s, id) || (!atomic_load(&s->nfound) &&
					     atomic_load(&s->refused) == id &&
					     retry_is_recent(s)));
}

void retry_end(struct retry *r, int32_t pid)
{
	struct retry_slot *s = retry_slot(r, pid);

	if (s)
		atomic_store(&r->pids[s - r->slots], 0);
}

void retry_end_stat(struct retry *r, int32_t pid)
{
	struct retry_slot *s = retry_slot(r, pid);

	if (s && atomic_load(&s->what) == RETRY_STAT)
		atomic_store(&s->what, RETRY_OVER);
}
