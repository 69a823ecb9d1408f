// SPDX-License-Identifier: Apache-2.0
/* Setting corrupt files aside, and their retention. */
#include <config.h>

#include "daemon/repair/quarantine.h"

#include <dirent.h>
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "base/file.h"
#include "base/log.h"
#include "daemon/util/alarm.h"
#include "daemon/util/data_dir.h"
#include "offline/raftdir.h"

#define QUARANTINE "corrupt"
#define REDUNDANT "redundant"

enum { QUARANTINE_KEEP_S = 86400, QUARANTINE_REASON_MAX = 1024 };

/* The directories that can hold a quarantine,
 * relative to the data directory. */
static const char *const places[] = {"", "/state", "/raft"};

enum { PLACE_TOP, PLACE_STATE, PLACE_RAFT, PLACES };

static bool is_number(const char *text)
{
	return *text && !text[strspn(text, "0123456789")];
}

static bool is_quarantine(const char *name)
{
	const size_t len = strlen(QUARANTINE);

	if (strncmp(name, QUARANTINE, len) != 0)
		return false;
	return !name[len] || (name[len] == '-' && is_number(name + len + 1));
}

/* Return true if the files in path may be deleted, and since when. */
static bool is_redundant(const char *path, time_t *out_since)
{
	struct stat st;

	if (stat(data_dir_path(path, REDUNDANT).s, &st) < 0)
		return false;
	if (out_since)
		*out_since = st.st_mtime;
	return true;
}

/* --- moving files */

struct move {
	const struct quarantine *q;
	char paths[PLACES][PATH_MAX]; /* of the new quarantines; "" = unused */
};

/* Create an empty quarantine in a place, after renaming the previous one. */
static int move_open(struct move *m, unsigned place)
{
	char *path = m->paths[place];
	char older[PATH_MAX + 16];

	if (*path)
		return 0;
	(void)snprintf(
	    path, PATH_MAX, "%s%s/" QUARANTINE, m->q->data_dir, places[place]);
	if (is_redundant(path, NULL))
		(void)tally_file_remove_tree(NULL, path, NULL);
	for (unsigned n = 1; mkdir(path, 0700) < 0; n++) {
		if (errno != EEXIST)
			return tally_err_from_errno(errno);
		(void)snprintf(older, sizeof(older), "%s-%u", path, n);
		if (access(older, F_OK) < 0 && rename(path, older) < 0)
			return tally_err_from_errno(errno);
	}
	return 0;
}

/* Rename a file of one place into the quarantine of another. Returns
 * TALLY_EXDEV if they are on different file systems. */
static int move_into(
    struct move *m, unsigned from, unsigned to, const char *name)
{
	char source[PATH_MAX];
	struct tally_path dir;
	int err;

	/* A node that retains its id must retain its entries and its vote. */
	tally_assert(from == PLACE_STATE || m->q->with_log);
	err = move_open(m, to);
	if (err)
		return err;
	(void)snprintf(source, sizeof(source), "%s%s/%s", m->q->data_dir,
	    places[from], name);
	dir =
	    data_dir_path(m->paths[to], *places[from] ? places[from] + 1 : ".");
	if (mkdir(dir.s, 0700) < 0 && errno != EEXIST)
		return tally_err_from_errno(errno);
	if (rename(source, data_dir_path(dir.s, name).s) == 0)
		return tally_file_sync_dir(dir.s);
	if (errno == EXDEV)
		return TALLY_EXDEV;
	return errno == ENOENT ? 0 : tally_err_from_errno(errno);
}

static int move_file(struct move *m, unsigned from, const char *name)
{
	int err = move_into(m, from, PLACE_TOP, name);

	return err == TALLY_EXDEV ? move_into(m, from, from, name) : err;
}

/* The directory itself stays, because it may be a volume. */
static int move_log(struct move *m)
{
	DIR *dir = opendir(data_dir_path(m->q->data_dir, "raft").s);
	const struct dirent *e;
	int err = 0;

	if (!dir)
		return errno == ENOENT ? 0 : tally_err_from_errno(errno);
	while (!err && (e = readdir(dir)))
		if (raftdir_is_file_name(e->d_name))
			err = move_file(m, PLACE_RAFT, e->d_name);
	(void)closedir(dir);
	return err;
}

/* Sync the renames, and then describe the files. The description is optional,
 * so a full disk is no failure. */
static int move_finish(const struct move *m, unsigned place)
{
	const char *path = m->paths[place];
	char other[PATH_MAX];
	int err = *path ? tally_file_sync_dir(path) : 0;

	(void)snprintf(
	    other, sizeof(other), "%s%s", m->q->data_dir, places[place]);
	if (!err)
		err = tally_file_sync_dir(other);
	if (err || !*path)
		return err == TALLY_ENOTFOUND ? 0 : err;
	(void)!tally_file_put(path, "reason", tally_bytes_str(m->q->reason));
	if (m->q->is_redundant)
		(void)mknod(
		    data_dir_path(path, REDUNDANT).s, S_IFREG | 0600, 0);
	return 0;
}

