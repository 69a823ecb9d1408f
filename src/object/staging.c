/* SPDX-License-Identifier: Apache-2.0
 *
 * A staging directory is named .tally-upload-HOST-RANDOM, and its creator holds
 * flock(2) on it. One with this host's name that can be locked was therefore
 * left by a crash. A network file system may not share locks, so those of other
 * hosts are removed only after a day without changes. If that is ever wrong,
 * the writer fails to rename its files and reports an error.
 */
#include <config.h>

#include "object/staging.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <sodium.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include <xxhash.h>

#define PREFIX ".tally-upload-"
#define DIRECTORY (O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)

enum { EXPIRY_S = 24 * 3600, ATTEMPTS = 8 };

/* Write the part of a name that identifies this host; returns its length. */
static size_t host_prefix(char *out, size_t size)
{
	char host[256] = "";

	gethostname(host, sizeof(host) - 1);
	return (size_t)snprintf(
	    out, size, PREFIX "%08x-", XXH32(host, strlen(host), 0));
}

/* Call fn for each entry of the directory fd. */
static void for_each_entry(int fd, void (*fn)(int fd, const char *name))
{
	int copy = openat(fd, ".", DIRECTORY);
	DIR *d = copy < 0 ? NULL : fdopendir(copy);
	struct dirent *e;

	if (!d) {
		if (copy >= 0)
			close(copy);
		return;
	}
	while ((e = readdir(d)))
		fn(fd, e->d_name);
	closedir(d);
}

static void remove_file(int fd, const char *name)
{
	unlinkat(fd, name, 0);
}

static void remove_directory(int root, const char *name, int fd)
{
	if (unlinkat(root, name, AT_REMOVEDIR) == 0)
		return;
	for_each_entry(fd, remove_file);
	unlinkat(root, name, AT_REMOVEDIR);
}

/* Return false if staging_clean() has taken the new directory. */
static bool claim(const struct staging *s)
{
	return (flock(s->fd, LOCK_EX | LOCK_NB) == 0 || errno != EWOULDBLOCK) &&
	       faccessat(s->root, s->name, F_OK, 0) == 0;
}

int staging_open(struct staging *s, int root)
{
	size_t len = host_prefix(s->name, sizeof(s->name));
	int saved;

	s->root = fcntl(root, F_DUPFD_CLOEXEC, 0);
	if (s->root < 0)
		return -1;
	for (int i = 0; i < ATTEMPTS; i++) {
		snprintf(s->name + len, sizeof(s->name) - len, "%08x%08x",
		    randombytes_random(), randombytes_random());
		if (mkdirat(root, s->name, 0700))
			break;
		s->fd = openat(root, s->name, DIRECTORY);
		if (s->fd >= 0 && claim(s))
			return 0;
		if (s->fd >= 0)
			close(s->fd);
	}
	saved = errno;
	close(s->root);
	errno = saved;
	return -1;
}

void staging_close(struct staging *s)
{
	remove_directory(s->root, s->name, s->fd);
	close(s->fd);
	close(s->root);
}

static void remove_if_stale(int root, const char *name)
{
	char own[64];
	struct stat st;
	bool is_own, is_old;
	int fd;

	if (strncmp(name, PREFIX, strlen(PREFIX)) ||
	    fstatat(root, name, &st, AT_SYMLINK_NOFOLLOW))
		return;
	is_own = !strncmp(name, own, host_prefix(own, sizeof(own)));
	is_old = st.st_mtime < time(NULL) - EXPIRY_S;
	if (!is_own && !is_old)
		return;
	fd = openat(root, name, DIRECTORY);
	if (fd < 0) { /* Version 0.9 used plain files. */
		remove_file(root, name);
		return;
	}
	if (!flock(fd, LOCK_EX | LOCK_NB) || (errno != EWOULDBLOCK && is_old))
		remove_directory(root, name, fd);
	close(fd);
}

void staging_clean(int root)
{
	for_each_entry(root, remove_if_stale);
}
