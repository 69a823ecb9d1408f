// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/util/caller.h"

#include <dirent.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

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

/* Return the inode number in a file of /proc/PID/fdinfo, which is there since
 * Linux 5.14; otherwise 0. */
static uint64_t fdinfo_ino(int dir, const char *name)
{
	int fd = openat(dir, name, O_RDONLY | O_CLOEXEC);
	char text[256] = "";
	const char *line;
	ssize_t len;

	if (fd < 0)
		return 0;
	len = read(fd, text, sizeof(text) - 1);
	(void)close(fd);
	line = len > 0 ? strstr(text, "\nino:") : NULL;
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
