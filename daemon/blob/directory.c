// SPDX-License-Identifier: Apache-2.0
/* Claiming and checking the directory of the chunks. */
#include <config.h>

#include "daemon/blob/directory.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/dir_owner.h"
#include "base/file.h"
#include "base/libc.h"
#include "blob/chunk.h"
#include "daemon/util/alarm.h"
#include "daemon/util/data_dir.h"

enum { CLAIM_VERSION = 1, CLAIM_HEAD_LEN = 2 + DIR_OWNER_ID_LEN };

/* The contents of BLOB_CLAIM_FILE; all zero if it is absent or invalid. */
struct claim {
	bool is_here; /* it is about the configured path */
	bool is_volume;
	uint8_t cluster[DIR_OWNER_ID_LEN];
};

static pthread_mutex_t claiming = PTHREAD_MUTEX_INITIALIZER;

enum blob_directory_state blob_directory_decide(
    const struct blob_directory_facts *f)
{
	const bool is_new = f->node != BLOB_NODE_ESTABLISHED;

	if (f->owner == BLOB_OWNER_SELF)
		return BLOB_DIRECTORY_OWNED;
	if (f->owner != BLOB_OWNER_NONE) {
		/* A first start that failed leaves a record without chunks. */
		const bool is_ours =
		    is_new ? !f->has_chunks : f->owner == BLOB_OWNER_FORMER;

		return is_ours ? BLOB_DIRECTORY_FREE : BLOB_DIRECTORY_FOREIGN;
	}
	if (f->node == BLOB_NODE_FOUNDING && f->has_chunks)
		return BLOB_DIRECTORY_FOREIGN;
	return f->was_volume ? BLOB_DIRECTORY_DETACHED : BLOB_DIRECTORY_FREE;
}

/* --- the node that owns a blobs.dir outside the data directory */

/* An offline restore and an earlier configuration both leave chunks there. */
static int check_unused(
    const char *standard, const char *dir, struct tally_errmsg *msg)
{
	if (!chunks_exist(standard))
		return 0;
	return tally_fail(msg, TALLY_EINVAL,
	    "%s contains chunks, but blobs.dir is %s; move its contents there",
	    standard, dir);
}

static int check_owner(const char *dir, const char *owner, bool may_claim,
    struct tally_errmsg *msg)
{
	const struct tally_path path = data_dir_path(dir, "owner");
	const struct tally_path parent = data_dir_path(dir, "..");
	char real[PATH_MAX];
	struct tally_buf found = tally_buf(PATH_MAX);
	int err;

	err = tally_file_get(path.s, &found, msg);
	if (err == TALLY_ENOTFOUND &&
	    access(data_dir_path(dir, "../node.json").s, F_OK) == 0 &&
	    realpath(parent.s, real) && strcmp(real, owner) != 0)
		err = tally_fail(msg, TALLY_EINVAL,
		    "blobs.dir %s is in another node's data directory; give each node its own",
		    dir);
	else if (err == TALLY_ENOTFOUND && !may_claim)
		err = 0;
	else if (err == TALLY_ENOTFOUND)
		err =
		    tally_file_put(dir, "owner", tally_bytes_str(owner)) ||
			    tally_file_sync_dir(parent.s)
			? tally_fail(msg, TALLY_EIO, "cannot write %s", path.s)
			: 0;
	else if (!err && !tally_bytes_eq(
			     tally_buf_bytes(&found), tally_bytes_str(owner)))
		err = tally_fail(msg, TALLY_EINVAL,
		    "blobs.dir belongs to the node in %.*s; "
		    "give each node its own, or remove %s if the data directory has moved",
		    (int)found.len, (const char *)found.p, path.s);
	tally_buf_fini(&found);
	return err;
}

static int check_node(const char *dir, const char *data_dir, bool may_claim,
    struct tally_errmsg *msg)
{
	const struct tally_path standard = data_dir_path(data_dir, "blobs");
	char owner[PATH_MAX];
	struct stat a, b;
	int err = 0;

