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
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>
#include <xxhash.h>

#define PREFIX ".tally-upload-"

enum { EXPIRY_S = 24 * 3600, ATTEMPTS = 100 };

/* Write the part of a name that identifies this host; returns its length. */
static size_t host_prefix(char *out, size_t size)
{
	char host[256] = "";

	gethostname(host, sizeof(host) - 1);
	return (size_t)snprintf(
	    out, size, PREFIX "%08x-", XXH32(host, strlen(host), 0));
}

/* Return false if staging_clean() has taken the new directory. */
static bool claim(const struct staging *s)
{
	return (flock(s->dir.fd, LOCK_EX | LOCK_NB) == 0 ||
		   errno != EWOULDBLOCK) &&
	       faccessat(s->root.fd, s->name, F_OK, 0) == 0;
}

int staging_open(
    struct staging *s, const struct tally_dir *root, struct tally_errmsg *msg)
{
	size_t len = host_prefix(s->name, sizeof(s->name));
	int attempts = ATTEMPTS, err = tally_dir_open(root, ".", &s->root, msg);

	if (err)
		return err;
	do {
		snprintf(s->name + len, sizeof(s->name) - len, "%08x%08x",
		    randombytes_random(), randombytes_random());
		err = tally_dir_create(root, s->name, msg);
		if (!err)
			err = tally_dir_open(root, s->name, &s->dir, msg);
		if (!err && !claim(s)) {
			tally_dir_close(&s->dir);
			err = tally_fail(msg, TALLY_ENOTFOUND, "%s was removed",
			    s->dir.path);
		}
	} while (err == TALLY_ENOTFOUND && --attempts > 0);
	if (err)
		tally_dir_close(&s->root);
	return err;
}

void staging_close(struct staging *s)
{
	tally_file_remove_tree(&s->root, s->name, NULL);
	tally_dir_close(&s->dir);
	tally_dir_close(&s->root);
}

static void remove_if_stale(const struct tally_dir *root, const char *name)
{
	char own[64];
	const size_t own_len = host_prefix(own, sizeof(own));
	struct stat st;
	bool is_stale;
	int fd = -1;

	if (strncmp(name, PREFIX, strlen(PREFIX)) ||
	    fstatat(root->fd, name, &st, AT_SYMLINK_NOFOLLOW))
		return;
	is_stale = st.st_mtime < time(NULL) - EXPIRY_S;
	if (!strncmp(name, own, own_len) &&
	    !tally_file_open(root, name, O_RDONLY | O_DIRECTORY, &fd, NULL))
		is_stale = !flock(fd, LOCK_EX | LOCK_NB) ||
			   (is_stale && errno != EWOULDBLOCK);
	if (is_stale)
		tally_file_remove_tree(root, name, NULL);
	if (fd >= 0)
		close(fd);
}

void staging_clean(const struct tally_dir *root)
{
	DIR *d = opendir(root->path);
	const struct dirent *e;

	if (!d)
		return;
	while ((e = readdir(d)))
		remove_if_stale(root, e->d_name);
	closedir(d);
}
