// SPDX-License-Identifier: Apache-2.0
/* In memory, grants are keyed fingerprints in two hash tables. When the newer
 * table is half full, it replaces the older one. */
#include <config.h>

#include "daemon/handlers/blob/chunk_grant.h"

#include <sodium.h>
#include <stdlib.h>

#include "base/mem.h"
#include "daemon/handlers/blob/blob.h"

enum { SLOTS = 1 << 18 };

struct table {
	size_t count;
	uint64_t slots[SLOTS]; /* 0 = free */
};

struct grants {
	struct table *newer, *older; /* NULL until they are needed */
	uint8_t key[crypto_shorthash_KEYBYTES];
};

/* Compute the name of a grant in the chunk index. Chunks are hashed without a
 * personalization, so no upload can produce this name. The holder of an API key
 * chooses the user that it acts for, so only its prefix and its owner count.
 * The holder of a credential cannot choose. */
static void grant_name(
    const struct request *r, const uint8_t *hash, uint8_t out[BLOB_HASH_LEN])
{
	static const uint8_t
	    personal[crypto_generichash_blake2b_PERSONALBYTES] = "chunk grant";
	const struct cmd_caller *c = &r->client.caller;
	uint8_t salt[crypto_generichash_blake2b_SALTBYTES] = {0};

	put_le32(salt, c->prefix.len && !r->client.has_credential ? 0 : c->uid);
	put_le32(salt + 4, r->client.key_uid);
	put_le32(salt + 8, r->client.key_gid);
	(void)crypto_generichash_blake2b_salt_personal(out, BLOB_HASH_LEN,
	    c->prefix.p, c->prefix.len, hash, BLOB_HASH_LEN, salt, personal);
}

static uint64_t fingerprint(
    const struct grants *g, const struct request *r, const uint8_t *name)
{
	const struct tally_bytes tenant = r->client.tenant;
	uint8_t in[BLOB_HASH_LEN + crypto_shorthash_BYTES];
	uint8_t out[crypto_shorthash_BYTES];

	memcpy(in, name, BLOB_HASH_LEN);
	(void)crypto_shorthash(
	    in + BLOB_HASH_LEN, tenant.p, tenant.len, g->key);
	(void)crypto_shorthash(out, in, sizeof(in), g->key);
	return get_le64(out) | UINT64_C(1) << 63;
}

/* Return the slot that has the fingerprint, or else the free one for it. */
static uint64_t *find(struct table *t, uint64_t print)
{
	size_t i = print % SLOTS;

	while (t->slots[i] && t->slots[i] != print)
		i = (i + 1) % SLOTS;
	return &t->slots[i];
}

static void add(struct grants *g, uint64_t print)
{
	uint64_t *slot;

	if (!g->newer || g->newer->count >= SLOTS / 2) {
		free(g->older);
		g->older = g->newer;
		g->newer = tally_new(struct table);
	}
	slot = find(g->newer, print);
	g->newer->count += !*slot;
	*slot = print;
}

/* Report whether this node has made the grant, and if so renew it. */
static bool is_in_memory(struct request *r, const uint8_t *name)
{
	struct grants *g = host_state(r->host, &chunk_grant_service);
	const uint64_t print = fingerprint(g, r, name);

	if (!(g->newer && *find(g->newer, print)) &&
	    !(g->older && *find(g->older, print)))
		return false;
	add(g, print);
	return true;
}

void chunk_grant(struct request *r, const uint8_t hash[BLOB_HASH_LEN])
{
	struct grants *g = host_state(r->host, &chunk_grant_service);
	uint8_t name[BLOB_HASH_LEN];

	if (!chunk_grant_is_needed(r))
		return;
	grant_name(r, hash, name);
	add(g, fingerprint(g, r, name));
}

int chunk_grant_list(struct request *r, struct tally_bytes list)
{
	struct blob_list chunks = {0};
	int err =
	    chunk_grant_is_needed(r) ? blob_list_decode(list, &chunks) : 0;

	for (size_t i = 0; !err && i < chunks.n; i++)
		chunk_grant(r, chunks.hashes + i * BLOB_HASH_LEN);
	return err;
}

void chunk_grant_put(struct request *r, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_buf *items)
{
	uint8_t name[BLOB_HASH_LEN];

	if (!chunk_grant_is_needed(r))
		return;
	grant_name(r, hash, name);
	tally_buf_put(items, name, sizeof(name));
	tally_buf_le32(
	    items, is_in_memory(r, name) ? CMD_CHUNK_GRANT : CMD_CHUNK_GRANTED);
}

int chunk_grant_fail(struct request *r)
{
	return request_fail(r, TALLY_EACCES,
	    "this client has not recently uploaded the chunk, or opened a blob with it; "
	    "open or write the blob again");
}

int chunk_grant_check(struct request *r, struct tally_bytes hashes)
{
	uint8_t name[BLOB_HASH_LEN];
	int err = 0;

	for (size_t at = 0; !err && chunk_grant_is_needed(r) && at < hashes.len;
	     at += BLOB_HASH_LEN) {
		grant_name(r, hashes.p + at, name);
		if (!is_in_memory(r, name))
			err = transfer_check_indexed(r, name);
	}
	return err == TALLY_ENOTFOUND ? chunk_grant_fail(r) : err;
}

static void on_init(struct host *h, void *state)
{
	struct grants *g = state;

	(void)h;
	crypto_shorthash_keygen(g->key);
}

static void on_close(struct host *h, void *state)
{
	struct grants *g = state;

	(void)h;
	free(g->newer);
	free(g->older);
	g->newer = g->older = NULL;
}

const struct service chunk_grant_service = {
    .size = sizeof(struct grants),
    .init = on_init,
    .on = {[SERVICE_CLOSE] = on_close},
};
