/* SPDX-License-Identifier: Apache-2.0
 *
 * Split records. Internal to the store; see "Split records" in
 * doc/dev/FORMAT.md.
 *
 * LMDB rewrites a record as a whole. A large entry that is being appended to is
 * therefore stored as a small stub in STORE_ENTRY and page-sized pieces in
 * STORE_USAGE, and only changed pieces are written. Callers, the state hash and
 * the journal see the whole record.
 *
 * A transaction must retain each record that it has assembled. To bound that
 * memory, a split record occupies one of SPLIT_SLOTS slots.
 */
#ifndef TALLY_STORE_SPLIT_H
#define TALLY_STORE_SPLIT_H

#include "base/buf.h"
#include "store/store.h"
#include "wire/entry.h"

enum {
	SPLIT_SLOTS = 64,
	SPLIT_MIN = 32 << 10, /* bytes of a split record */
	SPLIT_MAX = 4 << 20,
	SPLIT_PIECE = 4072, /* fills a page, with its header and checksum */
	SPLIT_IDLE_S = 600, /* until another record may take the slot */
	SPLIT_TAG = 'p',    /* first byte of the keys in STORE_USAGE */
	SPLIT_KEY_LEN = 4,
	SPLIT_STUB_LEN = 22 + ENTRY_HEAD_LEN,
	SPLIT_STUB_DB = 254, /* database number in the checksum of a stub */
};

struct split_stub {
	uint8_t slot;
	uint32_t len;       /* of the whole record */
	uint64_t checksum;  /* of the whole record, by store_checksum */
	int64_t written_ns; /* state clock */
	uint8_t head[ENTRY_HEAD_LEN];
};

/* The record that a transaction last assembled from a slot. */
struct split_copy {
	uint8_t *raw; /* checksum and record, as LMDB would hold them */
	bool is_current;
};

void split_stub_encode(const struct split_stub *s, uint8_t out[SPLIT_STUB_LEN]);
/* Return whether in is a valid encoding. */
bool split_stub_decode(struct tally_bytes in, struct split_stub *out);
/* Return whether raw, an LMDB value of db, is an intact stub, and decode it. */
bool split_is_stub(unsigned db, struct tally_bytes key, struct tally_bytes raw,
    struct split_stub *out);

/* Assemble a record from the pieces in t. The caller frees *out_raw, which
 * begins with the checksum. Fails with TALLY_ENOTFOUND, without reporting
 * corruption, if the pieces are missing or belong to another record. */
int split_assemble(struct store_txn *t, struct tally_bytes key,
    const struct split_stub *s, uint8_t **out_raw) TALLY_MUST_CHECK;
/* Get the record of a stub in t. *out has the lifetime of a stored value. The
 * caller reports the entry as bad after TALLY_ECORRUPT. */
int split_get(struct store_txn *t, struct tally_bytes key,
    const struct split_stub *s, struct tally_bytes *out) TALLY_MUST_CHECK;
/* Replace the entry old with value, whose store_checksum is checksum, in split
 * form if that is possible and useful. If *out_is_stored is false, the caller
 * must overwrite key with the whole record. */
int split_put(struct store_txn *t, struct tally_bytes key,
    struct tally_bytes value, uint64_t checksum, struct tally_bytes old,
    bool *out_is_stored) TALLY_MUST_CHECK;
/* Delete the pieces of the entry old, if it has any. The caller deletes key. */
int split_del(struct store_txn *t, struct tally_bytes key,
    struct tally_bytes old) TALLY_MUST_CHECK;
/* Delete the records of all slots. t must hold no stubs. */
int split_clear(struct store_txn *t) TALLY_MUST_CHECK;
/* Mark the assembled records of t as outdated, after a rollback. */
void split_invalidate(struct store_txn *t);
/* Free them, when t ends or is reset. */
void split_release(struct store_txn *t);

#endif
