// SPDX-License-Identifier: Apache-2.0
/*
 * The private directory of a mirror. A switch changes many names in the target,
 * so it has an undo journal, like SQLite's rollback journal:
 *
 * 1. Whatever exists at the paths that will change is saved in undo/, and the
 *    link "current" is copied to "previous".
 * 2. The list of those paths is stored as "journal".
 * 3. The target is updated, and then "current".
 * 4. The journal is removed once the version is accepted. This is the commit.
 *
 * Each step is synced before the next. Only the journal's existence tells a
 * restarted mirror what to do, so UPDATING and ON TRIAL both end in a rollback:
 *
 *          step 1            step 2             step 3
 *   IDLE ---------> SAVED ---------> UPDATING ---------> ON TRIAL
 *    ^ ^                                |                  |   |
 *    | +---------- RESTORING <----------+------------------+   | step 4
 *    |                          an error, failure or crash     |
 *    +---------------------------------------------------------+
 *
 * Invariants:
 *
 * 1. Without a journal, no switch has left the target partly changed, and undo/
 *    and "previous" mean nothing. The journal is stored before the first change
 *    and removed after the last one is synced, so SAVED needs no recovery.
 * 2. With a journal, undo/ has whatever the plan found at its paths, because
 *    step 1 is complete, and layout_prune does nothing. A rollback thus gives
 *    each path what undo/ has for it, or removes it if undo/ has nothing.
 * 3. A rollback can be repeated after a crash. It links or copies from undo/
 *    instead of moving, and "previous" becomes "current" in one rename.
 * 4. A plan removes only names that are ours, and replaces another's differing
 *    file only with --adopt (target.c). Step 1 copies such a file to adopted/,
 *    and one that was changed locally to edited/, which outlast the commit.
 *    A rollback first saves in edited/ whatever was changed during the switch.
 *    A file that cannot be saved stays, and so does the journal.
 * 5. Only the holder of the lock switches, commits or rolls back. A dry run has
 *    no lock, and the journal that it sees may be that of a running mirror.
 */
#include <config.h>

#include "mirror/layout.h"

#include <ctype.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <poll.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/hash.h"
#include "base/mem.h"
#include "wire/record/rollout.h"

#define CURRENT "current"
#define NEXT "next"
#define PREVIOUS "previous"
#define JOURNAL "journal"
#define UNDO "undo"
#define STATE "state"
#define ORIGIN "origin"
#define TARGET "target"
#define NAMES ".names"
#define HEX_DIGITS "0123456789abcdef"

enum {
	STATE_FORMAT = 1,
	STATE_LEN = 36,
	COPY_NAME_LEN = 25,
	NAMES_MAX = 1 << 30,
	LOCK_TRIES = 40, /* a killed mirror's child may still have the lock */
	LOCK_PAUSE_MS = 50,
};

static bool exists(const struct layout *l, const char *name)
{
	struct stat st;

	return !fstatat(l->dir.fd, name, &st, AT_SYMLINK_NOFOLLOW) ||
	       errno != ENOENT;
}

static int sync_directory(struct layout *l, struct tally_errmsg *msg)
{
	return tally_file_sync(l->dir.fd, l->dir.path, msg);
}

/* --- Names */

/* Report whether name begins with that of a copy. */
static bool is_copy(const char *name)
{
	return strspn(name, HEX_DIGITS) == 16 && name[16] == '.' &&
	       strspn(name + 17, HEX_DIGITS) == 8;
}

uint64_t layout_version(const struct layout_copy *copy)
{
	return strtoull(copy->name, NULL, 16);
}

/* Return the existing copy that a link selects, if any. */
static struct layout_copy read_link(const struct layout *l, const char *link)
{
	struct layout_copy c = {{0}};

	if (readlinkat(l->dir.fd, link, c.name, COPY_NAME_LEN) < 0 ||
	    !is_copy(c.name) || !exists(l, c.name))
		*c.name = '\0';
	return c;
}

