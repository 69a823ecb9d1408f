/* SPDX-License-Identifier: Apache-2.0
 *
 * Lookup of API keys in the store.
 *
 * Each key has a record, named by its hexadecimal ID, in a namespace that
 * clients cannot address. Creation and revocation are therefore ordinary log
 * entries. An alias has a record of its own that refers to its root key.
 * Extended attributes mark a key as disabled and hold the time of its last use.
 * Revocation renames the record, which then expires.
 *
 * Lookups return 0, a store error, or TALLY_ENOTFOUND if the key is unknown,
 * revoked or expired. Results point into the transaction.
 */
#ifndef TALLY_DAEMON_SERVICE_KEY_STORE_H
#define TALLY_DAEMON_SERVICE_KEY_STORE_H

#include "fsm/tenant/stored_key.h"

enum {
	KEY_ALIASES_MAX = 16,
	/* A node trusts its copy of the keys for this long after it was last
	 * known to be current. A change is acknowledged once every member has
	 * it or this time has passed, as with the leases of Gray and Cheriton
	 * (SOSP 1989). Requests thus need no extra message between nodes. */
	KEY_LEASE_MS = 3000,
};

struct key_name {
	char text[2 * APIKEY_ID_LEN + sizeof(KEY_REVOKED_SUFFIX)];
};

static inline bool key_id_eq(struct key_id a, struct key_id b)
{
	return memcmp(a.bytes, b.bytes, sizeof(a.bytes)) == 0;
}

/* Format id in hexadecimal into buf and return the text. */
struct tally_bytes key_name(struct key_id id, struct key_name *buf);
/* Likewise for the name of its record after revocation. */
struct tally_bytes key_revoked_name(struct key_id id, struct key_name *buf);
/* Derive the ID of a key's alias in a slot below KEY_ALIASES_MAX. */
struct key_id key_alias_id(struct key_id root, unsigned slot);
/* Hash the secret part of a raw key. */
void key_hash(const uint8_t raw[APIKEY_RAW_LEN], uint8_t out[APIKEY_HASH_LEN]);

int key_find(struct store_txn *t, struct key_id id,
    struct stored_key *out) TALLY_MUST_CHECK;
/* Like key_find, but return the root key if id is an alias. */
int key_find_root(struct store_txn *t, struct key_id id,
    struct stored_key *out) TALLY_MUST_CHECK;
/* Find a root key that was revoked. */
int key_find_revoked(struct store_txn *t, struct key_id id,
    struct stored_key *out) TALLY_MUST_CHECK;
/* Verify the secret of a key or alias. Return its ID and its root key. Fails
 * with TALLY_EAUTH if that is disabled. */
int key_authenticate(struct store_txn *t, struct tally_bytes text,
    struct key_id *out_id, struct stored_key *out_root) TALLY_MUST_CHECK;
/* Likewise for a key or alias that has been verified in another way. */
int key_find_usable(struct store_txn *t, struct key_id id,
    struct stored_key *out_root) TALLY_MUST_CHECK;
/* Visit the active and disabled root keys until on_key returns nonzero, and
 * return that. */
int key_list(struct store_txn *t, key_fn on_key, void *arg) TALLY_MUST_CHECK;
/* Likewise, including the revoked ones. */
int key_list_all(
    struct store_txn *t, key_fn on_key, void *arg) TALLY_MUST_CHECK;

#endif
