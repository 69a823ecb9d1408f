// SPDX-License-Identifier: Apache-2.0
/* Manages the directory of backups. */
#include <config.h>

#include "backup/catalog.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "base/mem.h"
#include "base/file.h"

enum {
	CATALOG_TIME_LEN = 16,     /* 20261121T113200Z */
	CATALOG_SEQ_END = 1000000, /* numbers have six digits */
	CATALOG_ENTRIES_MAX = 100000,
};

#define CATALOG_TMP ".tmp-"
#define CATALOG_TRASH ".trash-"
#define CATALOG_DRILL ".drill-"

bool backup_id_valid(const char *id)
{
	static const char like[] = "00000000T000000Z-000000";

	if (strlen(id) != BACKUP_ID_LEN)
		return false;
	for (size_t i = 0; i < BACKUP_ID_LEN; i++)
		if (like[i] == '0' ? id[i] < '0' || id[i] > '9'
				   : id[i] != like[i])
			return false;
	return strptime(id, "%Y%m%dT%H%M%SZ", &(struct tm){0}) != NULL;
}

static void catalog_time(time_t t, char out[CATALOG_TIME_LEN + 1])
{
	struct tm tm;

	(void)gmtime_r(&t, &tm);
	if (strftime(out, CATALOG_TIME_LEN + 1, "%Y%m%dT%H%M%SZ", &tm) !=
	    CATALOG_TIME_LEN)
		memcpy(out, "00000000T000000Z", CATALOG_TIME_LEN + 1);
}

/* Compute the smallest id after last whose time is not before now. */
static void catalog_next_id(
    const char *last, time_t now, char out[BACKUP_ID_LEN + 1])
{
	char stamp[CATALOG_TIME_LEN + 1];
	struct tm tm = {.tm_mday = 1};
	unsigned long seq = 1;
	time_t then;

	if (*last) {
		(void)strptime(last, "%Y%m%dT%H%M%SZ", &tm);
		seq = strtoul(last + CATALOG_TIME_LEN + 1, NULL, 10) + 1;
		then = timegm(&tm);
		if (seq == CATALOG_SEQ_END) {
			seq = 0;
			then++;
		}
		if (now < then)
			now = then;
	}
	catalog_time(now, stamp);
	(void)snprintf(
	    out, BACKUP_ID_LEN + 1, "%s-%06lu", stamp, seq % CATALOG_SEQ_END);
}

/* Called for each directory entry; a nonzero result stops the scan. */
typedef int (*catalog_name_fn)(
    const char *dir, const char *name, void *arg, struct tally_errmsg *msg);

static int catalog_scan(const char *dir, catalog_name_fn on_name, void *arg,
    struct tally_errmsg *msg)
{
	DIR *d = opendir(dir);
	struct dirent *e;
	int rc = 0;

	if (!d)
		return tally_fail_errno(msg, "open", dir);
	errno = 0;
	while (rc == 0 && (e = readdir(d)) != NULL) {
		rc = on_name(dir, e->d_name, arg, msg);
		errno = 0;
	}
	if (rc == 0 && errno)
		rc = tally_fail_errno(msg, "read", dir);
	(void)closedir(d);
	return rc;
}

/* Return the id that follows prefix in name, or NULL. */
static const char *catalog_id_of(const char *name, const char *prefix)
{
	size_t len = strlen(prefix);

	if (strncmp(name, prefix, len) != 0 || !backup_id_valid(name + len))
		return NULL;
	return name + len;
}

static int catalog_on_leftover(
    const char *dir, const char *name, void *arg, struct tally_errmsg *msg)
{
	struct tally_path p;
	int rc;

	(void)arg;
	if (!catalog_id_of(name, CATALOG_TMP) &&
	    !catalog_id_of(name, CATALOG_TRASH) &&
	    !catalog_id_of(name, CATALOG_DRILL))
		return 0;
	rc = tally_file_join(dir, name, &p, msg);
	return rc ? rc : tally_file_remove_tree(NULL, p.s, msg);
}

int backup_catalog_prepare(const char *dir, struct tally_errmsg *msg)
{
	if (mkdir(dir, 0700) != 0 && errno != EEXIST)
		return tally_fail_errno(msg, "create", dir);
	return catalog_scan(dir, catalog_on_leftover, NULL, msg);
}

struct catalog_list {
	struct backup_entry *p;
	size_t n;
	size_t cap;
};

static int catalog_add(struct catalog_list *l, const char *id,
    enum backup_state state, struct tally_errmsg *msg)
{
	size_t cap = l->cap ? 2 * l->cap : 16;
	void *p;

	if (l->n == CATALOG_ENTRIES_MAX)
		return tally_fail(
		    msg, TALLY_ETOOBIG, "too many backups in one directory");
	if (l->n == l->cap) {
		p = tally_try_realloc(l->p, cap * sizeof(*l->p));
		if (!p)
			return tally_fail(msg, TALLY_ENOMEM, "%s",
			    tally_err_text(TALLY_ENOMEM));
		l->p = p;
		l->cap = cap;
	}
	memcpy(l->p[l->n].id, id, BACKUP_ID_LEN + 1);
	l->p[l->n++].state = state;
	return 0;
}

