// SPDX-License-Identifier: Apache-2.0
/* Local paths as names of entries: /srv/tally/keys/a or ./a for /keys/a.
 *
 * The kernel resolves a path as far as it exists, and the mount reports what
 * that directory is in the store (TALLY_MOUNT_PATH). The rest is appended, so
 * the entry itself need not exist. Other names touch no file system. */
#include <config.h>

#include "cli/cli.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "base/file.h"
#include "base/mem.h"

/* A local path, divided where it ceases to be a directory. */
struct walk {
	char dir[PATH_MAX];
	char rest[PATH_MAX]; /* each component follows a slash */
	unsigned links;      /* followed so far */
};

/* Append a slash and a component to path. These return an errno value. */
static int append(char path[PATH_MAX], struct tally_bytes name)
{
	const size_t len = strlen(path);

	if (len + 1 + name.len >= PATH_MAX)
		return ENAMETOOLONG;
	(void)snprintf(path + len, PATH_MAX - len, "/%.*s", (int)name.len,
	    (const char *)name.p);
	return 0;
}

static int walk_path(struct walk *w, const char *path, bool follows);

/* The link may be dangling, since its target is what was removed. */
static int walk_link(struct walk *w, const char *link)
{
	char target[PATH_MAX] = "";

	if (++w->links > TALLY_FILE_LINKS_MAX)
		return ELOOP;
	if (readlink(link, target, sizeof(target) - 1) < 0)
		return errno;
	return walk_path(w, target, true);
}

static int walk_step(struct walk *w, struct tally_bytes name, bool follows)
{
	char next[PATH_MAX];
	struct stat st;
	int error;

	if (!name.len || op_choice(".", name) == 0)
		return 0;
	if (*w->rest && op_choice("..", name) == 0) {
		*strrchr(w->rest, '/') = '\0';
		return 0;
	}
	if (*w->rest)
		return append(w->rest, name);
	memcpy(next, w->dir, sizeof(next));
	if ((error = append(next, name)))
		return error;
	if (lstat(next, &st))
		return errno == ENOENT ? append(w->rest, name) : errno;
	if (S_ISLNK(st.st_mode) && follows)
		return walk_link(w, next);
	if (!S_ISDIR(st.st_mode))
		return append(w->rest, name);
	memcpy(w->dir, next, sizeof(next));
	return 0;
}

/* Continue w along path. A final link is followed only if follows is set, or
 * if path ends with a slash. */
static int walk_path(struct walk *w, const char *path, bool follows)
{
	int error = 0;

	if (*path == '/')
		(void)snprintf(w->dir, sizeof(w->dir), "/");
	while (!error && *path) {
		const size_t len = strcspn(path, "/");
		const bool has_slash = path[len] == '/';

		error =
		    walk_step(w, tally_bytes(path, len), follows || has_slash);
		path += len + has_slash;
	}
	return error;
}

/* Start at the current directory, or at its last path if it was removed. */
static int walk_current(struct walk *w)
{
	static const char mark[] = " (deleted)";
	char path[PATH_MAX] = "", *end;
	struct stat st;

	if (stat(".", &st) == 0 && st.st_nlink)
		return 0;
	if (readlink("/proc/self/cwd", path, sizeof(path) - 1) < 0)
		return errno;
	end = path + strlen(path);
	if (strlen(path) > strlen(mark) && !strcmp(end - strlen(mark), mark))
		*(end - strlen(mark)) = '\0';
	return walk_path(w, path, true);
}

struct place {
	struct cli_mount mount;
	char
	    path[PATH_MAX]; /* in a whole mount: "/keys/a", or "" for its top */
	bool is_directory;
};

