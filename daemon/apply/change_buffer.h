/* SPDX-License-Identifier: Apache-2.0
 *
 * The last changes, for those who keep copies of what they have read and want
 * to hear at once that these are old: an operation is certain when it has been
 * executed, but the store shows it, and with it its change, only after a
 * commit. F puts them here, H reads them; nothing is kept while nobody wants to
 * hear.
 */
#ifndef TALLY_DAEMON_APPLY_CHANGE_BUFFER_H
#define TALLY_DAEMON_APPLY_CHANGE_BUFFER_H

#include "fsm/query.h"

enum { CHANGE_BUFFER_BYTES_MAX = 64 << 10 }; /* older ones are in the store */

struct change_buffer;

struct change_buffer *change_buffer_new(void);
void change_buffer_free(struct change_buffer *r);

/* H: are there such readers? */
void change_buffer_want(struct change_buffer *r, bool wanted);
/* F: the state is at this revision, and not because of what was executed. */
void change_buffer_forget(struct change_buffer *r, uint64_t revision);
/* F: log entries were executed in t. True: somebody wants to hear of it. */
bool change_buffer_take(struct change_buffer *r, struct store_txn *t);

/* H: calls fn for all changes behind revision, as query_changes does; *out_to
 * is that of the newest. TALLY_ERANGE: some of them are not here any more. */
int change_buffer_read(struct change_buffer *r, uint64_t revision,
    uint64_t *out_to, query_change_fn fn, void *arg) TALLY_MUST_CHECK;

#endif