static void read_current(struct layout *l)
{
	l->current = read_link(l, CURRENT);
}

/* The link dangles if there is no copy. */
static int link_copy(struct layout *l, const struct layout_copy *copy,
    const char *name, struct tally_errmsg *msg)
{
	char *to = tally_format(
	    "%s/%s", *copy->name ? copy->name : "none", l->target.leaf);
	int err = tally_file_unlink(&l->dir, name, msg);

	if (!err && symlinkat(to, l->dir.fd, name))
		err = tally_fail_errno(msg, "create a link in", l->dir.path);
	free(to);
	return err;
}

static int store_paths(struct layout *l, const char *file,
    const struct tree *paths, struct tally_errmsg *msg)
{
	struct tally_buf list = tally_buf(NAMES_MAX);
	int err;

	for (size_t i = 0; i < paths->n; i++)
		tally_buf_put(
		    &list, paths->v[i].path, strlen(paths->v[i].path) + 1);
	err = list.err ? tally_fail(msg, list.err, "there are too many files")
		       : tally_file_store(&l->dir, file, tally_buf_bytes(&list),
			     TALLY_FILE_SOLE_WRITER, msg);
	tally_buf_fini(&list);
	return err;
}

static int load_paths(struct layout *l, const char *file, struct tree *out,
    struct tally_errmsg *msg)
{
	struct tally_buf list = tally_buf(NAMES_MAX);
	int err;

	err = tally_file_load(&l->dir, file, &list, msg);
	for (struct tally_bytes rest = tally_buf_bytes(&list); rest.len;)
		(void)tree_add(out, tally_bytes_cut(&rest, '\0'), 0);
	tree_sort(out);
	tally_buf_fini(&list);
	return err;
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
	raw[35] = l->target.is_created;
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
	l->target.is_created = raw[35];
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

/* Return the directory for all mirrors of this user, or NULL. */
static char *default_base(void)
{
	const char *base = getenv("TALLY_MIRROR_STATE");
	const char *xdg = getenv("XDG_STATE_HOME"), *home = getenv("HOME");
	const struct passwd *user;

	if (base && *base)
		return tally_strdup(base);
	if (geteuid() == 0)
		return tally_strdup("/var/lib/tally-mirror");
	if (xdg && *xdg == '/')
		return tally_format("%s/tally-mirror", xdg);
	if ((!home || *home != '/') && (user = getpwuid(geteuid()))) // NOLINT
		home = user->pw_dir;
	return home ? tally_format("%s/.local/state/tally-mirror", home) : NULL;
}

/* The default has a name such as etc-nginx-1a2b3c4d. */
static int choose_directory(const struct layout *l,
    const struct layout_opts *opts, struct tally_path *out,
    struct tally_errmsg *msg)
{
	const char *target = l->target.path.s;
	char *base, *name, *path;
	int err;

	if (opts->state_dir)
		return target_resolve(opts->state_dir, out, msg);
	if (!(base = default_base()))
		return tally_fail(
		    msg, TALLY_ENOTFOUND, "this user has no home directory");
	name = tally_format("%.128s", target + 1);
	for (char *c = name; *c; c++)
		*c = isalnum((unsigned char)*c) || *c == '.' ? *c : '-';
	path = tally_format("%s/%s-%08" PRIx32, base, name,
	    (uint32_t)tally_hash_add(
		tally_hash(tally_bytes_str(target)), opts->subject));
	err = target_resolve(path, out, msg);
	free(path);
	free(name);
	free(base);
	return err;
}

static int check_ownership(
    const struct tally_dir *dir, struct tally_errmsg *msg)
{
	struct stat st;

	if (fstat(dir->fd, &st) || st.st_uid != geteuid() ||
	    st.st_mode & (S_IWGRP | S_IWOTH))
		return tally_fail(msg, TALLY_EPERM,
		    "%s must belong to this user, and not be writable by others",
		    dir->path);
	return 0;
}

/* In a dry run, l->dir remains closed if it does not exist. */
static int open_directory(
    struct layout *l, const struct layout_opts *opts, struct tally_errmsg *msg)
{
	struct tally_path path;
	struct target self;
	bool is_empty;
	int err = choose_directory(l, opts, &path, msg);

