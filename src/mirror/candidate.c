// SPDX-License-Identifier: Apache-2.0
/* What happens to a fetched version before the target is touched: --prepare,
 * the owners, the plan, --check, and the output of a dry run. */
#include <config.h>

#include "mirror/mirror_priv.h"

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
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
			    "--prepare left \"%s\", which is a special file or "
			    "is outside $TALLY_STAGED",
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
	    (err = run_staged(m, "--prepare", m->opts.prepare, out->dir.path,
		 trial_tick, msg)) ||
	    (err = tree_scan(&out->dir, &out->tree, msg)) ||
	    (err = check_prepared(m, &out->tree, msg)))
		return err;
	/* A directory gets its owner after its entries, so that the owner
	 * cannot interfere. */
	for (size_t i = out->tree.n; !err && i--;) {
		tree_localize(&out->tree.v[i], m->opts.uid, m->opts.gid);
		err = finish_entry(out, &out->tree.v[i], msg);
		(void)trial_tick(m);
	}
	if (!err && !m->opts.prepare &&
	    (out->tree.n != m->fetch.tree.n ||
		tree_difference(&m->fetch.tree, &out->tree)))
		err = tally_fail(msg, TALLY_ECORRUPT,
		    "%s has changed since it was fetched", out->dir.path);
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
	int err = run_staged(
	    m, "--check", m->opts.check, c->dir.path, trial_tick, msg);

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
		    "--check would test the old files (%s); allow this user "
		    "mount namespaces, or make it test the copy in "
		    "$TALLY_STAGED",
		    why.text);
	(void)tally_fail(msg, err,
	    "warning: --check sees the new files only in $TALLY_STAGED, and "
	    "the old ones in %s (%s)",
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

static void show_change(struct mirror *m, const struct layout_candidate *c,
    const struct tree_entry *change)
{
	static const char *const verbs[] = {[TREE_ADD] = "add",
	    [TREE_CHANGE] = "change",
	    [TREE_ADOPT] = "adopt",
	    [TREE_REMOVE] = "remove",
	    [TREE_RETURN] = "return"};
	const struct target *t = &m->layout.target;
	const struct tree_entry *a = tree_find(&t->found, change->path);
	const bool returns = change->change == TREE_RETURN;
	const struct tree_entry *b =
	    tree_find(returns ? &t->originals : &c->tree, change->path);
	char *path = tally_format("%s/%s", t->parent.path, change->path);
	struct tally_buf old = tally_buf(DIFF_MAX);
	struct tally_buf new = tally_buf(DIFF_MAX);
	struct tally_buf diff = tally_buf(8 * DIFF_MAX);

	if (a && b && a->kind == b->kind && !a->target && a->mode != b->mode)
		tally_buf_printf(&diff, "mode %o -> %o\n", a->mode, b->mode);
	if (a && b && (a->uid != b->uid || a->gid != b->gid))
		tally_buf_printf(&diff, "owner %u:%u -> %u:%u\n", a->uid,
		    a->gid, b->uid, b->gid);
	if (load_text(&t->parent, a, &old) &&
	    load_text(returns ? &t->originals_dir : &c->dir, b, &new) &&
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
		err = candidate_check(m, &c, msg);
	candidate_close(&c);
	return err;
}
