// SPDX-License-Identifier: Apache-2.0
/* Opening and closing the store, and its metadata. */
#include <config.h>

#include "store/store_priv.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>
#include <xxhash.h>

#include "base/library.h"
#include "base/log.h"
#include "base/mem.h"
#include "base/thread.h"
#include "base/file.h"
#include "wire/replication/cmd.h"

const char *const store_names[STORE_DB_COUNT] = {
    [STORE_ENTRY] = "node.0",
    [STORE_TENANT] = "tenant",
    [STORE_USAGE] = "usage",
    [STORE_EXPIRY] = "expiry",
    [STORE_CHANGE] = "change",
    [STORE_IDEM] = "idem",
    [STORE_LEASE] = "lease",
    [STORE_LOCK] = "lock",
    [STORE_INODE] = "inode",
    [STORE_STAGE] = "stage",
    [STORE_HISTORY] = "history",
    [STORE_VERSION] = "version",
};

enum {
	STORE_FIRST_INO = 16,
	STORE_FIRST_TENANT = 1,
	STORE_MAP_SLACK = 256 << 20,
};

thread_local volatile sig_atomic_t store_is_in_lmdb;
static store_fault_fn corruption_handler;

void store_on_corruption(store_fault_fn fn)
{
	corruption_handler = fn;
}

void store_report_corruption(enum store_fault fault, const char *reason)
{
	tally_log(TALLY_LOG_ERROR, "store is corrupt", F_STR("reason", reason),
	    F_END);
	if (corruption_handler)
		corruption_handler(fault, reason);
}

/* Describe a code that indicates corruption, or return NULL. */
static const char *corruption_text(int mdb)
{
	switch (mdb) {
	case STORE_BAD_CHECKSUM:
		return "record checksum mismatch";
	case STORE_BAD_ORDER:
		return "keys out of order";
	case STORE_BAD_HASH:
		return "the records do not match the state hash";
	case STORE_ROLLED_BACK:
		return "the file was overwritten with an older version";
	/* Opening a cursor on a bad catalog page fails silently, and leaves the
	 * transaction in this state. Callers never continue after an error. */
	case MDB_BAD_TXN:
	case MDB_BAD_DBI:
	case MDB_MAP_RESIZED: /* no other process can have grown the file */
		return "a meta page is invalid";
	case EFAULT: /* from write(2), which was given a mapped page */
		return "a page is unreadable";
	case MDB_CORRUPTED:
	case MDB_CURSOR_FULL:
	case MDB_INCOMPATIBLE:
	case MDB_INVALID:
	case MDB_PAGE_FULL:
	case MDB_PAGE_NOTFOUND:
		return mdb_strerror(mdb);
	default:
		return NULL;
	}
}

int store_err(int mdb, const char *what)
{
	const char *corruption = corruption_text(mdb);

	store_is_in_lmdb = false;
	if (corruption) {
		store_report_corruption(mdb == STORE_ROLLED_BACK
					    ? STORE_FAULT_ROLLBACK
					    : STORE_FAULT_FILE,
		    corruption);
		return TALLY_ECORRUPT;
	}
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
	case MDB_KEYEXIST:
		return TALLY_EEXIST;
	case MDB_VERSION_MISMATCH:
		return TALLY_EVERSION;
	default:
		tally_log(TALLY_LOG_ERROR, "store operation failed",
		    F_STR("what", what), F_STR("reason", mdb_strerror(mdb)),
		    F_END);
		return TALLY_EIO;
	}
}

uint32_t store_log_format(const struct store_state *s)
{
	return s->log_format ? s->log_format : cmd_version_max();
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
	put_le16(out + 84, (uint16_t)s->log_format);
	put_le16(out + 86, s->voters);
	state_hash_encode(&s->hash, out + 88);
	put_le64(out + 104, s->idem_bytes);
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
	    .idem_bytes = get_le64(p + 104),
	    .next_tenant = get_le32(p + 80),
	    .log_format = get_le16(p + 84),
	    .voters = p[86],
	    .hash = state_hash_decode(p + 88),
	};
	return 0;
}

