/* SPDX-License-Identifier: Apache-2.0
 *
 * Buffer of recent changes, from which watches are served.
 *
 * An operation is final once executed, but its change record becomes readable
 * in the store only at the next commit. This buffer passes it from the apply
 * thread to the API thread earlier.
 */
#ifndef TALLY_DAEMON_APPLY_CHANGE_BUFFER_H
#define TALLY_DAEMON_APPLY_CHANGE_BUFFER_H

#include "fsm/query.h"

/* A reader that falls further behind than half of this forces a commit. */
enum { CHANGE_BUFFER_BYTES_MAX = 512 << 10 };

struct change_buffer;

struct change_buffer *change_buffer_new(void);
void change_buffer_free(struct change_buffer *r);

/* Enable or disable buffering. API thread only. */
void change_buffer_want(struct change_buffer *r, bool wanted);
/* Empty the buffer and continue from revision. Apply thread only. */
void change_buffer_reset(struct change_buffer *r, uint64_t revision);
/* Add the changes newly executed in t, and return whether subscribers must be
 * notified. Apply thread only. */
bool change_buffer_append(struct change_buffer *r, struct store_txn *t);

/* Call fn for each change after revision, like query_changes, and set *out_to
 * to the newest revision. Fails with TALLY_ERANGE if some were already dropped.
 * API thread only. */
int change_buffer_read(struct change_buffer *r, uint64_t revision,
    uint64_t *out_to, query_change_fn fn, void *arg) TALLY_MUST_CHECK;

#endif
