// SPDX-License-Identifier: Apache-2.0
/* Opening and closing the store, and its metadata. */
#include <config.h>

#include "store/store_priv.h"

#include <errno.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/log.h"
#include "base/mem.h"

static const char *const store_names[STORE_DB_COUNT] = {
    [STORE_ENTRY] = "node.0",
    [STORE_TENANT] = "tenant",
    [STORE_USAGE] = "usage",
    [STORE_EXPIRY] = "expiry",
    [STORE_CHANGE] = "change",
    [STORE_IDEM] = "idem",
    [STORE_LEASE] = "lease",
    [STORE_LOCK] = "lock",
};

enum { STORE_FIRST_INO = 16, STORE_FIRST_TENANT = 1 };

int store_err(int mdb, const char *what)
{
	switch (mdb) {
	case 0:
		return 0;
	case MDB_NOTFOUND:
		return TALLY_ENOTFOUND;
	case ENOSPC:
	case EDQUOT:
	case MDB_MAP_FULL:
	case MDB_TXN_FULL:
		return TALLY_EFULL; /* logged by the caller, which retries */
	case ENOMEM:
		return TALLY_ENOMEM;
	case MDB_CORRUPTED:
	case MDB_PAGE_NOTFOUND:
	case MDB_INVALID:
		tally_log(TALLY_LOG_ERROR, "store is corrupt",
		    F_STR("what", what), F_STR("reason", mdb_strerror(mdb)),
		    F_END);
		return TALLY_ECORRUPT;
	case MDB_VERSION_MISMATCH:
		return TALLY_EVERSION;
	default:
		tally_log(TALLY_LOG_ERROR, "store operation failed",
		    F_STR("what", what), F_STR("reason", mdb_strerror(mdb)),
		    F_END);
		return TALLY_EIO;
	}
}

int store_meta_get(
    MDB_txn *txn, MDB_dbi meta, const char *key, struct tally_bytes *out)
{
	MDB_val k = store_val(tally_bytes_str(key));
	MDB_val v;
	int rc = mdb_get(txn, meta, &k, &v);

	if (rc == 0)
		*out = store_bytes(v);
	return store_err(rc, key);
}

int store_meta_put(
    MDB_txn *txn, MDB_dbi meta, const char *key, struct tally_bytes value)
{
	MDB_val k = store_val(tally_bytes_str(key));
	MDB_val v = store_val(value);

	return store_err(mdb_put(txn, meta, &k, &v, 0), key);
}

void store_state_encode(
    const struct store_state *s, uint8_t out[STORE_STATE_LEN])
{
	put_le64(out, s->applied_index);
	put_le64(out + 8, s->applied_term);
	put_le64(out + 16, s->revision);
	put_le64(out + 24, s->next_ino);
	put_le64(out + 32, (uint64_t)s->clock_ns);
	put_le64(out + 40, s->entries);
	put_le64(out + 48, s->bytes);
	put_le64(out + 56, s->change_count);
	put_le64(out + 64, s->change_bytes);
	put_le64(out + 72, s->idem_count);
	put_le32(out + 80, s->next_tenant);
	put_le32(out + 84, s->gen);
	for (int i = 0; i < 4; i++)
		put_le64(out + 88 + 8 * i, s->hash.lane[i]);
	put_le64(out + 120, s->idem_bytes);
}

int store_state_decode(struct tally_bytes in, struct store_state *out)
{
	const uint8_t *p = in.p;

	if (in.len != STORE_STATE_LEN)
		return TALLY_ECORRUPT;
	*out = (struct store_state){
	    .applied_index = get_le64(p),
	    .applied_term = get_le64(p + 8),
	    .revision = get_le64(p + 16),
	    .next_ino = get_le64(p + 24),
	    .clock_ns = (int64_t)get_le64(p + 32),
	    .entries = get_le64(p + 40),
	    .bytes = get_le64(p + 48),
	    .change_count = get_le64(p + 56),
	    .change_bytes = get_le64(p + 64),
	    .idem_count = get_le64(p + 72),
	    .idem_bytes = get_le64(p + 120),
	    .next_tenant = get_le32(p + 80),
	    .gen = get_le32(p + 84),
	};
	for (int i = 0; i < 4; i++)
		out->hash.lane[i] = get_le64(p + 88 + 8 * i);
	return 0;
}

int store_state_write(struct store_txn *t)
{
	uint8_t raw[STORE_STATE_LEN];

	store_state_encode(&t->state, raw);
	return store_meta_put(
	    t->txn, t->env->meta, "state", tally_bytes(raw, sizeof(raw)));
}

