/* SPDX-License-Identifier: Apache-2.0
 *
 * The comparison of an entry in two states of a tenant, for history and diff.
 * Unless noted, the functions run on a scan's thread and return 0 or a store
 * error.
 *
 * A client sees a path only if it lies within the API key's prefix, and if the
 * client may read both the entry and its directory in both states. That one
 * rule covers names, times, authors and contents.
 */
#ifndef TALLY_DAEMON_HANDLERS_HISTORY_COMPARE_H
#define TALLY_DAEMON_HANDLERS_HISTORY_COMPARE_H

#include "daemon/api/request.h"
#include "diff/pair.h"

/* One state. */
struct side {
	struct store_txn *txn;
	struct query_scope scope; /* its space is not used */
	struct history_view view; /* if scope.past points to it */
};

struct comparison {
	const struct cmd_caller *caller;
	struct tally_bytes top; /* that the client named */
	struct side old, new;
	struct side now; /* if it has a txn, private patches are omitted */
};

/* Validate the path argument of r and set the caller and top in out, narrowed
 * to the API key's prefix. Fails with r->msg. API thread. */
int compare_init(struct comparison *out, struct request *r,
    struct tally_bytes path) TALLY_MUST_CHECK;

/* Make a side, which is zeroed or open, read the history of t at a revision.
 * Fails with TALLY_ERANGE outside the window. */
int side_open(struct side *s, struct store_txn *t, uint32_t tenant,
    uint64_t revision) TALLY_MUST_CHECK;
void side_close(struct side *s);

/* Get the attributes of a path. Fails with TALLY_EACCES if the client may not
 * see it, or with TALLY_ERANGE if it is in a gap. */
int pair_get(struct comparison *c, enum tally_space space,
    struct tally_bytes path, struct pair *out) TALLY_MUST_CHECK;
/* Add the contents, which are valid until the next such call. */
int pair_get_contents(struct comparison *c, struct pair *p) TALLY_MUST_CHECK;
/* Append the JSON members "space", "path" and "kind". */
void pair_put_name(const struct pair *p, struct json_writer *out);
/* Append the member "patch" with the result of pair_patch. If c->now is set,
 * and the entry is private then or in either state,
 * append "private" instead. */
void pair_put_patch(
    const struct comparison *c, const struct pair *p, struct json_writer *out);
/* Return whether other users may not read path, or search a directory above it.
 * If in doubt, it is private. Any thread. */
bool path_is_private(struct store_txn *t, const struct query_scope *scope,
    struct tally_bytes path);

/* Append the member "gaps": those of the window that overlap the top, lack
 * changes after a revision, and that the client may know about. */
int compare_put_gaps(const struct comparison *c, struct store_txn *t,
    uint32_t tenant, uint64_t revision,
    struct json_writer *out) TALLY_MUST_CHECK;

#endif
