// SPDX-License-Identifier: Apache-2.0
/* Source lists: parsing, failover and connecting. A client uses one source
 * until it fails, so that a restarted node is not flooded with clients. */
#include <config.h>

#include "client/client_priv.h"

#include <errno.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/mem.h"
#include "base/redact.h"

static const char source_http[] = "http://";
static const char source_https[] = "https://";

/* --- parsing */

static bool source_begins(const char *p, size_t len, const char *with)
{
	return len >= strlen(with) && memcmp(p, with, strlen(with)) == 0;
}

static int source_parse_path(
    struct tally_source *s, const char *p, size_t len, struct tally_errmsg *msg)
{
	struct sockaddr_un addr;

	if (source_begins(p, len, "unix:")) {
		p += 5;
		len -= 5;
	}
	if (len == 0)
		return tally_fail(
		    msg, TALLY_EINVAL, "the source list has an empty entry");
	if (len >= sizeof(addr.sun_path))
		return tally_fail(msg, TALLY_ENAMETOOLONG,
		    "socket path %.*s is longer than %zu bytes", (int)len, p,
		    sizeof(addr.sun_path) - 1);
	s->path = tally_memdup(p, len);
	return 0;
}

static bool source_is_port(const char *p, size_t len)
{
	unsigned v = 0;

	for (size_t i = 0; i < len; i++) {
		if (p[i] < '0' || p[i] > '9' || i > 4)
			return false;
		v = v * 10 + (unsigned)(p[i] - '0');
	}
	return v > 0 && v <= 65535;
}

/* Parse HOST[:PORT] with an optional scheme. An IPv6 address is in brackets. */
static int source_parse_host(
    struct tally_source *s, const char *p, size_t len, struct tally_errmsg *msg)
{
	const char *all = p, *colon;
	size_t all_len = len, host;

	if (source_begins(p, len, source_http)) {
		p += strlen(source_http);
		len -= strlen(source_http);
	} else if (source_begins(p, len, source_https)) {
		p += strlen(source_https);
		len -= strlen(source_https);
		s->is_tls = true;
	}
	if (len && p[len - 1] == '/')
		len--;
	colon = memrchr(p, ':', len);
	if (colon && p[0] == '[' &&
	    memchr(colon, ']', len - (size_t)(colon - p)))
		colon = NULL; /* part of the IPv6 address */
	host = colon ? (size_t)(colon - p) : len;
	if (colon && !source_is_port(colon + 1, len - host - 1))
		host = 0;
	if (host > 2 && p[0] == '[' && p[host - 1] == ']') {
		s->host = tally_memdup(p + 1, host - 2);
	} else if (host > 0 && host < NI_MAXHOST && !memchr(p, ':', host) &&
		   !memchr(p, '/', host) && !memchr(p, '[', host)) {
		s->host = tally_memdup(p, host);
	} else {
		return tally_fail(msg, TALLY_EINVAL,
		    "%.*s: expected http://HOST:PORT or https://HOST:PORT",
		    (int)all_len, all);
	}
	s->port = colon ? tally_memdup(colon + 1, len - host - 1)
			: tally_strdup(CLIENT_PORT);
	return 0;
}

/* Refuse an address without showing it. */
static int source_fail_secret(struct tally_errmsg *msg)
{
	return tally_fail(msg, TALLY_EINVAL,
	    "an address cannot contain a user, a password, a query or an API "
	    "key; store the key in a file, and name that file");
}

/* Parse one list entry. A bare HOST:PORT inherits the scheme of the preceding
 * TCP entry, before. */
static int source_parse(struct tally_source *s, const char *p, size_t len,
    const struct tally_source *before, struct tally_errmsg *msg)
{
	const bool is_bare =
	    before && before->host && len && !memchr(p, '/', len);

	s->text = tally_memdup(p, len);
	/* Unlike the path of a socket, a URL has a colon before any slash. */
	if (strpbrk(s->text, "@?") &&
	    (is_bare || s->text[strcspn(s->text, ":/")] == ':'))
		return source_fail_secret(msg);
	if (is_bare) {
		s->is_tls = before->is_tls;
		return source_parse_host(s, p, len, msg);
	}
	if (source_begins(p, len, "http:") || source_begins(p, len, "https:"))
		return source_parse_host(s, p, len, msg);
	return source_parse_path(s, p, len, msg);
}

int tally_sources_parse(const char *list, struct tally_source **out,
    unsigned *out_n, struct tally_errmsg *msg)
{
	struct tally_source *all;
	unsigned n = 0, max = 1;
	int err = 0;

	if (tally_has_secret(list))
		return source_fail_secret(msg);
	for (const char *p = list; *p; p++)
		max += *p == ',';
	if (max > CLIENT_SOURCES_MAX)
		return tally_fail(msg, TALLY_EINVAL,
		    "at most %d sources can be given", CLIENT_SOURCES_MAX);
	all = tally_alloc(max * sizeof(*all));
	for (const char *p = list; !err; p++) {
		size_t len = strcspn(p, ",");

		err =
		    source_parse(&all[n], p, len, n ? &all[n - 1] : NULL, msg);
		n++;
		p += len;
		if (!*p)
			break;
	}
	if (err) {
		tally_sources_free(all, n);
		return err;
	}
	*out = all;
	*out_n = n;
	return 0;
}

void tally_sources_free(struct tally_source *all, unsigned n)
{
	for (unsigned i = 0; i < n; i++) {
		free(all[i].text);
		free(all[i].path);
		free(all[i].host);
		free(all[i].port);
		tally_lookup_unref(all[i].lookup);
	}
	free(all);
}