static int env_create(struct store_env *e, MDB_txn *txn)
{
	struct store_txn t = {.env = e, .txn = txn, .is_write = true};
	uint8_t *id = e->store->cluster_id;
	uint8_t format[4];
	int err;

	put_le32(format, STORE_FORMAT);
	randombytes_buf(id, STORE_CLUSTER_ID_LEN);
	t.state.next_ino = STORE_FIRST_INO;
	t.state.next_tenant = STORE_FIRST_TENANT;
	err = store_meta_put(
	    txn, e->meta, "format", tally_bytes(format, sizeof(format)));
	if (!err)
		err = store_meta_put(txn, e->meta, "cluster_id",
		    tally_bytes(id, STORE_CLUSTER_ID_LEN));
	return err ? err : store_state_write(&t);
}

/* The first environment defines the cluster id; snapshots must match it. */
static int env_check_cluster(struct store_env *e, struct tally_bytes id)
{
	struct store *s = e->store;

	if (id.len != sizeof(s->cluster_id))
		return TALLY_ECORRUPT;
	if (s->env && memcmp(s->cluster_id, id.p, id.len) != 0)
		return TALLY_ECORRUPT;
	if (!s->env)
		memcpy(s->cluster_id, id.p, id.len);
	return 0;
}

static int env_check(
    struct store_env *e, MDB_txn *txn, struct tally_errmsg *msg)
{
	struct tally_bytes format = {0}, id = {0};
	int err;

	err = store_meta_get(txn, e->meta, "format", &format);
	if (err == TALLY_ENOTFOUND && !e->store->env)
		return env_create(e, txn);
	if (err)
		return err == TALLY_ENOTFOUND ? TALLY_ECORRUPT : err;
	if (format.len != 4 || get_le32(format.p) == 0)
		return TALLY_ECORRUPT;
	if (get_le32(format.p) > STORE_FORMAT)
		return tally_fail(msg, TALLY_EVERSION,
		    "its format is newer than this program knows (%d): use the "
		    "tallyd that wrote it",
		    STORE_FORMAT);
	err = store_meta_get(txn, e->meta, "cluster_id", &id);
	return err ? TALLY_ECORRUPT : env_check_cluster(e, id);
}

static int env_open_dbs(struct store_env *e, struct tally_errmsg *msg)
{
	MDB_txn *txn;
	int err;

	err = store_err(mdb_txn_begin(e->mdb, NULL, 0, &txn), "begin");
	if (err)
		return err;
	err =
	    store_err(mdb_dbi_open(txn, "meta", MDB_CREATE, &e->meta), "meta");
	for (int i = 0; !err && i < STORE_DB_COUNT; i++)
		err = store_err(
		    mdb_dbi_open(txn, store_names[i], MDB_CREATE, &e->dbi[i]),
		    store_names[i]);
	if (!err)
		err = env_check(e, txn, msg);
	if (err) {
		mdb_txn_abort(txn);
		return err;
	}
	return store_err(mdb_txn_commit(txn), "create");
}

/* Open the environment with its reader table in memory. LMDB updates lock.mdb
 * through a mapping, so a hung disk would block every reader. The name is a
 * symbolic link to a memfd for the duration of the call, which is safe because
 * DIR/LOCK admits one process. Without /proc the table is a file. */
static int env_open_readers(MDB_env *mdb, const char *dir, unsigned flags)
{
	int fd = memfd_create("tally-readers", MFD_CLOEXEC);
	char path[4096], target[64];
	bool is_memory = false;
	int rc;

	(void)snprintf(path, sizeof(path), "%s/lock.mdb", dir);
	(void)snprintf(target, sizeof(target), "/proc/self/fd/%d", fd);
	(void)unlink(path);
	if (fd >= 0 && access(target, R_OK | W_OK) == 0)
		is_memory = symlink(target, path) == 0;
	rc = mdb_env_open(mdb, dir, flags, 0600);
	if (is_memory)
		(void)unlink(path);
	if (fd >= 0)
		(void)close(fd);
	return rc;
}

static int env_open_mdb(struct store_env *e, const char *dir)
{
	const struct store_opts *opts = &e->store->opts;
	uint64_t map = opts->map_bytes ? opts->map_bytes : 32ULL << 30;
	unsigned flags = MDB_NOTLS | MDB_NORDAHEAD;
	int dead;
	int rc;

	flags |= opts->nosync ? MDB_NOSYNC : MDB_NOMETASYNC;
	rc = mdb_env_create(&e->mdb);
	if (rc == 0)
		rc = mdb_env_set_mapsize(e->mdb, map);
	if (rc == 0)
		rc = mdb_env_set_maxdbs(e->mdb, STORE_DB_COUNT + 1);
	if (rc == 0)
		rc = mdb_env_set_maxreaders(e->mdb, STORE_READERS_MAX);
	if (rc == 0)
		rc = env_open_readers(e->mdb, dir, flags);
	if (rc == 0)
		rc = mdb_reader_check(e->mdb, &dead);
	return store_err(rc, dir);
}

int store_env_open(struct store *s, const char *dir, struct store_env **out,
    struct tally_errmsg *msg)
{
	struct store_env *e = tally_new(struct store_env);
	int err;

