// SPDX-License-Identifier: Apache-2.0
/* What happens to a fetched version before the target is touched: --prepare,
 * the owners, the plan, --check, and the output of a dry run. */
#include <config.h>

#include "mirror/mirror_priv.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <stdlib.h>
#include <string.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "base/mem.h"
#include "base/text_diff.h"
#include "mirror/preview.h"

enum { DIFF_MAX = 1 << 20 }; /* bytes in each file */

/* Run a command with $TALLY_STAGED set to the target's name in dir. */
static int run_staged(struct mirror *m, const char *option, const char *command,
    const char *dir, bool (*interrupted)(void *mirror),
    struct tally_errmsg *msg)
{
	char *path = tally_format("%s/%s", dir, m->layout.target.leaf);
	const int err =
	    setenv("TALLY_STAGED", path, 1)
		? tally_fail_errno(msg, "set", "TALLY_STAGED")
		: trial_command(m, option, command, interrupted, msg);

	(void)unsetenv("TALLY_STAGED");
	free(path);
	return err;
}

/* Run a command on the copy. It gets there through our descriptor, because
 * another user may be able to replace a directory above the state directory. */
static int run_on_copy(struct mirror *m, const char *option,
    const char *command, const struct layout_candidate *c,
    struct tally_errmsg *msg)
{
	char pid[16] = {0}, *dir;
	int err;

	/* getpid() would be wrong if /proc is that of another PID namespace. */
	if (readlink("/proc/self", pid, sizeof(pid) - 1) < 0)
		return tally_fail_errno(msg, "read", "/proc/self");
	dir = tally_format("/proc/%s/fd/%d", pid, c->dir.fd);
	err = run_staged(m, option, command, dir, trial_tick, msg);
	free(dir);
	return err;
}

/* Keep later commands from taking a published link for root's own. Only root
 * can set the mark, and only on a file system with extended attributes. */
static int mark_link(int dir_fd, const char *name, struct tally_errmsg *msg)
{
	char *path = tally_format("/proc/self/fd/%d/%s", dir_fd, name);
	int err = 0;

	if (lsetxattr(path, TALLY_FILE_STORE_MARK, "", 0, 0) &&
	    errno != EPERM && errno != ENOTSUP)
		err = tally_fail_errno(msg, "mark the link", name);
	free(path);
	return err;
}

static int add_link(const struct mirror *m, const struct layout_candidate *c,
    const struct tree_entry *e, struct tally_errmsg *msg)
{
	const char *name;
	const int fd = tree_open_parent(&c->dir, e->path, &name);
	int err = 0;

	/* --prepare has removed its directory. */
	if (fd < 0 && (errno == ENOENT || errno == ENOTDIR))
		return 0;
	if (fd < 0)
		return tally_fail_errno(msg, "create", e->path);
	if (symlinkat(e->target, fd, name))
		err = tally_fail_errno(msg, "create", e->path);
	else
		err = mark_link(fd, name, msg);
	(void)close(fd);
	if (err != TALLY_EEXIST)
		return err;
	/* Without --prepare, a copy is opened again after a lost turn. */
	if (!m->opts.prepare)
		return 0;
	return tally_fail(msg, TALLY_EPRECOND,
	    "--prepare created \"%s\", which is a symbolic link in the store; delete that key",
	    e->path);
}

/* Run --prepare, and only then create the published links, through which it
 * could read or write any file. */
static int prepare(struct mirror *m, const struct layout_candidate *c,
    struct tally_errmsg *msg)
{
	const struct tree *fetched = &m->fetch.tree;
	int err = run_on_copy(m, "--prepare", m->opts.prepare, c, msg);

	for (size_t i = 0; !err && i < fetched->n; i++)
		if (fetched->v[i].kind == TALLY_KIND_SYMLINK)
			err = add_link(m, c, &fetched->v[i], msg);
	return err;
}

