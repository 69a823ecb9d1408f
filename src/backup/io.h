/* SPDX-License-Identifier: Apache-2.0
 *
 * Blocking file operations for backups, with error messages that name the file,
 * and fault injection for tests.
 */
#ifndef TALLY_BACKUP_IO_H
#define TALLY_BACKUP_IO_H

#include <limits.h>
#include <stdbool.h>
#include <sys/types.h>

#include "base/buf.h"
#include "base/bytes.h"
#include "base/err.h"

struct backup_path {
	char s[PATH_MAX];
};

/* Build dir/name. Returns 0 or TALLY_ENAMETOOLONG. */
int backup_io_join(const char *dir, const char *name, struct backup_path *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

int backup_io_mkdir(
    const char *path, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Create a file exclusively, for writing. The caller closes *out_fd. */
int backup_io_create(
    const char *path, int *out_fd, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Write all of data at the current file offset. */
int backup_io_write(int fd, struct tally_bytes data, const char *path,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
int backup_io_sync(
    int fd, const char *path, struct tally_errmsg *msg) TALLY_MUST_CHECK;
int backup_io_sync_dir(
    const char *path, struct tally_errmsg *msg) TALLY_MUST_CHECK;
int backup_io_rename(const char *from, const char *to,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Remove a directory recursively. A missing directory is not an error. */
int backup_io_remove_tree(const char *path, struct tally_errmsg *msg);

/* Atomically replace dir/name. If durable, the contents are synced; the caller
 * must still sync the directory. */
int backup_io_put_file(const char *dir, const char *name,
    struct tally_bytes data, bool durable,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Read exactly len bytes at offset; TALLY_ECORRUPT at end of file. */
int backup_io_read_at(int fd, uint64_t offset, void *p, size_t len,
    const char *path, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Fault injection: fail this thread's nth next modifying call with errno sys (0
 * disables). Returns the number of such calls since the previous invocation. */
unsigned long backup_io_fail_nth(unsigned long nth, int sys);

#endif
