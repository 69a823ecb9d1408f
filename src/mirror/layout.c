// SPDX-License-Identifier: Apache-2.0
/* The local directory of a mirror. */
#include <config.h>

#include "mirror/layout.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/hash.h"
#include "base/mem.h"
#include "wire/rollout.h"

#define DATA "..data"
#define NEXT "..data_tmp"
#define PREVIOUS "..previous"
#define STATE "..state"
#define ORIGIN "..origin"
#define NAMES ".names"
#define HEX_DIGITS "0123456789abcdef"

enum {
	STATE_FORMAT = 1,
	STATE_LEN = 35,
	COPY_NAME_LEN = 27,
	NAMES_MAX = 1 << 30,
	LOCK_TRIES = 40, /* a killed mirror's child may still have the lock */
	LOCK_PAUSE_MS = 50,
};

typedef int name_fn(struct layout *l, const char *name, const void *arg,
    struct tally_errmsg *msg);

/* Visit the names in a directory below the mirror's. */
static int each_name(struct layout *l, const char *dir, name_fn *visit,
    const void *arg, struct tally_errmsg *msg)
{
	const struct dirent *e;
	DIR *d;
	int fd, err = tally_file_open(
		    &l->dir, dir, O_RDONLY | O_DIRECTORY, &fd, msg);

	if (err)
		return err;
	if (!(d = fdopendir(fd))) {
		(void)close(fd);
		return tally_fail_errno(msg, "read", l->dir.path);
	}
	while (!err && (errno = 0, e = readdir(d)))
		if (strcmp(e->d_name, ".") != 0 && strcmp(e->d_name, "..") != 0)
			err = visit(l, e->d_name, arg, msg);
	if (!err && errno)
		err = tally_fail_errno(msg, "read", l->dir.path);
	(void)closedir(d);
	return err;
}

static bool exists(const struct layout *l, const char *name)
{
	struct stat st;

	return !fstatat(l->dir.fd, name, &st, AT_SYMLINK_NOFOLLOW) ||
	       errno != ENOENT;
}

static int make_link(struct layout *l, const char *target, const char *name,
    struct tally_errmsg *msg)
{
	return symlinkat(target, l->dir.fd, name)
		   ? tally_fail_errno(msg, "create a link in", l->dir.path)
		   : 0;
}

static int sync_directory(struct layout *l, struct tally_errmsg *msg)
{
	return tally_file_sync(l->dir.fd, l->dir.path, msg);
}

/* --- Names */

/* Report whether name is that of a copy, followed by suffix. */
static bool is_copy(const char *name, const char *suffix)
{
	return strncmp(name, "..", 2) == 0 &&
	       strspn(name + 2, HEX_DIGITS) == 16 && name[18] == '.' &&
	       strspn(name + 19, HEX_DIGITS) == 8 &&
	       strcmp(name + COPY_NAME_LEN, suffix) == 0;
}

uint64_t layout_version(const struct layout_copy *copy)
{
	return *copy->name ? strtoull(copy->name + 2, NULL, 16) : 0;
}

/* Return the existing copy that a link selects, if any. */
static struct layout_copy read_copy(const struct layout *l, const char *link)
{
	struct layout_copy c = {{0}};

	if (readlinkat(l->dir.fd, link, c.name, sizeof(c.name) - 1) < 0 ||
	    !is_copy(c.name, "") || !exists(l, c.name))
		*c.name = '\0';
	return c;
}

static bool is_top_link(const struct layout *l, const char *name)
{
	char target[sizeof(DATA) + NAME_MAX + 2] = {0};

	return readlinkat(l->dir.fd, name, target, sizeof(target) - 1) > 0 &&
	       strncmp(target, DATA "/", sizeof(DATA)) == 0 &&
	       strcmp(target + sizeof(DATA), name) == 0;
}

static int refuse(struct layout *l, const char *name, struct tally_errmsg *msg)
{
	return tally_fail(msg, TALLY_ENOTEMPTY,
	    "%s/%s was not created by this mirror; move it elsewhere",
	    l->dir.path, name);
}

