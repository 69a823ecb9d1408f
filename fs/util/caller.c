// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/util/caller.h"

#include <dirent.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/sysmacros.h>
#include <unistd.h>

enum { ASLEEP_POLL_US = 100, ASLEEP_POLLS = 100000 };

static dev_t device_at(int dir, const char *path, uint64_t *out_ino)
{
	struct statx x;

	if (statx(
		dir, path, AT_STATX_DONT_SYNC | AT_NO_AUTOMOUNT, STATX_INO, &x))
		return 0;
	*out_ino = x.stx_ino;
	return makedev(x.stx_dev_major, x.stx_dev_minor);
}

dev_t caller_device(const char *path)
{
	uint64_t ino;

	return device_at(AT_FDCWD, path, &ino);
}

/* Read the start of a file as a string, which is empty after a failure. */
static void read_text(int dir, const char *name, char *text, size_t size)
{
	int fd = openat(dir, name, O_RDONLY | O_CLOEXEC);
	ssize_t len = fd < 0 ? 0 : read(fd, text, size - 1);

	text[len > 0 ? len : 0] = '\0';
	if (fd >= 0)
		(void)close(fd);
}

/* Return the inode number in a file of /proc/PID/fdinfo, which is there since
 * Linux 5.14; otherwise 0. */
static uint64_t fdinfo_ino(int dir, const char *name)
{
	const char *line;
	char text[256];

	read_text(dir, name, text, sizeof(text));
	line = strstr(text, "\nino:");
	return line ? strtoull(line + strlen("\nino:"), NULL, 10) : 0;
}

bool caller_has_open(int32_t pid, dev_t dev, uint64_t ino)
{
	const struct dirent *e;
	bool found = false;
	char path[320];
	DIR *dir;

	(void)snprintf(path, sizeof(path), "/proc/%d/fdinfo", pid);
	dir = opendir(path);
	if (!dir)
		return true;
	while (!found && (e = readdir(dir))) {
		uint64_t seen;
		dev_t device;

		if (e->d_name[0] == '.')
			continue;
		seen = fdinfo_ino(dirfd(dir), e->d_name);
		if (seen && seen != ino)
			continue;
		(void)snprintf(path, sizeof(path), "../fd/%s", e->d_name);
		device = device_at(dirfd(dir), path, &seen);
		found = seen == ino && (!device || device == dev);
	}
	(void)closedir(dir);
	return found;
}

bool caller_names_path(int32_t pid)
{
	unsigned long long args[5];
	char path[32], text[256];
	long number;

	(void)snprintf(path, sizeof(path), "/proc/%d/syscall", pid);
	for (int i = 0; i < ASLEEP_POLLS; i++) {
		read_text(AT_FDCWD, path, text, sizeof(text));
		if (strcmp(text, "running\n") != 0)
			break;
		(void)usleep(ASLEEP_POLL_US);
	}
	if (sscanf(text, "%ld %llx %llx %llx %llx %llx", &number, &args[0],
		&args[1], &args[2], &args[3], &args[4]) != 6)
		return false;
	switch (number) {
#ifdef SYS_stat /* newer architectures have only the calls that end in "at" */
	case SYS_stat:
	case SYS_lstat:
	case SYS_access:
	case SYS_chmod:
	case SYS_chown:
	case SYS_lchown:
#endif
	case SYS_faccessat:
	case SYS_fchmodat:
	case SYS_getxattr:
	case SYS_lgetxattr:
	case SYS_setxattr:
	case SYS_lsetxattr:
		return true;
#ifdef SYS_newfstatat
	case SYS_newfstatat:
#endif
	case SYS_faccessat2:
	case SYS_utimensat:
		return args[1] && !(args[3] & AT_EMPTY_PATH);
	case SYS_fchownat:
		return !(args[4] & AT_EMPTY_PATH);
	case SYS_statx:
		return !(args[2] & AT_EMPTY_PATH);
	default:
		return false;
	}
}
