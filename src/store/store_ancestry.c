// SPDX-License-Identifier: Apache-2.0
/* The record of the clusters from which a store was restored or recovered. */
#include <config.h>

#include "store/store_priv.h"

#include <string.h>
#include <sys/param.h>

void store_ancestry_decode(struct tally_bytes in, struct store_ancestry *out)
{
	out->count =
	    MIN(in.len / STORE_ANCESTOR_LEN, (size_t)STORE_ANCESTORS_MAX);
	if (out->count)
		memcpy(out->items, in.p, out->count * STORE_ANCESTOR_LEN);
}

void store_ancestry_add(struct store_ancestry *a, const uint8_t *cluster_id,
    uint64_t last, uint32_t branch)
{
	a->count += a->count < STORE_ANCESTORS_MAX;
	memmove(a->items + 1, a->items, (a->count - 1) * STORE_ANCESTOR_LEN);
	memcpy(a->items[0], cluster_id, STORE_CLUSTER_ID_LEN);
	put_le64(a->items[0] + STORE_CLUSTER_ID_LEN, last);
	put_le32(a->items[0] + STORE_CLUSTER_ID_LEN + 8, branch);
}

int store_get_ancestry(struct store_txn *t, struct store_ancestry *out)
{
	struct tally_bytes value = {0};
	int err =
	    store_meta_get(t->txn, t->env->meta, STORE_ANCESTRY_KEY, &value);

	out->count = 0;
	if (!err)
		store_ancestry_decode(value, out);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

int store_put_ancestry(struct store_txn *t, const struct store_ancestry *a)
{
	return a->count ? store_meta_put(t->txn, t->env->meta,
			      STORE_ANCESTRY_KEY, store_ancestry_bytes(a))
			: 0;
}

int store_end_ancestry(struct store_txn *t, uint64_t last)
{
	struct store_ancestry a;
	int err = store_get_ancestry(t, &a);

	for (size_t i = 0; i < a.count; i++)
		if (store_ancestor_last(&a, i) == UINT64_MAX)
			put_le64(a.items[i] + STORE_CLUSTER_ID_LEN, last);
	return err ? err : store_put_ancestry(t, &a);
}
