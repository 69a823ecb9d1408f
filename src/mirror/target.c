// SPDX-License-Identifier: Apache-2.0
/*
 * Changing a directory that also has other programs' files.
 *
 * A name is ours if we installed it; layout.c has the list. Each file also
 * carries a claim, an extended attribute that names the mirror's state, so that
 * other mirrors recognize it whatever their user, state or directory. A claim
 * ends when that state is removed, and does not apply to a copy of the file.
 *
 * An update first writes all new files under temporary names, so that a lack of
 * space shows before readers see any change. It then removes names, deepest
 * first, and finally renames the new files. A directory's mode is narrowed
 * before all of this, and widened after it.
 *
 * Other users may be able to exchange any name at any time, so owners, modes
 * and claims are set only through descriptors.
 */
#include <config.h>

#include "mirror/target.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "base/hash.h"
#include "base/libc.h"
#include "base/mem.h"
#include "wire/path.h"

/* cron and sudo skip a name with a dot, logrotate one that ends with a tilde,
 * wildcards one that begins with a dot, and Traefik one without its suffix. */
#define TEMP_FORMAT ".tally-%016" PRIx64 "~"

enum { CLAIM_HASH_LEN = 16, XATTR_BYTES = 65536, UNMANAGED_MANY = 100 };

/* Links, and tmpfs before Linux 6.6, allow only the second, which requires
 * root. */
static const char *const claim_names[] = {
    TALLY_FILE_MIRROR_CLAIM, TALLY_FILE_MIRROR_MARK};

/* --- Opening */

/* Get the absolute path of the directory fd, which was opened as path. */
static int read_name(
    int fd, const char *path, struct tally_path *out, struct tally_errmsg *msg)
{
	char link[32];
	struct stat st;
	ssize_t len;

	(void)snprintf(link, sizeof(link), "/proc/self/fd/%d", fd);
	len = readlink(link, out->s, sizeof(out->s) - 1);
	if (len < 0)
		return tally_fail(msg, TALLY_EIO,
		    "cannot resolve %s (%s); a mirror needs /proc", path,
		    strerror(errno));
	out->s[len] = '\0';
	if (fstat(fd, &st) || !st.st_nlink)
		return tally_fail(
		    msg, TALLY_ENOTFOUND, "%s has been removed", path);
	return 0;
}

int target_open_resolved(
    const char *path, int *out_fd, struct tally_errmsg *msg)
{
	struct tally_path actual;
	int err =
	    tally_file_open(NULL, path, O_PATH | O_DIRECTORY, out_fd, msg);

	if (err)
		return err;
	err = read_name(*out_fd, path, &actual, msg);
	if (!err && strcmp(path, actual.s) != 0)
		err = tally_fail(msg, TALLY_EPERM,
		    "%s now leads to %s; if that is intended, restart the mirror",
		    path, actual.s);
	if (err) {
		(void)close(*out_fd);
		*out_fd = -1;
	}
	return err;
}

int target_resolve(
    const char *path, struct tally_path *out, struct tally_errmsg *msg)
{
	const size_t len = strlen(path);
	struct tally_path above;
	char *parent, *name;
	int fd,
	    err = tally_file_open(NULL, path, O_PATH | O_DIRECTORY, &fd, msg);
	const char *dir = ".";

	if (!err) {
		err = read_name(fd, path, out, msg);
		(void)close(fd);
		return err;
	}
	if (!len || (err != TALLY_ENOTFOUND && err != TALLY_ENOTDIR))
		return err;
	parent = tally_strdup(path);
	for (size_t i = len; i > 1 && parent[i - 1] == '/'; i--)
		parent[i - 1] = '\0';
	name = strrchr(parent, '/');
	if (name) {
		*name++ = '\0';
		dir = *parent ? parent : "/";
	} else {
		name = parent;
	}
	if (strcmp(name, ".") != 0 && strcmp(name, "..") != 0 &&
	    !(err = target_resolve(dir, &above, msg)))
		err = tally_file_join(
		    above.s[1] ? above.s : "/.", name, out, msg);
	if (!err && !above.s[1])
		memmove(out->s, out->s + 2, strlen(out->s + 2) + 1);
	free(parent);
	return err;
}

bool target_is_within(const char *path, const char *dir)
{
	const size_t len = strlen(dir);

	return len && strncmp(path, dir, len) == 0 &&
	       (!path[len] || path[len] == '/');
}

int target_init(struct target *t, const char *path, struct tally_errmsg *msg)
{
	int err;

	*t = (struct target){.parent.fd = -1};
	if ((err = target_resolve(path, &t->path, msg)))
		return err;
	t->leaf = strrchr(t->path.s, '/') + 1;
	if (!*t->leaf)
		return tally_fail(msg, TALLY_EINVAL,
		    "cannot mirror to the root directory; use one mirror for each directory");
	/* The root directory has an empty path,
	 * so that names can be appended. */
	memcpy(t->parent.path, t->path.s, (size_t)(t->leaf - 1 - t->path.s));
	return target_open(t, msg);
}

void target_fini(struct target *t)
{
	tally_dir_close(&t->parent);
	tree_fini(&t->found);
}

