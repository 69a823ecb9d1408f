// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/util/estale.h"

#include <stddef.h>

#include "base/clock.h"

/* NULL: pid has none. */
static struct estale_slot *estale_slot(struct estale *r, int32_t pid)
{
	for (int i = 0; pid && i < ESTALE_SLOTS; i++)
		if (atomic_load(&r->pids[i]) == pid)
			return &r->slots[i];
	return NULL;
}

/* Likewise, unless the call is over. */
static struct estale_slot *retry_live(struct estale *r, int32_t pid)
{
	struct estale_slot *s = estale_slot(r, pid);

	return s && atomic_load(&s->what) != ESTALE_OVER ? s : NULL;
}

/* A free one, or that of who began first. */
static struct estale_slot *retry_take(struct estale *r, int32_t pid)
{
	int32_t was;
	int i;

	do {
		i = 0;
		for (int k = 0; k < ESTALE_SLOTS && atomic_load(&r->pids[i]);
		     k++)
			if (!atomic_load(&r->pids[k]) ||
			    atomic_load(&r->slots[k].begun_ms) <
				atomic_load(&r->slots[i].begun_ms))
				i = k;
		was = atomic_load(&r->pids[i]);
	} while (!atomic_compare_exchange_strong(&r->pids[i], &was, pid));
	return &r->slots[i];
}

void estale_begin(
    struct estale *r, int32_t pid, enum estale_what what, uint64_t id)
{
	struct estale_slot *s = estale_slot(r, pid);

	if (!pid)
		return;
	if (!s)
		s = retry_take(r, pid);
	atomic_store(&s->nfound, 0);
	atomic_store(&s->refused, id);
	atomic_store(&s->what, what);
	atomic_store(&s->begun_ms, tally_clock_mono_ms());
}

static bool retry_is_recent(struct estale_slot *s)
{
	return tally_clock_mono_ms() - atomic_load(&s->begun_ms) < ESTALE_MS;
}

bool estale_is_on(struct estale *r, int32_t pid)
{
	struct estale_slot *s = retry_live(r, pid);

	return s && retry_is_recent(s);
}

bool estale_is_same(struct estale *r, int32_t pid, uint64_t id)
{
	struct estale_slot *s = retry_live(r, pid);

	return s && retry_is_recent(s) && !atomic_load(&s->nfound) &&
	       atomic_load(&s->what) == ESTALE_NAME &&
	       atomic_load(&s->refused) == id;
}

void estale_found(struct estale *r, int32_t pid, uint64_t id)
{
	struct estale_slot *s = retry_live(r, pid);

	if (!s || !retry_is_recent(s))
		return;
	atomic_store(&s->found[atomic_load(&s->nfound) % ESTALE_FOUND], id);
	atomic_fetch_add(&s->nfound, 1);
	atomic_store(&s->found_ms, tally_clock_mono_ms());
}

static bool retry_has(struct estale_slot *s, uint64_t id)
{
	uint32_t n = atomic_load(&s->nfound);

	if (tally_clock_mono_ms() - atomic_load(&s->found_ms) >= ESTALE_MS)
		return false;
	for (uint32_t i = 0; i < n && i < ESTALE_FOUND; i++)
		if (atomic_load(&s->found[i]) == id)
			return true;
	return false;
}

bool estale_is_second(struct estale *r, int32_t pid, uint64_t id)
{
	struct estale_slot *s = retry_live(r, pid);

	return s && retry_has(s, id);
}

bool estale_is_second_open(struct estale *r, int32_t pid, uint64_t id)
{
	struct estale_slot *s = estale_slot(r, pid);
	int what = s ? atomic_load(&s->what) : ESTALE_OTHER;

	return (what == ESTALE_OPEN || what == ESTALE_STAT ||
		   what == ESTALE_OVER) &&
	       retry_has(s, id);
}

bool estale_may_be_open(struct estale *r, int32_t pid, uint64_t id)
{
	struct estale_slot *s = estale_slot(r, pid);

	return s && (retry_has(s, id) || (!atomic_load(&s->nfound) &&
					     atomic_load(&s->refused) == id &&
					     retry_is_recent(s)));
}

void estale_end(struct estale *r, int32_t pid)
{
	struct estale_slot *s = estale_slot(r, pid);

	if (s)
		atomic_store(&r->pids[s - r->slots], 0);
}

void estale_end_stat(struct estale *r, int32_t pid)
{
	struct estale_slot *s = estale_slot(r, pid);

	if (s && atomic_load(&s->what) == ESTALE_STAT)
		atomic_store(&s->what, ESTALE_OVER);
}