	if (err)
		return err;
	/* A service may read everything in the target, but the default must
	 * also serve a mirror of the home directory. */
	if ((opts->state_dir && target_is_within(path.s, l->target.path.s)) ||
	    target_is_within(l->target.path.s, path.s))
		return tally_fail(msg, TALLY_EINVAL, "%s and %s overlap",
		    path.s, l->target.path.s);
	/* Only the last component is private, so that it can be opened up. */
	if (!(err = target_init(&self, path.s, msg)) && !l->is_dry_run)
		err = target_create(&self,
		    &(struct tree_entry){.kind = TALLY_KIND_DIR,
			.mode = 0700,
			.uid = geteuid(),
			.gid = getegid()},
		    msg);
	is_empty = !err && target_is_empty(&self);
	if (!err && !(l->is_dry_run && is_empty)) {
		err = tally_dir_open(&self.parent, self.leaf, &l->dir, msg);
		memcpy(l->dir.path, self.path.s, sizeof(l->dir.path));
	}
	target_fini(&self);
	if (err || l->dir.fd < 0)
		return err;
	err = check_ownership(&l->dir, msg);
	if (err)
		return err;
	if (!is_empty && !exists(l, STATE))
		return tally_fail(
		    msg, TALLY_ENOTEMPTY, "%s has other files", path.s);
	return 0;
}

static int lock(struct layout *l, struct tally_errmsg *msg)
{
	for (int i = 0; flock(l->state_fd, LOCK_EX | LOCK_NB); i++) {
		if (errno != EWOULDBLOCK)
			return tally_fail_errno(msg, "lock", l->dir.path);
		if (i == LOCK_TRIES)
			return tally_fail(msg, TALLY_ELOCKED,
			    "another mirror is using %s", l->target.path.s);
		(void)poll(NULL, 0, LOCK_PAUSE_MS);
	}
	return 0;
}

/* The lists of names apply only to the target for which they were made. */
static int check_target(struct layout *l, struct tally_errmsg *msg)
{
	const struct tally_bytes own = tally_bytes_str(l->target.path.s);
	struct tally_buf path = tally_buf(PATH_MAX);
	int err;

	err = tally_file_load(&l->dir, TARGET, &path, msg);
	if (err == TALLY_ENOTFOUND)
		err = l->is_dry_run ? 0
				    : tally_file_store(&l->dir, TARGET, own,
					  TALLY_FILE_SOLE_WRITER, msg);
	else if (!err && !tally_bytes_eq(tally_buf_bytes(&path), own))
		err = tally_fail(msg, TALLY_ENOTEMPTY,
		    "%s has the state of the mirror in %.*s; give each mirror its own --state-dir",
		    l->dir.path, (int)path.len, (const char *)path.p);
	tally_buf_fini(&path);
	return err;
}

/* The instance remains the same if only the mirror is restarted. */
static int identify(struct layout *l, struct tally_errmsg *msg)
{
	struct tally_buf id = tally_buf(PATH_MAX);
	struct stat st;

	if (fstat(l->state_fd, &st))
		return tally_fail_errno(msg, "examine", l->dir.path);
	if (tally_file_load(NULL, "/proc/sys/kernel/random/boot_id", &id, NULL))
		tally_buf_reset(&id);
	tally_buf_le64(&id, st.st_dev);
	tally_buf_le64(&id, st.st_ino);
	l->instance = (uint32_t)tally_hash(tally_buf_bytes(&id));
	tally_buf_fini(&id);
	return 0;
}

static int open_temporary(struct layout *l, struct tally_errmsg *msg)
{
	struct tally_path path;
	char name[32];
	int err = target_resolve(tally_tmpdir(), &path, msg);

	if (err)
		return err;
	memcpy(l->tmp.path, path.s, strlen(path.s) + 1);
	(void)snprintf(
	    name, sizeof(name), "tally-%08" PRIx32, randombytes_random());
	err = target_open_resolved(path.s, &l->tmp.fd, msg);
	if (!err)
		err = tally_dir_create(&l->tmp, name, msg);
	if (!err)
		err = tally_dir_open(&l->tmp, name, &l->work, msg);
	return err ? err : check_ownership(&l->work, msg);
}

static int open_work(struct layout *l, struct tally_errmsg *msg)
{
	if (l->is_dry_run)
		return open_temporary(l, msg);
	l->work = l->dir;
	return tally_file_open(
	    &l->dir, ".", O_RDONLY | O_DIRECTORY, &l->work.fd, msg);
}

static int open_state(struct layout *l, struct tally_errmsg *msg)
{
	const int flags = l->is_dry_run ? O_RDONLY : O_RDWR | O_CREAT;
	int err = tally_file_open(&l->dir, STATE, flags, &l->state_fd, msg);

	if (!err && !l->is_dry_run)
		err = lock(l, msg);
	if (!err)
		err = check_target(l, msg);
	if (!err)
		err = identify(l, msg);
	return err ? err : load_state(l, msg);
}

int layout_open(
    struct layout *l, const struct layout_opts *opts, struct tally_errmsg *msg)
{
	int err;

