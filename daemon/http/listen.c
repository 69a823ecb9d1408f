// SPDX-License-Identifier: Apache-2.0
/* Unix and TCP listeners. */
#include <config.h>

#include "daemon/http/http_priv.h"

#include <errno.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/log.h"
#include "base/mem.h"

enum { LISTEN_BACKLOG = 4096 };

static int listen_fail(
    struct tally_errmsg *msg, const char *path, const char *what)
{
	int sys = errno;

	return tally_fail(msg, tally_err_from_errno(sys), "%s: %s: %s", path,
	    what, strerror(sys));
}

/* Return 1 if a process is listening on path, 0 if not, or an error. */
static int listen_probe(const char *path, struct tally_errmsg *msg)
{
	struct sockaddr_un addr = {.sun_family = AF_UNIX};
	int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
	int rc;

	if (fd < 0)
		return listen_fail(msg, path, "cannot create a socket");
	memcpy(addr.sun_path, path, strlen(path) + 1);
	if (connect(fd, (const struct sockaddr *)&addr, sizeof(addr)) == 0 ||
	    errno == EAGAIN)
		rc = 1; /* EAGAIN means a full backlog */
	else if (errno == ECONNREFUSED || errno == ENOENT)
		rc = 0;
	else
		rc = listen_fail(msg, path, "cannot probe the socket");
	(void)close(fd);
	return rc;
}

int http_check_unix(
    const char *path, bool allow_in_use, struct tally_errmsg *msg)
{
	struct stat st;
	int rc;

	if (lstat(path, &st) != 0) {
		if (errno == ENOENT)
			return 0;
		return listen_fail(msg, path, "cannot stat");
	}
	if (!S_ISSOCK(st.st_mode))
		return tally_fail(msg, TALLY_EEXIST,
		    "%s is not a socket: move it away or choose another path",
		    path);
	rc = allow_in_use ? 0 : listen_probe(path, msg);
	if (rc < 0)
		return rc;
	if (rc == 1)
		return tally_fail(msg, TALLY_EEXIST,
		    "%s: another process is listening there", path);
	return 0;
}

static void listen_begin(struct http_conn *c)
{
	struct http_server *s = c->server;

	s->stats.accepted++;
	http_conn_start(c);
	if (c->state == HTTP_CONN_CLOSED) /* already disconnected */
		return;
	if (c->is_tcp && s->opts.may_connect &&
	    !s->opts.may_connect(&c->peer, s->opts.arg)) {
		s->stats.refused++;
		http_conn_close(c);
		return;
	}
	http_limits_admit(c);
}

static void listen_accept(struct http_listener *l)
{
	struct http_conn *c = http_conn_new(l->server, !l->path);
	struct tls_keys *keys = l->path ? NULL : l->server->tls;

	c->is_private = l->is_private;
	c->tls = keys ? tls_new(keys) : NULL;
	if (uv_accept(&l->h.stream, &c->h.stream) || (keys && !c->tls))
		http_conn_close(c);
	else
		listen_begin(c);
}

static void on_connection(uv_stream_t *stream, int status)
{
	struct http_listener *l = stream->data;

	if (status < 0)
		tally_log(TALLY_LOG_WARN, "cannot accept a connection",
		    F_STR("reason", uv_strerror(status)), F_END);
	else
		listen_accept(l);
}

static int listen_bind(const char *path, int *out_fd, struct tally_errmsg *msg)
{
	struct sockaddr_un addr = {.sun_family = AF_UNIX};
	int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);

	if (fd < 0)
		return listen_fail(msg, path, "cannot create a socket");
	memcpy(addr.sun_path, path, strlen(path) + 1);
	if (bind(fd, (const struct sockaddr *)&addr, sizeof(addr)) != 0) {
		int rc = listen_fail(msg, path, "cannot bind");

		(void)close(fd);
		return rc;
	}
	*out_fd = fd;
	return 0;
}

/* Set the permissions before listening, while no client can connect. */
static int listen_open(
    struct http_listener *l, mode_t mode, gid_t gid, struct tally_errmsg *msg)
{
	struct stat st;
	int rc;

	if (gid != (gid_t)-1 && chown(l->path, (uid_t)-1, gid) != 0)
		return listen_fail(msg, l->path, "cannot change the group");
	if (chmod(l->path, mode) != 0)
		return listen_fail(msg, l->path, "cannot change the mode");
	if (lstat(l->path, &st) != 0)
		return listen_fail(msg, l->path, "cannot stat");
	l->ino = st.st_ino;
	rc = uv_listen(&l->h.stream, LISTEN_BACKLOG, on_connection);
	if (rc) {
		errno = -rc; /* libuv's codes are negative errno */
		return listen_fail(msg, l->path, "cannot listen");
	}
	return 0;
}

static void on_listener_closed(uv_handle_t *h)
{
	struct http_listener *l = h->data;

	if (l->on_closed)
		l->on_closed(l->server);
	free(l->path);
	free(l);
}

void http_listener_close(
    struct http_listener *l, void (*on_closed)(struct http_server *s))
{
	struct stat st;

