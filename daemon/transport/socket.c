// SPDX-License-Identifier: Apache-2.0
/*
 * Nonblocking listening, name resolution and connecting.
 */
#include <config.h>

#include "daemon/transport/transport_priv.h"

#include <errno.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/log.h"
#include "base/mem.h"

enum {
	SOCK_BACKLOG = 512,
	SOCK_ACCEPTS = 64, /* per event */
	SOCK_IDLE_S = 2,   /* before the first keepalive probe */
	SOCK_PROBES_S = 1,
	SOCK_PROBES = 3,
	SOCK_RTO_MAX_MS = 1000,   /* recover quickly after a partition */
	SOCK_TCP_RTO_MAX_MS = 44, /* TCP_RTO_MAX_MS of Linux 6.15 */
};

static const struct addrinfo sock_hints = {
    .ai_family = AF_UNSPEC,
    .ai_socktype = SOCK_STREAM,
    .ai_flags = AI_NUMERICSERV,
};

static bool sock_is_port(const char *text)
{
	const size_t len = strlen(text);

	return len >= 1 && len <= 5 && strspn(text, "0123456789") == len;
}

/* Split "HOST:PORT", "[ADDR]:PORT" or ":PORT". */
static int sock_split(
    const char *address, char host[TRANSPORT_ADDRESS_MAX], char port[8])
{
	const char *colon = strrchr(address, ':');
	size_t len = colon ? (size_t)(colon - address) : 0;

	if (!colon || len >= TRANSPORT_ADDRESS_MAX || !sock_is_port(colon + 1))
		return TALLY_EINVAL;
	if (address[0] == '[') {
		if (len < 3 || address[len - 1] != ']')
			return TALLY_EINVAL;
		address++;
		len -= 2;
	}
	memcpy(host, address, len);
	host[len] = '\0';
	(void)strcpy(port, colon + 1);
	return 0;
}

/* Set socket options. On failure the kernel defaults apply. */
static void sock_tune(int fd)
{
	static const struct {
		int level, name, value;
	} opts[] = {
	    {IPPROTO_TCP, TCP_NODELAY, 1},
	    {IPPROTO_TCP, TCP_USER_TIMEOUT, TRANSPORT_USER_TIMEOUT_MS},
	    {IPPROTO_TCP, SOCK_TCP_RTO_MAX_MS, SOCK_RTO_MAX_MS},
	    {SOL_SOCKET, SO_KEEPALIVE, 1},
	    {IPPROTO_TCP, TCP_KEEPIDLE, SOCK_IDLE_S},
	    {IPPROTO_TCP, TCP_KEEPINTVL, SOCK_PROBES_S},
	    {IPPROTO_TCP, TCP_KEEPCNT, SOCK_PROBES},
	};

	for (size_t i = 0; i < sizeof(opts) / sizeof(opts[0]); i++)
		(void)setsockopt(fd, opts[i].level, opts[i].name,
		    &opts[i].value, sizeof(opts[i].value));
}

/* A forwarded write must not be retransmitted once its caller has lost the
 * connection, or has crashed. */
static void sock_reset_on_close(int fd)
{
	static const struct linger reset = {.l_onoff = 1};

	(void)setsockopt(fd, SOL_SOCKET, SO_LINGER, &reset, sizeof(reset));
}

/* Format the numeric host, unwrapping IPv4-mapped addresses. */
static void sock_name(const struct sockaddr_storage *a, socklen_t len,
    char out[TRANSPORT_FROM_MAX])
{
	static const char mapped[] = "::ffff:";
	size_t skip = sizeof(mapped) - 1;

	if (getnameinfo((const struct sockaddr *)a, len, out,
		TRANSPORT_FROM_MAX, NULL, 0, NI_NUMERICHOST) != 0)
		(void)strcpy(out, "?");
	if (strncmp(out, mapped, skip) == 0 && strchr(out, '.'))
		memmove(out, out + skip, strlen(out + skip) + 1);
}

void transport_sock_watch(struct transport_sock *s, int events, uv_poll_cb cb)
{
	if (events == s->events)
		return;
	s->events = events;
	if (events)
		(void)uv_poll_start(&s->poll, events, cb);
	else
		(void)uv_poll_stop(&s->poll);
}

/* --- listening */

static void sock_accept(struct transport *l, int fd,
    const struct sockaddr_storage *a, socklen_t len)
{
	struct transport_conn *c = transport_conn_new(l, false);

	sock_name(a, len, c->from);
	sock_tune(fd);
	transport_conn_take(c, fd);
	transport_conn_handshake(c);
}