	*l = (struct layout){.dir.fd = -1,
	    .work.fd = -1,
	    .tmp.fd = -1,
	    .state_fd = -1,
	    .is_dry_run = opts->is_dry_run,
	    .on_saved = opts->on_saved,
	    .arg = opts->arg};
	tally_buf_init(&l->origin, PATH_MAX);
	err = target_init(&l->target, opts->target, msg);
	if (err)
		return err;
	l->target.claimant = l->dir.path;
	err = open_directory(l, opts, msg);
	if (err) {
		const struct tally_errmsg why = *msg;

		return tally_fail(
		    msg, err, "%s; choose another --state-dir", why.text);
	}
	err = open_work(l, msg);
	if (err || l->dir.fd < 0)
		return err;
	err = open_state(l, msg);
	if (err || l->is_dry_run)
		return err;
	/* A failure of either is retried and reported before each fetch. */
	if (layout_roll_back(l, NULL) || layout_inspect(l, NULL))
		return 0;
	/* A host that has lost all of its files is a new host. */
	if (l->owned.n && target_is_empty(&l->target)) {
		l->target.is_created = false;
		err = tally_file_unlink(&l->dir, CURRENT, msg);
	}
	read_current(l);
	return err;
}

void layout_close(struct layout *l)
{
	if (l->state_fd >= 0)
		(void)close(l->state_fd);
	if (l->is_dry_run && l->work.fd >= 0)
		(void)tally_file_remove_tree(
		    &l->tmp, strrchr(l->work.path, '/') + 1, NULL);
	tally_dir_close(&l->tmp);
	tally_dir_close(&l->work);
	tally_dir_close(&l->dir);
	target_fini(&l->target);
	tally_buf_fini(&l->origin);
	tree_fini(&l->tree);
	tree_fini(&l->owned);
}

static bool is_at_its_path(const struct tally_dir *dir)
{
	struct stat own, named;

	if (fstat(dir->fd, &own) || stat(dir->path, &named))
		return false;
	return own.st_ino == named.st_ino && own.st_dev == named.st_dev;
}

int layout_inspect(struct layout *l, struct tally_errmsg *msg)
{
	struct tally_dir copy;
	char *names;
	int err;

	if (l->dir.fd < 0)
		return 0;
	if (!is_at_its_path(&l->dir) || !exists(l, STATE))
		return tally_fail(msg, TALLY_ESTALE,
		    "%s has been removed or replaced", l->dir.path);
	read_current(l);
	tree_fini(&l->owned);
	if (!*l->current.name) {
		tree_fini(&l->tree);
		return 0;
	}
	names = tally_format("%s" NAMES, l->current.name);
	err = tally_dir_open(&l->dir, l->current.name, &copy, msg);
	if (!err)
		err = tree_scan(&copy, &l->tree, msg);
	if (!err)
		err = load_paths(l, names, &l->owned, msg);
	tally_dir_close(&copy);
	free(names);
	return err;
}

/* --- Copies */

/* A copy's list of names begins with the copy's name,
 * and is retained with it. */
static bool is_obsolete(
    const struct layout *l, const char *name, const struct layout_copy *spared)
{
	if (strncmp(name, l->current.name, COPY_NAME_LEN) == 0)
		return false;
	if (spared && strncmp(name, spared->name, COPY_NAME_LEN) == 0)
		return false;
	return is_copy(name) || strcmp(name, LAYOUT_STAGING) == 0 ||
	       strcmp(name, UNDO) == 0;
}

void layout_prune(struct layout *l, const struct layout_copy *spared)
{
	DIR *d;

	/* If the link could not be read, any copy may be the current one. */
	if (l->is_dry_run || exists(l, JOURNAL) ||
	    (!*l->current.name && !faccessat(l->dir.fd, CURRENT, F_OK, 0)))
		return;
	d = tree_open_listing(&l->dir, ".");
	if (!d)
		return;
	for (const struct dirent *e = readdir(d); e; e = readdir(d))
		if (is_obsolete(l, e->d_name, spared))
			(void)tally_file_remove_tree(&l->dir, e->d_name, NULL);
	(void)closedir(d);
}

/* Open a new, empty and private directory. */
static int make_afresh(const struct tally_dir *dir, const char *name,
    struct tally_dir *out, struct tally_errmsg *msg)
{
	int err;

