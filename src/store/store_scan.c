// SPDX-License-Identifier: Apache-2.0
/* Deciding when a transaction prefetches; prefetch.h has the methods.
 *
 * A cursor cannot know how far its caller will go. It counts the pages that it
 * has passed in sequence, and requests at most as many again, so a lookup reads
 * no extra page and a short scan few. It does so only while its thread
 * reads from the disk, which spares a store that is in memory the work. */
#include <config.h>

#include "store/store_priv.h"

#include <string.h>
#include <sys/param.h>
#include <sys/resource.h>

#include "store/page_format.h"

enum { CHECK_PAGES = 8 }; /* between two checks for disk reads */

/* A listing or a scrub continues with a new cursor in a later transaction. */
static thread_local struct store_scan suspended[STORE_DB_COUNT];

int store_prefetch_init(
    struct store_txn *t, const char *name, struct prefetch *out)
{
	MDB_val k = store_val(tally_bytes_str(name)), v;
	int rc = mdb_get(t->txn, STORE_MAIN_DBI, &k, &v);

	*out =
	    (struct prefetch){.fd = t->env->fd, .page_size = t->env->page_size};
	if (rc == MDB_NOTFOUND || (!rc && v.mv_size != sizeof(out->tree)))
		return MDB_CORRUPTED;
	if (!rc)
		memcpy(&out->tree, v.mv_data, sizeof(out->tree));
	return rc;
}

void store_expect_reads(struct store_txn *t, uint64_t entries,
    store_cancel_fn is_cancelled, void *arg)
{
	const struct store_state *st = &t->state;
	/* A leaf for each, and the pages of an average value. */
	const uint64_t each =
	    t->env->page_size + st->bytes / MAX(st->entries, 1);

	(void)prefetch_file(
	    t->env->fd, MIN(entries * each, st->bytes), is_cancelled, arg);
}

/* Return a number that grows when this thread reads from a disk. */
static long disk_reads(void)
{
	struct rusage usage = {0};

	(void)getrusage(RUSAGE_THREAD, &usage);
	return usage.ru_majflt + usage.ru_inblock;
}

void store_scan_start(
    struct store_scan *s, enum store_db db, struct tally_bytes key)
{
	const uintptr_t at = (uintptr_t)key.p;

	if (at == suspended[db].at || at == suspended[db].previous)
		*s = suspended[db];
	else
		*s = (struct store_scan){.check_at = CHECK_PAGES};
	s->at = at;
}

void store_scan_suspend(const struct store_scan *s, enum store_db db)
{
	if (s->pages >= CHECK_PAGES)
		suspended[db] = *s;
}

int store_scan_step(struct store_scan *s, struct store_txn *t, enum store_db db,
    struct tally_bytes prefix, struct tally_bytes key, size_t raw_len)
{
	const size_t page_size = t->env->page_size;
	const long reads_before = s->reads;
	struct prefetch p;
	size_t passed;
	int rc;

	s->previous = s->at;
	s->at = (uintptr_t)key.p;
	if ((s->at ^ s->previous) >= page_size) /* in another leaf */
		s->pages++;
	s->pages += s->value_pages;
	s->value_pages = 0;
	/* A leaf holds at least two records,
	 * so this value has its own pages. */
	if (key.len + raw_len + sizeof(struct page_head) + 2 > page_size / 2)
		s->value_pages =
		    s->reads_values
			? howmany(sizeof(struct page_head) + raw_len, page_size)
			: 1;
	if (s->pages < s->check_at)
		return 0;
	s->check_at = s->pages + CHECK_PAGES;
	/* Before the batch, so that one that reads the disk causes the next. */
	s->reads = disk_reads();
	/* The first check only takes a baseline, except after a long value. */
	if (s->reads == reads_before || s->pages < 2 * CHECK_PAGES)
		return 0;
	rc = store_prefetch_init(t, store_names[db], &p);
	if (rc)
		return rc;
	p.prefix = prefix;
	p.is_head_only = !s->reads_values;
	p.key_len = key.len;
	memcpy(p.key, key.p, key.len);
	passed = prefetch_tree(&p, MIN(s->pages, PREFETCH_PAGES));
	/* Early, because the cursor does not count branch pages. */
	s->check_at = MAX(s->check_at, s->pages + passed - passed / 4);
	return 0;
}