static void on_listener(uv_poll_t *poll, int status, int events)
{
	struct transport *l = poll->data;

	(void)status;
	(void)events;
	transport_enter(l);
	for (int i = 0; i < SOCK_ACCEPTS; i++) {
		struct sockaddr_storage a;
		socklen_t len = sizeof(a);
		int fd = accept4(l->listener.fd, (struct sockaddr *)&a, &len,
		    SOCK_NONBLOCK | SOCK_CLOEXEC);

		if (fd >= 0) {
			sock_accept(l, fd, &a, len);
			continue;
		}
		if (errno == ECONNABORTED || errno == EINTR)
			continue;
		if (errno != EAGAIN) {
			if (transport_should_log(l, "listener", "accept"))
				tally_log(TALLY_LOG_WARN,
				    "cannot accept a peer",
				    F_STR("reason", strerror(errno)), F_END);
			l->is_accept_paused = true;
			transport_sock_watch(&l->listener, 0, on_listener);
			transport_need_tick(l);
		}
		break;
	}
	transport_leave(l);
}

void transport_listen_again(struct transport *l)
{
	l->is_accept_paused = false;
	transport_sock_watch(&l->listener, UV_READABLE, on_listener);
}

void transport_listen_end(struct transport *l)
{
	l->listener.is_on = false;
	l->is_accept_paused = false;
	uv_close((uv_handle_t *)&l->listener.poll, NULL);
	(void)close(l->listener.fd);
	l->listener.fd = -1;
}

static int listen_on(const struct addrinfo *a, int *out_fd)
{
	int fd =
	    socket(a->ai_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
	int one = 1, zero = 0;

	if (fd < 0)
		return errno;
	(void)setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof(one));
	if (a->ai_family == AF_INET6)
		(void)setsockopt(
		    fd, IPPROTO_IPV6, IPV6_V6ONLY, &zero, sizeof(zero));
	if (bind(fd, a->ai_addr, a->ai_addrlen) != 0 ||
	    listen(fd, SOCK_BACKLOG) != 0) {
		int sys = errno;

		(void)close(fd);
		return sys;
	}
	*out_fd = fd;
	return 0;
}

static unsigned listen_port(int fd)
{
	struct sockaddr_storage a;
	socklen_t len = sizeof(a);

	if (getsockname(fd, (struct sockaddr *)&a, &len) != 0)
		return 0;
	if (a.ss_family == AF_INET6)
		return ntohs(
		    ((const struct sockaddr_in6 *)(const void *)&a)->sin6_port);
	return ntohs(((const struct sockaddr_in *)(const void *)&a)->sin_port);
}

/* Return getaddrinfo's status, and store the errno of binding in *out_sys. May
 * block on DNS, so use only at startup. */
static int listen_try(struct transport *l, const char *host, const char *port,
    int family, int *out_sys)
{
	struct addrinfo hints = sock_hints, *list;
	int rc;

	hints.ai_flags |= AI_PASSIVE;
	hints.ai_family = family;
	rc = getaddrinfo(host, port, &hints, &list);
	if (rc)
		return rc;
	*out_sys = listen_on(list, &l->listener.fd);
	freeaddrinfo(list);
	return 0;
}

/* ":PORT" or "[::]:PORT" listens on both IPv6 and IPv4, or on IPv4 if IPv6 is
 * unavailable. */
int transport_listen(struct transport *l, struct tally_errmsg *msg)
{
	const char *address = l->opts.listen;
	char host[TRANSPORT_ADDRESS_MAX], port[8];
	int rc, sys = 0;

	if (sock_split(address, host, port))
		return tally_fail(msg, TALLY_EINVAL,
		    "%s: a peer address is HOST:PORT or [ADDR]:PORT", address);
	if (strcmp(host, "::") == 0)
		host[0] = '\0';
	if (host[0])
		rc = listen_try(l, host, port, AF_UNSPEC, &sys);
	else
		rc = listen_try(l, NULL, port, AF_INET6, &sys);
	if (!host[0] && (rc || sys == EAFNOSUPPORT || sys == EADDRNOTAVAIL))
		rc = listen_try(l, NULL, port, AF_INET, &sys);
	if (rc)
		return tally_fail(msg, TALLY_EINVAL, "cannot listen on %s: %s",
		    address, gai_strerror(rc));
	if (sys)
		return tally_fail(msg, tally_err_from_errno(sys),
		    "cannot listen on %s: %s", address, strerror(sys));
	l->port = listen_port(l->listener.fd);
	tally_assert(
	    uv_poll_init(l->loop, &l->listener.poll, l->listener.fd) == 0);
	l->listener.poll.data = l;
	l->listener.is_on = true;
	transport_sock_watch(&l->listener, UV_READABLE, on_listener);
	return 0;
}

/* --- connecting */

static void dial_take_addrs(
    struct transport_dial *d, const struct addrinfo *list)
{
	for (; list && d->n < TRANSPORT_ADDRS_MAX; list = list->ai_next) {
		if (list->ai_addrlen > sizeof(d->addrs[0]))
			continue;
		memcpy(&d->addrs[d->n++], list->ai_addr, list->ai_addrlen);
	}
}

static socklen_t dial_addr_len(const struct sockaddr_storage *a)
{
	return a->ss_family == AF_INET6 ? sizeof(struct sockaddr_in6)
					: sizeof(struct sockaddr_in);
}

