// SPDX-License-Identifier: Apache-2.0
/* Creating and installing snapshots of the store. A snapshot is staged below
 * the store's directory, so one rename installs it even if that directory is a
 * mount point. */
#include <config.h>

#include "store/store_priv.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/file.h"
#include "base/log.h"
#include "base/mem.h"
#include "base/thread.h"

enum {
	SWAP_PIPE_BYTES = 1 << 20,
	/* More than the pipe and LMDB's two buffers of 1 MiB can hold. */
	SWAP_AHEAD_BYTES = 6 << 20,
};

/* --- creating a snapshot */

/* LMDB writes to a pipe, so that the copy can be cancelled at any time. */
struct swap_copy {
	MDB_env *mdb;
	unsigned flags;
	int fd;
	int rc;
};

static void *swap_copy_main(void *arg)
{
	struct swap_copy *c = arg;
	sigset_t set;

	(void)sigemptyset(&set);
	(void)sigaddset(&set, SIGPIPE);
	(void)pthread_sigmask(SIG_BLOCK, &set, NULL);
	store_is_in_lmdb = true;
	c->rc = mdb_env_copyfd2(c->mdb, c->fd, c->flags);
	store_is_in_lmdb = false;
	(void)close(c->fd);
	return NULL;
}

/* Closes fd. */
static int swap_drain(int fd, store_copy_fn fn, void *arg)
{
	uint8_t *buf = tally_alloc(SWAP_PIPE_BYTES);
	ssize_t n;
	int err = 0;

	do {
		n = read(fd, buf, SWAP_PIPE_BYTES);
		if (n > 0)
			err = fn(buf, (size_t)n, arg);
		else if (n < 0 && errno != EINTR)
			err = tally_err_from_errno(errno);
	} while (!err && n);
	(void)close(fd);
	free(buf);
	return err;
}

static int swap_copy(
    struct store_env *e, bool is_compact, store_copy_fn fn, void *arg)
{
	struct swap_copy c = {
	    .mdb = e->mdb, .flags = is_compact ? MDB_CP_COMPACT : 0};
	int fds[2] = {-1, -1};
	pthread_t thread;
	int err = 0;

	if (pipe2(fds, O_CLOEXEC) < 0)
		return tally_err_from_errno(errno);
	(void)fcntl(fds[1], F_SETPIPE_SZ, SWAP_PIPE_BYTES);
	c.fd = fds[1];
	if (tally_thread_start(&thread, "store-copy", swap_copy_main, &c)) {
		(void)close(fds[0]);
		(void)close(fds[1]);
		err = TALLY_ENOMEM;
	} else {
		err = swap_drain(fds[0], fn, arg);
		(void)pthread_join(thread, NULL);
	}
	if (!err && c.rc == MDB_INCOMPATIBLE)
		return TALLY_ENOTSUP;
	return err ? err : store_err(c.rc, "copy");
}

/* LMDB's copy has no hook for prefetching, but it writes each page that it
 * reads, so the length of its output gives its position. A compacting copy
 * walks the databases in the order of their names. */
struct swap_ahead {
	struct store_txn *txn;
	bool is_compact;
	const char *name; /* of the database in tree; NULL after the last */
	struct prefetch tree;
	uint64_t copied, requested; /* bytes */
	store_copy_fn fn;
	void *arg;
	int err; /* of fn, before the copy */
};

static const char *next_name(const char *after)
{
	const char *next = NULL;

	for (int db = 0; db <= STORE_DB_COUNT; db++) {
		const char *name =
		    db < STORE_DB_COUNT ? store_names[db] : "meta";

		if (strcmp(name, after) > 0 &&
		    (!next || strcmp(name, next) < 0))
			next = name;
	}
	return next;
}

