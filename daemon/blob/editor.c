// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/blob/editor.h"

#include <pthread.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"

enum { RESULTS = 128, UNDO_MAX = 8 << 10 };

struct result {
	uint8_t hash[BLOB_HASH_LEN];
	uint8_t base[BLOB_HASH_LEN];
	bool has_undo;
	uint32_t undo_len;
	uint8_t undo[UNDO_MAX]; /* the extents that lead back to the base */
	/* As bytes, because malloc does not provide the type's alignment. */
	uint8_t state[sizeof(crypto_generichash_state)];
};

struct chunk_editor {
	pthread_mutex_t lock;
	struct result results[RESULTS]; /* a ring */
	unsigned next;
};

struct chunk_editor *editor_new(void)
{
	struct chunk_editor *ed = tally_new(struct chunk_editor);

	(void)pthread_mutex_init(&ed->lock, NULL);
	return ed;
}

void editor_free(struct chunk_editor *ed)
{
	(void)pthread_mutex_destroy(&ed->lock);
	free(ed);
}

static bool find(
    struct chunk_editor *ed, const uint8_t *hash, struct result *out)
{
	bool is_found = false;

	pthread_mutex_lock(&ed->lock);
	for (unsigned i = 0; !is_found && i < RESULTS; i++) {
		is_found = !memcmp(ed->results[i].hash, hash, BLOB_HASH_LEN);
		if (is_found)
			*out = ed->results[i];
	}
	pthread_mutex_unlock(&ed->lock);
	return is_found;
}

bool editor_get_undo(struct chunk_editor *ed, const uint8_t from[BLOB_HASH_LEN],
    const uint8_t to[BLOB_HASH_LEN], size_t max, struct tally_buf *out)
{
	struct result r;

	if (!find(ed, to, &r) || !r.has_undo || r.undo_len > max ||
	    memcmp(r.base, from, BLOB_HASH_LEN) != 0)
		return false;
	tally_buf_put(out, r.undo, r.undo_len);
	return true;
}

static void save_undo(
    const struct chunk_edit *e, struct tally_bytes base, struct result *r)
{
	struct tally_buf undo = tally_buf(UNDO_MAX);

	r->has_undo = chunk_edit_invert(e, base, &undo);
	r->undo_len = r->has_undo ? (uint32_t)undo.len : 0;
	if (r->undo_len)
		memcpy(r->undo, undo.p, undo.len);
	tally_buf_fini(&undo);
}

void editor_apply(struct chunk_editor *ed, const struct chunk_edit *e,
    uint8_t *buf, uint32_t base_len, uint8_t out_hash[BLOB_HASH_LEN])
{
	const bool is_append =
	    e->len >= base_len && chunk_patch_start(e->extents) >= base_len;
	crypto_generichash_state state;
	struct result previous, result;
	size_t hashed = 0;

	save_undo(e, tally_bytes(buf, base_len), &result);
	chunk_edit_apply(e, buf, base_len);
	if (is_append && find(ed, e->base, &previous)) {
		memcpy(&state, previous.state, sizeof(state));
		hashed = base_len;
	} else {
		(void)crypto_generichash_init(&state, NULL, 0, BLOB_HASH_LEN);
	}
	(void)crypto_generichash_update(&state, buf + hashed, e->len - hashed);
	memcpy(result.state, &state, sizeof(state));
	(void)crypto_generichash_final(&state, result.hash, BLOB_HASH_LEN);
	memcpy(result.base, e->base, BLOB_HASH_LEN);
	memcpy(out_hash, result.hash, BLOB_HASH_LEN);

	pthread_mutex_lock(&ed->lock);
	ed->results[ed->next] = result;
	ed->next = (ed->next + 1) % RESULTS;
	pthread_mutex_unlock(&ed->lock);
}