/* Returns ENODATA if local is not in a mount. */
static int ask_mount(const char *local, struct place *out)
{
	char text[PATH_MAX] = "", *rest = text;
	const char *cluster, *tenant;

	if (getxattr(local, TALLY_MOUNT_PATH, text, sizeof(text) - 1) < 0)
		return errno == ENOTSUP ? ENODATA : errno;
	cluster = strsep(&rest, " ");
	tenant = strsep(&rest, " ");
	if (!rest)
		return ENODATA;
	if (!*cluster)
		return ENOTCONN;
	(void)snprintf(
	    out->mount.cluster, sizeof(out->mount.cluster), "%s", cluster);
	(void)snprintf(
	    out->mount.tenant, sizeof(out->mount.tenant), "%s", tenant);
	(void)snprintf(out->mount.local, sizeof(out->mount.local), "%s", local);
	(void)snprintf(out->path, sizeof(out->path), "%s", rest);
	return 0;
}

static int find_place(const char *word, struct place *out)
{
	struct walk w = {.dir = "."};
	struct stat st;
	int error = *word == '/' ? 0 : walk_current(&w);

	*out = (struct place){.mount.word = word};
	if (!error)
		error = walk_path(&w, word, false);
	if (!error)
		error = ask_mount(w.dir, out);
	if (!error && *w.rest)
		return append(out->path, tally_bytes_str(w.rest + 1));
	out->is_directory = true;
	if (error != ENODATA || stat(word, &st))
		return error;
	/* From outside, a link may lead to a directory of a mount, and a file
	 * may be a bind mount. A link to a file names only itself. */
	out->is_directory = S_ISDIR(st.st_mode);
	if (!out->is_directory && (lstat(word, &st) || S_ISLNK(st.st_mode)))
		return ENODATA;
	return ask_mount(word, out);
}

static enum tally_space space_of(const struct place *p)
{
	struct tally_bytes rest = tally_bytes_str(p->path + (*p->path == '/'));
	const struct tally_bytes top = tally_bytes_cut(&rest, '/');

	return op_choice("events", top) == 0 ? TALLY_SPACE_EVENTS
					     : tally_space_find(top);
}

bool cli_is_in_store(const char *word)
{
	struct place p;

	return !find_place(word, &p) && space_of(&p);
}

char *cli_find_here(const char *word)
{
	char *local = tally_format("./%s", word);
	struct place p;
	const bool is_entry = !find_place(local, &p) && space_of(&p);

	free(local);
	return is_entry ? tally_strdup(p.path) : NULL;
}

static int fail_place(const char *word, int error, struct tally_errmsg *msg)
{
	struct tally_bytes path;
	enum tally_space space;

	if (error == ESTALE)
		return tally_fail(msg, TALLY_EINVAL,
		    "'%s' is in a directory that has moved; give its new path",
		    word);
	if (error != ENODATA)
		return tally_fail(msg, TALLY_EINVAL,
		    "cannot resolve '%s': %s; name the entry as /keys/NAME or /blobs/NAME",
		    word, strerror(error));
	/* It may be a name that lacks its namespace. */
	if (tally_name_parse(tally_bytes_str(word), 0, &space, &path, msg))
		tally_fail_prefix(msg, "not in a TallyFS mount");
	else
		(void)tally_fail(msg, 0,
		    "'%s' is not in a TallyFS mount; name the entry as /keys/NAME or /blobs/NAME",
		    word);
	return TALLY_EINVAL;
}

static int check_space(
    const struct cli *c, const struct place *p, struct tally_errmsg *msg)
{
	const bool wants_topic =
	    c->call.op && c->call.op->space == TALLY_SPACE_EVENTS;
	const bool is_event = space_of(p) == TALLY_SPACE_EVENTS;

	if (wants_topic && !(is_event && strchr(p->path + 1, '/')))
		return tally_fail(msg, TALLY_EINVAL,
		    "'%s' is not a topic; name a file in the mount's events/",
		    p->mount.word);
	if (!wants_topic && is_event)
		return tally_fail(msg, TALLY_EINVAL,
		    "'%s' is in events/; use `tally events`, `tally publish` or `tally topic`",
		    p->mount.word);
	if (*p->path && !space_of(p))
		return tally_fail(msg, TALLY_EINVAL,
		    "'%s' is in a virtual part of the mount; name a path in its keys/, blobs/ or cache/%s",
		    p->mount.word,
		    strncmp(p->path, "/history/", strlen("/history/"))
			? ""
			: ", and use --at for a past state");
	return 0;
}

