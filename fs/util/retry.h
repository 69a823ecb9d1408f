/* SPDX-License-Identifier: Apache-2.0
 *
 * Tracks the threads whose system call the kernel is retrying.
 *
 * ESTALE makes the kernel resolve a path again without its cache and repeat the
 * call, but only once (retry_estale() in include/linux/namei.h). The mount uses
 * this to correct cached names, so it must recognize the second attempt. An
 * inode is trusted for a thread if the first attempt was refused at it or below
 * it, or if the thread has looked it up since.
 *
 * The second attempt must not fail because the file is replaced once more. Its
 * lookup therefore reads the content too, and this table holds that version
 * until the call ends. All functions are thread-safe.
 */
#ifndef TALLY_FS_UTIL_RETRY_H
#define TALLY_FS_UTIL_RETRY_H

#include <stdbool.h>
#include <stdint.h>

#include "base/clock.h"
#include "fs/util/caller.h"

enum {
	RETRY_THREADS = 128, /* beyond this, the oldest retry is forgotten */
	RETRY_INODES = 32,   /* per thread; likewise */
	/* Lookups of files that read content, per refusal. One attempt can need
	 * many: the kernel repeats a lookup while threads race for the name. */
	RETRY_READS = 64,
	RETRY_MS = 2000, /* after this, a retry is assumed to be over */
};

struct retry_table;

struct retry_table *retry_table_new(void);
void retry_table_free(struct retry_table *t);

/* Record that thread pid is about to receive ESTALE for node ID id. */
void retry_begin(struct retry_table *t, int32_t pid, uint64_t id);
/* If pid is retrying, trust node ID id for it and return true. */
bool retry_trust(struct retry_table *t, int32_t pid, uint64_t id);
/* Set is_retry, is_nameless and wants_content for c's request about id. */
void retry_describe(struct retry_table *t, struct caller *c, uint64_t id);
/* Record that pid has looked up the file id and found a version, or NULL. */
void retry_set_found(
    struct retry_table *t, int32_t pid, uint64_t id, struct shared_buf *found);
/* Return a reference to that version, or NULL. */
struct shared_buf *retry_found(struct retry_table *t, int32_t pid, uint64_t id);
/* Return true if any thread holds a version of id. */
bool retry_is_reserved(struct retry_table *t, uint64_t id);
/* Record that the system call of pid is complete. */
void retry_end(struct retry_table *t, int32_t pid);

#endif