	e->store = s;
	e->refs = 1;
	list_init(&e->idle);
	err = env_open_mdb(e, dir);
	if (!err)
		err = env_open_dbs(e, msg);
	if (err) {
		store_env_free(e);
		return err;
	}
	*out = e;
	return 0;
}

void store_env_free(struct store_env *e)
{
	if (e->mdb)
		mdb_env_close(e->mdb);
	free(e);
}

struct store_env *store_env_ref(struct store *s)
{
	struct store_env *e;

	pthread_mutex_lock(&s->lock);
	e = s->env;
	e->refs++;
	pthread_mutex_unlock(&s->lock);
	return e;
}

static void *env_close_main(void *arg)
{
	struct store_env *e = arg;
	struct store *s = e->store;

	store_env_free(e);
	pthread_mutex_lock(&s->lock);
	s->nclosing--;
	pthread_cond_signal(&s->closed);
	pthread_mutex_unlock(&s->lock);
	return NULL;
}

/* Closing a replaced environment frees an unlinked file that may hold
 * gigabytes, so a helper thread does it. */
void store_env_unref(struct store_env *e)
{
	struct store *s = e->store;
	pthread_attr_t attr;
	pthread_t thread;
	bool is_last;

	pthread_mutex_lock(&s->lock);
	is_last = --e->refs == 0;
	s->nclosing += is_last;
	pthread_mutex_unlock(&s->lock);
	if (!is_last)
		return;
	(void)pthread_attr_init(&attr);
	(void)pthread_attr_setdetachstate(&attr, PTHREAD_CREATE_DETACHED);
	if (pthread_create(&thread, &attr, env_close_main, e))
		(void)env_close_main(e);
	(void)pthread_attr_destroy(&attr);
}

int store_open(const char *dir, const struct store_opts *opts,
    struct store **out, struct tally_errmsg *msg)
{
	struct store *s = tally_new(struct store);
	char file[4096];
	struct stat st;
	int err = 0;

	s->dir = tally_strdup(dir);
	s->opts = *opts;
	(void)pthread_mutex_init(&s->lock, NULL);
	(void)pthread_cond_init(&s->closed, NULL);
	(void)snprintf(file, sizeof(file), "%s/data.mdb", dir);
	if (stat(file, &st) < 0 && !opts->create)
		err = TALLY_ENOTFOUND;
	if (!err && opts->create && mkdir(dir, 0700) < 0 && errno != EEXIST)
		err = tally_err_from_errno(errno);
	if (msg)
		msg->text[0] = '\0';
	if (!err) {
		store_swap_clean(dir);
		err = store_env_open(s, dir, &s->env, msg);
	}
	if (err) {
		if (msg && !msg->text[0])
			(void)tally_fail(msg, err, "%s", tally_err_text(err));
		tally_fail_prefix(msg, "cannot open the store %s", file);
		store_close(s);
		return err;
	}
	*out = s;
	return 0;
}

void store_close(struct store *s)
{
	if (!s)
		return;
	pthread_mutex_lock(&s->lock);
	while (s->nclosing)
		pthread_cond_wait(&s->closed, &s->lock);
	pthread_mutex_unlock(&s->lock);
	if (s->env)
		store_env_free(s->env);
	(void)pthread_cond_destroy(&s->closed);
	(void)pthread_mutex_destroy(&s->lock);
	free(s->dir);
	free(s);
}

const uint8_t *store_cluster_id(const struct store *s)
{
	return s->cluster_id;
}

uint64_t store_used_bytes(struct store *s)
{
	struct store_env *e = store_env_ref(s);
	uint64_t bytes = 0;
	MDB_envinfo info;
	MDB_stat st;

	if (!mdb_env_info(e->mdb, &info) && !mdb_env_stat(e->mdb, &st))
		bytes = (info.me_last_pgno + 1) * st.ms_psize;
	store_env_unref(e);
	return bytes;
}

uint64_t store_live_bytes(struct store_txn *t)
{
	enum { FREE_DBI, MAIN_DBI, META_PAGES = 2 }; /* as mdb_stat(1) */
	uint64_t pages = META_PAGES;
	MDB_stat st = {0};

	for (MDB_dbi i = FREE_DBI; i <= MAIN_DBI + STORE_DB_COUNT + 1; i++)
		if (mdb_stat(t->txn, i, &st) == 0)
			pages += st.ms_branch_pages + st.ms_leaf_pages +
				 st.ms_overflow_pages;
	return pages * st.ms_psize;
}

uint64_t store_map_bytes(struct store *s)
{
	struct store_env *e = store_env_ref(s);
	MDB_envinfo info = {0};

	(void)mdb_env_info(e->mdb, &info);
	store_env_unref(e);
	return info.me_mapsize;
}

int store_sync(struct store *s)
{
	struct store_env *e = store_env_ref(s);
	int err = store_err(mdb_env_sync(e->mdb, 1), "sync");

	store_env_unref(e);
	return err;
}