/* The installed file would give the ACL's mask to its group. */
static int check_no_prepared_acl(const struct layout_candidate *c,
    const char *path, struct tally_errmsg *msg)
{
	char *full = tally_format("/proc/self/fd/%d/%s", c->dir.fd, path);
	const int has_acl = tally_file_has_acl(full);
	int err = 0;

	if (has_acl < 0)
		err = tally_fail_errno(msg, "read the ACL of", path);
	else if (has_acl)
		err = tally_fail(msg, TALLY_EPRECOND,
		    "--prepare gave \"%s\" an ACL; use --owner instead", path);
	free(full);
	return err;
}

/* Give an entry of the copy its owner, and sync it. */
static int finish_entry(const struct layout_candidate *c,
    const struct tree_entry *e, struct tally_errmsg *msg)
{
	int fd, err;

	if (e->kind == TALLY_KIND_SYMLINK)
		return fchownat(c->dir.fd, e->path, e->uid, e->gid,
			   AT_SYMLINK_NOFOLLOW)
			   ? tally_fail_errno(msg, "set the owner of", e->path)
			   : 0;
	err = tally_file_open(&c->dir, e->path,
	    O_RDONLY | (e->kind == TALLY_KIND_DIR ? O_DIRECTORY : 0), &fd, msg);
	if (err)
		return err;
	err = check_no_prepared_acl(c, e->path, msg);
	if (!err)
		err = tree_set_attributes(fd, e, e->path, msg);
	if (!err && !tree_is_large(&c->tree))
		err = tally_file_sync(fd, e->path, msg);
	(void)close(fd);
	return err;
}

/* Refuse what --prepare may have left but a mirror cannot install. */
static int check_prepared(
    const struct mirror *m, const struct tree *t, struct tally_errmsg *msg)
{
	const struct tree_entry *top = m->fetch.tree.v;
	const size_t len = strlen(top->path);

	if (!t->n || t->v->kind != top->kind)
		return tally_fail(
		    msg, TALLY_EPRECOND, "--prepare removed $TALLY_STAGED");
	for (size_t i = 0; i < t->n; i++) {
		const char *path = t->v[i].path;

		if (t->v[i].kind > TALLY_KIND_SYMLINK ||
		    strncmp(path, top->path, len) != 0 ||
		    (path[len] && path[len] != '/'))
			return tally_fail(msg, TALLY_EPRECOND,
			    "--prepare left \"%s\", which is a special file or is outside $TALLY_STAGED",
			    path);
	}
	return 0;
}

int candidate_open(
    struct mirror *m, struct layout_candidate *out, struct tally_errmsg *msg)
{
	int err;

	*out = (struct layout_candidate){.copy = m->candidate};
	if ((err = tally_dir_open(
		 &m->layout.work, out->copy.name, &out->dir, msg)) ||
	    (err = prepare(m, out, msg)) ||
	    (err = tree_scan(&out->dir, &out->tree, msg)) ||
	    (err = check_prepared(m, &out->tree, msg)))
		return err;
	for (size_t i = 0; i < out->tree.n; i++)
		tree_localize(&out->tree.v[i], m->opts.uid, m->opts.gid);
	if (!m->opts.prepare &&
	    (out->tree.n != m->fetch.tree.n ||
		tree_difference(&m->fetch.tree, &out->tree)))
		return tally_fail(msg, TALLY_ECORRUPT,
		    "%s has changed since it was fetched", out->dir.path);
	if (m->opts.retains_owners)
		err = target_retain_owners(&m->layout.target, &out->tree,
		    &m->layout.tree, m->opts.may_adopt, msg);
	/* A directory gets its owner after its entries, so that the owner
	 * cannot interfere. */
	for (size_t i = out->tree.n; !err && i--;) {
		err = finish_entry(out, &out->tree.v[i], msg);
		(void)trial_tick(m);
	}
	return err ? err : tree_sync_parents(&out->dir, &out->tree, msg);
}

void candidate_close(struct layout_candidate *c)
{
	tally_dir_close(&c->dir);
	tree_fini(&c->tree);
	target_plan_fini(&c->plan);
}

int candidate_plan(
    struct mirror *m, struct layout_candidate *c, struct tally_errmsg *msg)
{
	struct layout *l = &m->layout;
	const int err = layout_inspect(l, msg);

	target_plan_fini(&c->plan);
	return err ? err
		   : target_plan(&l->target, &c->tree, &l->tree, &l->owned,
			 m->opts.may_adopt, &c->plan, msg);
}

