/* SPDX-License-Identifier: Apache-2.0
 *
 * Applies edits to chunks in memory. The editor caches the state of the hash
 * function at the end of its recent results, so that a further append hashes
 * only the added bytes, and the way back from each. Thread-safe.
 */
#ifndef TALLY_DAEMON_BLOB_EDITOR_H
#define TALLY_DAEMON_BLOB_EDITOR_H

#include "wire/record/chunk_patch.h"

struct chunk_editor *editor_new(void);
void editor_free(struct chunk_editor *ed);

/* buf has BLOB_CHUNK bytes, and begins with the base_len verified bytes of the
 * base of e, which must be valid. Replace them by the result, and hash that. */
void editor_apply(struct chunk_editor *ed, const struct chunk_edit *e,
    uint8_t *buf, uint32_t base_len, uint8_t out_hash[BLOB_HASH_LEN]);
/* If a recent edit has turned the chunk "from" into "to", and extents of at
 * most max bytes undo it, append those and return true. */
bool editor_get_undo(struct chunk_editor *ed, const uint8_t from[BLOB_HASH_LEN],
    const uint8_t to[BLOB_HASH_LEN], size_t max, struct tally_buf *out);

#endif
