/* SPDX-License-Identifier: Apache-2.0
 *
 * An external merge sort of journal effects (Knuth, TAOCP vol. 3, section 5.4),
 * so that a replay writes each record once and in key order.
 *
 * The effects of one key retain their order, except that an effect may be
 * omitted if a later put or delete supersedes it. Every call blocks.
 */
#ifndef TALLY_REPO_SORTER_H
#define TALLY_REPO_SORTER_H

#include "store/journal.h"

struct sorter;

/* Create a sorter that buffers about run_bytes of effects in memory, and the
 * rest in an unlinked file in dir, which must outlive it. That file leaves
 * min_free_bytes free. */
struct sorter *sorter_new(
    const char *dir, size_t run_bytes, uint64_t min_free_bytes);
void sorter_free(struct sorter *s);
/* Retain superseded effects too. Call this before adding any. */
void sorter_omit_nothing(struct sorter *s);

/* Copy a put, patch or delete. encoded is the input from which e was decoded.
 * Fails with TALLY_ENOMEM, TALLY_EFULL or another I/O error. */
int sorter_add(struct sorter *s, const struct journal_effect *e,
    struct tally_bytes encoded) TALLY_MUST_CHECK;
/* End the input. Fails like sorter_add. */
int sorter_finish(struct sorter *s) TALLY_MUST_CHECK;

/* Return the smallest remaining effect, or NULL. The struct is valid until
 * sorter_pop, and the bytes that it refers to until sorter_free. */
const struct journal_effect *sorter_peek(const struct sorter *s);
/* Remove that effect. Fails with TALLY_ECORRUPT if the file has changed. */
int sorter_pop(struct sorter *s) TALLY_MUST_CHECK;

/* Compare the keys of two effects in the order of a base snapshot: tenants
 * before entries, and then bytewise. The result is like that of memcmp. */
int sorter_compare(
    const struct journal_effect *a, const struct journal_effect *b);

#endif
