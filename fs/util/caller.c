// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/util/caller.h"

#include <dirent.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

/* The number behind a word at the beginning of a line of a file of /proc; 0 if
 * there is none. */
static uint64_t caller_number(int dir, const char *path, const char *word)
{
	char text[512];
	const char *line;
	ssize_t n;
	int fd = openat(dir, path, O_RDONLY | O_CLOEXEC);

	if (fd < 0)
		return 0;
	n = read(fd, text, sizeof(text) - 1);
	(void)close(fd);
	if (n <= 0)
		return 0;
	text[n] = '\0';
	line = strstr(text, word);
	return line ? strtoull(line + strlen(word), NULL, 10) : 0;
}

static int32_t caller_status(int32_t pid, const char *word)
{
	char path[40];

	(void)snprintf(path, sizeof(path), "/proc/%d/status", pid);
	return (int32_t)caller_number(AT_FDCWD, path, word);
}

/* The process of a thread; 0 if there is none. */
static int32_t caller_process(int32_t pid)
{
	return caller_status(pid, "\nTgid:");
}

bool caller_same(int32_t pid, int32_t other)
{
	int32_t a, b;

	if (pid == other)
		return true;
	if (pid <= 0 || other <= 0)
		return false;
	a = caller_process(pid);
	b = caller_process(other);
	return a == 0 || b == 0 || a == b;
}

bool caller_is_one(int32_t pid, int32_t other)
{
	int32_t process = pid == other || pid <= 0 ? 0 : caller_process(pid);

	return pid == other || (process && process == caller_process(other));
}

bool caller_is_below(int32_t pid, int32_t other)
{
	int32_t process = other > 0 ? caller_process(other) : 0;

	if (!process)
		return other > 0;
	pid = caller_process(pid);
	while (pid > 0 && pid != process)
		pid = caller_status(pid, "\nPPid:");
	return pid > 0;
}

bool caller_is_gone(int32_t pid)
{
	return pid <= 0 || caller_process(pid) == 0;
}

bool caller_has_group(int32_t pid, uint32_t gid)
{
	char path[40];
	char *line = NULL, *save = NULL;
	size_t size = 0;
	bool has = false;
	FILE *f;

	(void)snprintf(path, sizeof(path), "/proc/%d/status", pid);
	f = fopen(path, "re");
	while (f && !has && getline(&line, &size, f) > 0) {
		if (strncmp(line, "Gid:", 4) != 0 &&
		    strncmp(line, "Groups:", 7) != 0)
			continue;
		for (char *word =
			 strtok_r(strchr(line, ':') + 1, " \t\n", &save);
		     word && !has; word = strtok_r(NULL, " \t\n", &save))
			has = strtoul(word, NULL, 10) == gid;
	}
	free(line);
	if (f)
		(void)fclose(f);
	return has;
}

bool caller_maps(int32_t pid, uint64_t ino, uint64_t other)
{
	char path[40], perms[5];
	char *line = NULL;
	size_t size = 0;
	bool maps = false;
	uint64_t seen;
	FILE *f;

	(void)snprintf(path, sizeof(path), "/proc/%d/maps", pid);
	f = fopen(path, "re");
	while (f && !maps && getline(&line, &size, f) > 0)
		maps = sscanf(line, "%*s %4s %*s %*s %" SCNu64, perms, &seen) ==
			   2 &&
		       perms[1] == 'w' && perms[3] == 's' &&
		       (seen == ino || seen == other);
	free(line);
	if (f)
		(void)fclose(f);
	return maps;
}

dev_t caller_device(int at, const char *path, uint64_t *out_ino)
{
	struct statx x;

	/* what is known: nobody is asked, least of all this mount */
	if (statx(
		at, path, AT_STATX_DONT_SYNC | AT_NO_AUTOMOUNT, STATX_INO, &x))
		return 0;
	*out_ino = x.stx_ino;
	return makedev(x.stx_dev_major, x.stx_dev_minor);
}

static bool caller_is_at(
    int at, const char *path, dev_t dev, uint64_t ino, uint64_t other)
{
	uint64_t seen = 0;

	return caller_device(at, path, &seen) == dev && dev && seen &&
	       (seen == ino || seen == other);
}

bool caller_is_in(int32_t pid, dev_t dev, uint64_t ino, uint64_t other)
{
	char path[40];
	struct dirent *d;
	bool is = false;
	DIR *dir;

	(void)snprintf(path, sizeof(path), "/proc/%d/cwd", pid);
	if (caller_is_at(AT_FDCWD, path, dev, ino, other))
		return true;
	(void)snprintf(path, sizeof(path), "/proc/%d/fd", pid);
	dir = opendir(path);
	while (dir && !is && (d = readdir(dir)))
		is = d->d_name[0] != '.' &&
		     caller_is_at(dirfd(dir), d->d_name, dev, ino, other);
	if (dir)
		(void)closedir(dir);
	return is;
}

bool caller_holds(int32_t pid, uint64_t ino, uint64_t other)
{
	char path[40];
	struct dirent *d;
	bool holds = false;
	DIR *dir;

	(void)snprintf(path, sizeof(path), "/proc/%d/fdinfo", pid);
	dir = opendir(path);
	if (!dir)
		return true;
	while (!holds && (d = readdir(dir))) {
		uint64_t seen;

		if (d->d_name[0] == '.')
			continue;
		seen = caller_number(dirfd(dir), d->d_name, "\nino:");
		/* no such line: a kernel older than 5.14 */
		holds = seen == 0 || seen == ino || seen == other;
	}
	(void)closedir(dir);
	return holds;
}