static int swap_prefetch(struct swap_ahead *a)
{
	const struct store_env *e = a->txn->env;
	int err = 0;

	while (!err && a->name && a->requested < a->copied + SWAP_AHEAD_BYTES) {
		if (!a->is_compact) {
			prefetch_range(e->fd, a->requested, SWAP_PIPE_BYTES);
			a->requested += SWAP_PIPE_BYTES;
		} else if (!a->tree.is_finished) {
			a->requested +=
			    prefetch_tree(&a->tree, PREFETCH_PAGES) *
			    e->page_size;
		} else if ((a->name = next_name(a->name))) {
			err = STORE_CALL(
			    store_prefetch_init(a->txn, a->name, &a->tree),
			    "copy");
		}
	}
	return err;
}

static int on_copied(const void *p, size_t len, void *arg)
{
	struct swap_ahead *a = arg;
	int err = a->fn(p, len, a->arg);

	a->copied += len;
	return err ? err : swap_prefetch(a);
}

static bool is_copy_cancelled(void *arg)
{
	struct swap_ahead *a = arg;

	a->err = a->fn("", 0, a->arg);
	return a->err != 0;
}

int store_copy(struct store *s, bool is_compact, store_copy_fn fn, void *arg)
{
	struct swap_ahead a = {.is_compact = is_compact,
	    .name = "",
	    .tree.is_finished = true,
	    .fn = fn,
	    .arg = arg};
	int err = store_begin_read(s, &a.txn);

	if (err)
		return err;
	if (prefetch_file(
		a.txn->env->fd, store_live_bytes(a.txn), is_copy_cancelled, &a))
		a.name = NULL;
	err = a.err ? a.err : swap_prefetch(&a);
	if (!err)
		err = swap_copy(a.txn->env, is_compact, on_copied, &a);
	store_abort(a.txn);
	return err;
}

/* --- inspecting a snapshot */

uint64_t store_copy_size(const char *path)
{
	struct page_reader r;
	const int err = page_reader_open(&r, path, false);

	page_reader_close(&r);
	return err || r.defects ? 0 : (uint64_t)r.allocated_pages * r.page_size;
}

int store_copy_state(
    struct store *s, const char *path, bool is_full, struct store_state *out)
{
	struct store_info info;
	int err = store_verify(path, is_full, &info, NULL);

	if (err == TALLY_ENOTFOUND && access(path, F_OK) == 0)
		return TALLY_ECORRUPT; /* empty */
	if (!err &&
	    memcmp(info.cluster_id, s->cluster_id, sizeof(s->cluster_id)) != 0)
		return TALLY_ECORRUPT;
	*out = info.state;
	return err;
}

/* --- installing a snapshot */

void store_swap_clean(const char *dir, const char *staging)
{
	char path[PATH_MAX];

	(void)snprintf(path, sizeof(path), "%s/%s/data.mdb", dir, staging);
	(void)unlink(path);
	(void)snprintf(path, sizeof(path), "%s/%s/lock.mdb", dir, staging);
	(void)unlink(path);
}

static int swap_rename(struct store *s, const char *dir, const char *name)
{
	char *from = tally_format("%s/%s", dir, name);
	char *to = tally_format("%s/%s", s->dir, name);
	int err = 0;

	if (rename(from, to) < 0)
		err = tally_err_from_errno(errno);
	free(from);
	free(to);
	return err;
}

static int swap_files(struct store *s, const char *dir)
{
	int err = swap_rename(s, dir, "data.mdb");

	if (err)
		return err;
	/* May fail: the reader table is recreated at every start. */
	(void)swap_rename(s, dir, "lock.mdb");
	/* The rename has happened, so any failure is now fatal. */
	return tally_file_sync_dir(s->dir) ? TALLY_EIO : 0;
}

/* Make e the current environment. Parked readers leave the old one now, since
 * their owners may not use them for a long time, and they would retain its
 * file. Active readers leave when they end or are reset. */
