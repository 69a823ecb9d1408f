// SPDX-License-Identifier: Apache-2.0
/* Read-only checks of directories and listening addresses. */
#include <config.h>

#include "daemon/service/preflight.h"

#include <errno.h>
#include <libgen.h>
#include <stdio.h>
#include <unistd.h>

#include "base/guard.h"
#include "base/libc.h"
#include "daemon/http/http.h"
#include "daemon/util/data_dir.h"

enum { READ_WRITE = R_OK | W_OK | X_OK };

/* Return true if creating the data directory also creates path. */
static bool leads_to_data_dir(const struct conf *c, const char *path)
{
	size_t len = strlen(path);

	return strncmp(c->data_dir, path, len) == 0 &&
	       (c->data_dir[len] == '/' || c->data_dir[len] == '\0');
}

/* Return true if the directory allows this access(2) mode or startup can create
 * it. Otherwise errno holds the reason. */
static bool is_usable(const struct conf *c, const char *dir, int mode)
{
	char path[PATH_MAX];
	const char *parent;
	struct stat st;

	(void)snprintf(path, sizeof(path), "%s/", dir);
	if (faccessat(AT_FDCWD, path, mode, AT_EACCESS) == 0)
		return true;
	if (errno != ENOENT || lstat(dir, &st) == 0) /* dangling symlink */
		return false;
	parent = dirname(path);
	if (leads_to_data_dir(c, parent))
		return is_usable(c, parent, W_OK | X_OK);
	return faccessat(AT_FDCWD, parent, W_OK | X_OK, AT_EACCESS) == 0;
}

static int check_directories(const struct conf *c, struct tally_errmsg *msg)
{
	const char *subdirs[] = {"state", "raft", "blobs",
	    c->audit.max_bytes ? "audit" : NULL, NULL};
	char path[PATH_MAX];

	if (!is_usable(c, c->data_dir, READ_WRITE))
		return tally_fail_errno(msg, "use data_dir", c->data_dir);
	for (const char **name = subdirs; *name; name++) {
		(void)snprintf(path, sizeof(path), "%s/%s", c->data_dir, *name);
		if (!is_usable(c, path, READ_WRITE))
			return tally_fail_errno(msg, "use directory", path);
	}
	if (!is_usable(c, c->blobs.dir, READ_WRITE))
		return tally_fail_errno(msg, "use blobs.dir", c->blobs.dir);
	return data_dir_check(c->data_dir, msg);
}

int preflight_check_backups(const struct conf *c, struct tally_errmsg *msg)
{
	if (!is_usable(c, c->backup.dir, READ_WRITE))
		return tally_fail_errno(msg, "use backup.dir", c->backup.dir);
	if (*c->archive.dir && !is_usable(c, c->archive.dir, READ_WRITE))
		return tally_fail_errno(msg, "use archive.dir", c->archive.dir);
	return 0;
}

/* Check a setting that names a file to write, unless it is empty. */
static int check_file(
    const char *action, const char *file, struct tally_errmsg *msg)
{
	char path[PATH_MAX];
	struct stat st;

	if (stat(file, &st) == 0 && S_ISDIR(st.st_mode)) {
		errno = EISDIR;
		return tally_fail_errno(msg, action, file);
	}
	(void)snprintf(path, sizeof(path), "%s", file);
	if (!*file || faccessat(AT_FDCWD, file, W_OK, AT_EACCESS) == 0 ||
	    (errno == ENOENT && faccessat(AT_FDCWD, dirname(path), W_OK | X_OK,
				    AT_EACCESS) == 0))
		return 0;
	return tally_fail_errno(msg, action, file);
}

/* Report whether this process can give that group to a new file in dir. */
static bool can_assign_group(const char *dir, gid_t gid)
{
	struct stat st;

	if (geteuid() == 0 || gid == getegid() || group_member(gid))
		return true;
	/* A set-group-ID directory supplies the group without membership. */
	return stat(dir, &st) == 0 && (st.st_mode & S_ISGID) &&
	       st.st_gid == gid;
}