/* The "state" record holds the counters and then struct store_integrity. */
enum { INTEGRITY_LEN = 41 + LINEAGE_EPOCH_LEN }; /* without the scrub's key */

int store_state_write(struct store_txn *t)
{
	uint8_t raw[STORE_STATE_LEN + INTEGRITY_LEN + STORE_KEY_MAX];
	const struct store_scrub *scrub = &t->integrity.scrub;
	uint8_t *p = raw + STORE_STATE_LEN;

	store_state_encode(&t->state, raw);
	put_le64(p, ++t->integrity.commits);
	put_le64(p + 8, t->integrity.sum);
	put_le64(p + 16, scrub->sum);
	state_hash_encode(&scrub->hash, p + 24);
	p[40] = (uint8_t)scrub->db;
	lineage_epoch_encode(&t->integrity.epoch, p + 41);
	memcpy(p + INTEGRITY_LEN, scrub->key, scrub->key_len);
	return store_meta_put(t->txn, t->env->meta, "state",
	    tally_bytes(raw, STORE_STATE_LEN + INTEGRITY_LEN + scrub->key_len));
}

int store_state_parse(struct tally_bytes raw, struct store_state *state,
    struct store_integrity *out)
{
	struct tally_reader r = tally_reader(raw.p, raw.len);

	(void)rd_bytes(&r, STORE_STATE_LEN);
	out->commits = rd_le64(&r);
	out->sum = rd_le64(&r);
	out->scrub.sum = rd_le64(&r);
	out->scrub.hash.lane[0] = rd_le64(&r);
	out->scrub.hash.lane[1] = rd_le64(&r);
	out->scrub.db = rd_u8(&r);
	out->epoch = lineage_epoch_decode(&r);
	if (r.bad || r.left > STORE_KEY_MAX)
		return TALLY_ECORRUPT;
	memcpy(out->scrub.key, r.p, r.left);
	out->scrub.key_len = r.left;
	return store_state_decode(tally_bytes(raw.p, STORE_STATE_LEN), state);
}

static int env_create(struct store_env *e, MDB_txn *txn)
{
	struct store_txn t = {.env = e, .txn = txn, .phase = STORE_WRITING};
	uint8_t *id = e->store->cluster_id;
	uint8_t format[8];
	MDB_val k = store_val(tally_bytes_str("format"));
	MDB_val v = {sizeof(format), format};
	int err;

	put_le32(format, STORE_FORMAT);
	put_le32(format + 4, ~(uint32_t)STORE_FORMAT);
	randombytes_buf(id, STORE_CLUSTER_ID_LEN);
	t.state.next_ino = STORE_FIRST_INO;
	t.state.next_tenant = STORE_FIRST_TENANT;
	err = STORE_CALL(mdb_put(txn, e->meta, &k, &v, 0), "format");
	if (!err)
		err = store_meta_put(txn, e->meta, "cluster_id",
		    tally_bytes(id, STORE_CLUSTER_ID_LEN));
	return err ? err : store_state_write(&t);
}

static int env_open_dbs(struct store_env *e, bool is_new)
{
	MDB_txn *txn;
	int err;

	err = STORE_CALL(mdb_txn_begin(e->mdb, NULL, 0, &txn), "begin");
	if (err)
		return err;
	err =
	    STORE_CALL(mdb_dbi_open(txn, "meta", MDB_CREATE, &e->meta), "meta");
	for (int i = 0; !err && i < STORE_DB_COUNT; i++)
		err = STORE_CALL(
		    mdb_dbi_open(txn, store_names[i], MDB_CREATE, &e->dbi[i]),
		    store_names[i]);
	if (!err && is_new)
		err = env_create(e, txn);
	if (err) {
		mdb_txn_abort(txn);
		return err;
	}
	return STORE_CALL(mdb_txn_commit(txn), "create");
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
	if (is_memory && access(path, F_OK) < 0) /* see base/guard.h */
		is_memory = unlink(path) < 0;
	rc = mdb_env_open(mdb, dir, flags, 0600);
	if (is_memory)
		(void)unlink(path);
	if (fd >= 0)
		(void)close(fd);
	return rc;
}

