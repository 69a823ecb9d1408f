// SPDX-License-Identifier: Apache-2.0
/* The journal within a store.
 *
 * Consecutive revisions form a group, which is split into records of the meta
 * database. Their key is 'J', the group's last revision, and the offset in the
 * whole journal. A record fits into one page, so LMDB never has to search for
 * adjacent free pages. */
#include <config.h>

#include "store/store_priv.h"

#include <stdatomic.h>
#include <sys/mman.h>

#include "store/journal.h"
#include "wire/record/entry.h"
#include "wire/replication/cmd.h"

enum {
	JOURNAL_TAG = 'J',
	JOURNAL_KEY_LEN = 17,
	JOURNAL_PIECE = 4096 - 16 - STORE_CHECKSUM_LEN,
	JOURNAL_GROUP = 256 << 10, /* a larger group is written at once */
	RELEASE_BYTES = 1 << 20,   /* a multiple of the page size */
};

struct piece {
	uint64_t revision;
	uint64_t offset;
	struct tally_bytes data;
};

static const struct journal_position first_piece = {0, 0};
static const struct journal_position last_piece = {UINT64_MAX, 0};

static struct tally_bytes piece_key(
    uint8_t buf[JOURNAL_KEY_LEN], uint64_t revision, uint64_t offset)
{
	buf[0] = JOURNAL_TAG;
	put_be64(buf + 1, revision);
	put_be64(buf + 9, offset);
	return tally_bytes(buf, JOURNAL_KEY_LEN);
}

/* Move the cursor. pos is the target of MDB_SET_RANGE. Returns TALLY_ENOTFOUND
 * outside the journal. */
static int piece_move(MDB_cursor *cursor, MDB_cursor_op op,
    struct journal_position pos, struct piece *out)
{
	uint8_t buf[JOURNAL_KEY_LEN];
	MDB_val k = store_val(piece_key(buf, pos.revision, pos.offset)), v;
	int err = STORE_CALL(mdb_cursor_get(cursor, &k, &v, op), "journal");
	struct tally_bytes key = store_bytes(k);

	if (err)
		return err;
	if (key.len != JOURNAL_KEY_LEN || key.p[0] != JOURNAL_TAG)
		return TALLY_ENOTFOUND;
	if (!store_record_is_valid(STORE_META, key, store_bytes(v)))
		return store_err(STORE_BAD_CHECKSUM, "journal");
	*out = (struct piece){get_be64(key.p + 1), get_be64(key.p + 9),
	    store_payload(store_bytes(v))};
	return 0;
}

static int journal_cursor(struct store_txn *t, MDB_cursor **out)
{
	return STORE_CALL(
	    mdb_cursor_open(t->txn, t->env->meta, out), "journal");
}

/* Get the offset after the last piece. Other meta keys sort after the journal
 * and always exist. */