static int check_name(struct layout *l, const char *name, const void *arg,
    struct tally_errmsg *msg)
{
	static const char *const own[] = {
	    DATA, NEXT, PREVIOUS, STATE, ORIGIN, ORIGIN ".tmp", LAYOUT_STAGING};
	bool is_own =
	    is_copy(name, "") || is_copy(name, NAMES) || is_top_link(l, name);

	(void)arg;
	for (size_t i = 0; i < sizeof(own) / sizeof(*own); i++)
		is_own |= strcmp(name, own[i]) == 0;
	/* Without the state, it may be a volume of Kubernetes. */
	if ((is_own && l->state_fd >= 0) || strcmp(name, "lost+found") == 0)
		return 0;
	return refuse(l, name, msg);
}

/* Refuse a file that was added below a top-level link. */
static int check_copy(struct layout *l, struct tally_errmsg *msg)
{
	char *file = tally_format("%s" NAMES, l->current.name);
	struct tree created = {0};
	struct tally_bytes rest;
	struct tally_buf names;
	int err;

	tally_buf_init(&names, NAMES_MAX);
	err = tally_file_load(&l->dir, file, &names, msg);
	for (rest = tally_buf_bytes(&names); rest.len;)
		(void)tree_add(&created, tally_bytes_cut(&rest, '\0'), 0);
	tree_sort(&created);
	for (size_t i = 0; !err && i < l->tree.n; i++)
		if (!tree_find(&created, l->tree.v[i].path))
			err = refuse(l, l->tree.v[i].path, msg);
	tree_fini(&created);
	tally_buf_fini(&names);
	free(file);
	return err;
}

/* --- Top-level links */

static int add_link(struct layout *l, const char *name, const void *arg,
    struct tally_errmsg *msg)
{
	char *target = tally_format(DATA "/%s", name);
	const int err =
	    is_top_link(l, name) ? 0 : make_link(l, target, name, msg);

	(void)arg;
	free(target);
	return err;
}

static int remove_dangling_link(struct layout *l, const char *name,
    const void *arg, struct tally_errmsg *msg)
{
	char *target = tally_format(DATA "/%s", name);
	const int err = is_top_link(l, name) && !exists(l, target)
			    ? tally_file_unlink(&l->dir, name, msg)
			    : 0;

	(void)arg;
	free(target);
	return err;
}

static int repair_links(struct layout *l, struct tally_errmsg *msg)
{
	const int err = each_name(l, ".", remove_dangling_link, NULL, msg);

	return err || !*l->current.name
		   ? err
		   : each_name(l, l->current.name, add_link, NULL, msg);
}

/* --- State */

int layout_save_state(struct layout *l, struct tally_errmsg *msg)
{
	const struct layout_state *s = &l->state;
	uint8_t raw[STATE_LEN] = {STATE_FORMAT, s->owes_reload, s->is_unproven};
	int err;

	put_le64(raw + 3, s->revision);
	put_le64(raw + 11, s->resumed);
	put_le64(raw + 19, s->rejected);
	put_le64(raw + 27, s->commands);
	err = tally_file_write_at(
	    l->state_fd, 0, tally_bytes(raw, sizeof(raw)), l->dir.path, msg);
	return err ? err : tally_file_sync(l->state_fd, l->dir.path, msg);
}

