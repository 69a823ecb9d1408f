// SPDX-License-Identifier: Apache-2.0
/* Reading and writing the owner record of a directory. */
#include <config.h>

#include "base/dir_owner.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define PREFIX ".cluster-"

enum {
	PREFIX_LEN = sizeof(PREFIX) - 1,
	HEX_LEN = 2 * DIR_OWNER_ID_LEN,
	NAME_SIZE = PREFIX_LEN + HEX_LEN + 1,
};

static const char *owner_name(const uint8_t *cluster, char out[NAME_SIZE])
{
	memcpy(out, PREFIX, PREFIX_LEN);
	for (size_t i = 0; i < DIR_OWNER_ID_LEN; i++)
		(void)snprintf(out + PREFIX_LEN + 2 * i, 3, "%02x", cluster[i]);
	return out;
}

static void owner_parse(const char *name, uint8_t out[DIR_OWNER_ID_LEN])
{
	for (size_t i = 0; i < DIR_OWNER_ID_LEN; i++) {
		const char *at = name + PREFIX_LEN + 2 * i;
		const char digits[] = {at[0], at[1], '\0'};

		out[i] = (uint8_t)strtoul(digits, NULL, 16);
	}
}

static bool is_record(const char *name)
{
	return strncmp(name, PREFIX, PREFIX_LEN) == 0 &&
	       strspn(name + PREFIX_LEN, "0123456789abcdef") == HEX_LEN &&
	       !name[PREFIX_LEN + HEX_LEN];
}

int dir_owner_get(
    const char *dir, uint8_t out[DIR_OWNER_ID_LEN], struct tally_errmsg *msg)
{
	DIR *d = opendir(dir);
	const struct dirent *e;
	unsigned found = 0;
	int err = 0;

	if (!d)
		return tally_fail_errno(msg, "open", dir);
	for (errno = 0; (e = readdir(d)); errno = 0) {
		if (!is_record(e->d_name))
			continue;
		owner_parse(e->d_name, out);
		found++;
	}
	if (errno)
		err = tally_fail_errno(msg, "list", dir);
	else if (!found)
		err = tally_fail(msg, TALLY_ENOTFOUND,
		    "%s does not record which cluster owns it", dir);
	else if (found > 1)
		err = tally_fail(msg, TALLY_EEXIST,
		    "%s holds files of several clusters (see " PREFIX
		    "* there); give each cluster its own directory",
		    dir);
	(void)closedir(d);
	return err;
}

int dir_owner_check(const char *dir, const uint8_t cluster[DIR_OWNER_ID_LEN],
    struct tally_errmsg *msg)
{
	char theirs[NAME_SIZE], ours[NAME_SIZE];
	uint8_t owner[DIR_OWNER_ID_LEN];
	int err = dir_owner_get(dir, owner, msg);

	if (err || memcmp(owner, cluster, sizeof(owner)) == 0)
		return err;
	return tally_fail(msg, TALLY_EEXIST,
	    "%s belongs to cluster %s, but this node to cluster %s; "
	    "mount the right volume there, or use an empty directory",
	    dir, owner_name(owner, theirs) + PREFIX_LEN,
	    owner_name(cluster, ours) + PREFIX_LEN);
}

int dir_owner_set(const char *dir, const uint8_t cluster[DIR_OWNER_ID_LEN],
    struct tally_errmsg *msg)
{
	char from[NAME_SIZE], to[NAME_SIZE];
	uint8_t owner[DIR_OWNER_ID_LEN];
	int fd, rc, err = dir_owner_get(dir, owner, msg);

	if (err && err != TALLY_ENOTFOUND)
		return err;
	if (!err && memcmp(owner, cluster, sizeof(owner)) == 0)
		return 0;
	fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	if (fd < 0)
		return tally_fail_errno(msg, "open", dir);
	(void)owner_name(cluster, to);
	rc = err ? mknodat(fd, to, S_IFREG | 0600, 0)
		 : renameat(fd, owner_name(owner, from), fd, to);
	err = rc < 0 || fsync(fd) < 0
		  ? tally_fail_errno(msg, "record the owner of", dir)
		  : 0;
	(void)close(fd);
	return err;
}