	out->fd = -1;
	if ((err = tally_file_remove_tree(dir, name, msg)) ||
	    (err = tally_dir_create(dir, name, msg)) ||
	    (err = tally_dir_open(dir, name, out, msg)))
		return err;
	err = tally_file_drop_acls(out->fd, out->path, msg);
	if (err)
		tally_dir_close(out);
	return err;
}

int layout_stage(
    struct layout *l, struct tally_dir *out, struct tally_errmsg *msg)
{
	return make_afresh(&l->work, LAYOUT_STAGING, out, msg);
}

int layout_seal(struct layout *l, uint64_t version, struct layout_copy *out,
    struct tally_errmsg *msg)
{
	struct layout_copy copy;
	int err;

	(void)snprintf(copy.name, sizeof(copy.name),
	    ROLLOUT_VERSION_FORMAT ".%08" PRIx32, version,
	    randombytes_random());
	err = tally_file_rename(&l->work, LAYOUT_STAGING, copy.name, msg);
	if (!err)
		*out = copy;
	return err;
}

/* --- Switching */

/* Save what was last found at these paths in the directory name. */
static int save_paths(struct layout *l, const struct tree *paths,
    const char *name, bool may_link, struct tally_errmsg *msg)
{
	struct tally_dir dir = {.fd = -1};
	int err;

	if (!paths->n)
		return 0;
	err = tally_dir_make(&l->dir, name, 0700, msg);
	if (!err)
		err = tally_dir_open(&l->dir, name, &dir, msg);
	/* An earlier attempt at this version has put its originals back. Of
	 * repeated local changes, only the last is retained. */
	for (size_t i = 0; !err && i < paths->n; i++)
		err = tally_file_remove_tree(&dir, paths->v[i].path, msg);
	if (!err)
		err = target_save(&l->target, paths, &dir, may_link, msg);
	tally_dir_close(&dir);
	return err;
}

/* Save them in a directory for this version, which is never removed. */
static int save_replaced(struct layout *l, const struct layout_candidate *c,
    const char *saved_as, struct tally_errmsg *msg)
{
	char *name = tally_format(
	    "%s/" ROLLOUT_VERSION_FORMAT, saved_as, layout_version(&c->copy));
	const struct tree *changes = &c->plan.changes;
	struct tree paths = {0};
	int err;

	for (size_t i = 0; i < changes->n; i++)
		if (changes->v[i].saved_as &&
		    strcmp(changes->v[i].saved_as, saved_as) == 0)
			(void)tree_add(
			    &paths, tally_bytes_str(changes->v[i].path), 0);
	err = save_paths(l, &paths, name, false, msg);
	tree_fini(&paths);
	free(name);
	return err;
}

/* Steps 1 and 2. Everything that needs space in l->dir happens here. */
static int begin(struct layout *l, const struct layout_candidate *c,
    struct tally_errmsg *msg)
{
	char *names = tally_format("%s" NAMES, c->copy.name);
	struct tally_dir undo;
	int err = make_afresh(&l->dir, UNDO, &undo, msg);

