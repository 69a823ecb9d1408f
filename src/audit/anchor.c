// SPDX-License-Identifier: Apache-2.0
/* Encodes the anchor of an audit trail; see doc/dev/FORMAT.md. */
#include <config.h>

#include "audit/anchor.h"

#include <string.h>

#include "store/store.h"

enum {
	ANCHOR_VERSION = 1,
	AT_NODE = 1,
	AT_FIRST = 9,
	AT_LAST = 17,
	AT_CHAIN = 25
};

static_assert(AT_CHAIN + (int)AUDIT_HASH_LEN == STORE_ANCHOR_LEN, "anchor");

/* err is the result of reading raw. */
static int decode(
    int err, const uint8_t *raw, uint64_t node_id, struct audit_anchor *out)
{
	*out = (struct audit_anchor){0};
	if (err)
		return err == TALLY_ENOTFOUND ? 0 : err;
	if (raw[0] != ANCHOR_VERSION || get_le64(raw + AT_NODE) != node_id)
		return 0;
	out->first = get_le64(raw + AT_FIRST);
	out->last = get_le64(raw + AT_LAST);
	memcpy(out->chain, raw + AT_CHAIN, AUDIT_HASH_LEN);
	return 0;
}

int audit_anchor_get(
    struct store *s, uint64_t node_id, struct audit_anchor *out)
{
	uint8_t raw[STORE_ANCHOR_LEN] = {0};

	return decode(store_get_anchor(s, raw), raw, node_id, out);
}

int audit_anchor_read(
    const char *path, uint64_t node_id, struct audit_anchor *out)
{
	uint8_t raw[STORE_ANCHOR_LEN] = {0};

	return decode(store_read_anchor(path, raw), raw, node_id, out);
}

int audit_anchor_set(
    struct store *s, uint64_t node_id, const struct audit_anchor *anchor)
{
	uint8_t raw[STORE_ANCHOR_LEN] = {ANCHOR_VERSION};

	put_le64(raw + AT_NODE, node_id);
	put_le64(raw + AT_FIRST, anchor->first);
	put_le64(raw + AT_LAST, anchor->last);
	memcpy(raw + AT_CHAIN, anchor->chain, AUDIT_HASH_LEN);
	return store_set_anchor(s, raw);
}
