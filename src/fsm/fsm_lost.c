// SPDX-License-Identifier: Apache-2.0
/* Substitutes for lost entries, and the plan that says which commands get one.
 */
#include <config.h>

#include "fsm/fsm_lost.h"

#include <string.h>

#include "fsm/fsm_priv.h"
#include "store/bad_record.h"
#include "store/journal.h"
#include "wire/path.h"
#include "wire/topic.h"

/* The original modes are unknown, so a substitute grants as little as it can.
 */
enum { LOST_FILE_MODE = 0600, LOST_DIR_MODE = 0700 };

/* Return true for a failure that the other members do not share, and on which
 * the plan therefore must not depend. */
static bool is_own_failure(int err)
{
	return fsm_is_local(err) && err != TALLY_ECORRUPT;
}

/* --- what the rest of the store knows about a lost entry */

/* Find an entry's inode number or expiry time; *out is 0 if it has none. The
 * index is searched in full, since the entry's own copy may be wrong. */
static int index_find(struct store_txn *t, enum store_db db,
    struct tally_bytes entry, uint64_t *out)
{
	struct tally_bytes key, value;
	struct store_iter *it;
	bool has_bad = false;
	int err = store_iter_open(t, db, &it);

	*out = 0;
	if (err)
		return err;
	for (err = store_iter_first(it, &key, NULL); !err && key.len >= 8;
	     err = store_iter_next(it, &key, NULL)) {
		value = tally_bytes(key.p + 8, key.len - 8);
		if (db == STORE_INODE && store_iter_value(it, &value)) {
			has_bad = true;
		} else if (entry_names_have(value, entry)) {
			*out = get_be64(key.p);
			break;
		}
	}
	store_iter_close(it);
	if (err != TALLY_ENOTFOUND)
		return err;
	return has_bad ? TALLY_ECORRUPT : 0;
}

static int lost_is_dir(struct store_txn *t, const struct query_scope *s,
    struct tally_bytes path, bool *out)
{
	struct fsm_ctx c = {
	    .txn = t, .space = s->space, .tenant.id = s->tenant};

	*out = !path.len ||
	       (s->space == TALLY_SPACE_EVENTS && !tally_path_parent(path));
	return *out ? 0 : fsm_has_children(&c, path, out);
}

int query_lost(struct store_txn *t, const struct query_scope *s,
    struct tally_bytes path, struct entry *out)
{
	uint8_t buf[ENTRY_KEY_MAX];
	const struct tally_bytes key =
	    entry_key(buf, s->space, s->tenant, path);
	struct tally_attr parent = {.uid = s->dir_uid, .gid = s->dir_gid};
	struct query_scope tolerant = *s;
	uint64_t ino = 0, expiry = 0;
	bool is_dir = false;
	size_t len;
	int err = store_entry_length(t, key, &len);

	tolerant.shows_lost = true;
	if (!err && s->space != TALLY_SPACE_EVENTS)
		err = index_find(t, STORE_INODE, key, &ino);
	if (!err)
		err = index_find(t, STORE_EXPIRY, key, &expiry);
	if (!err)
		err = lost_is_dir(t, s, path, &is_dir);
	if (!err && path.len)
		err = query_stat(t, &tolerant,
		    tally_bytes(path.p, tally_path_parent(path)), &parent);
	*out = (struct entry){
	    .kind = is_dir ? TALLY_KIND_DIR : TALLY_KIND_FILE,
	    .mode = is_dir ? LOST_DIR_MODE : LOST_FILE_MODE,
	    .uid = parent.uid,
	    .gid = parent.gid,
	    .ino = ino,
	    .version = 1,
	    .expires_at_ms = (int64_t)(expiry & ~FSM_EXPIRY_CACHE),
	};
	return err;
}

/* --- substitution */

/* Return the quota charge of a bad entry. For a blob it is too low. */
static uint64_t lost_charge(struct tally_bytes key, size_t len)
{
	return entry_key_path(key).len + len - ENTRY_HEAD_LEN;
}