	if (!err)
		err =
		    target_save(&l->target, &c->plan.changes, &undo, true, msg);
	if (!err)
		err = save_replaced(l, c, TARGET_ADOPTED, msg);
	if (!err)
		err = save_replaced(l, c, TARGET_EDITED, msg);
	if (!err)
		err = link_copy(l, &l->current, PREVIOUS, msg);
	if (!err)
		err = link_copy(l, &c->copy, NEXT, msg);
	if (!err)
		err = store_paths(l, names, &c->plan.owned, msg);
	if (!err)
		err = store_paths(l, JOURNAL, &c->plan.changes, msg);
	tally_dir_close(&undo);
	free(names);
	return err;
}

int layout_switch(struct layout *l, const struct layout_candidate *c,
    struct tally_errmsg *msg)
{
	int err;

	tally_assert(!l->is_dry_run); /* invariant 5 */
	/* Invariant 2: a rollback that has failed still needs undo/. */
	if (layout_is_switching(l))
		return tally_fail(msg, TALLY_EBUSY,
		    "the previous installation has not been rolled back");
	err = begin(l, c, msg);
	if (!err)
		err = target_update(&l->target, &c->plan.changes, &c->dir,
		    &c->tree, TARGET_INSTALL, msg);
	if (err)
		return err;
	/* The mode of l->dir alone decides which users can follow the link. */
	if (fchmod(c->dir.fd, 0711))
		return tally_fail_errno(msg, "set the mode of", c->dir.path);
	err = tally_file_rename(&l->dir, NEXT, CURRENT, msg);
	if (err)
		return err;
	l->current = c->copy;
	return sync_directory(l, msg);
}

int layout_commit(struct layout *l, struct tally_errmsg *msg)
{
	int err;

	tally_assert(!l->is_dry_run); /* invariant 5 */
	err = tally_file_unlink(&l->dir, JOURNAL, msg);
	if (!err)
		err = sync_directory(l, msg);
	if (err)
		return err;
	/* cron refuses a file that has another link. */
	(void)tally_file_remove_tree(&l->dir, UNDO, NULL);
	(void)tally_file_unlink(&l->dir, PREVIOUS, NULL);
	return 0;
}

/* Save and report one file that was edited during the switch to tried. */
static int save_edit(struct layout *l, const struct layout_copy *tried,
    const char *path, struct tally_errmsg *msg)
{
	char *dir = tally_format(
	    TARGET_EDITED "/%s", *tried->name ? tried->name : "none");
	char *original = tally_format("%s/%s", l->target.parent.path, path);
	char *name = tally_format("%s/%s", dir, path);
	char *saved = tally_format("%s/%s", l->dir.path, name);
	struct tree paths = {0};
	int err;

	(void)tree_add(&paths, tally_bytes_str(path), 0);
	err = save_paths(l, &paths, dir, true, msg);
	if (err) {
		/* A partial copy may have filled the disk. */
		(void)tally_file_unlink(&l->dir, name, NULL);
		tally_fail_prefix(msg,
		    "move %s elsewhere, because it was edited and cannot be saved",
		    original);
	} else {
		l->on_saved(
		    TARGET_EDITED, original, tally_bytes_str(saved), l->arg);
	}
	tree_fini(&paths);
	free(saved);
	free(name);
	free(original);
	free(dir);
	return err;
}

/* Fill out with the files at the journal's paths that the host has changed
 * since the switch to tried began. old describes undo/. */
static int find_edits(struct layout *l, const struct layout_copy *tried,
    const struct tree *paths, const struct tree *old, struct tree *out,
    struct tally_errmsg *msg)
{
	struct tally_dir copy = {.fd = -1};
	struct tree new = {0};
	int err;

