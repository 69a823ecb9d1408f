/* SPDX-License-Identifier: Apache-2.0
 *
 * After ESTALE the kernel looks the whole path up again and tries once more
 * (path_lookupat() in its fs/namei.c): a second ESTALE goes to the program,
 * which has done nothing wrong. When others change the tree that fast, what was
 * just looked up is gone before it is used.
 */
#ifndef TALLY_FS_UTIL_ESTALE_H
#define TALLY_FS_UTIL_ESTALE_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

enum {
	ESTALE_SLOTS = 64,
	ESTALE_FOUND = 16, /* inodes of a path that are remembered */
	ESTALE_MS = 1000,  /* from the last of them to the call they were for */
};

/* All zero: nobody tries again. When there are more than ESTALE_SLOTS, who
 * began first is forgotten, and may get the second ESTALE. */
struct estale {
	_Atomic int32_t pids[ESTALE_SLOTS];
	struct estale_slot {
		_Atomic int what; /* enum estale_what */
		_Atomic uint64_t refused;
		_Atomic uint32_t nfound;
		_Atomic int64_t begun_ms;
		_Atomic int64_t found_ms;
		_Atomic uint64_t found[ESTALE_FOUND];
	} slots[ESTALE_SLOTS];
};

enum estale_what {
	ESTALE_OTHER,
	ESTALE_NAME,
	ESTALE_OPEN,
	ESTALE_STAT,
	ESTALE_OVER
};

/* pid is told ESTALE, by such a call for inode id. */
void estale_begin(
    struct estale *r, int32_t pid, enum estale_what what, uint64_t id);
/* Has pid been told so just now? */
bool estale_is_on(struct estale *r, int32_t pid);
/* Was that for id by an old name, and has pid looked nothing up since? */
bool estale_is_same(struct estale *r, int32_t pid, uint64_t id);
/* pid has looked inode id up. */
void estale_found(struct estale *r, int32_t pid, uint64_t id);
/* Was id looked up just now, because pid had been told ESTALE? */
bool estale_is_second(struct estale *r, int32_t pid, uint64_t id);
/* The same, by this same open, which may have begun with a stat. */
bool estale_is_second_open(struct estale *r, int32_t pid, uint64_t id);
/* May the open of id be the second try of one? It is one also after a stat that
 * seemed to be over: an open can begin with it, to check the rights. What was
 * found then the kernel does not keep, so that no later call begins with it.
 * And it is one if no name was looked up: /proc/PID/fd/N needs none. */
bool estale_may_be_open(struct estale *r, int32_t pid, uint64_t id);
/* The call of pid is over. */
void estale_end(struct estale *r, int32_t pid);
/* It is if it was a stat. */
void estale_end_stat(struct estale *r, int32_t pid);

#endif