	if (strcmp(dir, standard.s) == 0)
		return 0;
	if ((mkdir(dir, 0700) < 0 && errno != EEXIST) || stat(dir, &a) < 0) {
		err = tally_fail_errno(msg, "create blobs.dir", dir);
	} else if (!realpath(data_dir, owner)) {
		err = tally_fail_errno(msg, "resolve", data_dir);
	} else if (stat(standard.s, &b) < 0 || a.st_dev != b.st_dev ||
		   a.st_ino != b.st_ino) {
		err = check_unused(standard.s, dir, msg);
		if (!err)
			err = check_owner(dir, owner, may_claim, msg);
	}
	return err;
}

/* --- the cluster that owns the directory */

static struct claim claim_read(const struct blob_directory *d)
{
	struct claim c = {0};
	struct tally_buf b = tally_buf(CLAIM_HEAD_LEN + PATH_MAX);

	if (tally_file_get(
		data_dir_path(d->data_dir, BLOB_CLAIM_FILE).s, &b, NULL) == 0 &&
	    b.len > CLAIM_HEAD_LEN && b.p[0] == CLAIM_VERSION) {
		c.is_volume = b.p[1];
		memcpy(c.cluster, b.p + 2, sizeof(c.cluster));
		c.is_here = tally_bytes_eq(tally_bytes_str(d->path),
		    tally_bytes(b.p + CLAIM_HEAD_LEN, b.len - CLAIM_HEAD_LEN));
	}
	tally_buf_fini(&b);
	return c;
}

static bool claim_is_ours(const struct blob_directory *d, const struct claim *c)
{
	return memcmp(c->cluster, d->cluster, sizeof(c->cluster)) == 0;
}

/* A bind mount may have the device number of its parent. */
static bool is_mount_root(const char *path)
{
	struct statx st;

	return statx(AT_FDCWD, path, 0, 0, &st) == 0 &&
	       (st.stx_attributes & STATX_ATTR_MOUNT_ROOT);
}

static bool may_be_volume(const struct blob_directory *d)
{
	const bool is_standard =
	    strcmp(d->path, data_dir_path(d->data_dir, "blobs").s) == 0;
	struct stat dir, data;

	if (!is_standard || is_mount_root(d->path))
		return true;
	return lstat(d->path, &dir) == 0 && stat(d->data_dir, &data) == 0 &&
	       (S_ISLNK(dir.st_mode) || dir.st_dev != data.st_dev);
}

/* A full disk must not prevent a start; the next one tries again. */
static void claim_write(const struct blob_directory *d)
{
	const struct claim old = claim_read(d);
	const bool is_volume = may_be_volume(d);
	struct tally_buf b = tally_buf(CLAIM_HEAD_LEN + PATH_MAX);

	if (old.is_here && old.is_volume == is_volume && claim_is_ours(d, &old))
		return;
	tally_buf_u8(&b, CLAIM_VERSION);
	tally_buf_u8(&b, is_volume);
	tally_buf_put(&b, d->cluster, DIR_OWNER_ID_LEN);
	tally_buf_str(&b, d->path);
	if (!b.err)
		(void)!tally_file_put(
		    d->data_dir, BLOB_CLAIM_FILE, tally_buf_bytes(&b));
	tally_buf_fini(&b);
}

/* The record is written first, so an interrupted claim can be repeated. */
static int claim(const struct blob_directory *d, struct tally_errmsg *msg)
{
	int err = 0;

	if (mkdir(d->path, 0700) == 0)
		err = tally_file_sync_dir(d->data_dir);
	else if (errno != EEXIST)
		return tally_fail_errno(msg, "create", d->path);
	if (err)
		return tally_fail(msg, err, "cannot sync %s", d->data_dir);
	err = dir_owner_set(d->path, d->cluster, msg);
	if (!err)
		claim_write(d);
	return err;
}

/* msg receives the reason for a foreign directory. */
static enum blob_directory_state examine(const struct blob_directory *d,
    enum blob_directory_node node, struct tally_errmsg *msg)
{
	struct blob_directory_facts f = {.node = node};
	uint8_t owner[DIR_OWNER_ID_LEN];
	int err = dir_owner_check(d->path, d->cluster, msg);
	enum blob_directory_state state;
	struct claim c;

