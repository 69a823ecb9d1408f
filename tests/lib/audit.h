/* SPDX-License-Identifier: Apache-2.0
 *
 * Store invariants: counters, usage, indexes and the state hash match a
 * recount, paths form a tree, and inode numbers are unique. Fuzz targets use
 * this too, so it does not depend on libcheck.
 */
#ifndef TALLY_TESTS_AUDIT_H
#define TALLY_TESTS_AUDIT_H

#include "store/store.h"

enum { AUDIT_DIGEST_LEN = 32 };

/* Return NULL, or a static description of the violated invariant. */
const char *audit_txn(struct store_txn *t);
/* The part of audit_txn that checks the history. */
const char *audit_history(struct store_txn *t);
/* Hash all databases and counters, to compare stores. */
void audit_digest_txn(struct store_txn *t, uint8_t out[AUDIT_DIGEST_LEN]);
/* The same two functions for the committed state. */
const char *audit_store(struct store *s);
void audit_digest(struct store *s, uint8_t out[AUDIT_DIGEST_LEN]);

#endif