static int catalog_on_entry(
    const char *dir, const char *name, void *arg, struct tally_errmsg *msg)
{
	struct backup_entry e = {.state = BACKUP_RUNNING};
	const char *id = catalog_id_of(name, CATALOG_TMP);
	struct backup_status s;

	if (backup_id_valid(name))
		return catalog_add(arg, name, BACKUP_COMPLETE, msg);
	if (!id)
		return 0;
	memcpy(e.id, id, sizeof(e.id));
	if (backup_catalog_status(dir, &e, &s, NULL) == 0 &&
	    s.state == BACKUP_FAILED)
		e.state = BACKUP_FAILED;
	return catalog_add(arg, id, e.state, msg);
}

static int catalog_cmp(const void *a, const void *b)
{
	return strcmp(((const struct backup_entry *)a)->id,
	    ((const struct backup_entry *)b)->id);
}

int backup_catalog_list(const char *dir, struct backup_entry **out,
    size_t *out_n, struct tally_errmsg *msg)
{
	struct catalog_list l = {.p = NULL};
	int rc = catalog_scan(dir, catalog_on_entry, &l, msg);

	if (rc) {
		free(l.p);
		return rc;
	}
	if (l.n)
		qsort(l.p, l.n, sizeof(*l.p), catalog_cmp);
	*out = l.p;
	*out_n = l.n;
	return 0;
}

int backup_catalog_find(const char *dir, const char *name,
    struct backup_entry *out, struct tally_errmsg *msg)
{
	bool latest = strcmp(name, "latest") == 0;
	struct backup_entry *list;
	bool found = false;
	size_t n;
	int rc = backup_catalog_list(dir, &list, &n, msg);

	if (rc)
		return rc;
	for (size_t i = 0; i < n; i++)
		if (latest ? list[i].state == BACKUP_COMPLETE
			   : strcmp(list[i].id, name) == 0) {
			*out = list[i];
			found = true;
		}
	free(list);
	return found
		   ? 0
		   : tally_fail(msg, TALLY_ENOTFOUND,
			 "backup \"%.64s\" not found; see `tally backup list`",
			 name);
}

static int catalog_entry_dir(const char *dir, const struct backup_entry *e,
    struct tally_path *out, struct tally_errmsg *msg)
{
	char name[BACKUP_ID_LEN + sizeof(CATALOG_TMP)];

	(void)snprintf(name, sizeof(name), "%s%s",
	    e->state == BACKUP_COMPLETE ? "" : CATALOG_TMP, e->id);
	return tally_file_join(dir, name, out, msg);
}

int backup_catalog_path(const char *dir, const struct backup_entry *e,
    const char *file, struct tally_path *out, struct tally_errmsg *msg)
{
	struct tally_path p;
	int rc = catalog_entry_dir(dir, e, &p, msg);

	return rc ? rc : tally_file_join(p.s, file, out, msg);
}

int backup_catalog_manifest(const char *dir, const struct backup_entry *e,
    struct backup_manifest *out, struct tally_errmsg *msg)
{
	struct tally_path p;
	struct tally_buf b;
	int rc = backup_catalog_path(dir, e, BACKUP_MANIFEST_NAME, &p, msg);

	if (rc)
		return rc;
	tally_buf_init(&b, BACKUP_PART_RAW_MAX);
	rc = tally_file_get(p.s, &b, msg);
	if (rc == 0) {
		rc = backup_manifest_decode(tally_buf_bytes(&b), out, msg);
		if (rc)
			tally_fail_prefix(msg, "%s is corrupt", p.s);
	}
	tally_buf_fini(&b);
	return rc;
}

int backup_catalog_status(const char *dir, const struct backup_entry *e,
    struct backup_status *out, struct tally_errmsg *msg)
{
	struct tally_path p;
	struct tally_buf b;
	int rc = backup_catalog_path(dir, e, "status", &p, msg);

	if (rc)
		return rc;
	tally_buf_init(&b, BACKUP_STATUS_MAX);
	rc = tally_file_get(p.s, &b, msg);
	if (rc == 0) {
		rc = backup_status_decode(tally_buf_bytes(&b), out, msg);
		if (rc)
			tally_fail_prefix(msg, "%s is corrupt", p.s);
	}
	tally_buf_fini(&b);
	return rc;
}

int backup_catalog_delete(
    const char *dir, const struct backup_entry *e, struct tally_errmsg *msg)
{
	char name[BACKUP_ID_LEN + sizeof(CATALOG_TRASH)];
	struct tally_path from, to;
	int rc = catalog_entry_dir(dir, e, &from, msg);

	(void)snprintf(name, sizeof(name), CATALOG_TRASH "%s", e->id);
	if (rc == 0)
		rc = tally_file_join(dir, name, &to, msg);
	if (rc)
		return rc;
	if (e->state == BACKUP_RUNNING)
		return tally_fail(
		    msg, TALLY_EBUSY, "backup %s is still running", e->id);
	rc = tally_file_rename(NULL, from.s, to.s, msg);
	if (rc == 0)
		rc = tally_dir_sync(NULL, dir, msg);
	return rc ? rc : tally_file_remove_tree(NULL, to.s, msg);
}