/* The file is empty if the first start was interrupted. */
static int load_state(struct layout *l, struct tally_errmsg *msg)
{
	uint8_t raw[STATE_LEN] = {STATE_FORMAT};
	int err;

	if (read(l->state_fd, raw, sizeof(raw)) < 0)
		return tally_fail_errno(msg, "read the state of", l->dir.path);
	if (raw[0] > STATE_FORMAT)
		return tally_fail(msg, TALLY_EVERSION,
		    "%s was written by a later release; upgrade tally",
		    l->dir.path);
	l->state = (struct layout_state){.owes_reload = raw[1],
	    .is_unproven = raw[2],
	    .revision = get_le64(raw + 3),
	    .resumed = get_le64(raw + 11),
	    .rejected = get_le64(raw + 19),
	    .commands = get_le64(raw + 27)};
	err = tally_file_load(&l->dir, ORIGIN, &l->origin, msg);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

int layout_save_origin(
    struct layout *l, struct tally_bytes origin, struct tally_errmsg *msg)
{
	int err;

	if (tally_bytes_eq(origin, tally_buf_bytes(&l->origin)))
		return 0;
	err = tally_file_store(
	    &l->dir, ORIGIN, origin, TALLY_FILE_SOLE_WRITER, msg);
	if (err)
		return err;
	tally_buf_reset(&l->origin);
	tally_buf_put(&l->origin, origin.p, origin.len);
	return l->origin.err;
}

/* --- Opening */

static int lock(struct layout *l, struct tally_errmsg *msg)
{
	for (int i = 0; flock(l->state_fd, LOCK_EX | LOCK_NB); i++) {
		if (errno != EWOULDBLOCK)
			return tally_fail_errno(msg, "lock", l->dir.path);
		if (i == LOCK_TRIES)
			return tally_fail(msg, TALLY_ELOCKED,
			    "another mirror is using %s", l->dir.path);
		(void)poll(NULL, 0, LOCK_PAUSE_MS);
	}
	return 0;
}

/* Root would leave copies that the directory's own mirror cannot replace. The
 * instance remains the same if only the mirror is restarted. */
static int identify(struct layout *l, struct tally_errmsg *msg)
{
	struct tally_buf id;
	struct stat st;

	if (fstat(l->state_fd, &st))
		return tally_fail_errno(msg, "examine", l->dir.path);
	if (st.st_uid != geteuid())
		return tally_fail(msg, TALLY_EPERM,
		    "%s is a mirror of user %u; run the command as that user",
		    l->dir.path, (unsigned)st.st_uid);
	tally_buf_init(&id, PATH_MAX);
	if (tally_file_load(NULL, "/proc/sys/kernel/random/boot_id", &id, NULL))
		tally_buf_reset(&id);
	tally_buf_le64(&id, st.st_dev);
	tally_buf_le64(&id, st.st_ino);
	l->instance = (uint32_t)tally_hash(tally_buf_bytes(&id));
	tally_buf_fini(&id);
	return 0;
}

static int open_directory(
    struct layout *l, const char *path, struct tally_errmsg *msg)
{
	const mode_t mask = umask(0);
	char real[PATH_MAX];
	int err = tally_dir_make(NULL, path, 0755, msg);

	(void)umask(mask);
	if (!err)
		err = tally_dir_open(NULL, path, &l->dir, msg);
	if (!err && !realpath(path, real))
		err = tally_fail_errno(msg, "resolve", path);
	if (!err)
		(void)snprintf(l->dir.path, sizeof(l->dir.path), "%s", real);
	return err;
}

int layout_open(struct layout *l, const char *path, struct tally_errmsg *msg)
{
	int err;

	*l = (struct layout){.dir.fd = -1, .state_fd = -1};
	tally_buf_init(&l->origin, PATH_MAX);
	if ((err = open_directory(l, path, msg)) ||
	    (!exists(l, STATE) &&
		(err = each_name(l, ".", check_name, NULL, msg))) ||
	    (err = tally_file_open(
		 &l->dir, STATE, O_RDWR | O_CREAT, &l->state_fd, msg)) ||
	    (err = identify(l, msg)) || (err = lock(l, msg)) ||
	    (err = load_state(l, msg)) || (err = sync_directory(l, msg)))
		return err;
	return layout_roll_back(l, msg);
}

void layout_close(struct layout *l)
{
	if (l->state_fd >= 0)
		(void)close(l->state_fd);
	tally_dir_close(&l->dir);
	tally_buf_fini(&l->origin);
	tree_fini(&l->tree);
}

int layout_inspect(struct layout *l, struct tally_errmsg *msg)
{
	struct stat own, named;
	struct tally_dir copy;
	int err;

	if (fstat(l->dir.fd, &own) || stat(l->dir.path, &named) ||
	    own.st_ino != named.st_ino || own.st_dev != named.st_dev ||
	    !exists(l, STATE))
		return tally_fail(msg, TALLY_ESTALE,
		    "%s has been removed or replaced", l->dir.path);
	l->current = read_copy(l, DATA);
	if ((err = each_name(l, ".", check_name, NULL, msg)))
		return err;
	if (!*l->current.name) {
		tree_fini(&l->tree);
	} else if (!(err = tally_dir_open(
			 &l->dir, l->current.name, &copy, msg))) {
		err = tree_scan(&copy, &l->tree, msg);
		tally_dir_close(&copy);
		err = err ? err : check_copy(l, msg);
	}
	return err ? err : repair_links(l, msg);
}

/* --- Copies */

static int prune_name(struct layout *l, const char *name, const void *arg,
    struct tally_errmsg *msg)
{
	const struct layout_copy *spared = arg;

	if ((is_copy(name, "") || is_copy(name, NAMES) ||
		strcmp(name, LAYOUT_STAGING) == 0) &&
	    strncmp(name, l->current.name, COPY_NAME_LEN) != 0 &&
	    !(spared && strncmp(name, spared->name, COPY_NAME_LEN) == 0))
		(void)tally_file_remove_tree(&l->dir, name, msg);
	return 0;
}

void layout_prune(struct layout *l, const struct layout_copy *spared)
{
	/* If the link could not be read, any copy may be the current one. */
	if (!*l->current.name && !faccessat(l->dir.fd, DATA, F_OK, 0))
		return;
	if (!exists(l, PREVIOUS))
		(void)each_name(l, ".", prune_name, spared, NULL);
}

int layout_seal(struct layout *l, const struct tree *tree, uint64_t version,
    struct layout_copy *out, struct tally_errmsg *msg)
{
	struct layout_copy copy;
	struct tally_buf names;
	char *file;
	int fd, err;

	(void)snprintf(copy.name, sizeof(copy.name),
	    ".." ROLLOUT_VERSION_FORMAT ".%08" PRIx32, version,
	    randombytes_random());
	file = tally_format("%s" NAMES, copy.name);
	tally_buf_init(&names, NAMES_MAX);
	for (size_t i = 0; i < tree->n; i++)
		tally_buf_put(
		    &names, tree->v[i].path, strlen(tree->v[i].path) + 1);
	err = tally_file_open(
	    &l->dir, file, O_WRONLY | O_CREAT | O_EXCL, &fd, msg);
	if (!err) {
		if (!(err = names.err) &&
		    !(err = tally_file_write_all(
			  fd, tally_buf_bytes(&names), l->dir.path, msg)))
			err = tally_file_sync(fd, l->dir.path, msg);
		(void)close(fd);
	}
	if (!err)
		err =
		    tally_file_rename(&l->dir, LAYOUT_STAGING, copy.name, msg);
	if (!err)
		*out = copy;
	tally_buf_fini(&names);
	free(file);
	return err;
}

/* New names get their links before the switch, so that no reader sees a version
 * without some of its files. */
int layout_switch(struct layout *l, const struct layout_copy *copy,
    bool is_trial, struct tally_errmsg *msg)
{
	int err;

	if ((err = tally_file_unlink(&l->dir, NEXT, msg)) ||
	    (err = make_link(l, copy->name, NEXT, msg)) ||
	    (is_trial &&
		(err = make_link(l, l->current.name, PREVIOUS, msg))) ||
	    (err = sync_directory(l, msg)) ||
	    (err = each_name(l, copy->name, add_link, NULL, msg)) ||
	    (err = tally_file_rename(&l->dir, NEXT, DATA, msg)))
		return err;
	l->current = *copy;
	err = repair_links(l, msg);
	return err ? err : sync_directory(l, msg);
}

int layout_commit(struct layout *l, struct tally_errmsg *msg)
{
	const int err = tally_file_unlink(&l->dir, PREVIOUS, msg);

	return err ? err : sync_directory(l, msg);
}

int layout_roll_back(struct layout *l, struct tally_errmsg *msg)
{
	const struct layout_copy good = read_copy(l, PREVIOUS);
	int err = 0;

	l->current = read_copy(l, DATA);
	if (*good.name) {
		/* None of these failures may prevent the switch. */
		l->state.owes_reload = true;
		(void)layout_save_state(l, NULL);
		(void)each_name(l, good.name, add_link, NULL, NULL);
		err = tally_file_rename(&l->dir, PREVIOUS, DATA, msg);
		l->current = err ? l->current : good;
	}
	if (err || (err = layout_commit(l, msg)))
		return err;
	if (!repair_links(l, msg))
		return 0;
	layout_prune(l, NULL); /* to free space for the links */
	err = repair_links(l, msg);
	return err == TALLY_EEXIST ? 0 : err; /* layout_inspect explains it */
}
