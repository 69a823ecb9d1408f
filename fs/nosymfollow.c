// SPDX-License-Identifier: Apache-2.0
/* Adds nosymfollow to a mount that libfuse has made. Only glibc 2.36 and later
 * declare these system calls; see mount_setattr(2). */
#include <config.h>

#include "fs/nosymfollow.h"

#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/syscall.h>
#include <unistd.h>

#ifndef SYS_mount_setattr /* the same distance on every architecture */
#define SYS_mount_setattr (SYS_open_tree + 14)
#endif

enum {
	ATTR_NOSYMFOLLOW = 0x200000, /* MOUNT_ATTR_NOSYMFOLLOW */
	CLONE_TREE = 1,              /* OPEN_TREE_CLONE */
	FROM_DESCRIPTOR = 4,         /* MOVE_MOUNT_F_EMPTY_PATH */
};

/* Returns 0 or an errno value. */
static int set_flag(const char *path)
{
	const uint64_t attr[4] = {ATTR_NOSYMFOLLOW}; /* struct mount_attr */

	if (syscall(SYS_mount_setattr, AT_FDCWD, path, AT_SYMLINK_NOFOLLOW,
		attr, sizeof(attr)))
		return errno;
	return 0;
}

/* A mount propagates to other namespaces, such as those of running services
 * with PrivateTmp=, but a change of its flags does not. So replace it with a
 * clone of itself. Returns 0 or an errno value. */
static int attach_again(const char *path)
{
	const int fd = (int)syscall(SYS_open_tree, AT_FDCWD, path,
	    CLONE_TREE | O_CLOEXEC | AT_SYMLINK_NOFOLLOW);
	int error = 0;

	if (fd < 0)
		return errno;
	if (umount2(path, MNT_DETACH | UMOUNT_NOFOLLOW) ||
	    syscall(SYS_move_mount, fd, "", AT_FDCWD, path, FROM_DESCRIPTOR))
		error = errno;
	(void)close(fd);
	return error;
}

bool nosymfollow_apply(const char *path, bool is_new)
{
	int error = set_flag(path);

	if (!error && is_new)
		error = attach_again(path);
	if (error)
		(void)fprintf(stderr,
		    "tallyfs: cannot set nosymfollow on %s (%s); "
		    "it needs root and Linux 5.14, so mount as root or omit the option\n",
		    path, strerror(error));
	return !error;
}