static bool takes_over_files(const struct tree *changes)
{
	for (size_t i = 0; i < changes->n; i++)
		if (changes->v[i].change == TREE_ADOPT ||
		    changes->v[i].change == TREE_CLAIM)
			return true;
	return false;
}

static void show_unmanaged(struct mirror *m, const struct layout_candidate *c)
{
	const struct layout *l = &m->layout;
	struct tree others = {0};

	target_list_unmanaged(&l->target, &c->tree, &l->owned, &others);
	for (size_t i = 0; i < others.n; i++) {
		char *path = tally_format(
		    "%s/%s", l->target.parent.path, others.v[i].path);

		m->opts.on_change(
		    "unmanaged", path, tally_bytes_str(""), m->opts.arg);
		free(path);
	}
	tree_fini(&others);
}

static void warn_if_narrowed(struct mirror *m, const struct layout_candidate *c)
{
	const struct target *t = &m->layout.target;
	const struct tree_entry *top = c->tree.v;
	struct tally_errmsg msg;

	if (!(m->fetch.narrowed_from & ~top->mode))
		return;
	/* A directory of the host retains its mode. */
	if (!t->is_created && !tree_find(&c->plan.changes, top->path))
		return;
	(void)tally_fail(&msg, TALLY_EPERM,
	    "warning: the mode of %s is narrowed from %o to %o, "
	    "because it is below a private directory in the store; "
	    "to admit a user, name it with --owner; "
	    "for a group, also run `tally chmod 750` on that directory",
	    t->path.s, m->fetch.narrowed_from, top->mode);
	m->opts.on_event(TALLY_EPERM, 0, msg.text, m->opts.arg);
}

/* A service that relies on a default ACL may be unable to read a new file. One
 * warning per version suffices. Installing reports an unusable directory. */
static void warn_if_acl_ignored(struct mirror *m, const struct tree *changes)
{
	const char *parent = m->layout.target.parent.path;
	struct tally_errmsg msg;

	for (size_t i = 0; i < changes->n; i++) {
		const struct tree_entry *e = &changes->v[i];
		bool is_ignored;
		char *path;

		if (e->change != TREE_ADD || e->kind == TALLY_KIND_SYMLINK)
			continue;
		path = tally_format("%s/%s", parent, e->path);
		is_ignored = tally_file_has_default_acl(dirname(path)) > 0;
		free(path);
		if (!is_ignored)
			continue;
		(void)tally_fail(&msg, TALLY_EPERM,
		    "warning: %s/%s does not inherit the default ACL of its directory; "
		    "admit a service with --owner, and remove that ACL with `setfacl -k`",
		    parent, e->path);
		m->opts.on_event(TALLY_EPERM, 0, msg.text, m->opts.arg);
		return;
	}
}

void candidate_explain(
    struct mirror *m, const struct layout_candidate *c, bool is_first)
{
	warn_if_narrowed(m, c);
	warn_if_acl_ignored(m, &c->plan.changes);
	if (m->opts.may_adopt &&
	    (is_first || takes_over_files(&c->plan.changes)))
		show_unmanaged(m, c);
}

/* --- Checking */

/* The parent process renews the turn. */
static int check_in_view(void *arg, struct tally_errmsg *msg)
{
	struct mirror *m = arg;

	return run_staged(m, "--check", m->opts.check,
	    m->layout.target.parent.path, mirror_is_stopping, msg);
}

/* Check the copy itself, and remove what the command leaves in it. */
static int check_copy(
    struct mirror *m, struct layout_candidate *c, struct tally_errmsg *msg)
{
	struct tree found = {0};
	const char *changed;
	int err = run_on_copy(m, "--check", m->opts.check, c, msg);

	if (!err)
		err = tree_scan(&c->dir, &found, msg);
	for (size_t i = 0; !err && i < found.n; i++)
		if (!tree_find(&c->tree, found.v[i].path))
			err = tally_file_remove_tree(
			    &c->dir, found.v[i].path, msg);
	if (!err && (changed = tree_difference(&c->tree, &found)))
		err = tally_fail(msg, TALLY_EPRECOND,
		    "--check modified \"%s\" in the staged copy", changed);
	tree_fini(&found);
	return err;
}

