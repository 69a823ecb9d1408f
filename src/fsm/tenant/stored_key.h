/* SPDX-License-Identifier: Apache-2.0
 *
 * API keys as a store holds them; daemon/service/key_store.h describes their
 * records. Results point into the transaction.
 */
#ifndef TALLY_FSM_STORED_KEY_H
#define TALLY_FSM_STORED_KEY_H

#include "fsm/query.h"
#include "wire/record/api_key.h"

enum key_state { KEY_ACTIVE, KEY_DISABLED, KEY_REVOKED };

struct key_id {
	uint8_t bytes[APIKEY_ID_LEN];
};

struct stored_key {
	struct key_id id;
	struct apikey_record record;
	struct entry entry;
	uint64_t
	    alias_revision; /* that created the alias it was found by, or 0 */
	enum key_state state;
	int64_t used_s;     /* 0 = never */
	int64_t revoked_ns; /* 0 unless it was revoked by its ID */
};

/* Parse a hexadecimal ID, or extract the ID from a whole key. */
bool key_parse_id(struct tally_bytes text, struct key_id *out);
/* Complete a key whose entry has been read in scope, under its revoked name if
 * was_renamed. Returns 0, TALLY_EVERSION or TALLY_ECORRUPT. */
int key_decode(const struct query_scope *scope, bool was_renamed,
    struct stored_key *key) TALLY_MUST_CHECK;
bool key_is_alias(const struct stored_key *key);

typedef int (*key_fn)(const struct stored_key *key, void *arg);
/* Visit the root keys that have not expired by now_ms, until on_key returns
 * nonzero. Returns that, or a store error. */
int key_each(struct store_txn *t, int64_t now_ms, bool with_revoked,
    key_fn on_key, void *arg) TALLY_MUST_CHECK;

#endif
