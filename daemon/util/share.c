// SPDX-License-Identifier: Apache-2.0
/* Accounting of the tenants' shares. */
#include <config.h>

#include "daemon/util/share.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/hash.h"
#include "base/mem.h"

enum { BUCKETS = 1024, EXEMPT_BYTES_MAX = 256 << 20 };

struct share {
	struct share *next; /* in its bucket */
	char *name;
	unsigned refs;
	bool is_exempt;
	uint64_t held[SHARE_POOLS];
};

static struct share *buckets[BUCKETS];
static uint64_t total_held[SHARE_POOLS];
static uint64_t refusals[SHARE_POOLS];

static struct share **share_find(struct tally_bytes name)
{
	struct share **at = &buckets[tally_hash(name) % BUCKETS];

	while (*at && !share_is(*at, name))
		at = &(*at)->next;
	return at;
}

bool share_is(const struct share *s, struct tally_bytes name)
{
	return tally_bytes_eq(tally_bytes_str(s->name), name);
}

struct share *share_get(struct tally_bytes name)
{
	struct share **at = share_find(name);

	if (!*at) {
		*at = tally_new(struct share);
		(*at)->name =
		    tally_format("%.*s", (int)name.len, (const char *)name.p);
		(*at)->is_exempt = share_is(*at, tally_bytes_str(SHARE_LOCAL));
	}
	return share_ref(*at);
}

struct share *share_ref(struct share *s)
{
	s->refs++;
	return s;
}

void share_put(struct share *s)
{
	if (!s || --s->refs)
		return;
	*share_find(tally_bytes_str(s->name)) = s->next;
	free(s->name);
	free(s);
}

bool share_is_exempt(const struct share *s)
{
	return s->is_exempt;
}

/* Not even the operator's clients may exhaust the memory. */
static bool exempt_admits(
    const struct share *s, enum share_pool pool, uint64_t n)
{
	return (pool != SHARE_RESULT_BYTES && pool != SHARE_BUFFER_BYTES) ||
	       s->held[SHARE_RESULT_BYTES] + s->held[SHARE_BUFFER_BYTES] + n <=
		   EXEMPT_BYTES_MAX;
}

bool share_admits(const struct share *s, bool is_guest, enum share_pool pool,
    uint64_t n, uint64_t capacity)
{
	const uint64_t others = total_held[pool] - s->held[pool];
	const uint64_t left = capacity > others ? capacity - others : 0;
	/* The last unit cannot be divided. */
	const uint64_t whole = left > 1 ? left * 3 / 4 : left;
	const uint64_t limit = is_guest ? whole - whole / 2 : whole;

	if (s->is_exempt ? exempt_admits(s, pool, n)
			 : s->held[pool] + n <= limit)
		return true;
	refusals[pool]++;
	return false;
}

void share_add(struct share *s, enum share_pool pool, int64_t delta)
{
	s->held[pool] += (uint64_t)delta;
	total_held[pool] += (uint64_t)delta;
}

const char *share_pool_name(enum share_pool pool)
{
	static const char *const names[SHARE_POOLS] = {
	    [SHARE_CONNECTIONS] = "connections",
	    [SHARE_BUFFER_BYTES] = "buffer_bytes",
	    [SHARE_WRITE_BYTES] = "write_bytes",
	    [SHARE_REMOVAL_BYTES] = "removal_bytes",
	    [SHARE_RESULT_BYTES] = "result_bytes",
	    [SHARE_STREAMS] = "streams",
	    [SHARE_LOCK_WAITS] = "lock_waits",
	    [SHARE_UPLOADS] = "uploads",
	    [SHARE_DOWNLOADS] = "downloads",
	    [SHARE_VERIFICATIONS] = "verifications",
	    [SHARE_DUMPS] = "dumps",
	    [SHARE_LOADS] = "loads",
	    [SHARE_HISTORY_SCANS] = "history_scans",
	    [SHARE_REVERTS] = "reverts",
	    [SHARE_PAST_READS] = "past_reads",
	    [SHARE_KEY_CREATIONS] = "key_creations",
	    [SHARE_BACKUP_JOBS] = "backup_jobs",
	    [SHARE_BACKUP_DOWNLOADS] = "backup_downloads",
	};

	return names[pool];
}

static void put_held(const struct share *s, struct tally_buf *out)
{
	for (enum share_pool pool = 0; pool < SHARE_POOLS; pool++)
		if (s->held[pool])
			tally_buf_printf(out,
			    "tally_tenant_held{tenant=\"%s\",resource=\"%s\"} "
			    "%" PRIu64 "\n",
			    s->name, share_pool_name(pool), s->held[pool]);
}

void share_put_metrics(struct tally_buf *out)
{
	tally_buf_str(out,
	    "# HELP tally_tenant_held What a tenant holds of this node's resources.\n"
	    "# TYPE tally_tenant_held gauge\n");
	for (size_t i = 0; i < BUCKETS; i++)
		for (const struct share *s = buckets[i]; s; s = s->next)
			put_held(s, out);
	tally_buf_str(out,
	    "# HELP tally_tenant_refusals_total Requests that exceeded their tenant's share of a resource.\n"
	    "# TYPE tally_tenant_refusals_total counter\n");
	for (enum share_pool pool = 0; pool < SHARE_POOLS; pool++)
		tally_buf_printf(out,
		    "tally_tenant_refusals_total{resource=\"%s\"} %" PRIu64
		    "\n",
		    share_pool_name(pool), refusals[pool]);
}
