// SPDX-License-Identifier: Apache-2.0
/* Patches between chunks, which the history retains in place of the chunks that
 * appends and small writes replace; see fsm/history/fsm_history_chunk.c. */
#include <config.h>

#include "daemon/blob/blob_priv.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/mem.h"
#include "fsm/history/history.h"
#include "fsm/query.h"
#include "wire/record/chunk_patch.h"

enum {
	/* Chunks without a patch, after which a blob is regarded
	 * as rewritten. */
	MISSES_MAX = 2,
	/* A smaller upload is not worth an early commit of the store. */
	WAIT_SIZE_MIN = 64 << 10,
};

/* --- making patches */

/* Copy the chunk list of the target into out, if it is a blob whose history is
 * recorded. Fails with TALLY_EAGAIN if it has changed since the snapshot t. */
static int list_copy(struct blob *b, struct store_txn *t,
    const struct blob_target *target, struct tally_buf *out)
{
	uint8_t path_buf[TALLY_PATH_MAX], key[ENTRY_KEY_MAX];
	struct tally_bytes path = target->path;
	struct history_window w;
	struct query_scope s;
	struct entry e;
	int err = query_scope(t, TALLY_SPACE_BLOBS, target->tenant, &s);

	if (!err)
		err = query_resolve(t, &s, target->at, path_buf, &path);
	if (!err)
		err = history_window(t, s.tenant, &w);
	if (err)
		return err == TALLY_ESTALE ? TALLY_EAGAIN : err;
	if (!history_is_on(&w.state) ||
	    history_gaps_until(w.gaps, path) == HISTORY_EXCLUDED)
		return TALLY_ENOTFOUND;
	err = query_entry(t, &s, path, &e);
	tally_buf_reset(out);
	if (!err && e.is_blob)
		tally_buf_put(out, e.value.p, e.value.len);
	return apply_touched(b->opts.apply,
		   entry_key(key, TALLY_SPACE_BLOBS, s.tenant, path)) >
		       store_state(t)->applied_index
		   ? TALLY_EAGAIN
		   : err;
}

/* Get the list that a write to the target will probably replace. */
static int list_find(struct blob *b, const struct blob_target *target,
    bool may_wait, struct tally_buf *buf, struct blob_list *out)
{
	int err = TALLY_EAGAIN;

	for (int i = 0; i < (may_wait ? 2 : 1) && err == TALLY_EAGAIN; i++) {
		struct store_txn *t;

		err =
		    i ? blob_wait_visible(b, apply_executed(b->opts.apply)) : 0;
		if (err || (err = store_begin_read(b->opts.store, &t)))
			return err;
		err = list_copy(b, t, target, buf);
		store_abort(t);
	}
	if (err && err != TALLY_EAGAIN)
		return err;
	return blob_list_decode(tally_buf_bytes(buf), out);
}

/* Append the patch that turns base into hash, if both are on the local disk and
 * it is small. buf holds two chunks. */
static bool patch_make(struct blob *b, const uint8_t *hash, const uint8_t *base,
    uint8_t *buf, struct tally_buf *out)
{
	struct tally_buf extents = tally_buf(CHUNK_PATCH_BYTES_MAX);
	const size_t max = CHUNK_PATCH_BYTES_MAX - out->len;
	bool is_made = editor_get_undo(b->editor, hash, base, max, &extents);
	uint32_t len, base_len;

	if (!is_made && !blob_get_local(b, hash, buf, &len) &&
	    !blob_get_local(b, base, buf + BLOB_CHUNK, &base_len))
		is_made = chunk_patch_make(tally_bytes(buf, len),
		    tally_bytes(buf + BLOB_CHUNK, base_len), MIN(len / 2, max),
		    &extents);
	is_made = is_made && !extents.err;
	if (is_made)
		chunk_patch_put(&(struct chunk_patch){hash, base,
				    tally_buf_bytes(&extents)},
		    out);
	tally_buf_fini(&extents);
	return is_made;
}

void blob_make_patches(struct blob *b, const struct blob_target *target,
    const struct blob_list *l, struct tally_buf *out)
{
	unsigned made = 0, missed = 0;
	struct blob_list was;
	struct tally_buf list = tally_buf(CMD_ENTRY_MAX);
	uint8_t *buf = NULL;

	if (l->n &&
	    list_find(b, target, target->is_update || l->size >= WAIT_SIZE_MIN,
		&list, &was) == 0)
		buf = tally_try_alloc(2 * BLOB_CHUNK);
	/* From the end, where an append is. */
	for (size_t i = buf ? MIN(was.n, l->n) : 0;
	     i-- && made < CHUNK_PATCHES_MAX && missed < MISSES_MAX + made &&
	     out->len < CHUNK_PATCH_BYTES_MAX;) {
		const uint8_t *hash = was.hashes + i * BLOB_HASH_LEN;
		const uint8_t *base = l->hashes + i * BLOB_HASH_LEN;

		if (!memcmp(hash, base, BLOB_HASH_LEN))
			continue;
		if (patch_make(b, hash, base, buf, out))
			made++;
		else
			missed++;
	}
	free(buf);
	tally_buf_fini(&list);
}

/* --- rebuilding chunks */

int blob_rebuild(struct blob *b, const uint8_t hash[BLOB_HASH_LEN],
    uint8_t *buf, uint32_t *out_len)
{
	struct history_chain chain;
	struct store_txn *t;
	uint32_t base_len;
	int err = store_begin_read(b->opts.store, &t);

	if (err)
		return err;
	err = history_chain(t, hash, &chain);
	store_abort(t);
	if (!err)
		err = blob_get_whole(b, chain.base, buf, &base_len);
	if (!err)
		err = chunk_patch_apply_chain(
		    tally_buf_bytes(&chain.patches), buf);
	tally_buf_fini(&chain.patches);
	if (err)
		return err;
	*out_len = chain.len;
	return chunk_has_hash(tally_bytes(buf, chain.len), hash)
		   ? 0
		   : TALLY_ECORRUPT;
}
