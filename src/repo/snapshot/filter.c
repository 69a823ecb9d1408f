// SPDX-License-Identifier: Apache-2.0
/* Selects records by tenant and prefix. */
#include <config.h>

#include "repo/snapshot/filter.h"

#include "fsm/tenant/tenant.h"
#include "wire/record/api_key.h"
#include "wire/record/entry.h"

static bool accepts_tenant(
    struct record_filter *f, struct tally_bytes name, struct tally_bytes value)
{
	struct fsm_tenant tenant;

	if (fsm_tenant_decode(value, &tenant) || tenant.is_deleting)
		return false;
	if (tally_bytes_eq(name, tally_bytes_str(f->tenant)))
		f->tenant_id = tenant.id;
	else if (!f->prefix && tally_bytes_eq(name, tally_bytes_str("_keys")))
		f->api_key_tenant_id = tenant.id;
	else
		return false;
	return true;
}

static bool accepts_api_key(
    const struct record_filter *f, struct tally_bytes value)
{
	struct apikey_record k;
	struct entry e;

	return entry_decode(value, &e) == 0 &&
	       apikey_record_decode(e.value, &k) == 0 &&
	       tally_bytes_eq(k.tenant, tally_bytes_str(f->tenant));
}

static bool accepts_entry(
    struct record_filter *f, struct tally_bytes key, struct tally_bytes value)
{
	const struct tally_bytes path = entry_key_path(key);
	const struct tally_bytes top =
	    tally_path_trim(tally_bytes_str(f->prefix));
	struct entry e;

	if (key.p[0] == TALLY_SPACE_EVENTS || key.p[0] == TALLY_SPACE_AUTH ||
	    (f->space && key.p[0] != f->space))
		return false;
	if (tally_path_within(path, top)) {
		f->prefix_matches++;
		return true;
	}
	/* The directories above the prefix carry its owners and modes. */
	return tally_path_under(top, path) && entry_decode(value, &e) == 0 &&
	       e.kind == TALLY_KIND_DIR;
}

bool record_filter_accepts(struct record_filter *f, enum store_db db,
    struct tally_bytes key, struct tally_bytes value)
{
	uint32_t tenant;

	if (!f->tenant)
		return !f->prefix || db == STORE_TENANT ||
		       (key.len >= ENTRY_KEY_HEAD_LEN &&
			   accepts_entry(f, key, value));
	if (db == STORE_TENANT)
		return accepts_tenant(f, key, value);
	if (key.len < ENTRY_KEY_HEAD_LEN)
		return false;
	tenant = get_be32(key.p + 1);
	if (key.p[0] == TALLY_SPACE_AUTH)
		return tenant == f->api_key_tenant_id &&
		       accepts_api_key(f, value);
	if (tenant != f->tenant_id)
		return false;
	return !f->prefix || accepts_entry(f, key, value);
}

int record_filter_finish(
    const struct record_filter *f, struct tally_errmsg *msg)
{
	if (f->tenant && !f->tenant_id)
		return tally_fail(msg, TALLY_ENOTFOUND,
		    "there is no tenant \"%s\"", f->tenant);
	if (f->tenant && f->prefix && !f->prefix_matches)
		return tally_fail(msg, TALLY_ENOTFOUND,
		    "no key or blob of tenant \"%s\" is at or below \"%s\"",
		    f->tenant, f->prefix);
	return 0;
}

int record_default_tenant(struct store_txn *txn, uint32_t *out)
{
	struct fsm_tenant tenant;
	const int err = tenant_get(txn, tally_bytes_str("default"), &tenant);

	*out = tenant.id;
	return err;
}