static uint64_t wanted_map_bytes(const struct store *s)
{
	struct stat st;

	if (s->opts.map_bytes)
		return s->opts.map_bytes;
	return STORE_MAP_SLACK +
	       (stat(s->path, &st) ? 0 : 2 * (uint64_t)st.st_size);
}

static int env_open_mdb(struct store_env *e, const char *dir)
{
	const struct store_opts *opts = &e->store->opts;
	unsigned flags = MDB_NOTLS | MDB_NORDAHEAD; /* see prefetch.h */
	MDB_stat st = {0};
	int dead;
	int rc;

	flags |= opts->nosync ? MDB_NOSYNC : MDB_NOMETASYNC;
	rc = mdb_env_create(&e->mdb);
	if (rc == 0)
		rc = mdb_env_set_mapsize(e->mdb, wanted_map_bytes(e->store));
	if (rc == 0)
		rc = mdb_env_set_userctx(e->mdb, e->store);
	if (rc == 0)
		rc = mdb_env_set_maxdbs(e->mdb, STORE_DB_COUNT + 1);
	if (rc == 0)
		rc = mdb_env_set_maxreaders(e->mdb, STORE_READERS_MAX);
	if (rc == 0)
		rc = env_open_readers(e->mdb, dir, flags);
	if (rc == 0)
		rc = mdb_reader_check(e->mdb, &dead);
	if (rc == 0)
		rc = mdb_env_get_fd(e->mdb, &e->fd);
	if (rc == 0)
		rc = mdb_env_stat(e->mdb, &st);
	e->page_size = st.ms_psize;
	/* MDB_NORDAHEAD covers only the mapping. */
	if (rc == 0)
		(void)posix_fadvise(e->fd, 0, 0, POSIX_FADV_RANDOM);
	return store_err(rc, dir);
}

int store_env_open(
    struct store *s, const char *dir, bool is_new, struct store_env **out)
{
	struct store_env *e = tally_new(struct store_env);
	int err;

	e->store = s;
	e->refs = 1;
	list_init(&e->idle);
	err = env_open_mdb(e, dir);
	if (!err)
		err = env_open_dbs(e, is_new);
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
	tally_assert(e->refs > 0); /* the store's own */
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
	pthread_t thread;
	bool is_last;

	pthread_mutex_lock(&s->lock);
	tally_assert(e->refs > 0);
	is_last = --e->refs == 0;
	tally_assert(!is_last || (e != s->env && list_empty(&e->idle)));
	s->nclosing += is_last;
	pthread_mutex_unlock(&s->lock);
	if (!is_last)
		return;
	if (tally_thread_start(&thread, "store-close", env_close_main, e))
		(void)env_close_main(e);
	else
		(void)pthread_detach(thread);
}

static int store_create(struct store *s)
{
	int err;

	if (mkdir(s->dir, 0700) < 0 && errno != EEXIST)
		return tally_err_from_errno(errno);
	err = store_env_open(s, s->dir, true, &s->env);
	if (err || s->opts.nosync)
		return err;
	err = store_sync(s);
	return err ? err : tally_file_sync_dir(s->dir);
}

/* page_reader.c knows only the file format of LMDB 0.9. The branches that led
 * to 1.0 call themselves 0.9.70 and 0.9.90. */
static_assert(MDB_VERSION_FULL < MDB_VERINT(0, 9, 70), "LMDB 0.9 is required");

int store_check_libraries(struct tally_errmsg *msg)
{
	const int xxhash = (int)XXH_versionNumber();
	int major, minor, patch, err;

	(void)mdb_version(&major, &minor, &patch);
	err =
	    library_check_version("LMDB", LIBRARY_VERSION(major, minor, patch),
		LIBRARY_VERSION(0, 9, 24), LIBRARY_VERSION(0, 9, 70), msg);
	if (err)
		return err;
	/* XXH3 had other results before 0.8, under the same soname. */
	return library_check_version("xxHash",
	    LIBRARY_VERSION(xxhash / 10000, xxhash / 100 % 100, xxhash % 100),
	    LIBRARY_VERSION(0, 8, 0), INT_MAX, msg);
}

