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
#include <sys/random.h>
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
	s->authority = tally_strdup("tally");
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

/* Return the value of Host (RFC 9110, section 7.2). As in curl, it omits the
 * scheme's own port and the zone of an address, since proxies compare it. */
static char *source_authority(const struct tally_source *s)
{
	const bool has_port = strcmp(s->port, s->is_tls ? "443" : "80") != 0;

	return tally_format(strchr(s->host, ':') ? "[%.*s]%s%s" : "%.*s%s%s",
	    (int)strcspn(s->host, "%"), s->host, has_port ? ":" : "",
	    has_port ? s->port : "");
}

static bool source_is_word(const char *p, size_t len)
{
	for (size_t i = 0; i < len; i++)
		if (p[i] <= ' ' || p[i] > '~')
			return false;
	return true;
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
	if (!source_is_word(p, host))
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
	s->authority = source_authority(s);
	return 0;
}

bool tally_is_address(const char *source)
{
	return source[strcspn(source, ":/")] == ':';
}

/* Refuse an address without showing it. */
static int source_fail_secret(struct tally_errmsg *msg)
{
	return tally_fail(msg, TALLY_EINVAL,
	    "an address cannot contain a user, a password, a query or an API key; "
	    "store the key in a file, and name that file");
}

/* Parse one list entry. A bare HOST:PORT inherits the scheme of the preceding
 * TCP entry, before. */
static int source_parse(struct tally_source *s, const char *p, size_t len,
    const struct tally_source *before, struct tally_errmsg *msg)
{
	const bool is_bare =
	    before && before->host && len && !memchr(p, '/', len);

	s->text = tally_memdup(p, len);
	if (strpbrk(s->text, "@?") && (is_bare || tally_is_address(s->text)))
		return source_fail_secret(msg);
	if (is_bare) {
		s->is_tls = before->is_tls;
		return source_parse_host(s, p, len, msg);
	}
	if (source_begins(p, len, "http:") || source_begins(p, len, "https:"))
		return source_parse_host(s, p, len, msg);
	/* A guess could send the API key in clear text. */
	if (tally_is_address(s->text) && !source_begins(p, len, "unix:"))
		return tally_fail(msg, TALLY_EINVAL,
		    "%s: expected http://HOST:PORT or https://HOST:PORT, or the path of a socket",
		    s->text);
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
		free(all[i].authority);
	}
	free(all);
}

/* --- failover */

/* With a whole random order, the clients of a failed node spread too. */
void tally_sources_shuffle(struct tally_source *all, unsigned n)
{
	struct tally_source *urls[CLIENT_SOURCES_MAX];
	uint32_t random[CLIENT_SOURCES_MAX];
	unsigned count = 0;

	for (unsigned i = 0; i < n; i++)
		if (all[i].host)
			urls[count++] = &all[i];
	if (count < 2 || getentropy(random, sizeof(random)) != 0)
		return;
	for (unsigned i = 1; i < count; i++) {
		struct tally_source *other = urls[random[i] % (i + 1)];
		const struct tally_source saved = *other;

		*other = *urls[i];
		*urls[i] = saved;
	}
}

struct tally_source *tally_source_current(struct tally *t)
{
	return &t->sources[atomic_load(&t->current)];
}

void tally_source_fail_over(struct tally *t, const struct tally_source *s)
{
	unsigned at = (unsigned)(s - t->sources);
	struct tally_conn *retained;

	if (t->n_sources == 1)
		return;
	/* Advance only once when several requests fail concurrently. */
	if (!atomic_compare_exchange_strong(
		&t->current, &at, (at + 1) % t->n_sources))
		return;
	t->switched_ns = tally_clock_mono_ns();
	retained = tally_pool_take(t, s);
	tally_pool_flush(t, s);
	if (retained)
		tally_pool_put(t, retained);
}

const char *tally_source(const struct tally *t)
{
	return t->sources[atomic_load(&t->current)].text;
}

/* --- connecting */

