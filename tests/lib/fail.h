/* SPDX-License-Identifier: Apache-2.0
 *
 * Make the nth allocation, LMDB call or file system call of the calling thread
 * fail. The linker redirects these calls to fail.c, so a program that uses this
 * header needs `PROGRAM_LDFLAGS = $(fail_ldflags)` in its local.mk. Calls
 * within shared libraries are not affected.
 */
#ifndef TALLY_TESTS_FAIL_H
#define TALLY_TESTS_FAIL_H

enum fail_kind {
	FAIL_ALLOC = 1 << 0,      /* tally_try_alloc and tally_try_realloc */
	FAIL_LMDB_READ = 1 << 1,  /* lookups, cursors, opening */
	FAIL_LMDB_WRITE = 1 << 2, /* modifications, commits, syncs */
	FAIL_FILE_READ = 1 << 3,  /* open, stat, read, mmap, flock */
	FAIL_FILE_WRITE = 1 << 4, /* create, write, sync, rename, unlink */
	FAIL_LMDB = FAIL_LMDB_READ | FAIL_LMDB_WRITE,
	FAIL_FILE = FAIL_FILE_READ | FAIL_FILE_WRITE,
	FAIL_ANY = FAIL_ALLOC | FAIL_LMDB | FAIL_FILE,
};

/* Fail the nth next call of these kinds, or none if nth is 0. LMDB and file
 * system calls fail with code, an errno value or an MDB_* code. Returns the
 * number of calls that matched since the previous fail_nth. */
unsigned long fail_nth(unsigned kinds, unsigned long nth, int code);

/* Fail each call of an operation in turn:
 *
 *	struct fail_loop loop = {.kinds = FAIL_ANY, .code = EIO};
 *
 *	while (fail_next(&loop)) {
 *		prepare();
 *		fail_begin(&loop);
 *		err = operation();
 *		fail_end(&loop);
 *		check(err);
 *	}
 *
 * In the last round the operation makes fewer than nth calls, so none fails. */
struct fail_loop {
	unsigned kinds;
	int code;
	bool is_lasting;   /* all calls after the nth fail too */
	unsigned long nth; /* of this round */
	const char *call;  /* the function that failed first, or NULL */
};

/* Start the next round, or return false after the last one. Fails the test if
 * the operation made no call that could fail. */
bool fail_next(struct fail_loop *loop);
void fail_begin(const struct fail_loop *loop);
/* Stop failing calls, set loop->call, and return whether one failed. */
bool fail_end(struct fail_loop *loop);

#endif