	if (!err)
		return BLOB_DIRECTORY_OWNED;
	c = claim_read(d);
	if (err == TALLY_ENOTFOUND)
		f.owner = BLOB_OWNER_NONE;
	else if (dir_owner_get(d->path, owner, NULL) == 0 &&
		 memcmp(owner, c.cluster, sizeof(owner)) == 0)
		f.owner = BLOB_OWNER_FORMER;
	else
		f.owner = BLOB_OWNER_OTHER;
	f.has_chunks = node != BLOB_NODE_ESTABLISHED && chunks_exist(d->path);
	f.was_volume = c.is_here && c.is_volume;
	state = blob_directory_decide(&f);
	/* A claim would expose another cluster's chunks to our collector. */
	if (f.owner == BLOB_OWNER_OTHER && state != BLOB_DIRECTORY_FOREIGN)
		tally_assert(node != BLOB_NODE_ESTABLISHED && !f.has_chunks);
	return state;
}

/* A new store must not inherit the claim of another cluster's. */
static void claim_forget_other(const struct blob_directory *d)
{
	const struct claim c = claim_read(d);

	if (!claim_is_ours(d, &c) &&
	    unlink(data_dir_path(d->data_dir, BLOB_CLAIM_FILE).s) == 0)
		(void)!tally_file_sync_dir(d->data_dir);
}

int blob_directory_open(const struct blob_directory *d,
    enum blob_directory_node node, struct tally_errmsg *msg)
{
	struct tally_errmsg why = {""};
	enum blob_directory_state state;
	int err;

	if (node != BLOB_NODE_ESTABLISHED)
		claim_forget_other(d);
	state = examine(d, node, &why);
	err = check_node(
	    d->path, d->data_dir, state != BLOB_DIRECTORY_FOREIGN, msg);
	if (err)
		return err;
	switch (state) {
	case BLOB_DIRECTORY_OWNED:
	case BLOB_DIRECTORY_FREE:
		return claim(d, msg);
	case BLOB_DIRECTORY_DETACHED:
		return 0;
	case BLOB_DIRECTORY_FOREIGN:
		break;
	}
	if (node == BLOB_NODE_FOUNDING)
		return tally_fail(msg, TALLY_EINVAL,
		    "%s holds the blob chunks of another cluster, which a new one would delete; "
		    "bring back that cluster's data directory, join it with --join, or use an empty blobs.dir",
		    d->path);
	return tally_fail(msg, TALLY_EINVAL,
	    "%s; to take it over and delete the chunks that this cluster does not use, remove its file .cluster-*",
	    why.text);
}

enum blob_directory_state blob_directory_watch(const struct blob_directory *d)
{
	struct tally_errmsg why = {""};
	enum blob_directory_state state;

	pthread_mutex_lock(&claiming);
	state = examine(d, BLOB_NODE_ESTABLISHED, &why);
	pthread_mutex_unlock(&claiming);
	if (state == BLOB_DIRECTORY_FOREIGN)
		alarm_raise(ALARM_BLOB_DIR, "%s", why.text);
	else if (state == BLOB_DIRECTORY_DETACHED)
		alarm_raise(ALARM_BLOB_DIR,
		    "the volume at %s is missing or was replaced, so this node stores no uploads",
		    d->path);
	else
		alarm_clear(ALARM_BLOB_DIR);
	return state;
}

enum blob_directory_state blob_directory_use(const struct blob_directory *d)
{
	struct tally_errmsg why = {""};
	enum blob_directory_state state;

	if (dir_owner_check(d->path, d->cluster, NULL) == 0)
		return BLOB_DIRECTORY_OWNED;
	pthread_mutex_lock(&claiming);
	state = examine(d, BLOB_NODE_ESTABLISHED, &why);
	if (state == BLOB_DIRECTORY_FREE && claim(d, &why) == 0)
		state = BLOB_DIRECTORY_OWNED;
	pthread_mutex_unlock(&claiming);
	return state;
}

void blob_directory_replace(const struct blob_directory *d)
{
	struct tally_errmsg why = {""};

	pthread_mutex_lock(&claiming);
	if (examine(d, BLOB_NODE_ESTABLISHED, &why) == BLOB_DIRECTORY_DETACHED)
		(void)claim(d, &why); /* the alarm remains if this fails */
	pthread_mutex_unlock(&claiming);
}