static int check_socket(
    const struct conf *c, bool allow_in_use, struct tally_errmsg *msg)
{
	char path[PATH_MAX];
	const char *dir;
	gid_t gid = c->socket_gid;
	int err;

	(void)snprintf(path, sizeof(path), "%s", c->socket);
	dir = dirname(path);
	if (!is_usable(c, dir, W_OK | X_OK))
		return tally_fail_errno(msg, "create socket", c->socket);
	if (leads_to_data_dir(c, c->socket))
		return tally_fail(msg, TALLY_EINVAL,
		    "socket %s conflicts with data_dir", c->socket);
	if (gid != (gid_t)-1 && !can_assign_group(dir, gid))
		return tally_fail(msg, TALLY_EPERM,
		    "socket_group: this user is not a member of group '%s'",
		    c->socket_group);
	err = http_check_unix(c->socket, true, msg);
	if (!err && !allow_in_use && http_check_unix(c->socket, false, msg)) {
		struct tally_errmsg cause = *msg;

		return tally_fail(msg, TALLY_EEXIST,
		    "%s; to check the configuration of a running tallyd, give its data directory instead of %s",
		    cause.text, c->data_dir);
	}
	return err;
}

/* Sets errno if it returns false. */
static bool try_bind(int fd, const struct addrinfo *ai, bool allow_in_use)
{
	const int one = 1;

	if (setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof(one)) < 0)
		return false;
	if (bind(fd, ai->ai_addr, ai->ai_addrlen) < 0)
		return allow_in_use && errno == EADDRINUSE;
	return true;
}

/* Bind to address without listening, and report its numeric host and port. */
static int probe_address(const char *address, bool allow_in_use,
    char host[NI_MAXHOST], char port[NI_MAXSERV], struct tally_errmsg *msg)
{
	struct addrinfo *ai;
	int fd;
	int err = http_resolve(address, &ai, msg);

	if (err)
		return err;
	fd = socket(ai->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
	if (fd < 0 || !try_bind(fd, ai, allow_in_use))
		err = tally_fail_errno(msg, "listen on", address);
	if (fd >= 0)
		(void)close(fd);
	(void)getnameinfo(ai->ai_addr, ai->ai_addrlen, host, NI_MAXHOST, port,
	    NI_MAXSERV, NI_NUMERICHOST | NI_NUMERICSERV);
	freeaddrinfo(ai);
	return err;
}

/* Return true if listening on the numeric host a also occupies b. */
static bool covers(const char *a, const char *b)
{
	return strcmp(a, b) == 0 || strcmp(a, "::") == 0 ||
	       (strcmp(a, "0.0.0.0") == 0 && !strchr(b, ':'));
}

static int check_addresses(
    const struct conf *c, bool allow_in_use, struct tally_errmsg *msg)
{
	enum { N = 4 };
	static const char *const name[N] = {
	    "listen.public", "listen.private", "listen.metrics", "listen.peer"};
	const char *address[N] = {c->listen.public, c->listen.private,
	    c->listen.metrics, c->listen.peer};
	char host[N][NI_MAXHOST] = {""}, port[N][NI_MAXSERV] = {""};

	for (int i = 0; i < N; i++) {
		int err;

		if (!*address[i])
			continue;
		err = probe_address(
		    address[i], allow_in_use, host[i], port[i], msg);
		if (err) {
			tally_fail_prefix(msg, "%s", name[i]);
			return err;
		}
		for (int k = 0; k < i && strcmp(port[i], "0") != 0; k++)
			if (strcmp(port[i], port[k]) == 0 &&
			    (covers(host[i], host[k]) ||
				covers(host[k], host[i])))
				return tally_fail(msg, TALLY_EINVAL,
				    "%s and %s both use port %s", name[k],
				    name[i], port[i]);
	}
	return 0;
}

int preflight_guard(const struct conf *c, struct tally_errmsg *msg)
{
	const char *const paths[] = {c->data_dir, c->blobs.dir, c->backup.dir,
	    c->archive.dir, c->socket, c->pid_file, c->instance_secret_file,
	    *c->log.output == '/' ? c->log.output : ""};
	int err = 0;

	for (size_t i = 0; !err && i < sizeof(paths) / sizeof(*paths); i++)
		err = guard_path(paths[i], GUARD_IF_POSSIBLE, msg);
	return err;
}

int preflight_check(
    const struct conf *c, bool allow_in_use, struct tally_errmsg *msg)
{
	int err = check_directories(c, msg);

	if (!err && *c->log.output == '/')
		err = check_file("write log.output", c->log.output, msg);
	if (!err)
		err = check_file("write pid_file", c->pid_file, msg);
	if (!err)
		err = check_socket(c, allow_in_use, msg);
	return err ? err : check_addresses(c, allow_in_use, msg);
}