	/* Another process may have replaced the file. */
	if (l->path && lstat(l->path, &st) == 0 && st.st_ino == l->ino)
		(void)unlink(l->path);
	l->on_closed = on_closed;
	uv_close(&l->h.handle, on_listener_closed);
}

int http_server_listen_unix(struct http_server *s, const char *path,
    mode_t mode, gid_t gid, struct tally_errmsg *msg)
{
	struct http_listener *l;
	size_t limit = sizeof(((struct sockaddr_un *)0)->sun_path) - 1;
	int rc, fd = -1;

	if (*path == '\0' || strlen(path) > limit)
		return tally_fail(msg, TALLY_ENAMETOOLONG,
		    "%s: a socket path must have 1 to %zu bytes", path, limit);
	rc = http_check_unix(path, false, msg);
	if (rc == 0 && unlink(path) != 0 && errno != ENOENT)
		rc = listen_fail(msg, path, "cannot remove the stale socket");
	if (rc == 0)
		rc = listen_bind(path, &fd, msg);
	if (rc)
		return rc;
	l = tally_new(struct http_listener);
	l->server = s;
	l->path = tally_strdup(path);
	(void)uv_pipe_init(s->opts.loop, &l->h.pipe, 0);
	l->h.handle.data = l;
	tally_assert(uv_pipe_open(&l->h.pipe, fd) == 0);
	rc = listen_open(l, mode, gid, msg);
	if (rc) {
		http_listener_close(l, NULL);
		return rc;
	}
	s->n_handles++;
	list_add_tail(&s->listeners, &l->node);
	return 0;
}

/* --- TCP */

int http_resolve(
    const char *address, struct addrinfo **out, struct tally_errmsg *msg)
{
	const struct addrinfo hints = {.ai_family = AF_UNSPEC,
	    .ai_socktype = SOCK_STREAM,
	    .ai_flags = AI_PASSIVE | AI_NUMERICSERV};
	const char *colon = strrchr(address, ':');
	size_t len = colon ? (size_t)(colon - address) : 0;
	char host[NI_MAXHOST];
	int rc;

	if (len > 1 && address[0] == '[' && colon[-1] == ']') {
		address++;
		len -= 2;
	}
	if (len == 0 || len >= sizeof(host))
		return tally_fail(
		    msg, TALLY_EINVAL, "%s: expected HOST:PORT", address);
	memcpy(host, address, len);
	host[len] = '\0';
	rc = getaddrinfo(host, colon + 1, &hints, out);
	return rc ? tally_fail(
			msg, TALLY_EINVAL, "%s: %s", address, gai_strerror(rc))
		  : 0;
}

static void listen_log_tcp(const struct http_listener *l)
{
	struct sockaddr_storage addr;
	int len = sizeof(addr);
	char host[NI_MAXHOST] = "", port[NI_MAXSERV] = "";
	char text[NI_MAXHOST + NI_MAXSERV + 4];
	const char *name = l->server->opts.name;

	if (uv_tcp_getsockname(&l->h.tcp, (struct sockaddr *)&addr, &len) == 0)
		(void)getnameinfo((struct sockaddr *)&addr, (socklen_t)len,
		    host, sizeof(host), port, sizeof(port),
		    NI_NUMERICHOST | NI_NUMERICSERV);
	(void)snprintf(text, sizeof(text),
	    strchr(host, ':') ? "[%s]:%s" : "%s:%s", host, port);
	if (!name)
		name = l->is_private ? "private" : "public";
	tally_log(TALLY_LOG_INFO, "listening for HTTP", F_STR(name, text),
	    F_STR("tls", l->server->tls ? "yes" : "no"), F_END);
}

int http_server_listen_tcp(struct http_server *s, const char *address,
    bool is_private, struct tally_errmsg *msg)
{
	struct http_listener *l;
	struct addrinfo *ai = NULL;
	int rc = http_resolve(address, &ai, msg);

	if (rc)
		return rc;
	l = tally_new(struct http_listener);
	l->server = s;
	l->is_private = is_private;
	(void)uv_tcp_init(s->opts.loop, &l->h.tcp);
	l->h.handle.data = l;
	rc = uv_tcp_bind(&l->h.tcp, ai->ai_addr, 0);
	if (rc == 0)
		rc = uv_listen(&l->h.stream, LISTEN_BACKLOG, on_connection);
	freeaddrinfo(ai);
	if (rc) {
		http_listener_close(l, NULL);
		errno = -rc; /* libuv's codes are negative errno */
		return listen_fail(msg, address, "cannot listen");
	}
	listen_log_tcp(l);
	s->has_private |= is_private;
	s->n_handles++;
	list_add_tail(&s->listeners, &l->node);
	return 0;
}

int http_server_adopt(struct http_server *s, int fd)
{
	struct http_conn *c = http_conn_new(s, false);

	if (uv_pipe_open(&c->h.pipe, fd)) {
		(void)close(fd);
		http_conn_close(c);
		return TALLY_EIO;
	}
	listen_begin(c);
	return 0;
}