/* Add the charges of the tenant's entries in a namespace to *sum. */
static int usage_count(struct fsm_ctx *c, enum tally_space space, uint64_t *sum)
{
	uint8_t buf[ENTRY_KEY_MAX];
	const struct tally_bytes low =
	    entry_key(buf, space, c->tenant.id, tally_bytes(NULL, 0));
	struct tally_bytes key, value;
	struct store_iter *it;
	int err = store_iter_open(c->txn, STORE_ENTRY, &it);

	if (err)
		return err;
	store_iter_limit(it, low);
	err = store_iter_seek(it, low, &key, NULL);
	while (!err) {
		struct entry e;
		size_t len = 0;

		err = store_iter_value(it, &value);
		if (!err && !(err = entry_decode(value, &e)))
			*sum += entry_charge(entry_key_path(key).len, &e);
		else if (err == TALLY_ECORRUPT &&
			 !(err = store_entry_length(c->txn, key, &len)))
			*sum += lost_charge(key, len);
		if (!err)
			err = store_iter_next(it, &key, NULL);
	}
	store_iter_close(it);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* A lost blob's size and chunks are unknown, so count those of the others. */
static int usage_recount(struct fsm_ctx *c)
{
	int err = 0;

	c->usage.used[QUOTA_BYTES] = 0;
	for (int space = TALLY_SPACE_KEYS; !err && space <= TALLY_SPACE_AUTH;
	     space++)
		if (space != TALLY_SPACE_CACHE)
			err = usage_count(c, (enum tally_space)space,
			    &c->usage.used[QUOTA_BYTES]);
	return err ? err : fsm_chunks_recount(c);
}

/* Account for the replacement of a bad record of len bytes by e. */
static int usage_correct(struct fsm_ctx *c, struct tally_bytes key, size_t len,
    const struct entry *e)
{
	const uint64_t change =
	    entry_charge(entry_key_path(key).len, e) - lost_charge(key, len);
	int err = fsm_usage_get(c->txn, c->tenant.id, &c->usage);

	if (err)
		return err;
	c->usage_dirty = true;
	if (c->space == TALLY_SPACE_BLOBS) {
		err = usage_recount(c);
	} else if (c->space == TALLY_SPACE_CACHE) {
		c->usage.used[QUOTA_CACHE] += change;
		c->cached = (int64_t)change;
	} else {
		c->usage.used[QUOTA_BYTES] += change;
	}
	return err ? err : fsm_usage_flush(c);
}

/* Return a context for the namespace and tenant of an entry's key. */
static struct fsm_ctx context_of(
    const struct fsm_ctx *c, struct tally_bytes key)
{
	return (struct fsm_ctx){.fsm = c->fsm,
	    .txn = c->txn,
	    .entry_ns = c->entry_ns,
	    .space = (enum tally_space)key.p[0],
	    .tenant.id = get_be32(key.p + 1)};
}

static int copy_if_intact(struct store_iter *it, struct tally_buf *out)
{
	struct tally_bytes raw;
	const int err = store_iter_value(it, &raw);

	if (!err)
		tally_buf_put(out, raw.p, raw.len);
	return err == TALLY_ECORRUPT ? 0 : err;
}

/* Copy the record of an intact name of a lost entry's file to fsm->record,
 * which otherwise becomes empty. *out_links is the number of other names. */
static int lost_find_link(
    struct fsm_ctx *c, struct tally_bytes key, uint16_t *out_links)
{
	struct tally_bytes names, other, raw;
	struct store_iter *it;
	uint64_t ino = 0;
	int err = c->space == TALLY_SPACE_KEYS || c->space == TALLY_SPACE_BLOBS
		      ? index_find(c->txn, STORE_INODE, key, &ino)
		      : 0;

	tally_buf_reset(&c->fsm->record);
	*out_links = 0;
	if (err || !ino || (err = query_names(c->txn, ino, &names)) ||
	    (err = store_iter_open(c->txn, STORE_ENTRY, &it)))
		return err;
	*out_links = (uint16_t)(entry_names_count(names) - 1);
	while (!err && !c->fsm->record.len && entry_names_take(&names, &other))
		if (!tally_bytes_eq(other, key) &&
		    !(err = store_iter_seek(it, other, &raw, NULL)) &&
		    tally_bytes_eq(raw, other))
			err = copy_if_intact(it, &c->fsm->record);
	store_iter_close(it);
	return err ? err : c->fsm->record.err;
}

/* Give a lost entry an inode of its own, so that replacing it does not make the
 * file's other names, which are lost too, appear to be intact. */
static int lost_separate(
    struct fsm_ctx *c, struct tally_bytes key, struct entry *e)
{
	int err = fsm_index_name(c, key, e, false);

	e->links = 0;
	e->ino = store_state(c->txn)->next_ino++;
	return err ? err : fsm_index_name(c, key, e, true);
}

/* Build a substitute in fsm->record. */
static int lost_invent(const struct fsm_ctx *outer, const struct cmd *op,
    struct tally_bytes key, uint16_t links)
{
	struct fsm_ctx c = context_of(outer, key);
	const struct tally_bytes path = entry_key_path(key);
	struct query_scope s = fsm_query_scope(&c);
	struct tally_buf *value = &c.fsm->value, *record = &c.fsm->record;
	uint8_t topic[TOPIC_LEN];
	struct entry e;
	int err;

	if (op->caller.flags & CMD_CALLER_OWNS_STORE) {
		s.dir_uid = op->caller.uid;
		s.dir_gid = op->caller.gid;
	}
	err = query_lost(c.txn, &s, path, &e);
	e.links = links;
	if (err || (links && (err = lost_separate(&c, key, &e))))
		return err;
	if (op->type == CMD_RMDIR) /* an empty one looks like a file */
		e.kind = TALLY_KIND_DIR;
	/* Expiry only passes through a directory, but must not stop there. */
	if (op->type == CMD_EXPIRE && e.kind == TALLY_KIND_DIR)
		e.mtime_ns = e.ctime_ns = outer->file_time_ns;
	e.revision = e.create_revision = store_state(c.txn)->revision;
	tally_buf_reset(value);
	e.is_blob = c.space == TALLY_SPACE_BLOBS && e.kind == TALLY_KIND_FILE;
	if (e.is_blob)
		blob_list_encode(&(struct blob_list){0}, value);
	if (c.space == TALLY_SPACE_EVENTS && e.kind == TALLY_KIND_DIR &&
	    path.len) {
		topic_encode(&(struct topic){0}, topic);
		tally_buf_put(value, topic, sizeof(topic));
	}
	e.value = tally_buf_bytes(value);
	tally_buf_reset(record);
	entry_encode(&e, record);
	return value->err || record->err ? TALLY_ENOMEM : 0;
}

static int lost_substitute(
    const struct fsm_ctx *outer, const struct cmd *op, struct tally_bytes key)
{
	struct fsm_ctx c = context_of(outer, key);
	const struct tally_buf *record = &c.fsm->record;
	uint16_t links;
	struct entry e;
	size_t len = 0;
	int err = lost_find_link(&c, key, &links);

	if (!err && !record->len)
		err = lost_invent(outer, op, key, links);
	if (!err)
		err = store_entry_length(c.txn, key, &len);
	if (err || (err = entry_decode(tally_buf_bytes(record), &e)))
		return err;
	store_state(c.txn)->bytes += record->len - len;
	err = store_bad_substitute(c.txn, key, tally_buf_bytes(record));
	if (!err && e.ctime_ns)
		err = store_journal_repeat(c.txn, STORE_ENTRY, key);
	return err ? err : usage_correct(&c, key, len, &e);
}

/* Fail with TALLY_EEXIST if the command has left a substitute unchanged. */
static int lost_check_replaced(
    const struct fsm_ctx *outer, struct tally_bytes key)
{
	struct fsm_ctx c = context_of(outer, key);
	struct fsm_entry cur;
	int err = fsm_load(&c, entry_key_path(key), &cur);

	return !err && cur.exists && !cur.e.ctime_ns ? TALLY_EEXIST : err;
}

/* --- which commands may give up an entry */

bool fsm_lost_may_replace(const struct cmd *op)
{
	const uint32_t needs_old = CMD_F_OLD_VALUE | CMD_F_OLD_HASH |
				   CMD_F_OLD_REVISION | CMD_F_OLD_VERSION |
				   CMD_F_IF_MATCH | CMD_F_EXCHANGE;

	if (op->flags & needs_old)
		return false;
	if (op->type == CMD_TRUNCATE || op->type == CMD_SETATTR)
		return op->size == 0;
	return op->type == CMD_SET || op->type == CMD_DELETE ||
	       op->type == CMD_RMDIR || op->type == CMD_RENAME ||
	       op->type == CMD_EXPIRE || op->type == CMD_CLEAR ||
	       op->type == CMD_TENANT_DELETE || op->type == CMD_PUBLISH ||
	       op->type == CMD_SLOTS;
}

/* Check that the lost entry at path is the one that op replaces. */
static int lost_check_target(
    struct fsm_ctx *c, const struct cmd *op, struct tally_bytes path)
{
	const bool is_rename = op->type == CMD_RENAME;
	struct tally_bytes target = is_rename ? op->key2 : op->key;
	uint8_t buf[TALLY_PATH_MAX];
	struct query_scope s;
	bool is_dir = false;
	int err =
	    query_scope(c->txn, (enum tally_space)op->space, op->tenant, &s);

	if (err || s.space != c->space || s.tenant != c->tenant.id)
		return err ? err : TALLY_ECORRUPT;
	s.shows_lost = true;
	err = query_resolve(
	    c->txn, &s, is_rename ? op->at2 : op->at, buf, &target);
	if (err)
		return err;
	/* Blocks are dropped by the commands for their topic. */
	if (c->space == TALLY_SPACE_EVENTS && tally_path_parent(path)) {
		path.len = tally_path_parent(path);
		return tally_bytes_eq(target, path) ? 0 : TALLY_ECORRUPT;
	}
	if (op->type == CMD_PUBLISH || !tally_bytes_eq(target, path))
		return TALLY_ECORRUPT;
	if (op->type != CMD_SETATTR || op->mask & CMD_M_SIZE)
		return 0;
	/* Only a directory consists of nothing but attributes. */
	if (c->space != TALLY_SPACE_EVENTS)
		err = lost_is_dir(c->txn, &s, path, &is_dir);
	return err || is_dir ? err : TALLY_ECORRUPT;
}

/* Check that op may run on a substitute for the entry key. c->txn is as it was
 * before op. */
static int lost_check_command(
    const struct fsm_ctx *outer, const struct cmd *op, struct tally_bytes key)
{
	struct fsm_ctx c = context_of(outer, key);
	uint16_t links;
	const int err = lost_find_link(&c, key, &links);

	if (err ? is_own_failure(err) : c.fsm->record.len > 0)
		return err;
	/* An open restore would stage the substitute as the previous record. */
	if (!fsm_lost_may_replace(op) || c.fsm->restore.id)
		return TALLY_ECORRUPT;
	if (op->type == CMD_EXPIRE || op->type == CMD_CLEAR ||
	    op->type == CMD_TENANT_DELETE)
		return 0;
	return lost_check_target(&c, op, entry_key_path(key));
}

/* --- the plan */

struct step {
	uint32_t op;            /* position in the log entry */
	int refusal;            /* or 0 to run on a substitute for entry */
	struct cmd_effect need; /* with TALLY_EBUSY */
	struct store_bad entry;
};

static const struct step *plan_next(
    const struct fsm *f, uint32_t op, const struct step *previous)
{
	const struct step *steps = (const void *)f->lost_plan.p;
	const size_t count = f->lost_plan.len / sizeof(*steps);

	for (size_t i = previous ? (size_t)(previous - steps) + 1 : 0;
	     i < count; i++)
		if (steps[i].op == op)
			return &steps[i];
	return NULL;
}

/* End the trial run with one more step. */
static int plan_add(struct fsm *f, const struct step *step)
{
	tally_buf_put(&f->lost_plan, step, sizeof(*step));
	f->has_replanned = !f->lost_plan.err;
	return f->has_replanned ? TALLY_ECORRUPT : TALLY_ENOMEM;
}

bool fsm_lost_plan_salvage(struct fsm *f, struct store_txn *t)
{
	const struct store_bad *bad = store_bad_last(t);

	if (f->must_salvage || !bad || !store_bad_is_history(bad))
		return false;
	f->must_salvage = f->has_replanned = true;
	return true;
}

/* Plan for the bad record that a command has met. */
static int plan_extend(struct fsm_ctx *c, uint32_t position)
{
	const struct store_bad *bad = store_bad_last(c->txn);
	struct step step = {.op = position, .refusal = TALLY_ECORRUPT};

	if (!bad || fsm_lost_plan_salvage(c->fsm, c->txn))
		return TALLY_ECORRUPT;
	step.entry = *bad;
	if (bad->db == STORE_ENTRY && !bad->is_key_bad)
		step.refusal = 0;
	for (const struct step *s = NULL; (s = plan_next(c->fsm, position, s));)
		if (tally_bytes_eq(
			store_bad_key(&s->entry), store_bad_key(bad)))
			step.refusal = TALLY_ECORRUPT;
	return plan_add(c->fsm, &step);
}

int fsm_lost_run(struct fsm_ctx *c, uint32_t position, const struct cmd *op,
    struct cmd_result *r, fsm_op_fn *run)
{
	const struct step refusal = {.op = position, .refusal = TALLY_ECORRUPT};
	struct fsm *f = c->fsm;
	const struct step *s = NULL;
	int err = 0;

	while (!r->err && (s = plan_next(f, position, s))) {
		r->err = s->refusal;
		r->need = s->need;
	}
	while (!r->err && (s = plan_next(f, position, s)))
		if ((err = lost_check_command(c, op, store_bad_key(&s->entry))))
			return is_own_failure(err) ? err
						   : plan_add(f, &refusal);
	r->revision = store_state(c->txn)->revision;
	if (r->err)
		return 0;
	while (!err && (s = plan_next(f, position, s)))
		err = lost_substitute(c, op, store_bad_key(&s->entry));
	if (!err)
		err = run(c, op, r);
	for (s = NULL; !err && (s = plan_next(f, position, s));)
		err = r->err ? TALLY_EEXIST
			     : lost_check_replaced(c, store_bad_key(&s->entry));
	if (err == TALLY_EEXIST)
		return plan_add(
		    f, &(struct step){.op = position,
			   .refusal = r->err ? r->err : TALLY_ECORRUPT,
			   .need = r->need});
	f->has_substituted |= plan_next(f, position, NULL) != NULL;
	return err == TALLY_ECORRUPT ? plan_extend(c, position) : err;
}

int fsm_lost_finish(struct fsm *f, struct store_txn *t)
{
	const bool has_substituted = f->has_substituted;

	f->has_substituted = false;
	return has_substituted ? store_bad_rehash(t) : 0;
}

void fsm_lost_begin(struct fsm *f)
{
	tally_buf_init(&f->lost_plan, SIZE_MAX);
	f->has_lost = true;
}

bool fsm_lost_has_replanned(struct fsm *f)
{
	const bool has_replanned = f->has_replanned;

	f->has_replanned = f->has_substituted = false;
	return has_replanned;
}

void fsm_lost_end(struct fsm *f)
{
	tally_buf_fini(&f->lost_plan);
	f->has_lost = f->has_replanned = f->has_substituted = false;
	f->must_salvage = false;
}
