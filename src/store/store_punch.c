// SPDX-License-Identifier: Apache-2.0
/* Returning the free pages of the store to the file system, as holes.
 *
 * LMDB's free list has a record for each commit, with the pages that it freed.
 * They belong to no snapshot from that commit on. A record is punched only if
 * its commit precedes the last one and no reader has an earlier snapshot, so
 * readers and both meta pages remain intact. No sync is needed: the last commit
 * has made its predecessor durable, which LMDB also relies on to reuse pages.
 *
 * The pages remain on the free list, and LMDB reuses the oldest first. Writes
 * thus fill the holes again even if other free pages are still on the disk, and
 * can fail with TALLY_EFULL as if they extended the file.
 *
 * The position of a pass is only a hint. Every step reads the current list, and
 * the next pass finds any pages that LMDB has moved to an earlier record. */
#include <config.h>

#include "store/store_priv.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
	FREE_DBI = 0,
	META_PAGES = 2,
	/* A run of adjacent pages costs 1 if it is a hole. Otherwise it costs
	 * PUNCH_WORK more, and 1 for each page. */
	STEP_WORK = 8192,
	PUNCH_WORK = 8,
	RUN_PAGES_MAX = 4096,
};

struct step {
	struct store_punch *at;
	int fd;
	size_t page_size;
	size_t last_page;
	size_t last_commit; /* that may be punched */
	size_t work;
};

/* Lower *commit to the snapshot in a line of LMDB's reader table. */
static int on_reader(const char *line, void *commit)
{
	size_t snapshot;

	if (sscanf(line, "%*d %*x %zu", &snapshot) == 1)
		*(size_t *)commit = MIN(*(size_t *)commit, snapshot);
	return 0;
}

static size_t word(MDB_val v, size_t i)
{
	size_t value;

	memcpy(&value, (const size_t *)v.mv_data + i, sizeof(value));
	return value;
}

/* A record is a count followed by that many page numbers in descending order.
 * It has no checksum. Returns an LMDB code. */
static int check_record(const struct step *p, MDB_val key, MDB_val list)
{
	size_t bound = p->last_page + 1;

	if (key.mv_size != sizeof(size_t) || list.mv_size < sizeof(size_t) ||
	    word(list, 0) >= list.mv_size / sizeof(size_t))
		return MDB_CORRUPTED;
	for (size_t i = 1; i <= word(list, 0); bound = word(list, i++))
		if (word(list, i) >= bound || word(list, i) < META_PAGES)
			return MDB_CORRUPTED;
	return 0;
}

static int punch_run(struct step *p, size_t first, size_t count)
{
	const off_t start = (off_t)first * (off_t)p->page_size;
	const off_t len = (off_t)count * (off_t)p->page_size;
	const off_t data = lseek(p->fd, start, SEEK_DATA);

	p->work++;
	if (data < 0 ? errno == ENXIO : data >= start + len)
		return 0;
	p->work += PUNCH_WORK + count;
	if (!fallocate(
		p->fd, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, start, len))
		return 0;
	return errno == ENOSPC || errno == EDQUOT ? TALLY_EFULL : TALLY_ENOTSUP;
}

static int punch_record(struct step *p, size_t commit, MDB_val list)
{
	const size_t count = word(list, 0);
	struct store_punch *at = p->at;

	if (at->commit != commit)
		at->pages = 0;
	at->commit = commit;
	while (at->pages < count) {
		const size_t top = word(list, at->pages + 1);
		size_t n = 1;
		int err;

		while (n < RUN_PAGES_MAX && at->pages + n < count &&
		       word(list, at->pages + n + 1) == top - n)
			n++;
		err = p->work < STEP_WORK ? punch_run(p, top + 1 - n, n)
					  : TALLY_EAGAIN;
		if (err)
			return err;
		at->pages += n;
	}
	at->commit++;
	at->pages = 0;
	return 0;
}

static int punch_list(struct step *p, MDB_txn *txn)
{
	size_t from = p->at->commit;
	MDB_val key = {sizeof(from), &from}, list;
	MDB_cursor_op op = MDB_SET_RANGE;
	MDB_cursor *cursor;
	int err = STORE_CALL(mdb_cursor_open(txn, FREE_DBI, &cursor), "punch");

	if (err)
		return err;
	while (!err &&
	       !(err = STORE_CALL(
		     mdb_cursor_get(cursor, &key, &list, op), "punch")) &&
	       !(err = STORE_CALL(check_record(p, key, list), "punch")) &&
	       word(key, 0) <= p->last_commit) {
		err = punch_record(p, word(key, 0), list);
		op = MDB_NEXT;
	}
	mdb_cursor_close(cursor);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Return the last commit whose freed pages neither meta page refers to. */
static size_t previous_commit(MDB_env *mdb)
{
	MDB_envinfo info = {0};

	(void)mdb_env_info(mdb, &info);
	return MAX(info.me_last_txnid, 1) - 1;
}

int store_punch_begin(struct store *s)
{
	struct store_txn *t;
	int err = store_begin_write(s, &t);

	/* This takes the pages that the last commit freed out of use. */
	if (!err)
		err = store_commit(t);
	s->env->punch =
	    (struct store_punch){.goal = previous_commit(s->env->mdb)};
	return err == TALLY_EFULL ? 0 : err;
}

int store_punch_step(struct store *s)
{
	MDB_env *mdb = s->env->mdb;
	struct step p = {
	    .at = &s->env->punch, .last_commit = previous_commit(mdb)};
	struct store_txn *t;
	MDB_stat st = {0};
	int err = store_begin_read(s, &t);

	if (err)
		return err;
	(void)mdb_env_get_fd(mdb, &p.fd);
	(void)mdb_env_stat(mdb, &st);
	(void)mdb_reader_list(mdb, on_reader, &p.last_commit);
	p.page_size = st.ms_psize;
	p.last_page = (size_t)(store_used_bytes(s) / p.page_size) - 1;
	err = punch_list(&p, t->txn);
	store_abort(t);
	return !err && p.last_commit < p.at->goal ? TALLY_EBUSY : err;
}

int store_punch_all(struct store *s)
{
	int err = store_punch_begin(s);

	while (!err && (err = store_punch_step(s)) == TALLY_EAGAIN)
		err = 0;
	return err ? err : store_sync(s);
}

uint64_t store_hole_bytes(struct store *s)
{
	const uint64_t used = store_used_bytes(s);
	struct stat st;
	int fd;

	if (mdb_env_get_fd(s->env->mdb, &fd) || fstat(fd, &st) < 0)
		return 0;
	return used - MIN(used, (uint64_t)st.st_blocks * S_BLKSIZE);
}
