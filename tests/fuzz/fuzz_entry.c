// SPDX-License-Identifier: Apache-2.0
/* Entries, attributes, change records and events must be rejected or round-trip
 * exactly. Extended attributes must stay sorted. */
#include <config.h>

#include "wire/record/entry.h"
#include "wire/record/lock.h"

#include <stdlib.h>
#include <string.h>

#include "fsm/fsm.h"
#include "fsm/tenant/tenant.h"
#include "fsm/undo/undo.h"
#include "wire/record/chunk_patch.h"
#include "wire/api/event.h"
#include "wire/record/head.h"
#include "wire/record/history.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { FUZZ_MAX = 8 << 20 };

static void fuzz_record(struct tally_bytes in)
{
	struct tally_attr attr;
	struct tally_buf b;
	struct entry e;

	if (entry_decode(in, &e))
		return;
	tally_buf_init(&b, FUZZ_MAX);
	entry_encode(&e, &b);
	tally_assert(!b.err && tally_bytes_eq(tally_buf_bytes(&b), in));
	tally_buf_fini(&b);
	entry_attr(&e, &attr);
	if (tally_kind_is_device(e.kind))
		tally_assert(!attr.size && attr.rdev == get_le64(e.value.p));
	else
		tally_assert(
		    attr.size == (e.is_blob ? e.blob_size : e.value.len));
}

static void fuzz_attr(struct tally_bytes in)
{
	uint8_t raw[TALLY_ATTR_LEN];
	struct tally_attr a;

	if (tally_attr_decode(in, &a))
		return;
	tally_attr_encode(&a, raw);
	tally_assert(memcmp(raw, in.p, sizeof(raw)) == 0);
}

static void fuzz_event(struct tally_bytes in)
{
	struct tally_event e;
	struct tally_buf b;
	size_t len;

	if (tally_event_decode(in, &e, &len) || !len)
		return;
	tally_buf_init(&b, FUZZ_MAX);
	tally_event_encode(&e, &b);
	tally_assert(b.len == len && memcmp(b.p, in.p, len) == 0);
	tally_buf_fini(&b);
}

/* Interpret the input as attributes to set or remove. */
static void fuzz_xattrs(struct tally_bytes in)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	struct tally_bytes name, value, got;
	struct tally_buf block, next;
	uint8_t *copy;
	size_t len;

	tally_buf_init(&block, FUZZ_MAX);
	tally_buf_init(&next, FUZZ_MAX);
	while (r.left) {
		bool remove = rd_u8(&r) & 1;
		int err;

		name = rd_bytes(&r, rd_u8(&r) % 8U);
		value = rd_bytes(&r, rd_u8(&r));
		if (r.bad || name.len == 0)
			break;
		if (remove)
			value = tally_bytes(NULL, 0);
		err = entry_xattr_set(
		    tally_buf_bytes(&block), name, value, &next);
		tally_assert(!err || next.len == 0);
		if (err)
			continue;
		copy = tally_buf_take(&next, &len);
		tally_buf_reset(&block);
		tally_buf_put(&block, copy, len);
		free(copy);
		err = entry_xattr_get(tally_buf_bytes(&block), name, &got);
		tally_assert(remove ? err == TALLY_ENODATA
				    : !err && tally_bytes_eq(got, value));
	}
	/* The block must be valid in a record. */
	tally_assert(block.len <= TALLY_XATTRS_MAX);
	entry_encode(&(struct entry){.kind = TALLY_KIND_FILE,
			 .xattrs = tally_buf_bytes(&block)},
	    &next);
	tally_assert(
	    entry_decode(tally_buf_bytes(&next), &(struct entry){0}) == 0);
	tally_buf_fini(&block);
	tally_buf_fini(&next);
}

static void fuzz_change(struct tally_bytes in)
{
	struct tally_bytes key = {in.p, FSM_CHANGE_KEY_LEN};
	struct fsm_change c;

	if (in.len < key.len)
		return;
	in.p += key.len;
	in.len -= key.len;
	if (fsm_change_decode(key, in, &c) == 0)
		tally_assert(
		    fsm_change_name(c.kind)[0] != '\0' &&
		    c.path.len + c.from.len + c.modes.len + 36 == in.len);
}

static void fuzz_same(struct tally_buf *b, struct tally_bytes in)
{
	tally_assert(tally_bytes_eq(tally_buf_bytes(b), in));
	tally_buf_reset(b);
}

/* Accepted lock records must round-trip. */
static void fuzz_locks(struct tally_bytes in)
{
	static const uint8_t key[LOCK_SESSION_KEY_LEN] = {1};
	static struct lock_entry e[FSM_LOCKS_CAP];
	struct lock_session s;
	struct lock_counts c;
	struct tally_buf b;
	struct lock_reader r;
	uint32_t n;

	tally_buf_init(&b, FUZZ_MAX);
	if (lock_session_decode(tally_bytes(key, sizeof(key)), in, &s) == 0) {
		lock_session_encode(&s, &b);
		fuzz_same(&b, in);
	}
	if (lock_counts_decode(in, &c) == 0) {
		lock_counts_encode(&c, &b);
		fuzz_same(&b, in);
	}
	if (lock_reader_open(in, &r) == 0 &&
	    lock_entries_decode(in, e, FSM_LOCKS_CAP, &n) == 0) {
		lock_entries_encode_named(r.name, e, n, &b);
		fuzz_same(&b, in);
	}
	tally_buf_fini(&b);
}

