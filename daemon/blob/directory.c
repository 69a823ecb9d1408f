// SPDX-License-Identifier: Apache-2.0
/* Checks of a blobs.dir outside the data directory. */
#include <config.h>

#include "daemon/blob/directory.h"

#include <errno.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/file.h"
#include "base/mem.h"
#include "blob/chunk.h"

static int on_chunk(const uint8_t hash[BLOB_HASH_LEN], uint64_t len, void *arg)
{
	(void)hash, (void)len, (void)arg;
	return TALLY_EEXIST;
}

/* An offline restore and an earlier configuration both leave chunks there. */
static int check_unused(
    const char *standard, const char *dir, struct tally_errmsg *msg)
{
	struct chunks *c = NULL;
	int err;

	if (access(standard, F_OK) != 0)
		return 0;
	err = chunks_open(standard, 0, &c, msg);
	if (!err && chunk_walk(c, on_chunk, NULL))
		err = tally_fail(msg, TALLY_EINVAL,
		    "%s contains chunks, but blobs.dir is %s; move its "
		    "contents "
		    "there",
		    standard, dir);
	chunks_close(c);
	return err;
}

static int check_owner(
    const char *dir, const char *owner, struct tally_errmsg *msg)
{
	char *path = tally_format("%s/owner", dir);
	char *neighbour = tally_format("%s/../node.json", dir);
	char *parent = tally_format("%s/..", dir);
	char real[PATH_MAX];
	struct tally_buf found;
	int err;

	tally_buf_init(&found, PATH_MAX);
	err = tally_file_get(path, &found, msg);
	if (err == TALLY_ENOTFOUND && access(neighbour, F_OK) == 0 &&
	    realpath(parent, real) && strcmp(real, owner) != 0)
		err = tally_fail(msg, TALLY_EINVAL,
		    "blobs.dir %s is in another node's data directory; give "
		    "each node its own",
		    dir);
	else if (err == TALLY_ENOTFOUND)
		err = tally_file_put(dir, "owner", tally_bytes_str(owner)) ||
			      tally_file_sync_dir(parent)
			  ? tally_fail(msg, TALLY_EIO, "cannot write %s", path)
			  : 0;
	else if (!err && !tally_bytes_eq(
			     tally_buf_bytes(&found), tally_bytes_str(owner)))
		err = tally_fail(msg, TALLY_EINVAL,
		    "blobs.dir belongs to the node in %.*s; give each node its "
		    "own, or remove %s if the data directory has moved",
		    (int)found.len, (const char *)found.p, path);
	tally_buf_fini(&found);
	free(parent);
	free(neighbour);
	free(path);
	return err;
}

int blob_directory_claim(
    const char *dir, const char *data_dir, struct tally_errmsg *msg)
{
	char *standard = tally_format("%s/blobs", data_dir);
	char owner[PATH_MAX];
	struct stat a, b;
	int err = 0;

	if (strcmp(dir, standard) == 0) {
		free(standard);
		return 0;
	}
	if ((mkdir(dir, 0700) < 0 && errno != EEXIST) || stat(dir, &a) < 0) {
		err = tally_fail_errno(msg, "create blobs.dir", dir);
	} else if (!realpath(data_dir, owner)) {
		err = tally_fail_errno(msg, "resolve", data_dir);
	} else if (stat(standard, &b) < 0 || a.st_dev != b.st_dev ||
		   a.st_ino != b.st_ino) {
		err = check_unused(standard, dir, msg);
		if (!err)
			err = check_owner(dir, owner, msg);
	}
	free(standard);
	return err;
}