int target_open(struct target *t, struct tally_errmsg *msg)
{
	int err;

	tally_dir_close(&t->parent);
	err = target_open_resolved(
	    *t->parent.path ? t->parent.path : "/", &t->parent.fd, msg);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

bool target_is_empty(const struct target *t)
{
	DIR *d = tree_open_listing(&t->parent, t->leaf);
	unsigned names = 0;

	if (!d)
		return errno == ENOENT;
	for (const struct dirent *e; !names && (e = readdir(d));)
		names += strcmp(e->d_name, ".") != 0 &&
			 strcmp(e->d_name, "..") != 0 &&
			 strcmp(e->d_name, "lost+found") != 0;
	(void)closedir(d);
	return !names;
}

/* --- Claims */

static char *full_path(const struct target *t, const char *path)
{
	return tally_format("%s/%s", t->parent.path, path);
}

static char *claim_of(const struct target *t, const char *path)
{
	char *full = full_path(t, path);
	char *claim = tally_format(
	    "%016" PRIx64 "%s", tally_hash(tally_bytes_str(full)), t->claimant);

	free(full);
	return claim;
}

/* Return the state of another mirror that claims path, or NULL. The caller
 * frees it. */
static char *other_claimant(const struct target *t, const char *path)
{
	const char *name;
	const int fd = tree_open_parent(&t->parent, path, &name);
	char *full = tally_format("/proc/self/fd/%d/%s", fd, name);
	char *own = claim_of(t, path);
	char claim[CLAIM_HASH_LEN + PATH_MAX] = {0};
	const char *other = claim + CLAIM_HASH_LEN;
	bool is_claimed;

	if (lgetxattr(full, claim_names[0], claim, sizeof(claim) - 1) < 0)
		(void)lgetxattr(full, claim_names[1], claim, sizeof(claim) - 1);
	is_claimed = strncmp(claim, own, CLAIM_HASH_LEN) == 0 &&
		     strcmp(claim, own) != 0 &&
		     (!access(other, F_OK) || errno == EACCES);
	if (fd >= 0)
		(void)close(fd);
	free(full);
	free(own);
	return is_claimed ? tally_strdup(other) : NULL;
}

/* Claim a new file or link. Not every file system can record that. Returns 0 or
 * an errno value. */
static int set_claim(int fd, const char *claim)
{
	char *path = tally_format("/proc/self/fd/%d", fd);
	int error =
	    setxattr(path, claim_names[0], claim, strlen(claim), 0) ? errno : 0;

	if (error && !setxattr(path, claim_names[1], claim, strlen(claim), 0))
		error = 0;
	free(path);
	return error;
}

/* --- Owners and readers */

static int stat_parent(const struct target *t, const char *path,
    struct stat *out, struct tally_errmsg *msg)
{
	const char *name;
	const int fd = tree_open_parent(&t->parent, path, &name);
	int err = 0;

	if (fd < 0 || fstat(fd, out))
		err = tally_fail_errno(msg, "examine the directory of", path);
	if (fd >= 0)
		(void)close(fd);
	return err;
}

/* Nothing that a mirror creates has an ACL. A replacement would thus lock users
 * out, and a saved copy would give the ACL's mask to the group (acl(5)). */
static int check_no_acl(
    const struct tally_dir *dir, const char *path, struct tally_errmsg *msg)
{
	char *full = tally_format("/proc/self/fd/%d/%s", dir->fd, path);
	const int has_acl = tally_file_has_acl(full);
	int err = 0;

	if (has_acl < 0)
		err = tally_fail_errno(msg, "read the ACL of", path);
	else if (has_acl)
		err = tally_fail(msg, TALLY_EEXIST,
		    "%s/%s has an ACL, which a mirror cannot retain; "
		    "run `setfacl -b` on it (-Rb for a tree), add none in --reload, and admit a service with --owner",
		    dir->path, path);
	free(full);
	return err;
}

static bool can_give_to(uint32_t uid, uint32_t gid)
{
	if (geteuid() == 0)
		return true;
	return uid == geteuid() && (gid == getegid() || group_member(gid));
}

/* Give e the owner of the file that was found at its path, if there is one. */
static int take_found_owner(const struct target *t, struct tree_entry *e,
    bool is_ours, struct tally_errmsg *msg)
{
	const struct tree_entry *found = tree_find(&t->found, e->path);
	struct stat dir = {0};
	bool is_shared, may_be_planted;
	int err;

	if (!found || found->kind != e->kind)
		return 0;
	if (found->uid == e->uid && found->gid == e->gid)
		return 0;
	err = stat_parent(t, e->path, &dir, msg);
	if (err)
		return err;
	is_shared = dir.st_mode & (S_IWGRP | S_IWOTH);
	/* A user must not acquire our file by putting another in its place. */
	if (is_ours && (is_shared || dir.st_uid != geteuid()))
		return 0;
	may_be_planted =
	    is_shared && found->uid != geteuid() && found->uid != dir.st_uid;
	/* Even a public file would pass this owner on to a later secret. */
	if (may_be_planted)
		return tally_fail(msg, TALLY_EPERM,
		    "%s/%s belongs to user %u in a directory that several users can write; "
		    "choose its owner with --owner",
		    t->parent.path, e->path, found->uid);
	if (!can_give_to(found->uid, found->gid))
		return tally_fail(msg, TALLY_EPERM,
		    "only root can retain the owner %u:%u of %s/%s; "
		    "run the mirror as root, or move the file elsewhere",
		    found->uid, found->gid, t->parent.path, e->path);
	e->uid = found->uid;
	e->gid = found->gid;
	return 0;
}

int target_retain_owners(struct target *t, struct tree *wanted,
    const struct tree *old, bool may_adopt, struct tally_errmsg *msg)
{
	int err = target_open(t, msg);

	if (!err)
		err = tree_examine(&t->parent, wanted, &t->found, msg);
	for (size_t i = 0; !err && i < wanted->n; i++) {
		struct tree_entry *e = &wanted->v[i];
		const struct tree_entry *installed = tree_find(old, e->path);

		if (e->kind == TALLY_KIND_DIR)
			continue;
		if (installed && installed->kind == e->kind) {
			e->uid = installed->uid;
			e->gid = installed->gid;
		}
		if (installed || may_adopt)
			err = take_found_owner(t, e, installed != NULL, msg);
	}
	return err;
}

/* Return the most private directory above the file e, if that admits fewer
 * users than e's own mode. Otherwise e needs no protection; return NULL. */
static const struct tree_entry *find_protector(
    const struct tree *wanted, const struct tree_entry *e)
{
	const struct tree_entry *best = e;

	if (!e || e->kind != TALLY_KIND_FILE)
		return NULL;
	for (const struct tree_entry *dir = tree_parent(wanted, e->path); dir;
	     dir = tree_parent(wanted, dir->path))
		if (tree_readers(dir->kind, dir->mode) <
		    tree_readers(best->kind, best->mode))
			best = dir;
	return best == e ? NULL : best;
}

/* Report whether a local directory with this owner and mode can take the place
 * of protector. */
static bool protects(
    uint32_t uid, uint32_t mode, const struct tree_entry *protector)
{
	/* The owner can enter it whatever its mode. */
	if (uid != 0 && uid != protector->uid)
		return false;
	return tree_readers(TALLY_KIND_DIR, mode) <=
	       tree_readers(TALLY_KIND_DIR, protector->mode);
}

/* Report whether dir_fd, the directory of path, or one above it in the target
 * can take the place of protector. */
static bool is_protected(
    int dir_fd, const char *path, const struct tree_entry *protector)
{
	int fd = fcntl(dir_fd, F_DUPFD_CLOEXEC, 0);
	bool is_found = false;

	for (const char *slash = strchr(path, '/');
	     slash && fd >= 0 && !is_found; slash = strchr(slash + 1, '/')) {
		const int above = openat(fd, "..", O_PATH | O_CLOEXEC);
		struct stat st;

		is_found = !fstat(fd, &st) &&
			   protects(st.st_uid, st.st_mode, protector);
		(void)close(fd);
		fd = above;
	}
	if (fd >= 0)
		(void)close(fd);
	return is_found;
}

/* --- Unmanaged files */

static void list_directory(const struct target *t, const char *dir,
    const struct tree *wanted, const struct tree *owned, struct tree *out)
{
	DIR *listing = tree_open_listing(&t->parent, dir);

	if (!listing)
		return;
	for (const struct dirent *e = readdir(listing); e;
	     e = readdir(listing)) {
		char *path, *full;

		if (strcmp(e->d_name, ".") == 0 || strcmp(e->d_name, "..") == 0)
			continue;
		path = tally_format("%s/%s", dir, e->d_name);
		full = full_path(t, path);
		if (!tree_find(wanted, path) && !tree_find(owned, path) &&
		    !target_is_within(full, t->claimant))
			(void)tree_add(out, tally_bytes_str(path), 0);
		free(full);
		free(path);
	}
	(void)closedir(listing);
}

void target_list_unmanaged(const struct target *t, const struct tree *wanted,
    const struct tree *owned, struct tree *out)
{
	for (size_t i = 0; i < wanted->n; i++)
		if (wanted->v[i].kind == TALLY_KIND_DIR)
			list_directory(
			    t, wanted->v[i].path, wanted, owned, out);
	/* The target may be as large as a home directory. */
	for (size_t i = 0; i < out->n && out->n < UNMANAGED_MANY; i++)
		list_directory(t, out->v[i].path, wanted, owned, out);
	tree_sort(out);
}

/* --- Planning */

struct planner {
	struct target *t;
	const struct tree *old, *owned;
	bool may_adopt;
	struct target_plan *plan;
	int err; /* the first refusal */
	struct tally_errmsg *msg;
};

static void refuse(struct planner *p, const char *path, const char *why)
{
	if (!p->err)
		p->err = tally_fail(p->msg, TALLY_EEXIST, "%s/%s %s",
		    p->t->parent.path, path, why);
}

/* Report whether a local file has other contents than were installed. */
static bool is_edited(
    const struct tree_entry *found, const struct tree_entry *old)
{
	return found->kind == TALLY_KIND_FILE && old->kind != TALLY_KIND_DIR &&
	       memcmp(found->digest, old->digest, BLOB_HASH_LEN) != 0;
}

static void add_change(
    struct planner *p, const struct tree_entry *e, enum tree_change change)
{
	const struct tree_entry *found = tree_find(&p->t->found, e->path);
	const struct tree_entry *old = tree_find(p->old, e->path);
	struct tree_entry *added =
	    tree_add(&p->plan->changes, tally_bytes_str(e->path), e->kind);

	/* Invariant 4 of layout.c. A refused plan is never carried out. */
	tally_assert(change != TREE_ADD || !found);
	tally_assert(change != TREE_ADOPT || p->may_adopt || p->err);
	tally_assert(change != TREE_REMOVE || tree_find(p->owned, e->path));
	if (found && !p->err)
		p->err = check_no_acl(&p->t->parent, e->path, p->msg);
	added->change = change;
	if (change == TREE_ADOPT)
		added->saved_as = TARGET_ADOPTED;
	else if (found && old && is_edited(found, old))
		added->saved_as = TARGET_EDITED;
}

/* A directory can give way to a file only if everything in it is ours. */
static void check_contents(struct planner *p, const char *path)
{
	struct tree inside = {0};
	struct tally_dir dir;

	if (tally_dir_open(&p->t->parent, path, &dir, NULL) ||
	    tree_scan(&dir, &inside, NULL))
		refuse(p, path, "is in the way and cannot be read; move it");
	for (size_t i = 0; i < inside.n; i++) {
		char *name = tally_format("%s/%s", path, inside.v[i].path);

		if (!tree_find(p->owned, name))
			refuse(p, name,
			    "was not installed by this mirror, and its directory is to become a file; move it elsewhere");
		free(name);
	}
	tree_fini(&inside);
	tally_dir_close(&dir);
}

/* Plan for a name at which something other than a wanted directory exists. */
static void plan_replacement(struct planner *p, const struct tree_entry *wanted,
    const struct tree_entry *found)
{
	const bool is_ours = tree_find(p->owned, found->path);
	const bool is_same = tree_is_same(wanted, found);
	char *other = other_claimant(p->t, found->path);

	if (other) {
		char *why = tally_format(
		    "belongs to another mirror; to retire that one, stop it and remove %s",
		    other);

		refuse(p, found->path, why);
		free(why);
		free(other);
	}
	if (found->kind == TALLY_KIND_DIR)
		check_contents(p, found->path);
	else if (found->kind > TALLY_KIND_SYMLINK)
		refuse(p, found->path, "is a special file; move it elsewhere");
	if (!is_ours && !is_same && !p->may_adopt)
		refuse(p, found->path,
		    "was not installed by this mirror, and differs; to save and replace it, add --adopt");
	if (!is_same)
		add_change(p, wanted, is_ours ? TREE_CHANGE : TREE_ADOPT);
	else if (!is_ours)
		add_change(p, wanted, TREE_CLAIM);
}

static void plan_wanted(struct planner *p, const struct tree_entry *wanted)
{
	const struct tree_entry *found = tree_find(&p->t->found, wanted->path);
	const struct tree_entry *old = tree_find(p->old, wanted->path);
	const bool is_top = !strchr(wanted->path, '/');
	const bool is_dir = wanted->kind == TALLY_KIND_DIR;
	char *full = full_path(p->t, wanted->path);

	if (target_is_within(full, p->t->claimant))
		refuse(p, wanted->path,
		    "is this mirror's state; remove it from the prefix");
	free(full);
	if (is_top && found && is_dir != (found->kind == TALLY_KIND_DIR))
		refuse(p, wanted->path,
		    is_dir
			? "is not a directory, but the prefix is one"
			: "is a directory; a single key needs the name of a file");
	if (!found)
		add_change(p, wanted, TREE_ADD);
	else if (!is_dir || found->kind != TALLY_KIND_DIR)
		plan_replacement(p, wanted, found);
	else if (is_top ? !p->t->is_created
			: !tree_find(p->owned, wanted->path))
		return;
	/* Even our own directories follow only a change in the store. */
	else if (old && !tree_is_same(old, wanted) &&
		 !tree_is_same(found, wanted))
		add_change(p, wanted, TREE_CHANGE);
	if (!is_top || !is_dir)
		(void)tree_add(&p->plan->owned, tally_bytes_str(wanted->path),
		    wanted->kind);
}

/* A name that has become something else is no longer ours. */
static void plan_removal(struct planner *p, const char *path)
{
	const struct tree_entry *found = tree_find(&p->t->found, path);
	const struct tree_entry *old = tree_find(p->old, path);
	char *other = other_claimant(p->t, path);

	if (found && !other && (!old || old->kind == found->kind))
		add_change(p, found, TREE_REMOVE);
	free(other);
}

/* A directory of the host retains its mode, and so may expose the file e. To
 * narrow either of them could lock a service out, so the operator decides. */
static void check_readers(
    struct planner *p, const struct tree *wanted, const struct tree_entry *e)
{
	const struct tree_entry *protector = find_protector(wanted, e);
	const struct tree_entry *found;
	const char *remedy;
	char *why;

	if (!protector || p->err)
		return;
	for (const struct tree_entry *dir = tree_parent(wanted, e->path); dir;
	     dir = tree_parent(wanted, dir->path)) {
		const struct tree_entry *result =
		    tree_find(&p->plan->changes, dir->path)
			? dir
			: tree_find(&p->t->found, dir->path);

		if (protects(result->uid, result->mode, protector))
			return;
	}
	found = tree_find(&p->t->found, protector->path);
	if (!protects(found->uid, 0700, protector))
		remedy = "name the local one's owner with --owner";
	else if (protects(found->uid, 0750, protector))
		remedy = "run `chmod 750` on the local one";
	else
		remedy = "run `chmod 700` on the local one";
	why = tally_format(
	    "would expose \"%s\", which is below a private directory in the store; "
	    "%s, or open the one in the store (and its source) with `tally chmod`: "
	    "750 for a group, or 755 if nothing is secret",
	    e->path + strlen(protector->path) + 1, remedy);
	refuse(p, protector->path, why);
	free(why);
}

int target_plan(struct target *t, const struct tree *wanted,
    const struct tree *old, const struct tree *owned, bool may_adopt,
    struct target_plan *out, struct tally_errmsg *msg)
{
	struct planner p = {t, old, owned, may_adopt, out, 0, msg};
	struct tree paths = {0};
	int err = target_open(t, msg);

	*out = (struct target_plan){0};
	for (size_t i = 0; i < wanted->n; i++)
		(void)tree_add(&paths, tally_bytes_str(wanted->v[i].path), 0);
	for (size_t i = 0; i < owned->n; i++)
		if (!tree_find(wanted, owned->v[i].path))
			(void)tree_add(
			    &paths, tally_bytes_str(owned->v[i].path), 0);
	if (!err)
		err = tree_examine(&t->parent, &paths, &t->found, msg);
	for (size_t i = 0; !err && i < paths.n; i++)
		if (i < wanted->n)
			plan_wanted(&p, &wanted->v[i]);
		else
			plan_removal(&p, paths.v[i].path);
	tree_sort(&out->changes);
	for (size_t i = 0; !err && i < wanted->n; i++)
		check_readers(&p, wanted, &wanted->v[i]);
	tree_fini(&paths);
	return err ? err : p.err;
}

void target_plan_fini(struct target_plan *p)
{
	tree_fini(&p->changes);
	tree_fini(&p->owned);
}

/* --- Creating entries */

/* Where an entry is created. */
struct place {
	int dir_fd;
	const char *name;
	const char *path;  /* for messages */
	const char *claim; /* NULL: retain the times and attributes instead */
	int *claim_errno;  /* set if a file cannot be claimed */
	bool may_link;
	bool is_synced;
	const struct tree_entry *found; /* what the plan saw there, or NULL */
};

static int fail_replaced(const struct place *p, struct tally_errmsg *msg)
{
	return tally_fail(msg, TALLY_EPERM,
	    "another process has replaced %s or its directory; try again",
	    p->path);
}

/* Copy the times, and what can be copied of attributes such as security labels.
 * File systems differ in what they store, and any writer of a file can add
 * attributes, so a failure must not hold up an update or its rollback. */
static void copy_attributes(int from, int to)
{
	char *names = tally_alloc(XATTR_BYTES);
	char *value = tally_alloc(XATTR_BYTES);
	const ssize_t len = flistxattr(from, names, XATTR_BYTES);
	struct stat st;

	for (ssize_t i = 0; i < len; i += (ssize_t)strlen(names + i) + 1) {
		const ssize_t n =
		    fgetxattr(from, names + i, value, XATTR_BYTES);

		if (n >= 0)
			(void)fsetxattr(to, names + i, value, (size_t)n, 0);
	}
	if (!fstat(from, &st))
		(void)futimens(to, (struct timespec[]){st.st_atim, st.st_mtim});
	free(value);
	free(names);
}

/* The file is private until it is complete. */
static int copy_file(const struct tally_dir *source, const struct tree_entry *e,
    const struct place *p, struct tally_errmsg *msg)
{
	uint8_t digest[BLOB_HASH_LEN];
	int from, to = -1, error;
	int err = tally_file_open(source, e->path, O_RDONLY, &from, msg);

	if (!err && (to = openat(p->dir_fd, p->name,
			 O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600)) < 0)
		err = tally_fail_errno(msg, "create", p->path);
	if (!err && !(err = tree_read_file(from, to, p->path, digest, msg)) &&
	    memcmp(digest, e->digest, BLOB_HASH_LEN) != 0)
		err = tally_fail(msg, TALLY_ECORRUPT,
		    "%s/%s has changed unexpectedly", source->path, e->path);
	if (!err)
		err = tally_file_drop_acls(to, p->path, msg);
	if (!err && !p->claim)
		err = check_no_acl(source, e->path, msg);
	if (!err && !p->claim)
		copy_attributes(from, to);
	else if (!err && (error = set_claim(to, p->claim)))
		*p->claim_errno = error;
	if (!err)
		err = tree_set_attributes(to, e, p->path, msg);
	if (!err && p->is_synced)
		err = tally_file_sync(to, p->path, msg);
	if (from >= 0)
		(void)close(from);
	if (to >= 0 && close(to) && !err)
		err = tally_fail_errno(msg, "write", p->path);
	return err;
}

/* Report whether fd can be the directory that was planned for or just made. */
static bool is_expected(
    int fd, const struct tree_entry *e, const struct place *p)
{
	struct stat st;

	if (fstat(fd, &st))
		return false;
	if (st.st_uid == e->uid)
		return true;
	if (p->found && p->found->kind == TALLY_KIND_DIR)
		return st.st_uid == p->found->uid;
	return st.st_uid == geteuid();
}

static int copy_directory_attributes(const struct tally_dir *source,
    const struct tree_entry *e, const struct place *p, int to,
    struct tally_errmsg *msg)
{
	DIR *from = tree_open_listing(source, e->path);
	int err;

	if (!from)
		return tally_fail_errno(msg, "open the original of", p->path);
	err = check_no_acl(source, e->path, msg);
	if (!err)
		copy_attributes(dirfd(from), to);
	(void)closedir(from);
	return err;
}

/* source has the original of a saved or restored directory, or is NULL. */
static int make_directory(const struct tally_dir *source,
    const struct tree_entry *e, const struct place *p, struct tally_errmsg *msg)
{
	int fd, err = 0;

	if ((mkdirat(p->dir_fd, p->name, 0700) && errno != EEXIST) ||
	    (fd = openat(p->dir_fd, p->name,
		 O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)) < 0)
		return tally_fail_errno(msg, "create", p->path);
	if (!is_expected(fd, e, p))
		err = fail_replaced(p, msg);
	else if (source && !p->claim)
		err = copy_directory_attributes(source, e, p, fd, msg);
	if (!err)
		err = tally_file_drop_acls(fd, p->path, msg);
	if (!err)
		err = tree_set_attributes(fd, e, p->path, msg);
	if (!err && p->is_synced)
		err = tally_file_sync(fd, p->path, msg);
	(void)close(fd);
	return err;
}

/* A link that is saved or restored must not come to look like root's own. */
static int copy_marks(const struct tally_dir *source,
    const struct tree_entry *e, int to_fd, struct tally_errmsg *msg)
{
	static const char *const marks[] = {
	    TALLY_FILE_MIRROR_MARK, TALLY_FILE_STORE_MARK};
	char *from = tally_format("/proc/self/fd/%d/%s", source->fd, e->path);
	char *to = tally_format("/proc/self/fd/%d", to_fd);
	char value[CLAIM_HASH_LEN + PATH_MAX];
	int err = 0;

	for (size_t i = 0; !err && i < sizeof(marks) / sizeof(*marks); i++) {
		const ssize_t len =
		    lgetxattr(from, marks[i], value, sizeof(value));

		if (len < 0)
			continue;
		/* Without extended attributes, no link there has a mark. */
		if (setxattr(to, marks[i], value, (size_t)len, 0) &&
		    errno != ENOTSUP)
			err = tally_fail_errno(msg, "mark the link", e->path);
	}
	free(from);
	free(to);
	return err;
}

static int make_link(const struct tally_dir *source, const struct tree_entry *e,
    const struct place *p, struct tally_errmsg *msg)
{
	struct stat st;
	int fd, err = 0;

	if (symlinkat(e->target, p->dir_fd, p->name))
		return tally_fail_errno(msg, "create", p->path);
	fd = openat(p->dir_fd, p->name, O_PATH | O_NOFOLLOW | O_CLOEXEC);
	if (fd < 0)
		return tally_fail_errno(msg, "open", p->path);
	/* By now the name could be a hard link to any file. */
	if (fstat(fd, &st) || !S_ISLNK(st.st_mode) || st.st_nlink != 1 ||
	    st.st_uid != geteuid())
		err = fail_replaced(p, msg);
	else if (fchownat(fd, "", e->uid, e->gid, AT_EMPTY_PATH))
		err = tally_fail_errno(msg, "set the owner of", p->path);
	else if (p->claim)
		(void)set_claim(fd, p->claim);
	else
		err = copy_marks(source, e, fd, msg);
	(void)close(fd);
	return err;
}

/* Create the entry e of source at p. Only a directory may exist already. */
static int create(const struct tally_dir *source, const struct tree_entry *e,
    const struct place *p, struct tally_errmsg *msg)
{
	if (e->kind == TALLY_KIND_DIR)
		return make_directory(source, e, p, msg);
	if (p->may_link) {
		const char *name;
		const int fd = tree_open_parent(source, e->path, &name);
		const bool is_linked = !linkat(fd, name, p->dir_fd, p->name, 0);

		if (fd >= 0)
			(void)close(fd);
		if (is_linked)
			return 0;
	}
	if (e->kind == TALLY_KIND_FILE)
		return copy_file(source, e, p, msg);
	if (e->kind != TALLY_KIND_SYMLINK)
		return tally_fail(msg, TALLY_EINVAL,
		    "%s/%s is a special file; remove it", source->path,
		    e->path);
	return make_link(source, e, p, msg);
}

/* Create e at its own path in another directory, with private parents. */
static int copy_to(const struct tally_dir *source, const struct tree_entry *e,
    const struct tally_dir *to, struct place p, struct tally_errmsg *msg)
{
	char *parent =
	    tally_memdup(e->path, tally_path_parent(tally_bytes_str(e->path)));
	char *path = tally_format("%s/%s", to->path, e->path);
	int err = *parent ? tally_dir_make(to, parent, 0700, msg) : 0;

	p.path = path;
	if (!err && (p.dir_fd = tree_open_parent(to, e->path, &p.name)) < 0) {
		err = tally_fail_errno(msg, "create", path);
	} else if (!err) {
		err = create(source, e, &p, msg);
		(void)close(p.dir_fd);
	}
	free(parent);
	free(path);
	return err;
}

int target_copy(const struct tally_dir *source, const struct tree_entry *e,
    const struct tally_dir *to, struct tally_errmsg *msg)
{
	return copy_to(source, e, to, (struct place){0}, msg);
}

int target_create(
    struct target *t, const struct tree_entry *top, struct tally_errmsg *msg)
{
	const mode_t mask = umask(0);
	int err = t->parent.fd < 0
		      ? tally_dir_make(NULL, t->parent.path, 0755, msg)
		      : 0;

	(void)umask(mask);
	if (err || (err = target_open(t, msg)) || top->kind != TALLY_KIND_DIR ||
	    !faccessat(t->parent.fd, t->leaf, F_OK, AT_SYMLINK_NOFOLLOW))
		return err;
	err = tally_dir_make(&t->parent, t->leaf, 0700, msg);
	t->is_created = !err;
	return err ? err
		   : make_directory(NULL, top,
			 &(struct place){t->parent.fd, t->leaf, t->path.s,
			     .is_synced = true},
			 msg);
}

int target_save(const struct target *t, const struct tree *paths,
    const struct tally_dir *to, bool may_link, struct tally_errmsg *msg)
{
	const struct place p = {
	    .may_link = may_link, .is_synced = !tree_is_large(paths)};
	int err = 0;

	for (size_t i = 0; !err && i < paths->n; i++) {
		const struct tree_entry *e =
		    tree_find(&t->found, paths->v[i].path);

		if (e)
			err = copy_to(&t->parent, e, to, p, msg);
	}
	return err ? err : tree_sync_parents(to, paths, msg);
}

static bool has_contents(const struct tree *t, const struct tree_entry *file)
{
	const struct tree_entry *e = tree_find(t, file->path);

	return e && e->kind == TALLY_KIND_FILE && !is_edited(file, e);
}

int target_find_edits(struct target *t, const struct tree *paths,
    const struct tree *old, const struct tree *new, struct tree *out,
    struct tally_errmsg *msg)
{
	int err = target_open(t, msg);

	if (!err)
		err = tree_examine(&t->parent, paths, &t->found, msg);
	for (size_t i = 0; !err && i < t->found.n; i++) {
		const struct tree_entry *e = &t->found.v[i];
		char *other;

		if (e->kind != TALLY_KIND_FILE || has_contents(old, e) ||
		    has_contents(new, e))
			continue;
		/* A restoration leaves the files of another mirror alone. */
		other = other_claimant(t, e->path);
		if (!other)
			(void)tree_add(out, tally_bytes_str(e->path), e->kind);
		free(other);
	}
	return err;
}

/* --- Updating */

/* One name during one pass of an update. */
struct step {
	const struct tally_dir *source;
	bool is_restoring;
	const struct tree_entry *wanted, *found; /* NULL if absent */
	const struct tree_entry *protector;      /* of wanted, or NULL */
	struct place place;
	const char *temp;
};

static bool is_dir(const struct tree_entry *e)
{
	return e && e->kind == TALLY_KIND_DIR;
}

static bool needs_rename(const struct step *s)
{
	if (!s->wanted || is_dir(s->wanted))
		return false;
	/* A restoration leaves alone what the interrupted update did
	 * not reach. */
	if (s->is_restoring && s->found)
		return !tree_is_same(s->wanted, s->found);
	return true;
}

static int remove_temporary(const struct step *s, struct tally_errmsg *msg)
{
	(void)msg;
	(void)unlinkat(s->place.dir_fd, s->temp, 0);
	return 0;
}

static int write_entry(const struct step *s, struct tally_errmsg *msg)
{
	struct place p = s->place;
	int err;

	if (is_dir(s->wanted)) {
		struct tree_entry narrow = *s->wanted;

		/* The old files may still depend on the old mode. */
		if (is_dir(s->found))
			narrow.mode &= s->found->mode | ~077U;
		if (s->found && !is_dir(s->found) &&
		    unlinkat(p.dir_fd, p.name, 0))
			return tally_fail_errno(msg, "remove", p.path);
		return make_directory(s->source, &narrow, &p, msg);
	}
	/* These need not be the directories that the plan has examined. */
	if (s->protector &&
	    !is_protected(p.dir_fd, s->wanted->path, s->protector))
		return fail_replaced(&p, msg);
	p.name = s->temp;
	err = needs_rename(s) ? create(s->source, s->wanted, &p, msg) : 0;
	if (err)
		(void)remove_temporary(s, msg);
	return err;
}

/* A directory that has other files remains. */
static int remove_entry(const struct step *s, struct tally_errmsg *msg)
{
	if (!s->found || is_dir(s->wanted) || (s->wanted && !is_dir(s->found)))
		return 0;
	if (!unlinkat(s->place.dir_fd, s->place.name,
		is_dir(s->found) ? AT_REMOVEDIR : 0) ||
	    errno == ENOENT || (errno == ENOTEMPTY && !s->wanted))
		return 0;
	return tally_fail_errno(msg, "remove", s->place.path);
}

static int rename_entry(const struct step *s, struct tally_errmsg *msg)
{
	const struct place *p = &s->place;

	/* Another mirror may have installed a new name meanwhile. NFS has no
	 * RENAME_NOREPLACE. */
	if (!needs_rename(s) ||
	    !renameat2(p->dir_fd, s->temp, p->dir_fd, p->name,
		s->found ? 0 : RENAME_NOREPLACE) ||
	    (errno == EINVAL &&
		!renameat(p->dir_fd, s->temp, p->dir_fd, p->name)))
		return 0;
	return tally_fail_errno(msg, "replace", p->path);
}

static int widen_directory(const struct step *s, struct tally_errmsg *msg)
{
	if (!is_dir(s->wanted) || !is_dir(s->found))
		return 0;
	return make_directory(s->source, s->wanted, &s->place, msg);
}

typedef int step_fn(const struct step *s, struct tally_errmsg *msg);

static int take_step(const struct target *t, const char *path, struct step s,
    step_fn *take, struct tally_errmsg *msg)
{
	char *full = full_path(t, path), *claim = claim_of(t, path);
	char *temp =
	    tally_format(TEMP_FORMAT, tally_hash(tally_bytes_str(claim)));
	char *other = s.is_restoring && take != remove_temporary
			  ? other_claimant(t, path)
			  : NULL;
	const bool needs_directory =
	    s.wanted && !s.is_restoring && take != remove_temporary;
	int err = 0;

	s.temp = temp;
	s.place.found = s.found;
	s.place.path = full;
	s.place.claim = s.is_restoring ? NULL : claim;
	s.place.dir_fd = tree_open_parent(&t->parent, path, &s.place.name);
	if (s.place.dir_fd >= 0) {
		err = other ? 0 : take(&s, msg);
		(void)close(s.place.dir_fd);
	} else if ((errno != ENOENT && errno != ENOTDIR) || needs_directory) {
		err = tally_fail_errno(msg, "open the directory of", full);
	}
	free(other);
	free(temp);
	free(claim);
	free(full);
	return err;
}

/* Take one step for each path, and return the first error. Only a restoration
 * continues after that. */
static int run_pass(const struct target *t, const struct tree *paths,
    const struct tree *wanted, struct step s, step_fn *take,
    struct tally_errmsg *msg)
{
	const bool is_reversed = take == remove_entry;
	int err = 0;

	for (size_t i = 0; (!err || s.is_restoring) && i < paths->n; i++) {
		const char *path =
		    paths->v[is_reversed ? paths->n - 1 - i : i].path;

		s.wanted = tree_find(wanted, path);
		s.protector =
		    s.is_restoring ? NULL : find_protector(wanted, s.wanted);
		s.found = tree_find(&t->found, path);
		if (err)
			(void)take_step(t, path, s, take, NULL);
		else
			err = take_step(t, path, s, take, msg);
	}
	return err;
}

int target_update(struct target *t, const struct tree *paths,
    const struct tally_dir *source, const struct tree *wanted,
    enum target_direction direction, struct tally_errmsg *msg)
{
	static step_fn *const passes[] = {remove_temporary, write_entry,
	    remove_entry, rename_entry, widen_directory};
	const bool is_restoring = direction != TARGET_INSTALL;
	struct step s = {source, is_restoring,
	    .place = {.claim_errno = &t->claim_errno,
		.may_link = is_restoring,
		.is_synced = !tree_is_large(paths)}};
	int err = 0;

	/* An installation acts on what its plan has found, and saved. */
	if (is_restoring) {
		err = target_open(t, msg);
		if (!err)
			err = tree_examine(&t->parent, paths, &t->found, msg);
		if (err)
			return err;
	}
	for (size_t k = 0; k < sizeof(passes) / sizeof(*passes); k++) {
		/* A file that stays may depend on its directory's mode. */
		if (passes[k] == widen_directory &&
		    direction == TARGET_RESTORE_PART)
			continue;
		/* The new files must be durable before the old ones go. */
		if (!err && passes[k] == remove_entry && !s.place.is_synced)
			err = tree_sync_parents(&t->parent, paths, msg);
		if (!err)
			err = run_pass(t, paths, wanted, s, passes[k], msg);
		else if (is_restoring)
			(void)run_pass(t, paths, wanted, s, passes[k], NULL);
	}
	return err ? err : tree_sync_parents(&t->parent, paths, msg);
}