/* So must the header and the items of an online restore. */
static void fuzz_stage(struct tally_bytes in)
{
	struct tally_reader r = tally_reader(in.p, in.len);
	struct tally_bytes path, record;
	struct undo_summary summary;
	uint8_t key[STAGE_KEY_MAX];
	struct stage_part part;
	struct stage_tree tree;
	struct tally_buf b;

	tally_buf_init(&b, FUZZ_MAX);
	if (stage_part_decode(in, &part) == 0 && in.p[0] == STAGE_TAG_PART) {
		tally_buf_put(&b, key, stage_part_key(key, &part).len);
		fuzz_same(&b, in);
	}
	if (stage_tree_decode(in, &tree) == 0) {
		stage_tree_encode(&tree, &b);
		fuzz_same(&b, in);
	}
	if (undo_summary_decode(in, &summary) == 0) {
		undo_summary_encode(&summary, &b);
		fuzz_same(&b, in);
	}
	if (stage_item_take(&r, TALLY_SPACE_KEYS, &path, &record)) {
		stage_item_put(&b, path, record);
		fuzz_same(&b, tally_bytes(in.p, in.len - r.left));
	}
	tally_buf_fini(&b);
}

/* Apply extents to a base that consists of the same bytes, and undo that. */
static void fuzz_inversion(
    struct tally_bytes in, uint8_t *chunk, struct tally_buf *b)
{
	const struct chunk_edit e = {
	    .len = 2 * (uint32_t)in.len, .extents = in};

	if (chunk_edit_is_valid(&e) && chunk_edit_invert(&e, in, b)) {
		memcpy(chunk, in.p, in.len);
		chunk_edit_apply(&e, chunk, (uint32_t)in.len);
		tally_assert(!chunk_patch_apply(tally_buf_bytes(b), chunk) &&
			     !memcmp(chunk, in.p, in.len));
	}
	tally_buf_reset(b);
}

static void fuzz_chunk(struct tally_bytes in, struct tally_buf *b)
{
	static uint8_t chunk[BLOB_CHUNK];
	struct tally_reader r = tally_reader(in.p, in.len);
	const struct tally_bytes half = {in.p, in.len / 2};
	struct history_chunk retained;
	struct chunk_patch patch;

	if (!history_chunk_decode(in, &retained)) {
		history_chunk_encode(&retained, b);
		fuzz_same(b, in);
	}
	if (chunk_patch_take(&r, &patch)) {
		chunk_patch_put(&patch, b);
		fuzz_same(b, tally_bytes(in.p, in.len - r.left));
	}
	(void)!chunk_patch_apply(in, chunk);
	if (!half.len || in.len > BLOB_CHUNK)
		return;
	memcpy(chunk, in.p + half.len, half.len);
	tally_assert(
	    chunk_patch_make(in, tally_bytes(chunk, half.len), FUZZ_MAX, b));
	tally_assert(!chunk_patch_apply(tally_buf_bytes(b), chunk) &&
		     !memcmp(chunk, in.p, in.len));
	tally_buf_reset(b);
	fuzz_inversion(in, chunk, b);
}

/* So must the records of the history. */
static void fuzz_history(struct tally_bytes in)
{
	static const uint8_t key[HISTORY_CHANGE_KEY_LEN];
	struct history_account account;
	struct history_change change;
	struct history_state state;
	struct history_pack pack;
	struct tally_buf b;

	tally_buf_init(&b, FUZZ_MAX);
	if (!history_change_decode(
		tally_bytes(key, sizeof(key)), in, &change)) {
		history_change_encode(&change, &b);
		fuzz_same(&b, in);
	}
	if (!history_state_decode(in, &state)) {
		history_state_encode(&state, &b);
		fuzz_same(&b, in);
	}
	if (!history_account_decode(in, &account)) {
		history_account_encode(&account, &b);
		fuzz_same(&b, in);
	}
	if (!history_pack_decode(in, &pack)) {
		uint8_t buf[HISTORY_PACK_BYTES_MAX];

		tally_buf_put(&b, buf, history_pack_encode(&pack, buf).len);
		fuzz_same(&b, in);
	}
	fuzz_chunk(in, &b);
	(void)history_gaps_until(in, tally_bytes_str("a/b"));
	tally_buf_fini(&b);
}

/* The first row of a table must be found under its name. */
static void fuzz_heads(struct tally_bytes in)
{
	struct tally_bytes rows;
	struct head first, found;

	if (heads_decode(in, &rows) || !rows.len)
		return;
	head_decode(rows.p, &first);
	found = first;
	tally_assert(heads_find(rows, &found) && head_eq(&found, &first));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct tally_bytes in = tally_bytes(data, size);

	fuzz_record(in);
	fuzz_attr(in);
	fuzz_event(in);
	fuzz_change(in);
	fuzz_locks(in);
	fuzz_stage(in);
	fuzz_history(in);
	fuzz_heads(in);
	(void)!fsm_tenant_decode(in, &(struct fsm_tenant){0});
	if (size)
		fuzz_xattrs(in);
	return 0;
}
