/* SPDX-License-Identifier: Apache-2.0
 *
 * File operations. Any thread; all of them block.
 *
 * Most take a directory and a name, which may have several components. The
 * directory is trusted because the operator named it. Its contents are not:
 * root runs tools in directories that the service user can write to. Therefore
 * no symbolic link is followed in any component of the name (TALLY_EPERM), and
 * ".." and absolute names are refused (TALLY_EINVAL).
 *
 * If the directory is NULL, the name is an ordinary path that the operator
 * chose. Each link in it must pass tally_file_is_trusted, and so must a FIFO or
 * a device that is opened, and another user's file that is opened for writing
 * (TALLY_EPERM). Only an ordinary user who reads a file is exempt.
 *
 * Errors are translated from errno, and the message names the file. msg may be
 * NULL. Descriptors are close-on-exec and belong to the caller.
 */
#ifndef TALLY_BASE_FILE_H
#define TALLY_BASE_FILE_H

#include <limits.h>
#include <sys/stat.h>
#include <sys/types.h>

#include "base/buf.h"
#include "base/bytes.h"
#include "base/err.h"

struct tally_path {
	char s[PATH_MAX];
};

/* Build dir/name. Returns 0 or TALLY_ENAMETOOLONG. */
int tally_file_join(const char *dir, const char *name, struct tally_path *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Whether no user but root and the caller could have put entry, the lstat(2) of
 * a name in dir_fd, at its path. Every directory up to "/" counts, because a
 * user who can write to one can rename root's entries in it. An ordinary user
 * also trusts whatever that user owns. False if it cannot be determined. */
bool tally_file_is_trusted(int dir_fd, const struct stat *entry);
/* Whether a link in dir_fd, which is open with O_PATH, is trusted in that sense
 * and does not come from the store. */
bool tally_file_may_follow(int dir_fd, int link_fd);

enum { TALLY_FILE_LINKS_MAX = 40 }; /* in one path, as in Linux */

/* The extended attributes of a file and a link that a mirror has installed. */
#define TALLY_FILE_MIRROR_CLAIM "user.tally.mirror"
#define TALLY_FILE_MIRROR_MARK "trusted.tally.mirror"

/* The extended attribute of a link or FIFO that is exported, or on a mount. */
#define TALLY_FILE_STORE_MARK "trusted.tally.stored"

/* Attributes that every file of a mount has, for `tally lock`. Unlike fsync(2),
 * reading them needs no permission on the file. The first is the cluster's ID,
 * or empty before the first connection. The second passes the barrier, or has a
 * mount that reaches no node pass it before its next read. */
#define TALLY_MOUNT_CLUSTER "system.tally.cluster"
#define TALLY_MOUNT_BARRIER "system.tally.barrier"
/* "CLUSTER TENANT PATH", where PATH is the file's place in a whole mount, such
 * as /keys/a, and empty for the top. ESTALE if it has lost the name by which
 * the mount knows it. */
#define TALLY_MOUNT_PATH "system.tally.path"
/* An attribute of the root of a whole mount that has an API key: the absolute
 * path of the key's file, a newline, and the mount's list of addresses. */
#define TALLY_MOUNT_SETTINGS "system.tally.settings"
/* The file below that root from which a user reads a credential. */
#define TALLY_MOUNT_CREDENTIAL "ctl/credential"
/* These are followed by the SESSION.TENANT of a lock. The first fences the
 * reader's process group. The second ends that, and stores what the group has
 * left in buffers. The value is empty, or TALLY_MOUNT_JOB_UNFENCED if the mount
 * cannot see the group, or has forgotten it, respectively. The second is
 * TALLY_MOUNT_JOB_LOST and an errno value if a change of the group was
 * discarded. */
#define TALLY_MOUNT_JOB_BEGIN "system.tally.begin."
#define TALLY_MOUNT_JOB_END "system.tally.end."
#define TALLY_MOUNT_JOB_UNFENCED "unfenced"
#define TALLY_MOUNT_JOB_LOST "lost:"

#define TALLY_FILE_LINK_REFUSAL                                                \
	"%s is a symbolic link that another user could have put there; "       \
	"remove it, or give the path that it points to"

/* --- Directories */

/* Return $TMPDIR, or else /var/tmp if it is writable, since /tmp may be too
 * small for a blob or a backup. The caller does not free it. */
const char *tally_tmpdir(void);
/* Fail with TALLY_EPERM unless a new directory in tally_tmpdir() is trusted,
 * and can therefore be used by its path. */
int tally_tmpdir_check(struct tally_errmsg *msg) TALLY_MUST_CHECK;

struct tally_dir {
	int fd;              /* -1 if closed */
	char path[PATH_MAX]; /* for messages */
};

/* Open the directory name. On error, out is closed. */
int tally_dir_open(const struct tally_dir *dir, const char *name,
    struct tally_dir *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Close dir, unless it is closed already. */
void tally_dir_close(struct tally_dir *dir);
/* Durably create the directory name and its missing parents, as mkdir -p does.
 * mode applies to all of them. */
int tally_dir_make(const struct tally_dir *dir, const char *name, mode_t mode,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Create one directory with mode 0700, or fail with TALLY_EEXIST.
 * Not synced. */
int tally_dir_create(const struct tally_dir *dir, const char *name,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Make creations, renames and removals in the directory name durable. */
int tally_dir_sync(const struct tally_dir *dir, const char *name,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* --- Names. Changes are durable only after tally_dir_sync. */

/* Open name with the flags of open(2); O_CREAT uses mode 0600. Below a
 * directory, it must be a regular file unless flags include O_DIRECTORY, so
 * that a FIFO cannot block the caller. On error, *out_fd is -1. */
int tally_file_open(const struct tally_dir *dir, const char *name, int flags,
    int *out_fd, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* tally_file_open for an ordinary path, with the mode for O_CREAT. */
int tally_file_open_path(const char *path, int flags, mode_t mode, int *out_fd,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Open a new file without a name, for reading and writing, on the file system
 * of the directory name. */
int tally_file_scratch(const struct tally_dir *dir, const char *name,
    int *out_fd, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Rename from, replacing to if it exists. */
int tally_file_rename(const struct tally_dir *dir, const char *from,
    const char *to, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Remove a file or a link. A missing one is not an error. */
int tally_file_unlink(
    const struct tally_dir *dir, const char *name, struct tally_errmsg *msg);
/* Remove name and everything below it. A missing one is not an error. Links are
 * removed and never followed, even if dir is NULL and name itself is one. */
int tally_file_remove_tree(
    const struct tally_dir *dir, const char *name, struct tally_errmsg *msg);

/* --- Descriptors. path is only used in the message. */

/* Read exactly len bytes at offset; TALLY_ECORRUPT if the file ends first. */
int tally_file_read_at(int fd, uint64_t offset, void *p, size_t len,
    const char *path, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Write all of data at offset, or at the file position. On error, errno is also
 * set. */
int tally_file_write_at(int fd, uint64_t offset, struct tally_bytes data,
    const char *path, struct tally_errmsg *msg) TALLY_MUST_CHECK;
int tally_file_write_all(int fd, struct tally_bytes data, const char *path,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* tally_file_write_all without a message. */
int tally_file_write(int fd, struct tally_bytes data) TALLY_MUST_CHECK;
int tally_file_sync(
    int fd, const char *path, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Return 1 if path has an access or default ACL, 0 if it has none, is a link or
 * is missing, and -1 with errno on failure. The kernel resolves path. */
int tally_file_has_acl(const char *path) TALLY_MUST_CHECK;
/* Likewise, for a default ACL alone. */
int tally_file_has_default_acl(const char *path) TALLY_MUST_CHECK;
/* Remove the ACLs that a new file or directory has inherited. They would extend
 * the group's rights to other users. Succeeds if there are none, or if the file
 * system has no ACLs. path is for the message. */
int tally_file_drop_acls(
    int fd, const char *path, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* --- Whole files */

/* Append the contents of name to out. Returns TALLY_ENOTFOUND if the file is
 * missing and TALLY_ETOOBIG if it exceeds the buffer's limit. */
int tally_file_load(const struct tally_dir *dir, const char *name,
    struct tally_buf *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* tally_file_load for an ordinary path. */
int tally_file_get(const char *path, struct tally_buf *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

enum {
	/* Fail with TALLY_EEXIST rather than replace a file. */
	TALLY_FILE_EXCLUSIVE = 1 << 0,
	/* Sync neither the file nor its directory. */
	TALLY_FILE_NO_SYNC = 1 << 1,
	/* Nothing else writes this name concurrently. The temporary file is
	 * then NAME.tmp, which the next attempt reclaims after a crash.
	 * Otherwise it is TALLY_FILE_TEMP_PREFIX and a unique suffix. */
	TALLY_FILE_SOLE_WRITER = 1 << 2,
};

#define TALLY_FILE_TEMP_PREFIX ".tmp-"

/* A file that appears under its name complete or not at all. */
struct tally_new_file {
	int fd; /* to write to; created with mode 0600 */
	/* Set by tally_new_file_open_output. */
	bool is_in_place;
	mode_t mode, old_mode; /* for messages; 0 if there is no such file */
	/* Private. */
	int parent_fd;
	unsigned flags;
	char name[NAME_MAX + 1], temp[NAME_MAX + 1];
	struct tally_path path;
};

/* Create the temporary file beside name. flags are TALLY_FILE_*. On success,
 * the caller must either commit or discard the new file. */
int tally_new_file_open(const struct tally_dir *dir, const char *name,
    unsigned flags, struct tally_new_file *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* tally_new_file_open for the destination of a command, which may be a trusted
 * link. The new file belongs to the caller and has no ACL. It has the
 * permissions in mode, to which the caller has applied the umask, less those
 * that a replaced file denied to its group or to others.
 *
 * Fails with TALLY_EEXIST if the existing file has an ACL, another owner than
 * the new one, or another group whose rights differ from everyone's. msg then
 * states only that fact, and the caller adds the remedy.
 *
 * A device, a FIFO or /dev/fd/N is opened itself, and sets out->is_in_place. */
int tally_new_file_open_output(const char *path, mode_t mode,
    struct tally_new_file *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Sync the file, give it its name and sync the directory. Releases d in any
 * case. On error the old contents remain, unless only the last step failed. */
int tally_new_file_commit(
    struct tally_new_file *d, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Remove the temporary file. Does nothing if d is released or failed
 * to open. */
void tally_new_file_discard(struct tally_new_file *d);

/* Write data to a new file and commit it. */
int tally_file_store(const struct tally_dir *dir, const char *name,
    struct tally_bytes data, unsigned flags,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* tally_file_store as the sole writer, in the directory with the path dir. */
int tally_file_put(const char *dir, const char *name,
    struct tally_bytes data) TALLY_MUST_CHECK;
/* tally_dir_sync for an ordinary path, without a message. */
int tally_file_sync_dir(const char *dir) TALLY_MUST_CHECK;

/* --- Free space */

struct tally_disk {
	uint64_t total_bytes, used_bytes;
	/* Available to unprivileged users. UINT64_MAX if the file system
	 * reports no size, as some FUSE and network file systems do. */
	uint64_t free_bytes;
};

/* Examine the file system that contains path. On error, *out is that of a file
 * system without a size, so a caller that only wants to stop early can ignore
 * the error and let its write fail. */
int tally_file_space(
    const char *path, struct tally_disk *out, struct tally_errmsg *msg);
/* Return the free_bytes of tally_file_space. */
uint64_t tally_file_free_bytes(const char *path);

#endif
