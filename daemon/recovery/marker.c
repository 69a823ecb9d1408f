// SPDX-License-Identifier: Apache-2.0
/* Creates, records and checks the marker of a location. */
#include <config.h>

#include "daemon/recovery/marker.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <sodium.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/log.h"
#include "daemon/util/data_dir.h"

#define RECORD_PREFIX "claim-"

enum { PREFIX_LEN = sizeof(MARKER_PREFIX) - 1, HEX_LEN = 2 * MARKER_ID_LEN };

static struct marker_name name_of(
    const char *prefix, const uint8_t id[MARKER_ID_LEN])
{
	struct marker_name name;

	(void)sodium_bin2hex(
	    stpcpy(name.s, prefix), HEX_LEN + 1, id, MARKER_ID_LEN);
	return name;
}

static struct marker_name random_name(void)
{
	uint8_t id[MARKER_ID_LEN];

	randombytes_buf(id, sizeof(id));
	return name_of(MARKER_PREFIX, id);
}

static bool is_marker(const char *name)
{
	return strncmp(name, MARKER_PREFIX, PREFIX_LEN) == 0 &&
	       strspn(name + PREFIX_LEN, "0123456789abcdef") == HEX_LEN &&
	       !name[PREFIX_LEN + HEX_LEN];
}

void marker_init(struct marker *m, const char *data_dir,
    const uint8_t path_id[MARKER_ID_LEN])
{
	*m = (struct marker){.data_dir = data_dir,
	    .record = name_of(RECORD_PREFIX, path_id),
	    .spare = random_name()};
	(void)pthread_mutex_init(&m->lock, NULL);
}

void marker_fini(struct marker *m)
{
	(void)pthread_mutex_destroy(&m->lock);
}

/* --- The record. These functions require the lock. */

/* One that cannot be read counts as none, so the location is adopted again. */
static void load_record(struct marker *m)
{
	const struct tally_path path = data_dir_path(m->data_dir, m->record.s);
	struct marker_name name = {""};
	struct tally_buf text = tally_buf(sizeof(name.s) - 1);
	const int err = tally_file_get(path.s, &text, NULL);

	if (!err && text.len) {
		memcpy(name.s, text.p, text.len);
		m->is_recorded = is_marker(name.s);
	}
	tally_buf_fini(&text);
	m->is_loaded = true;
	if (m->is_recorded)
		m->claimed = name;
	else if (err != TALLY_ENOTFOUND)
		tally_log(TALLY_LOG_WARN, "cannot read the claim on a location",
		    F_STR("file", path.s), F_END);
}

static int save_record(struct marker *m)
{
	const int err = tally_file_put(
	    m->data_dir, m->record.s, tally_bytes_str(m->claimed.s));

	m->is_recorded = !err;
	return err;
}

/* --- The directory */

static struct marker_name claimed_name(struct marker *m)
{
	struct marker_name name;

	pthread_mutex_lock(&m->lock);
	if (!m->is_loaded)
		load_record(m);
	name = m->claimed;
	pthread_mutex_unlock(&m->lock);
	return name;
}

bool marker_is_claimed(struct marker *m)
{
	const struct marker_name name = claimed_name(m);

	return *name.s;
}

int marker_check(
    struct marker *m, const struct tally_dir *dir, struct tally_errmsg *msg)
{
	const struct marker_name name = claimed_name(m);
	struct stat st;

	if (fstatat(dir->fd, name.s, &st, AT_SYMLINK_NOFOLLOW))
		return tally_fail_errno(msg, "find the marker of", dir->path);
	pthread_mutex_lock(&m->lock);
	if (!m->is_recorded)
		(void)save_record(m); /* marker_claim has logged the failure */
	pthread_mutex_unlock(&m->lock);
	return 0;
}

/* Leaves *out unchanged if dir has no marker. */
static int find_marker(const struct tally_dir *dir, struct marker_name *out,
    struct tally_errmsg *msg)
{
	int fd,
	    err = tally_file_open(dir, ".", O_RDONLY | O_DIRECTORY, &fd, msg);
	const struct dirent *e;
	DIR *entries;

	if (err)
		return err;
	entries = fdopendir(fd);
	if (!entries) {
		err = tally_fail_errno(msg, "list", dir->path);
		(void)close(fd);
		return err;
	}
	for (errno = 0; (e = readdir(entries)); errno = 0)
		if (is_marker(e->d_name))
			memcpy(out->s, e->d_name, sizeof(out->s));
	if (errno)
		err = tally_fail_errno(msg, "list", dir->path);
	(void)closedir(entries);
	return err;
}

static int create_marker(
    const struct tally_dir *dir, const char *name, struct tally_errmsg *msg)
{
	int fd, err = tally_file_open(dir, name, O_WRONLY | O_CREAT, &fd, msg);

	if (err)
		return err;
	err = tally_file_sync(fd, dir->path, msg);
	(void)close(fd);
	return err;
}

int marker_claim(struct marker *m, const struct tally_dir *dir, bool may_create,
    struct tally_errmsg *msg)
{
	struct marker_name name = {""}, spare;
	int err;

	/* Threads that find no marker at the same time create the same one. */
	pthread_mutex_lock(&m->lock);
	spare = m->spare;
	pthread_mutex_unlock(&m->lock);
	err = find_marker(dir, &name, msg);
	if (!err && !*name.s) {
		if (!may_create)
			return 0;
		name = spare;
		err = create_marker(dir, name.s, msg);
	}
	/* Another node may not have synced its new marker yet.
	 */
	if (!err)
		err = tally_dir_sync(dir, ".", msg);
	if (err)
		return err;
	pthread_mutex_lock(&m->lock);
	m->claimed = name;
	m->spare = random_name();
	m->is_loaded = true;
	err = save_record(m);
	pthread_mutex_unlock(&m->lock);
	if (err)
		tally_log(TALLY_LOG_WARN,
		    "cannot record the claim on a location yet",
		    F_STR("location", dir->path),
		    F_STR("reason", tally_err_text(err)), F_END);
	return 0;
}