static void on_lookup(uv_getaddrinfo_t *req, int status, struct addrinfo *list)
{
	struct transport_conn *c = req->data;
	struct transport *l = c->transport;

	transport_enter(l);
	c->pending--;
	if (c->state == TRANSPORT_CLOSED) {
		if (c->pending == 0)
			list_add_tail(&l->doomed, &c->dirty);
	} else if (status) {
		transport_conn_kill(
		    c, TALLY_ECONN, "cannot resolve the host name");
	} else {
		dial_take_addrs(c->dial, list);
		transport_dial_next(c);
	}
	uv_freeaddrinfo(list);
	transport_leave(l);
}

static void dial_lookup(
    struct transport_conn *c, const char *host, const char *port)
{
	struct transport_dial *d = c->dial;
	struct addrinfo hints = sock_hints, *list;

	hints.ai_flags |= AI_NUMERICHOST;
	if (getaddrinfo(host, port, &hints, &list) == 0) {
		dial_take_addrs(d, list);
		freeaddrinfo(list);
		transport_dial_next(c);
		return;
	}
	d->lookup.data = c;
	if (uv_getaddrinfo(c->transport->loop, &d->lookup, on_lookup, host,
		port, &sock_hints) != 0)
		transport_conn_kill(
		    c, TALLY_ECONN, "cannot resolve the host name");
	else
		c->pending++;
}

struct transport_conn *transport_dial_begin(
    struct transport *l, enum channel channel, uint64_t id, const char *address)
{
	struct transport_conn *c = transport_conn_new(l, true);
	char host[TRANSPORT_ADDRESS_MAX], port[8];

	c->dial = tally_new(struct transport_dial);
	c->dial->id = c->peer_id = id;
	c->channel = channel;
	(void)snprintf(
	    c->dial->address, sizeof(c->dial->address), "%s", address);
	c->due_ms = tally_clock_mono_ms() + TRANSPORT_LOOKUP_MS;
	transport_need_tick(l);
	if (strlen(address) >= TRANSPORT_ADDRESS_MAX ||
	    sock_split(address, host, port) || !host[0])
		transport_conn_kill(
		    c, TALLY_EINVAL, "its address is not HOST:PORT");
	else
		dial_lookup(c, host, port);
	return c;
}

/* Try the next resolved address. */
void transport_dial_next(struct transport_conn *c)
{
	struct transport_dial *d = c->dial;
	const struct sockaddr_storage *a = &d->addrs[d->at];
	int fd;

	if (d->at == d->n) {
		transport_conn_kill(c, TALLY_ECONN,
		    c->why ? c->why : "the host name has no address");
		return;
	}
	d->at++;
	fd =
	    socket(a->ss_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
	if (fd < 0) {
		transport_conn_kill(c, TALLY_ECONN, "cannot create a socket");
		return;
	}
	sock_name(a, dial_addr_len(a), c->from);
	sock_tune(fd);
	if (c->channel != CHANNEL_RAFT)
		sock_reset_on_close(fd);
	transport_conn_take(c, fd);
	if (c->state == TRANSPORT_RESOLVE)
		transport_conn_move(c, TRANSPORT_CONNECT);
	c->due_ms = tally_clock_mono_ms() + TRANSPORT_CONNECT_MS;
	transport_need_tick(c->transport);
	if (connect(fd, (const struct sockaddr *)a, dial_addr_len(a)) == 0 ||
	    errno == EINPROGRESS)
		transport_sock_watch(&c->tcp, UV_WRITABLE, transport_on_poll);
	else
		transport_dial_failed(c, errno);
}

/* Close the socket; its close callback tries the next address. */
void transport_dial_failed(struct transport_conn *c, int sys)
{
	c->dial->is_refused = sys == ECONNREFUSED;
	if (sys == ECONNREFUSED)
		c->why = "connection refused";
	else if (sys == ETIMEDOUT)
		c->why = "connection timed out";
	else if (sys == EHOSTUNREACH || sys == ENETUNREACH)
		c->why = "no route to host";
	else
		c->why = "connection failed";
	transport_conn_drop_sock(&c->tcp);
}

void transport_dial_on_writable(struct transport_conn *c)
{
	int sys = 0;
	socklen_t len = sizeof(sys);

	if (getsockopt(c->tcp.fd, SOL_SOCKET, SO_ERROR, &sys, &len) != 0)
		sys = errno;
	if (sys) {
		transport_dial_failed(c, sys);
		return;
	}
	if (c->dial->probes) {            /* end at the next tick */
		c->dial->at = c->dial->n; /* other addresses may refuse */
		transport_sock_watch(&c->tcp, 0, transport_on_poll);
		c->due_ms = tally_clock_mono_ms();
		return;
	}
	c->due_ms = tally_clock_mono_ms() + TRANSPORT_HANDSHAKE_MS;
	transport_conn_handshake(c);
}