static int source_fail(
    const struct tally_source *s, int sys, struct tally_errmsg *msg)
{
	if (sys == ENOENT && strstr(s->text, CLIENT_SOCKET))
		return tally_fail(msg, TALLY_ECONN,
		    "cannot connect to %s: %s (to set up a host that runs no node, use tallyfs-setup)",
		    s->text, strerror(sys));
	/* The default is not that of the scheme, and may come as a surprise. */
	if (s->port && !strstr(s->text, s->port))
		return tally_fail(msg, TALLY_ECONN,
		    "cannot connect to %s (port %s): %s", s->text, s->port,
		    strerror(sys));
	return tally_fail(msg, TALLY_ECONN, "cannot connect to %s: %s", s->text,
	    strerror(sys));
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

/* Wait for connect(2) to complete. */
static int source_await(const struct tally_source *s, int fd,
    const struct tally_wait *w, unsigned timeout_ms, struct tally_errmsg *msg)
{
	int sys = ETIMEDOUT, err;
	socklen_t len = sizeof(sys);
	tally_nsec began_ns;

	/* Our own transfers to this source may be filling the link. */
	do {
		const struct tally_wait step = tally_wait_within(w, timeout_ms);

		began_ns = tally_clock_mono_ns();
		err = tally_wait_fd(&step, fd, POLLOUT, 0);
	} while (err == TALLY_ETIMEDOUT && s->alive_ns > began_ns);
	if (err == TALLY_EINTR)
		return err;
	if (!err && getsockopt(fd, SOL_SOCKET, SO_ERROR, &sys, &len) != 0)
		sys = errno;
	return sys ? source_fail(s, sys, msg) : 0;
}

int tally_source_connect_to(const struct tally_source *s,
    const struct tally_address *address, const struct tally_wait *w,
    unsigned timeout_ms, int *out_fd, struct tally_errmsg *msg)
{
	const int fd = socket(address->storage.ss_family,
	    SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
	const int on = 1;
	int err = 0;

	if (fd < 0)
		return tally_fail(msg, tally_err_from_errno(errno),
		    "cannot create a socket: %s", strerror(errno));
	if (s->host) {
		(void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on));
		source_keep_alive(fd);
	}
	if (connect(fd, (const struct sockaddr *)&address->storage,
		address->len) != 0)
		err = errno == EINPROGRESS
			  ? source_await(s, fd, w, timeout_ms, msg)
			  : source_fail(s, errno, msg);
	if (err)
		(void)close(fd);
	else
		*out_fd = fd;
	return err;
}

static struct tally_address source_unix_address(const char *path)
{
	struct sockaddr_un un = {.sun_family = AF_UNIX};
	struct tally_address address = {.len = sizeof(un)};

	/* tally_sources_parse has checked that it fits. */
	memcpy(un.sun_path, path, strlen(path) + 1);
	memcpy(&address.storage, &un, sizeof(un));
	return address;
}

int tally_source_connect(const struct tally_source *s,
    const struct tally_wait *w, unsigned timeout_ms, int *out_fd,
    struct tally_address *out_address, struct tally_errmsg *msg)
{
	const struct tally_wait lookup = tally_wait_within(w, timeout_ms);
	struct tally_errmsg reason = {""};
	struct tally_addresses found;
	int err;

	if (s->path) {
		*out_address = source_unix_address(s->path);
		return tally_source_connect_to(
		    s, out_address, w, timeout_ms, out_fd, msg);
	}
	err = tally_lookup(s, &lookup, &found, msg);
	if (err)
		return err;
	for (unsigned i = 0; i < found.count; i++) {
		*out_address = found.all[i];
		err = tally_source_connect_to(
		    s, out_address, w, timeout_ms, out_fd, &reason);
		if (!err || err == TALLY_EINTR)
			break;
		tally_lookup_avoid(s, out_address);
	}
	return err ? tally_fail(msg, err, "%s", reason.text) : 0;
}

/* Names are not resolved, or a name server would decide where a key goes. */
static bool is_same_address(
    const struct tally_source *a, const struct tally_source *b)
{
	if (a->path && b->path)
		return strcmp(a->path, b->path) == 0;
	if (a->path || b->path)
		return false;
	return a->is_tls == b->is_tls && strcasecmp(a->host, b->host) == 0 &&
	       strtoul(a->port, NULL, 10) == strtoul(b->port, NULL, 10);
}

bool tally_sources_have(const char *list, const struct tally_source *s)
{
	struct tally_source *all;
	bool has = false;
	unsigned n;

	if (!list || tally_sources_parse(list, &all, &n, NULL))
		return false;
	for (unsigned i = 0; i < n; i++)
		has |= is_same_address(&all[i], s);
	tally_sources_free(all, n);
	return has;
}