	/* Without the copy, any difference from the old file is an edit. */
	if (!*tried->name ||
	    tally_dir_open(&l->dir, tried->name, &copy, NULL) ||
	    tree_examine(&copy, paths, &new, NULL))
		tree_fini(&new);
	err = target_find_edits(&l->target, paths, old, &new, out, msg);
	tally_dir_close(&copy);
	tree_fini(&new);
	return err;
}

/* Restore these paths from undo, which old describes. An edit that cannot be
 * saved is an error, but holds up no other path. */
static int restore_paths(struct layout *l, const struct tree *paths,
    const struct tally_dir *undo, const struct tree *old,
    struct tally_errmsg *msg)
{
	/* Step 3 ends by renaming the one link to the other. */
	const struct layout_copy tried =
	    read_link(l, exists(l, NEXT) ? NEXT : CURRENT);
	struct tree edits = {0}, ready = {0};
	int err = find_edits(l, &tried, paths, old, &edits, msg);
	int save_err = 0;

	for (size_t i = 0; !err && i < paths->n; i++) {
		const char *path = paths->v[i].path;
		struct tally_errmsg why;
		const int rc = tree_find(&edits, path)
				   ? save_edit(l, &tried, path, &why)
				   : 0;

		if (rc)
			save_err = tally_fail(msg, rc, "%s", why.text);
		else
			(void)tree_add(&ready, tally_bytes_str(path), 0);
	}
	if (save_err)
		err = target_update(
		    &l->target, &ready, undo, old, TARGET_RESTORE_PART, NULL);
	else if (!err)
		err = target_update(
		    &l->target, paths, undo, old, TARGET_RESTORE, msg);
	tree_fini(&ready);
	tree_fini(&edits);
	return save_err ? save_err : err;
}

static int restore_files(struct layout *l, struct tally_errmsg *msg)
{
	struct tree paths = {0}, saved = {0};
	struct tally_dir undo = {.fd = -1};
	int err = load_paths(l, JOURNAL, &paths, msg);

	if (!err)
		err = tally_dir_open(&l->dir, UNDO, &undo, msg);
	if (!err)
		err = tree_scan(&undo, &saved, msg);
	if (!err)
		err = restore_paths(l, &paths, &undo, &saved, msg);
	tally_dir_close(&undo);
	tree_fini(&paths);
	tree_fini(&saved);
	return err;
}

static int restore_link(struct layout *l, struct tally_errmsg *msg)
{
	int err;

	/* An interrupted rollback has already renamed it. */
	if (!exists(l, PREVIOUS))
		return 0;
	err = tally_file_rename(&l->dir, PREVIOUS, CURRENT, msg);
	return err ? err : sync_directory(l, msg);
}

int layout_roll_back(struct layout *l, struct tally_errmsg *msg)
{
	int err = 0;

	tally_assert(!l->is_dry_run); /* invariant 5 */
	if (exists(l, JOURNAL)) {
		/* A failure of this must not prevent the rest. */
		l->state.owes_reload = true;
		(void)layout_save_state(l, NULL);
		err = restore_files(l, msg);
		if (!err)
			err = restore_link(l, msg);
		if (err)
			tally_fail_prefix(msg, "cannot restore the old files");
	}
	read_current(l);
	return err ? err : layout_commit(l, msg);
}

bool layout_is_switching(const struct layout *l)
{
	return exists(l, JOURNAL);
}