/* --- failover */

struct tally_source *tally_source_current(struct tally *t)
{
	return &t->sources[atomic_load(&t->current)];
}

void tally_source_fail_over(struct tally *t, const struct tally_source *s)
{
	unsigned at = (unsigned)(s - t->sources);

	if (t->n_sources == 1)
		return;
	/* Advance only once when several requests fail concurrently. */
	if (atomic_compare_exchange_strong(
		&t->current, &at, (at + 1) % t->n_sources))
		tally_pool_flush(t, s);
}

const char *tally_source(const struct tally *t)
{
	return t->sources[atomic_load(&t->current)].text;
}

/* --- connecting */

static int source_fail(
    const struct tally_source *s, int sys, struct tally_errmsg *msg)
{
	return tally_fail(msg, TALLY_ECONN, "cannot connect to %s: %s", s->text,
	    strerror(sys));
}

static int source_begin_unix(
    const struct tally_source *s, int *out_fd, int *out_sys)
{
	struct sockaddr_un addr = {.sun_family = AF_UNIX};
	int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);

	if (fd < 0) {
		*out_sys = errno;
		return tally_err_from_errno(errno);
	}
	/* tally_sources_parse has checked that it fits. */
	memcpy(addr.sun_path, s->path, strlen(s->path) + 1);
	if (connect(fd, (struct sockaddr *)&addr, sizeof(addr)) != 0) {
		*out_sys = errno;
		(void)close(fd);
		return TALLY_ECONN;
	}
	*out_fd = fd;
	return 0;
}

/* A firewall or NAT may forget an idle connection without telling either side.
 * Health probes cannot detect that, because they use new connections. TCP's
 * keepalive prevents it, or else ends the connection before it is reused. */
static void source_keep_alive(int fd)
{
	const int on = 1, idle_s = 10, interval_s = 3, count = 3;

	(void)setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof(on));
	(void)setsockopt(
	    fd, IPPROTO_TCP, TCP_KEEPIDLE, &idle_s, sizeof(idle_s));
	(void)setsockopt(
	    fd, IPPROTO_TCP, TCP_KEEPINTVL, &interval_s, sizeof(interval_s));
	(void)setsockopt(fd, IPPROTO_TCP, TCP_KEEPCNT, &count, sizeof(count));
}

static int source_begin_tcp(
    const struct addrinfo *ai, int *out_fd, int *out_sys)
{
	int on = 1, fd = socket(ai->ai_family,
			SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);

	if (fd < 0) {
		*out_sys = errno;
		return tally_err_from_errno(errno);
	}
	(void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on));
	source_keep_alive(fd);
	if (connect(fd, ai->ai_addr, ai->ai_addrlen) != 0 &&
	    errno != EINPROGRESS) {
		*out_sys = errno;
		(void)close(fd);
		return TALLY_ECONN;
	}
	*out_fd = fd;
	return 0;
}

/* Wait for connect(2) to complete. Close fd on failure. */
static int source_finish_tcp(int fd, const struct tally_wait *w, int *out_sys)
{
	socklen_t len = sizeof(*out_sys);
	int err = tally_wait_fd(w, fd, POLLOUT, 0);

	if (err) {
		*out_sys = ETIMEDOUT;
	} else {
		if (getsockopt(fd, SOL_SOCKET, SO_ERROR, out_sys, &len) != 0)
			*out_sys = errno;
		err = *out_sys ? TALLY_ECONN : 0;
	}
	if (err)
		(void)close(fd);
	return err == TALLY_ETIMEDOUT ? TALLY_ECONN : err;
}

static int source_connect_tcp(struct tally_source *s,
    const struct tally_wait *w, int *out_fd, struct tally_errmsg *msg)
{
	struct tally_lookup *found;
	int err = tally_lookup(s, w, &found, msg), sys = 0;

	if (err)
		return err;
	for (const struct addrinfo *ai = tally_lookup_all(found); ai;
	     ai = ai->ai_next) {
		err = source_begin_tcp(ai, out_fd, &sys);
		if (!err)
			err = source_finish_tcp(*out_fd, w, &sys);
		if (!err)
			tally_lookup_save(s, ai);
		if (!err || err == TALLY_EINTR)
			break;
		(void)source_fail(s, sys, msg);
	}
	tally_lookup_unref(found);
	return err;
}

int tally_source_connect(struct tally_source *s, const struct tally_wait *w,
    int *out_fd, struct tally_errmsg *msg)
{
	int sys = 0, err;

	if (!s->path)
		return source_connect_tcp(s, w, out_fd, msg);
	err = source_begin_unix(s, out_fd, &sys);
	if (err == TALLY_ECONN)
		return source_fail(s, sys, msg);
	return err ? tally_fail(
			 msg, err, "cannot create a socket: %s", strerror(sys))
		   : 0;
}

int tally_source_begin(struct tally_source *s, int *out_fd)
{
	struct sockaddr_storage last;
	struct addrinfo ai = {0};
	int sys;

	if (s->path)
		return source_begin_unix(s, out_fd, &sys);
	ai.ai_addrlen = tally_lookup_last(s, &last);
	ai.ai_addr = (struct sockaddr *)&last;
	ai.ai_family = last.ss_family;
	return ai.ai_addrlen ? source_begin_tcp(&ai, out_fd, &sys)
			     : TALLY_ECONN;
}
