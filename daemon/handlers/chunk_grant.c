// SPDX-License-Identifier: Apache-2.0
/* Grants are keyed fingerprints in two hash tables. When the newer table is
 * half full, it replaces the older one. */
#include <config.h>

#include "daemon/handlers/chunk_grant.h"

#include <sodium.h>
#include <stdlib.h>

#include "base/mem.h"

enum { SLOTS = 1 << 18 };

struct table {
	size_t count;
	uint64_t slots[SLOTS]; /* 0 = free */
};

struct grants {
	struct table *newer, *older; /* NULL until they are needed */
	uint8_t key[crypto_shorthash_KEYBYTES];
};

static uint64_t fingerprint(
    const struct grants *g, const struct request *r, const uint8_t *hash)
{
	const struct tally_bytes tenant = r->client.tenant;
	uint8_t in[BLOB_HASH_LEN + 4 + crypto_shorthash_BYTES];
	uint8_t out[crypto_shorthash_BYTES];

	memcpy(in, hash, BLOB_HASH_LEN);
	put_le32(in + BLOB_HASH_LEN, r->client.caller.uid);
	(void)crypto_shorthash(
	    in + BLOB_HASH_LEN + 4, tenant.p, tenant.len, g->key);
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

void chunk_grant(struct request *r, const uint8_t hash[BLOB_HASH_LEN])
{
	struct grants *g = host_state(r->host, &chunk_grant_service);

	if (request_checks_modes(r))
		add(g, fingerprint(g, r, hash));
}

int chunk_grant_list(struct request *r, struct tally_bytes list)
{
	struct blob_list chunks = {0};
	int err = request_checks_modes(r) ? blob_list_decode(list, &chunks) : 0;

	for (size_t i = 0; !err && i < chunks.n; i++)
		chunk_grant(r, chunks.hashes + i * BLOB_HASH_LEN);
	return err;
}

int chunk_grant_check(struct request *r, struct tally_bytes hashes)
{
	struct grants *g = host_state(r->host, &chunk_grant_service);

	if (!request_checks_modes(r))
		return 0;
	for (size_t at = 0; at < hashes.len; at += BLOB_HASH_LEN) {
		const uint64_t print = fingerprint(g, r, hashes.p + at);

		if (!(g->newer && *find(g->newer, print)) &&
		    !(g->older && *find(g->older, print)))
			return request_fail(r, TALLY_EACCES,
			    "this user has neither uploaded the chunk nor "
			    "opened a blob with it since the node started; "
			    "open or write the blob again");
		add(g, print);
	}
	return 0;
}

static int on_open(struct host *h, void *state, struct tally_errmsg *msg)
{
	struct grants *g = state;

	(void)h;
	(void)msg;
	crypto_shorthash_keygen(g->key);
	return 0;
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
    .open = on_open,
    .on = {[SERVICE_CLOSE] = on_close},
};