static int compare_mounts(const struct cli_mount *m, const char *whose,
    const struct cli_mount *other, struct tally_errmsg *msg)
{
	if (strcmp(m->cluster, other->cluster) != 0)
		return tally_fail(msg, TALLY_EINVAL,
		    "'%s' is in a mount of the cluster %s, but %s the cluster %s; select one with -u or -s",
		    m->word, m->cluster, whose, other->cluster);
	if (strcmp(m->tenant, other->tenant) != 0)
		return tally_fail(msg, TALLY_EINVAL,
		    "'%s' is in a mount of the tenant %s, but %s the tenant %s; use -t %s, or that tenant's API key",
		    m->word, m->tenant, whose, other->tenant, m->tenant);
	return 0;
}

/* Return true if the command needs a final slash to see a directory. */
static bool needs_slash(const struct cli *c, const struct place *p)
{
	const bool has_slash = strrchr(p->mount.word, '\0')[-1] == '/';
	const struct op *op = c->call.op;

	if (!*p->path)
		return true;
	/* The prefix "app" would also select "apple". */
	if (op && op->schema()->args[0].flags & ARG_PREFIX)
		return has_slash || p->is_directory;
	/* These would create a file of that name. */
	return has_slash && op && op->flags & OP_PERM &&
	       op != op_find("fs_mkdir") && op != op_find("fs_setattr");
}

int cli_resolve_path(struct cli *c, const char **word, struct tally_errmsg *msg)
{
	struct place p;
	const int error = find_place(*word, &p);
	char *name;

	if (error)
		return fail_place(*word, error, msg);
	if (check_space(c, &p, msg))
		return TALLY_EINVAL;
	if (c->mount.word &&
	    compare_mounts(&p.mount, "another operand is in", &c->mount, msg))
		return TALLY_EINVAL;
	if (space_of(&p) == TALLY_SPACE_EVENTS)
		name = tally_strdup(p.path + strlen("/events/"));
	else
		name =
		    tally_format("%s%s", p.path, needs_slash(c, &p) ? "/" : "");
	c->mount = p.mount;
	*word = c->resolved[c->n_resolved++] = name;
	return 0;
}

int cli_check_mount(struct cli *c)
{
	struct tally_request request = {0};
	struct tally_response response = {0};
	struct cli_mount own;
	struct call call;
	int err, status = CLI_DONE;

	/* The first response names the cluster and the API key's tenant. */
	call_init(&call, op_find("ping"));
	err = call_encode(&call, &request, &response.error);
	if (!err)
		err = tally_do(c->t, &request, &response);
	tally_cluster_id(c->t, own.cluster);
	tally_tenant_name(c->t, own.tenant, sizeof(own.tenant));
	if (err)
		status = cli_fail(c, c->subject, err, response.error.text);
	else if (compare_mounts(
		     &c->mount, "this command uses", &own, &response.error))
		status = cli_misuse(c, NULL, response.error.text);
	tally_response_fini(&response);
	call_fini(&call);
	return status;
}

void cli_sync_mount(const struct cli *c)
{
	const struct op *op = c->cmd->op ? op_find(c->cmd->op) : NULL;

	if (!c->mount.word)
		return;
	/* The change is stored, so a mount that lags is no failure. */
	if (c->cmd->run == cli_restore || (op && op->kind == OP_WRITE))
		(void)getxattr(c->mount.local, TALLY_MOUNT_BARRIER, NULL, 0);
}
