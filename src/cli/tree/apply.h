/* SPDX-License-Identifier: Apache-2.0
 *
 * The parts of `tally apply`. As in cli.h, a function that returns int reports
 * its own errors and returns an exit status.
 */
#ifndef TALLY_CLI_APPLY_H
#define TALLY_CLI_APPLY_H

#include "base/file.h"
#include "cli/tree/bulk.h"

/* A path in the directory, in the prefix, or in both. */
struct apply_node {
	char *key;
	char *values[2]; /* own those of the two sides */
	/* The kind is 0 on a side that lacks the path. The value of a local
	 * file is the hashes of its chunks, and its size is in blob_size. A
	 * stored value is retained only if it differs. */
	struct entry local, stored;
	bool is_same;     /* in type and contents */
	bool is_fixed;    /* see DUMP_IS_FIXED */
	bool is_implicit; /* stored stands for a directory without a record */
	bool inherits_setgid;    /* as a new directory in a set-group-ID one */
	bool has_children;       /* locally */
	bool has_stored_entries; /* below it */
	/* The length of the key of the nearest link at or above it that is
	 * followed, or 0. */
	size_t followed_len;
};

struct apply {
	struct cli *cli;
	enum tally_space space;
	char *prefix;       /* with a final slash */
	char digest[65];    /* of the prefix when it was compared */
	bool lacks_history; /* as a warning has said */

	struct apply_node *nodes; /* by key; the first is the prefix */
	size_t count;

	/* Private to apply_source.c. */
	size_t capacity;
	struct tally_dir top; /* the directory, or later its copy */
	char *scratch;        /* holds the copy; NULL if there is none */
	uint8_t *chunk;
};

/* --- apply_source.c */

/* Append a node that owns key. This moves the others. */
struct apply_node *apply_add(struct apply *a, char *key);
void apply_sort(struct apply *a);
/* Set the value of e, which is a side of n, to a copy. */
void apply_set_value(
    struct apply_node *n, struct entry *e, struct tally_bytes value);
/* Read the directory into the nodes, through a private copy if --check is
 * given. Call apply_source_close in any case. */
int apply_source_open(struct apply *a, const char *path);
void apply_source_close(struct apply *a);
/* Hash a chunk as the daemon does. A value counts as one chunk. */
void apply_hash(struct tally_bytes chunk, uint8_t out[BLOB_HASH_LEN]);
/* Pass each chunk of a local file to on_chunk, which returns an exit status.
 * Fails unless the file is still as it was first read. */
typedef int (*apply_chunk_fn)(struct tally_bytes chunk, void *arg);
int apply_scan(struct apply *a, const struct apply_node *n,
    apply_chunk_fn on_chunk, void *arg);
/* Append the contents of a local file or link to out. */
int apply_load(
    struct apply *a, const struct apply_node *n, struct tally_buf *out);
/* Run --check on the copy. */
int apply_check(struct apply *a);
/* From now on, only note SIGHUP, SIGINT, SIGPIPE and SIGTERM, unless they are
 * ignored. With yields_to_user, a second SIGINT ends the process. A second
 * SIGTERM never does, because timeout(1) sends two. */
void apply_defer_signals(bool yields_to_user);
/* Return true if a deferred signal has arrived. */
bool apply_is_interrupted(void);
/* Fail if a signal has arrived since the copy was made. */
int apply_check_signals(const struct apply *a);

/* --- apply_batches.c; every node is to be removed */

struct apply_batches {
	uint64_t removed;     /* entries */
	uint64_t first, last; /* revisions; 0 if nothing has changed */
	char *undo; /* the command that reverts them, or NULL; to be freed */
};

/* Return true if there is too much to remove in one command. */
bool apply_needs_batches(const struct apply *a);
/* Fail if any batch would now be refused. Warn if one command may not be able
 * to revert them. */
int apply_preview_batches(struct apply *a);
/* Remove the entries, and add what was done to *out, which starts as zeros.
 * After a signal, finish the current batch, and fail with the undo command. */
int apply_delete_batches(struct apply *a, struct apply_batches *out);

/* --- apply_send.c */

/* Return true if the node has to be added, changed or removed. */
bool apply_differs(const struct apply *a, const struct apply_node *n);
/* Send the differences. On success, the last response is that of the commit. */
int apply_send(struct apply *a);
/* Warn that the history lacks the room for what would be overwritten. */
void apply_warn_unretained(const struct apply *a);
/* Fail as apply_send would, but upload no chunks and store nothing. */
int apply_preview(struct apply *a);

#endif