int candidate_check(
    struct mirror *m, struct layout_candidate *c, struct tally_errmsg *msg)
{
	const char *target = m->layout.target.path.s;
	struct tally_errmsg why;
	int err;

	if (!m->opts.check)
		return 0;
	err = preview_run(&m->layout, c,
	    &(struct preview_command){check_in_view, trial_tick, m}, msg);
	if (err != TALLY_ENOTSUP)
		return err;
	why = *msg;
	if (!strstr(m->opts.check, "TALLY_STAGED"))
		return tally_fail(msg, err,
		    "--check would test the old files (%s); "
		    "allow this user mount namespaces, or make it test the copy in $TALLY_STAGED",
		    why.text);
	(void)tally_fail(msg, err,
	    "warning: --check sees the new files only in $TALLY_STAGED, and the old ones in %s (%s)",
	    target, why.text);
	m->opts.on_event(err, 0, msg->text, m->opts.arg);
	return check_copy(m, c, msg);
}

/* --- Dry runs */

/* Load the text of a file or link. Returns false if it cannot be shown. */
static bool load_text(const struct tally_dir *dir, const struct tree_entry *e,
    struct tally_buf *out)
{
	if (e && e->kind == TALLY_KIND_SYMLINK)
		tally_buf_printf(out, "link to %s\n", e->target);
	else if (e && e->kind == TALLY_KIND_FILE &&
		 tally_file_load(dir, e->path, out, NULL))
		return false;
	return !out->len || !memchr(out->p, '\0', out->len);
}

static void diff_attributes(const struct tree_entry *a,
    const struct tree_entry *b, struct tally_buf *out)
{
	if (a->kind == b->kind && !a->target && a->mode != b->mode)
		tally_buf_printf(out, "mode %o -> %o\n", a->mode, b->mode);
	if (a->uid != b->uid || a->gid != b->gid)
		tally_buf_printf(out, "owner %u:%u -> %u:%u\n", a->uid, a->gid,
		    b->uid, b->gid);
}

static void show_change(struct mirror *m, const struct layout_candidate *c,
    const struct tree_entry *change)
{
	static const char *const verbs[] = {[TREE_ADD] = "add",
	    [TREE_CHANGE] = "change",
	    [TREE_ADOPT] = "adopt",
	    [TREE_REMOVE] = "remove"};
	const struct target *t = &m->layout.target;
	const struct tree_entry *a = tree_find(&t->found, change->path);
	const struct tree_entry *b = tree_find(&c->tree, change->path);
	char *path = tally_format("%s/%s", t->parent.path, change->path);
	struct tally_buf old = tally_buf(DIFF_MAX);
	struct tally_buf new = tally_buf(DIFF_MAX);
	struct tally_buf diff = tally_buf(8 * DIFF_MAX);

	if (a && b)
		diff_attributes(a, b, &diff);
	if (load_text(&t->parent, a, &old) && load_text(&c->dir, b, &new) &&
	    !tally_bytes_eq(tally_buf_bytes(&old), tally_buf_bytes(&new)))
		text_diff(tally_buf_bytes(&old), tally_buf_bytes(&new), &diff);
	m->opts.on_change(
	    verbs[change->change], path, tally_buf_bytes(&diff), m->opts.arg);
	tally_buf_fini(&old);
	tally_buf_fini(&new);
	tally_buf_fini(&diff);
	free(path);
}

int candidate_show(struct mirror *m, struct tally_errmsg *msg)
{
	struct layout_candidate c;
	int err = candidate_open(m, &c, msg);

	if (!err)
		err = candidate_plan(m, &c, msg);
	for (size_t i = 0; i < c.plan.changes.n; i++)
		if (c.plan.changes.v[i].change != TREE_CLAIM)
			show_change(m, &c, &c.plan.changes.v[i]);
	if (!err)
		candidate_explain(m, &c, !*m->layout.current.name);
	if (!err)
		err = candidate_check(m, &c, msg);
	candidate_close(&c);
	return err;
}