/* Delete all but the newest BACKUP_FAILED_MAX failed backups. */
static int catalog_trim(const char *dir, struct tally_errmsg *msg)
{
	struct backup_entry *list;
	size_t n, have = 0;
	int rc = backup_catalog_list(dir, &list, &n, msg);

	if (rc)
		return rc;
	for (size_t i = 0; i < n; i++)
		have += list[i].state == BACKUP_FAILED;
	for (size_t i = 0; rc == 0 && i < n && have > BACKUP_FAILED_MAX; i++) {
		if (list[i].state != BACKUP_FAILED)
			continue;
		rc = backup_catalog_delete(dir, &list[i], msg);
		have--;
	}
	free(list);
	return rc;
}

/* Remove the directory named prefix + id, and return its path. */
static int catalog_clear(const char *dir, const char *prefix, const char *id,
    struct tally_path *out, struct tally_errmsg *msg)
{
	char *name = tally_format("%s%s", prefix, id);
	int rc = tally_file_join(dir, name, out, msg);

	free(name);
	return rc ? rc : tally_file_remove_tree(NULL, out->s, msg);
}

int backup_catalog_discard(
    const char *dir, const char *id, struct tally_errmsg *msg)
{
	struct tally_path p;

	return catalog_clear(dir, CATALOG_TMP, id, &p, msg);
}

int backup_catalog_scratch(const char *dir, const char *id,
    struct tally_path *out, struct tally_errmsg *msg)
{
	int rc = catalog_clear(dir, CATALOG_DRILL, id, out, msg);

	return rc ? rc : tally_dir_create(NULL, out->s, msg);
}

/* Track the greatest id in arg. */
static int catalog_on_greatest(
    const char *dir, const char *name, void *arg, struct tally_errmsg *msg)
{
	const char *id = backup_id_valid(name) ? name : NULL;
	char *last = arg;

	(void)dir;
	(void)msg;
	if (!id)
		id = catalog_id_of(name, CATALOG_TMP);
	if (!id)
		id = catalog_id_of(name, CATALOG_TRASH);
	if (id && strcmp(id, last) > 0)
		memcpy(last, id, BACKUP_ID_LEN + 1);
	return 0;
}

/* The caller holds the lock on .last-id. The file is overwritten in place;
 * after a torn write, the directory names still provide a lower bound. */
static int catalog_new_id(int fd, const char *dir, const char *path,
    tally_nsec now_ns, const struct backup_id_rules *rules,
    char out[BACKUP_ID_LEN + 1], struct tally_errmsg *msg)
{
	char last[BACKUP_ID_LEN + 1] = "";
	ssize_t n = pread(fd, last, BACKUP_ID_LEN, 0);
	int rc;

	if (n < 0)
		return tally_fail_errno(msg, "read", path);
	if (!backup_id_valid(last))
		last[0] = '\0';
	rc = catalog_scan(dir, catalog_on_greatest, last, msg);
	if (rc)
		return rc;
	if (rules->after && strcmp(rules->after, last) > 0)
		memcpy(last, rules->after, sizeof(last));
	do {
		catalog_next_id(last, (time_t)(now_ns / NS_PER_S), out);
		memcpy(last, out, sizeof(last));
	} while (
	    rules->modulus &&
	    strtoul(out + CATALOG_TIME_LEN + 1, NULL, 10) % rules->modulus !=
		rules->residue % rules->modulus);
	rc = tally_file_write_all(
	    fd, tally_bytes(out, BACKUP_ID_LEN), path, msg);
	return rc ? rc : tally_file_sync(fd, path, msg);
}

int backup_catalog_new_id(const char *dir, tally_nsec now_ns,
    char out[BACKUP_ID_LEN + 1], struct tally_errmsg *msg)
{
	return backup_catalog_new_id_with(
	    dir, now_ns, &(struct backup_id_rules){.after = NULL}, out, msg);
}

int backup_catalog_new_id_with(const char *dir, tally_nsec now_ns,
    const struct backup_id_rules *rules, char out[BACKUP_ID_LEN + 1],
    struct tally_errmsg *msg)
{
	struct tally_path p;
	int rc = tally_file_join(dir, ".last-id", &p, msg);
	int fd;

	if (rc == 0)
		rc = catalog_trim(dir, msg);
	if (rc)
		return rc;
	fd = open(p.s, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
	if (fd < 0)
		return tally_fail_errno(msg, "open", p.s);
	if (flock(fd, LOCK_EX) != 0)
		rc = tally_fail_errno(msg, "lock", p.s);
	else
		rc = catalog_new_id(fd, dir, p.s, now_ns, rules, out, msg);
	(void)close(fd);
	return rc;
}