static void swap_publish(struct store *s, struct store_env *e)
{
	struct store_env *old;

	pthread_mutex_lock(&s->lock);
	old = s->env;
	s->env = e;
	for (struct list *n = list_pop(&old->idle); n;
	     n = list_pop(&old->idle)) {
		struct store_txn *t = list_of(n, struct store_txn, idle);

		mdb_txn_abort(t->txn);
		t->txn = NULL;
		t->env = NULL;
		store_txn_move(t, STORE_DETACHED);
		tally_assert(old->refs > 1); /* the store still holds one */
		old->refs--;
	}
	pthread_mutex_unlock(&s->lock);
	store_env_unref(old);
}

int store_open_staged(struct store *s, const char *dir, struct store_env **out)
{
	const int err = store_env_open(s, dir, false, out);

	if (err == TALLY_ENOMEM)
		tally_log(TALLY_LOG_ERROR,
		    "a second store does not fit in the address space",
		    F_STR("hint", STORE_MAP_ADVICE),
		    F_U64("map_bytes", store_map_bytes(s)), F_END);
	return err == TALLY_EIO ? TALLY_EAGAIN : err; /* e.g. EMFILE */
}

int store_install(struct store *s, const char *dir, struct store_env *e)
{
	int err;

	/* Before the rename, or store_is_unlinked would report a deletion. */
	s->env->is_replaced = true;
	err = swap_files(s, dir);
	if (err) {
		s->env->is_replaced = false;
		return err;
	}
	swap_publish(s, e);
	return 0;
}

int store_swap(struct store *s, uint64_t index, struct tally_errmsg *msg)
{
	char *dir = tally_format("%s/%s", s->dir, STORE_NEW_DIR);
	char *file = tally_format("%s/%s", dir, "data.mdb");
	struct store_env *e = NULL;
	struct store_state st;
	int err = store_copy_state(s, file, false, &st);

	if (err == TALLY_EIO)
		err = TALLY_EAGAIN;
	if (!err && st.applied_index <= index)
		err = TALLY_ESTALE;
	/* Open it first, because nothing can be undone after the rename. */
	if (!err)
		err = store_open_staged(s, dir, &e);
	if (!err)
		err = store_install(s, dir, e);
	if (err) {
		if (e)
			store_env_free(e);
		store_swap_clean(s->dir, STORE_NEW_DIR);
		(void)tally_fail(msg, err, "%s: %s", file, tally_err_text(err));
	}
	free(dir);
	free(file);
	return err;
}

/* --- cluster id */

/* Make the present cluster an ancestor. */
static int store_descend(struct store *s, struct store_txn *t)
{
	struct store_ancestry a;
	int err = store_get_ancestry(t, &a);

	store_ancestry_add(&a, s->cluster_id, UINT64_MAX, STORE_BRANCH_LAST);
	return err ? err : store_put_ancestry(t, &a);
}

/* after is as for store_replace_cluster_id, or 0 to require a new store. */
static int store_put_cluster_id(
    struct store *s, const uint8_t *id, uint64_t after)
{
	struct store_txn *t;
	int err;

	if (memcmp(s->cluster_id, id, STORE_CLUSTER_ID_LEN) == 0)
		return 0;
	err = store_begin_write(s, &t);
	if (err)
		return err;
	if (!after && (t->state.applied_index || t->state.revision))
		err = TALLY_EEXIST;
	if (!err)
		err = store_meta_put(t->txn, t->env->meta, "cluster_id",
		    tally_bytes(id, STORE_CLUSTER_ID_LEN));
	if (!err && after)
		err = store_revision_jump_later(t, after);
	if (!err && after)
		err = store_descend(s, t);
	if (err) {
		store_abort(t);
		return err;
	}
	err = store_commit(t);
	if (!err)
		err = store_sync(s);
	if (!err)
		memcpy(s->cluster_id, id, STORE_CLUSTER_ID_LEN);
	return err;
}

int store_set_cluster_id(struct store *s, const uint8_t *id)
{
	return store_put_cluster_id(s, id, 0);
}

int store_replace_cluster_id(struct store *s, const uint8_t *id, uint64_t after)
{
	return store_put_cluster_id(s, id, after);
}