static int journal_end_offset(MDB_cursor *cursor, uint64_t *out)
{
	struct piece last = {0};
	int err = piece_move(cursor, MDB_SET_RANGE, last_piece, &last);

	if (err == TALLY_ENOTFOUND)
		err = piece_move(cursor, MDB_PREV, last_piece, &last);
	*out = last.offset + last.data.len;
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Clear b, and free its memory if an unusually large revision has grown it. */
static void buffer_clear(struct tally_buf *b)
{
	if (b->cap > 16 * JOURNAL_GROUP)
		tally_buf_fini(b);
	tally_buf_reset(b);
}

/* LMDB keeps its copy of a buffer in memory until the commit. Release the
 * original as it is consumed, so that a large revision is not held twice. */
static void release_consumed(
    struct tally_buf *b, size_t consumed, size_t *released)
{
	if (!*released)
		*released = RELEASE_BYTES - (uintptr_t)b->p % RELEASE_BYTES;
	if (consumed < *released + RELEASE_BYTES)
		return;
	(void)madvise(b->p + *released, RELEASE_BYTES, MADV_DONTNEED);
	*released += RELEASE_BYTES;
}

/* Write the contents of b as part of the current group, and clear b. */
static int journal_write(struct store_txn *t, struct tally_buf *b)
{
	const struct store_journal *j = &t->store->journal;
	struct tally_reader rest = tally_reader(b->p, b->len);
	uint8_t buf[JOURNAL_KEY_LEN];
	MDB_cursor *cursor;
	size_t released = 0;
	uint64_t offset;
	int err = journal_cursor(t, &cursor);

	if (err)
		return err;
	err = journal_end_offset(cursor, &offset);
	mdb_cursor_close(cursor);
	while (!err && rest.left) {
		struct tally_bytes data = rd_bytes(&rest,
		    rest.left < JOURNAL_PIECE ? rest.left : JOURNAL_PIECE);

		err = store_meta_put_bytes(t->txn, t->env->meta,
		    piece_key(buf, j->group_last, offset), data);
		offset += data.len;
		release_consumed(b, b->len - rest.left, &released);
	}
	t->dirty += b->len;
	buffer_clear(b);
	return err;
}

/* Report whether the pieces from p to the offset end are within the limit. */
static bool journal_fits(
    const struct store *s, const struct piece *p, uint64_t end)
{
	const struct store_journal *j = &s->journal;
	const uint64_t exempt =
	    p->revision <= j->large_revision ? j->large_bytes : 0;

	return end - p->offset <= s->opts.journal_bytes + exempt;
}

/* Delete whole groups that were released or exceed the size limit. The last
 * restore that takes more than half of the limit is not counted. It would
 * otherwise displace the writes that it has overwritten before the archiver
 * could read them. */
static int journal_trim(struct store_txn *t)
{
	struct store_journal *j = &t->store->journal;
	const uint64_t keep = atomic_load(&j->keep_from);
	uint8_t buf[JOURNAL_KEY_LEN];
	uint64_t end, deleted = 0;
	MDB_cursor *cursor;
	struct piece p;
	int err = journal_cursor(t, &cursor);

	if (err)
		return err;
	err = journal_end_offset(cursor, &end);
	if (j->large_revision < keep)
		j->large_revision = j->large_bytes = 0;
	while (!err) {
		err = piece_move(cursor, MDB_SET_RANGE, first_piece, &p);
		if (err)
			break;
		/* A group that has lost one piece loses the others too. */
		if (p.revision != deleted && p.revision >= keep &&
		    journal_fits(t->store, &p, end))
			break;
		deleted = p.revision;
		store_log_key(t->store, STORE_META,
		    piece_key(buf, p.revision, p.offset), 0);
		err = STORE_CALL(mdb_cursor_del(cursor, 0), "journal");
	}
	mdb_cursor_close(cursor);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

static void forget_deleted(struct store_journal *j)
{
	tally_buf_reset(&j->deleted);
	tally_buf_reset(&j->deleted_before);
}

/* Without memory, the chunks of a renamed blob merely count as new. */
static void remember_deleted(struct store_journal *j, struct blob_list l)
{
	const struct tally_buf spare = j->deleted_before;

	j->deleted_before = j->deleted;
	j->deleted = spare;
	tally_buf_reset(&j->deleted);
	tally_buf_put(&j->deleted, l.hashes, (size_t)l.n * BLOB_HASH_LEN);
}

/* Return hash i of count, or nothing. */
static struct tally_bytes hash_at(const uint8_t *hashes, size_t count, size_t i)
{
	return i < count
		   ? tally_bytes(hashes + i * BLOB_HASH_LEN, BLOB_HASH_LEN)
		   : tally_bytes(NULL, 0);
}

static struct tally_bytes deleted_at(const struct tally_buf *hashes, size_t i)
{
	return hash_at(hashes->p, hashes->len / BLOB_HASH_LEN, i);
}

/* Add an effect for each chunk in which a blob differs from what it was. */
static void add_chunks(
    struct store_txn *t, struct blob_list now, struct blob_list was)
{
	struct store_journal *j = &t->store->journal;

	for (size_t i = 0; i < now.n; i++) {
		struct journal_effect e = {.kind = JOURNAL_CHUNK,
		    .key = hash_at(now.hashes, now.n, i),
		    .head = hash_at(was.hashes, was.n, i),
		    .length = blob_chunk_len(now.size, i)};

		if (tally_bytes_eq(e.key, deleted_at(&j->deleted, i))) {
			/* The chunk has only moved, so a replay has it. */
			e.kind = JOURNAL_RENAMED;
			e.head = deleted_at(&j->deleted_before, i);
			if (!e.head.len)
				continue;
		} else if (i < was.n) {
			e.prefix = blob_chunk_len(was.size, i);
			e.kind = e.prefix < e.length ? JOURNAL_EXTEND
						     : JOURNAL_OVERWRITE;
		}
		if (!tally_bytes_eq(e.key, e.head))
			journal_encode_chunk(&j->effects, &e);
	}
}

void store_journal_begin(struct store_txn *t)
{
	struct store_journal *j = &t->store->journal;

	/* There is one writer, so the buffers can belong to the store. An
	 * aborted transaction may have left data in them. */
	tally_assert(t->phase == STORE_WRITING);
	j->effects.limit = JOURNAL_REVISION_MAX - JOURNAL_GROUP;
	j->group.limit = 2 * JOURNAL_GROUP;
	j->deleted.limit = j->deleted_before.limit = CMD_RESULT_DATA_MAX;
	buffer_clear(&j->effects);
	buffer_clear(&j->group);
	forget_deleted(j);
	t->is_journaled = t->store->opts.journal_bytes != 0;
}

void store_journal_rollback(struct store_txn *t)
{
	struct store_journal *j = &t->store->journal;

	j->effects.len = j->saved_len;
	forget_deleted(j);
}

int store_journal_commit(struct store_txn *t)
{
	struct tally_buf *group = &t->store->journal.group;
	int err = group->len ? journal_write(t, group) : 0;

	return err ? err : journal_trim(t);
}

void store_journal_add(struct store_txn *t, enum store_db db,
    struct tally_bytes key, const struct tally_bytes *value,
    struct tally_bytes old)
{
	struct store_journal *j = &t->store->journal;

	if (!t->is_journaled ||
	    (db != STORE_TENANT &&
		(db != STORE_ENTRY || key.p[0] == TALLY_SPACE_CACHE)))
		return;
	if (value) {
		if (db == STORE_ENTRY)
			add_chunks(t, entry_chunks(*value), entry_chunks(old));
		journal_encode_put(&j->effects, db, key, *value, old);
		forget_deleted(j);
	} else {
		if (db == STORE_ENTRY)
			remember_deleted(j, entry_chunks(old));
		journal_encode_delete(&j->effects, db, key);
	}
}

int store_journal_repeat(
    struct store_txn *t, enum store_db db, struct tally_bytes key)
{
	struct tally_bytes value;
	int err = store_get(t, db, key, &value);

	if (!err)
		store_journal_add(t, db, key, &value, tally_bytes(NULL, 0));
	return err;
}

int store_journal_end(struct store_txn *t, const struct journal_revision *r)
{
	struct store_journal *j = &t->store->journal;
	int err = 0;

	if (!t->is_journaled)
		return 0;
	/* Omit a revision that does not fit. The archive records a gap. */
	if (r && !j->effects.err) {
		struct journal_revision whole = *r;

		whole.revision = j->group_last = t->state.revision;
		whole.clock_ns = t->state.clock_ns;
		whole.next_ino = t->state.next_ino;
		whole.next_tenant = t->state.next_tenant;
		whole.voters = t->state.voters;
		whole.effects = tally_reader(j->effects.p, j->effects.len);
		if (r->is_restore &&
		    j->effects.len > t->store->opts.journal_bytes / 2) {
			j->large_revision = whole.revision;
			j->large_bytes = j->effects.len;
		}
		journal_encode_revision_head(&j->group, &whole);
		if (j->group.len + j->effects.len < JOURNAL_GROUP)
			tally_buf_put(&j->group, j->effects.p, j->effects.len);
		else if (!j->group.err && !(err = journal_write(t, &j->group)))
			err = journal_write(t, &j->effects);
	}
	buffer_clear(&j->effects);
	forget_deleted(j);
	if (j->group.err)
		buffer_clear(&j->group);
	if (err && !t->err)
		t->err = err;
	return err;
}

int store_journal_read(struct store_txn *t, struct journal_position *pos,
    size_t min_bytes, struct tally_buf *out)
{
	MDB_cursor_op op = MDB_SET_RANGE;
	MDB_cursor *cursor;
	struct piece p;
	int err = journal_cursor(t, &cursor);

	if (err)
		return err;
	while (out->len < min_bytes && !out->err &&
	       !(err = piece_move(cursor, op, *pos, &p))) {
		tally_buf_put(out, p.data.p, p.data.len);
		*pos = (struct journal_position){
		    p.revision, p.offset + p.data.len};
		op = MDB_NEXT;
	}
	mdb_cursor_close(cursor);
	return err && err != TALLY_ENOTFOUND ? err : out->err;
}

int store_journal_bytes(struct store_txn *t, uint64_t *out)
{
	struct piece first = {0};
	MDB_cursor *cursor;
	int err = journal_cursor(t, &cursor);

	*out = 0;
	if (err)
		return err;
	err = piece_move(cursor, MDB_SET_RANGE, first_piece, &first);
	if (!err)
		err = journal_end_offset(cursor, out);
	*out -= first.offset;
	mdb_cursor_close(cursor);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Consume the complete revisions in bytes, and list the new chunks of those
 * after the revision "released". */
static int take_chunks(
    struct tally_buf *bytes, uint64_t released, struct tally_buf *out)
{
	struct tally_reader in = tally_reader(bytes->p, bytes->len);
	struct journal_revision r;
	struct journal_effect e;
	size_t taken = 0;

	while (in.left && !journal_next_revision(&in, &r)) {
		taken = bytes->len - in.left;
		while (r.revision > released && r.effects.left) {
			if (journal_next_effect(&r.effects, &e))
				return TALLY_ECORRUPT;
			if (journal_is_about_chunk(&e) &&
			    e.kind != JOURNAL_RENAMED)
				tally_buf_put(out, e.key.p, e.key.len);
		}
	}
	if (taken)
		tally_buf_drop(bytes, taken);
	return out->err;
}

int store_journal_chunks(struct store_txn *t, struct tally_buf *out)
{
	const uint64_t released = atomic_load(&t->store->journal.keep_from);
	struct journal_position pos = {.revision = released + 1};
	struct tally_buf bytes = tally_buf(2 * JOURNAL_REVISION_MAX);
	bool has_more = true;
	int err = 0;

	while (!err && has_more) {
		const size_t wanted = bytes.len + JOURNAL_GROUP;

		err = store_journal_read(t, &pos, wanted, &bytes);
		has_more = bytes.len >= wanted;
		if (!err)
			err = take_chunks(&bytes, released, out);
	}
	tally_buf_fini(&bytes);
	return err;
}

void store_journal_release(struct store *s, uint64_t revision)
{
	atomic_store(&s->journal.keep_from, revision);
}