static int store_attach(struct store *s, struct tally_errmsg *msg)
{
	struct store_info info;
	int err = store_verify(s->path, false, &info, msg);

	if (err && (err != TALLY_ENOTFOUND || !s->opts.create))
		return err;
	store_swap_clean(s->dir, STORE_NEW_DIR);
	store_swap_clean(s->dir, STORE_COMPACT_DIR);
	memcpy(s->cluster_id, info.cluster_id, sizeof(s->cluster_id));
	err = err ? store_create(s) : store_env_open(s, s->dir, false, &s->env);
	if (err == TALLY_ENOMEM)
		return tally_fail(msg, err,
		    "the store %s needs %" PRIu64
		    " MiB of address space; raise its limit (ulimit -v, LimitAS=)",
		    s->path, wanted_map_bytes(s) >> 20);
	if (err)
		return tally_fail(msg, err, "cannot open the store %s: %s",
		    s->path, tally_err_text(err));
	if (msg)
		msg->text[0] = '\0';
	return 0;
}

int store_open(const char *dir, const struct store_opts *opts,
    struct store **out, struct tally_errmsg *msg)
{
	struct store *s = tally_new(struct store);
	int err;

	s->dir = tally_strdup(dir);
	(void)snprintf(s->path, sizeof(s->path), "%s/data.mdb", dir);
	s->opts = *opts;
	(void)pthread_mutex_init(&s->lock, NULL);
	(void)pthread_cond_init(&s->closed, NULL);
	err = store_check_libraries(msg);
	if (!err)
		err = store_attach(s, msg);
	if (err) {
		store_close(s);
		return err;
	}
	*out = s;
	return 0;
}

bool store_is_unlinked(struct store *s)
{
	struct store_env *e = store_env_ref(s);
	struct stat st;
	bool is_unlinked =
	    !fstat(e->fd, &st) && st.st_nlink == 0 && !e->is_replaced;

	store_env_unref(e);
	return is_unlinked;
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
	tally_buf_fini(&s->key_log.keys);
	tally_buf_fini(&s->journal.effects);
	tally_buf_fini(&s->journal.group);
	tally_buf_fini(&s->journal.deleted);
	tally_buf_fini(&s->journal.deleted_before);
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
	enum { FREE_DBI, META_PAGES = 2 }; /* as mdb_stat(1) */
	uint64_t pages = META_PAGES;
	MDB_stat st = {0};

	for (MDB_dbi i = FREE_DBI; i <= STORE_MAIN_DBI + STORE_DB_COUNT + 1;
	     i++)
		if (!STORE_CALL(mdb_stat(t->txn, i, &st), "stat"))
			pages += st.ms_branch_pages + st.ms_leaf_pages +
				 st.ms_overflow_pages;
	return pages * st.ms_psize;
}

int store_grow_map(struct store *s, uint64_t map_bytes)
{
	return STORE_CALL(mdb_env_set_mapsize(s->env->mdb, map_bytes), "map");
}

uint64_t store_map_bytes(struct store *s)
{
	struct store_env *e = store_env_ref(s);
	MDB_envinfo info = {0};

	(void)mdb_env_info(e->mdb, &info);
	store_env_unref(e);
	return info.me_mapsize;
}

/* LMDB prints a heading, and a line that begins with a pid for each slot. */
static int on_reader_line(const char *line, void *count)
{
	line += strspn(line, " ");
	*(unsigned *)count += *line >= '0' && *line <= '9';
	return 0;
}

unsigned store_readers(struct store *s)
{
	struct store_env *e = store_env_ref(s);
	unsigned count = 0;

	(void)mdb_reader_list(e->mdb, on_reader_line, &count);
	store_env_unref(e);
	return count;
}

int store_sync(struct store *s)
{
	struct store_env *e = store_env_ref(s);
	int err = STORE_CALL(mdb_env_sync(e->mdb, 1), "sync");

	store_env_unref(e);
	return err;
}
