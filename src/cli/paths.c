// SPDX-License-Identifier: Apache-2.0
/* Local paths as names of entries: /srv/tally/keys/a or ./a for /keys/a.
 *
 * The kernel resolves a path as far as it exists, and the mount reports what
 * that directory is in the store (TALLY_MOUNT_PATH). The rest is appended, so
 * the entry itself need not exist. Other names touch no file system.
 *
 * Root follows no link that another user could have put there. The walk holds
 * each directory open, so none can be exchanged. */
#include <config.h>

#include "cli/cli.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "base/file.h"
#include "base/mem.h"

/* A local path, divided where it ceases to be a directory. */
struct walk {
	int dir_fd;          /* with O_PATH */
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

/* An ordinary user also follows a colleague's link, as the shell does, unless
 * the mount has nosymfollow or the directory is sticky. */
static bool may_follow(int dir_fd, int link_fd)
{
	enum { NO_SYMFOLLOW = 0x2000 }; /* ST_NOSYMFOLLOW of statfs(2) */
	struct statvfs fs;
	struct stat dir;

	if (tally_file_may_follow(dir_fd, link_fd))
		return true;
	if (!geteuid() || fstat(dir_fd, &dir) || fstatvfs(dir_fd, &fs))
		return false;
	return !(dir.st_mode & S_ISVTX) && !(fs.f_flag & NO_SYMFOLLOW);
}

/* The link may be dangling, since its target is what was removed. */
static int walk_link(struct walk *w, int link_fd)
{
	char target[PATH_MAX] = "";

	if (++w->links > TALLY_FILE_LINKS_MAX)
		return ELOOP;
	if (!may_follow(w->dir_fd, link_fd))
		return EPERM;
	if (readlinkat(link_fd, "", target, sizeof(target) - 1) < 0)
		return errno;
	return walk_path(w, target, true);
}

/* Enter name if it is a directory, and otherwise begin w->rest with it. */
static int walk_enter(struct walk *w, const char *name, bool follows)
{
	int fd = openat(w->dir_fd, name, O_PATH | O_NOFOLLOW | O_CLOEXEC);
	struct stat st;
	int error = 0;

	if (fd < 0 && errno != ENOENT)
		return errno;
	if (fd < 0)
		return append(w->rest, tally_bytes_str(name));
	if (fstat(fd, &st)) {
		error = errno;
	} else if (S_ISLNK(st.st_mode) && follows) {
		error = walk_link(w, fd);
	} else if (!S_ISDIR(st.st_mode)) {
		error = append(w->rest, tally_bytes_str(name));
	} else {
		if (w->dir_fd >= 0)
			(void)close(w->dir_fd);
		w->dir_fd = fd;
		return 0;
	}
	(void)close(fd);
	return error;
}

static int walk_step(struct walk *w, struct tally_bytes name, bool follows)
{
	char *text;
	int error;

	if (!name.len || op_choice(".", name) == 0)
		return 0;
	if (*w->rest && op_choice("..", name) == 0) {
		*strrchr(w->rest, '/') = '\0';
		return 0;
	}
	if (*w->rest)
		return append(w->rest, name);
	text = tally_memdup(name.p, name.len);
	error = walk_enter(w, text, follows);
	free(text);
	return error;
}

/* Continue w along path. A final link is followed only if follows is set, or
 * if path ends with a slash. */
static int walk_path(struct walk *w, const char *path, bool follows)
{
	int error = *path == '/' ? walk_enter(w, "/", false) : 0;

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
		return walk_enter(w, ".", false);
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

/* Returns ENODATA if fd, which has O_PATH, is not in a mount. */
static int ask_mount(int fd, struct place *out)
{
	char local[32], text[PATH_MAX] = "", *rest = text;
	const char *cluster, *tenant;

	(void)snprintf(local, sizeof(local), "/proc/self/fd/%d", fd);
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
	(void)snprintf(out->path, sizeof(out->path), "%s", rest);
	return readlink(local, out->mount.local, PATH_MAX - 1) < 0 ? errno : 0;
}

/* From outside, the last component may be a file that is a bind mount, or a
 * link to a directory of a mount. A link to a file names only itself. */
static int find_from_outside(struct walk *w, struct place *out)
{
	char *name = tally_strdup(w->rest + 1);
	const int fd = strchr(name, '/') ? -1
					 : openat(w->dir_fd, name,
					       O_PATH | O_NOFOLLOW | O_CLOEXEC);
	int error = fd < 0 ? ENODATA : ask_mount(fd, out);

	if (fd >= 0 && error == ENODATA) {
		*w->rest = '\0';
		out->is_directory = true;
		error = walk_enter(w, name, true);
		if (!error)
			error = *w->rest ? ENODATA : ask_mount(w->dir_fd, out);
	}
	if (fd >= 0)
		(void)close(fd);
	free(name);
	return error;
}

static int find_walked(struct walk *w, struct place *out)
{
	const int error = ask_mount(w->dir_fd, out);

	out->is_directory = !*w->rest;
	if (out->is_directory)
		return error;
	if (error == ENODATA)
		return find_from_outside(w, out);
	return error ? error : append(out->path, tally_bytes_str(w->rest + 1));
}

static int find_place_once(const char *word, struct place *out)
{
	struct walk w = {.dir_fd = AT_FDCWD};
	int error = *word == '/' ? 0 : walk_current(&w);

	*out = (struct place){.mount.word = word};
	if (!error)
		error = walk_path(&w, word, false);
	if (!error)
		error = find_walked(&w, out);
	if (w.dir_fd >= 0)
		(void)close(w.dir_fd);
	return error;
}

/* The mount may not have heard yet that the current directory was removed. */
static int find_place(const char *word, struct place *out)
{
	const int error = find_place_once(word, out);

	if (error != ESTALE)
		return error;
	(void)getxattr(".", TALLY_MOUNT_BARRIER, NULL, 0);
	return find_place_once(word, out);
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
	if (error == EPERM)
		return tally_fail(msg, TALLY_EINVAL,
		    "'%s' leads through a symbolic link that another user could have put there; "
		    "give the path that it points to",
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
		    "'%s' is in a mount of the cluster %s, but %s the cluster %s; select one with -u and -k, or with -s",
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
