/* SPDX-License-Identifier: Apache-2.0
 *
 * Populated stores for backup tests.
 */
#ifndef TALLY_TESTS_BAKSTORE_H
#define TALLY_TESTS_BAKSTORE_H

#include "store/store.h"

/* Create a store with one tenant in dir. */
struct store *bakstore_new(const char *dir);
struct store *bakstore_open(const char *dir);
/* One transaction: set n values k/00000<from>... to text. The revision rises
 * by one. */
void bakstore_set(struct store *s, unsigned from, unsigned n, const char *text);
/* Get the stored state hash, or recompute it from the records. */
void bakstore_hash(struct store *s, char out[STATE_HASH_HEX_LEN]);
void bakstore_hash_records(struct store *s, char out[STATE_HASH_HEX_LEN]);

#endif