int quarantine_files(const struct quarantine *q, struct tally_errmsg *msg)
{
	struct move m = {.q = q};
	int err = move_file(&m, PLACE_STATE, "data.mdb");

	if (!err && q->with_log)
		err = move_log(&m);
	if (!err && q->with_log)
		err = move_file(&m, PLACE_TOP, "node.json");
	if (!err && q->with_log)
		err = move_file(&m, PLACE_TOP, RAFTDIR_MARK_FILE);
	for (unsigned place = 0; !err && place < PLACES; place++)
		err = move_finish(&m, place);
	return err ? tally_fail(msg, err,
			 "cannot move files to %s/" QUARANTINE ": %s",
			 q->data_dir, tally_err_text(err))
		   : 0;
}

/* --- retention */

/* Continues after a directory that cannot be opened, and then fails. */
static int for_each_quarantine(const char *data_dir,
    void (*fn)(const char *path, void *arg), void *arg,
    struct tally_errmsg *msg)
{
	char parent[PATH_MAX];
	const struct dirent *e;
	int err = 0;

	for (unsigned place = 0; place < PLACES; place++) {
		DIR *dir;

		(void)snprintf(
		    parent, sizeof(parent), "%s%s", data_dir, places[place]);
		dir = opendir(parent);
		if (!dir && errno != ENOENT)
			err = tally_fail_errno(msg, "open", parent);
		while (dir && (e = readdir(dir)))
			if (is_quarantine(e->d_name))
				fn(data_dir_path(parent, e->d_name).s, arg);
		if (dir)
			(void)closedir(dir);
	}
	return err;
}

static void shrink_one(const char *path, void *arg)
{

	(void)arg;
	if (!is_redundant(path, NULL))
		return;
	(void)tally_file_remove_tree(
	    NULL, data_dir_path(path, "state").s, NULL);
	(void)tally_file_remove_tree(NULL, data_dir_path(path, "raft").s, NULL);
}

void quarantine_shrink(const char *data_dir)
{
	(void)for_each_quarantine(data_dir, shrink_one, NULL, NULL);
}

/* The newest quarantine that remains. */
struct quarantine_summary {
	bool is_replaced;
	bool has_unique;     /* one of them is not redundant */
	char path[PATH_MAX]; /* "" = none */
	struct timespec mtime;
};

static bool is_earlier(struct timespec a, struct timespec b)
{
	if (a.tv_sec != b.tv_sec)
		return a.tv_sec < b.tv_sec;
	return a.tv_nsec < b.tv_nsec;
}

static void on_quarantine_found(const char *path, void *arg)
{
	struct quarantine_summary *s = arg;
	struct stat st;
	time_t since;

	if (!is_redundant(path, &since))
		s->has_unique = true;
	else if (s->is_replaced && time(NULL) - since > QUARANTINE_KEEP_S)
		(void)tally_file_remove_tree(NULL, path, NULL);
	if (stat(path, &st) < 0)
		return;
	/* The summary names the newest. */
	if (*s->path && is_earlier(st.st_mtim, s->mtime))
		return;
	s->mtime = st.st_mtim;
	(void)snprintf(s->path, sizeof(s->path), "%s", path);
}

bool quarantine_tick(const char *data_dir, bool is_replaced, bool *is_failing)
{
	struct quarantine_summary s = {.is_replaced = is_replaced};
	struct tally_buf reason = tally_buf(QUARANTINE_REASON_MAX);
	struct tally_errmsg msg;
	const int err =
	    for_each_quarantine(data_dir, on_quarantine_found, &s, &msg);

	if (err && !*is_failing)
		tally_log(TALLY_LOG_WARN,
		    "no chunks are collected until the data directory can be searched for files that a repair has set aside",
		    F_STR("error", msg.text), F_END);
	*is_failing = err != 0;
	/* A failed search does not show that the operator has removed them. */
	if (err)
		return true;
	if (!*s.path) {
		alarm_clear(ALARM_REPAIRED);
		return false;
	}
	(void)!tally_file_get(data_dir_path(s.path, "reason").s, &reason, NULL);
	alarm_raise(ALARM_REPAIRED, "files were replaced and are in %s%s: %.*s",
	    s.path + strlen(data_dir) + 1,
	    is_redundant(s.path, NULL)
		? ""
		: ", and no chunks are collected, until you remove them",
	    (int)reason.len, reason.len ? (const char *)reason.p : "");
	tally_buf_fini(&reason);
	return s.has_unique;
}
