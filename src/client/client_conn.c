// SPDX-License-Identifier: Apache-2.0
/* Socket I/O on one connection, with deadlines and interruption. */
#include <config.h>

#include "client/client_priv.h"

#include <errno.h>
#include <linux/tcp.h>
#include <netinet/in.h>
#include <poll.h>
#include <stdlib.h>
#include <sys/param.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/mem.h"

enum {
	CONN_UPLOAD_MIN = 16384, /* bytes in the body of a request */
	CONN_SAMPLE_NS =
	    100000000, /* between samples of an upload's progress */
};

/* Protected by tally_shared_lock(). */
static struct list all_conns = {&all_conns, &all_conns};

/* Return the poll(2) timeout, limited by end_ns unless that is 0, or -1 if the
 * deadline has passed. */
static int conn_sleep_ms(const struct tally_wait *w, tally_nsec end_ns)
{
	tally_nsec now = tally_clock_mono_ns();
	tally_nsec left = w->deadline_ns - now;
	int ms;

	if (left <= 0)
		return -1;
	if (end_ns && left > end_ns - now)
		left = end_ns - now;
	if (w->probe && left > w->probe->due_ns - now)
		left = w->probe->due_ns - now;
	left = left < 0 ? 0 : (left + 999999) / 1000000;
	ms = left > 60000 ? 60000 : (int)left;
	return w->interrupted && !w->checks_late ? MIN(ms, CLIENT_POLL_MS) : ms;
}

/* Fail if the caller or the probe ends the wait. */
static int conn_check_wait(
    const struct tally_wait *w, const struct pollfd *awaited)
{
	if (w->interrupted && w->interrupted(w->arg))
		return TALLY_EINTR;
	return w->probe ? tally_probe_poll(w, awaited) : 0;
}

int tally_wait_fd(
    const struct tally_wait *w, int fd, short events, tally_nsec at_most_ns)
{
	tally_nsec end = at_most_ns ? tally_clock_mono_ns() + at_most_ns : 0;

	for (;;) {
		struct pollfd pfd[2] = {{.fd = fd, .events = events},
		    w->preempting ? *w->preempting : (struct pollfd){.fd = -1}};
		int ms = conn_sleep_ms(w, end), n, err;

		/* If it is this process that was slow, the response may have
		 * arrived meanwhile, and the outcome is known. */
		if (ms < 0)
			return poll(pfd, 1, 0) > 0 ? 0 : TALLY_ETIMEDOUT;
		if (end && tally_clock_mono_ns() >= end)
			return 0;
		n = poll(pfd, 2, ms);
		if (n > 0)
			return pfd[0].revents ? 0 : TALLY_EINTR;
		if (n < 0 && errno != EINTR)
			return tally_err_from_errno(errno);
		err = conn_check_wait(w, &pfd[0]);
		if (err)
			return err;
	}
}

struct tally_wait tally_wait_within(const struct tally_wait *w, unsigned ms)
{
	const tally_nsec end_ns =
	    tally_clock_mono_ns() + (tally_nsec)ms * NS_PER_MS;

	return (struct tally_wait){.deadline_ns = MIN(w->deadline_ns, end_ns),
	    .preempting = w->preempting,
	    .checks_late = w->checks_late,
	    .interrupted = w->interrupted,
	    .arg = w->arg};
}

/* Take ownership of fd, also on failure. */
static struct tally_conn *conn_new(
    struct tally_source *s, const struct tally_address *address, int fd)
{
	struct tally_conn *c = tally_try_alloc(sizeof(*c));

	if (!c) {
		(void)close(fd);
		return NULL;
	}
	c->next = NULL;
	c->source = s;
	c->address = *address;
	c->fd = fd;
	c->tls = NULL;
	c->handshake_ns = 0;
	c->reused = c->sent = c->is_upload = false;
	tally_shared_lock();
	list_add_tail(&all_conns, &c->link);
	tally_shared_unlock();
	return c;
}

int tally_conn_open(struct tally *t, struct tally_source *s,
    const struct tally_wait *w, struct tally_conn **out,
    struct tally_errmsg *msg)
{
	const unsigned timeout_ms =
	    t->n_sources > 1 ? CLIENT_CONNECT_MS : CLIENT_CONNECT_MAX_MS;
	const tally_msec handshake_ms =
	    t->n_sources > 1 ? CLIENT_HANDSHAKE_MS : timeout_ms + t->slack_ms;
	const tally_nsec began_ns = tally_clock_mono_ns();
	struct tally_address address;
	struct tally_conn *c;
	int fd = -1, err = tally_source_connect(
			 s, w, timeout_ms + t->slack_ms, &fd, &address, msg);

	if (err)
		return err;
	c = conn_new(s, &address, fd);
	if (!c)
		return tally_fail(msg, TALLY_ENOMEM, "out of memory");
	if (s->is_tls)
		c->handshake_ns =
		    tally_clock_mono_ns() + handshake_ms * NS_PER_MS;
	tally_health_connected(t, tally_clock_mono_ns() - began_ns);
	*out = c;
	return 0;
}

int tally_conn_handshake(
    struct tally_conn *c, const struct tally_wait *w, struct tally_errmsg *msg)
{
	struct tally_wait wait = *w;
	int err;

	if (!c->handshake_ns)
		return 0;
	wait.deadline_ns = MIN(w->deadline_ns, c->handshake_ns);
	wait.conn = c;
	if (!c->tls)
		c->opened_ns = tally_clock_mono_ns();
	err = tally_tls_begin(c, &wait, msg);
	if (err == TALLY_ETIMEDOUT)
		return tally_fail(msg, err, "TLS handshake with %s timed out",
		    c->source->text);
	if (!err)
		c->handshake_ns = 0;
	return err;
}

int tally_conn_open_beside(const struct tally_conn *c,
    const struct tally_wait *w, struct tally_conn **out)
{
	int fd = -1, err = tally_source_connect_to(c->source, &c->address, w,
			 CLIENT_DEADLINE_MS, &fd, NULL);

	if (err)
		return err;
	*out = conn_new(c->source, &c->address, fd);
	return *out ? 0 : TALLY_ENOMEM;
}

static void conn_close_fd(struct tally_conn *c)
{
	if (c->fd >= 0)
		(void)close(c->fd);
	c->fd = -1;
}

void tally_conn_close(struct tally_conn *c)
{
	if (!c)
		return;
	tally_tls_end(c);
	tally_shared_lock();
	list_del(&c->link);
	tally_shared_unlock();
	conn_close_fd(c);
	free(c);
}

void tally_conns_disown(void)
{
	list_each(p, &all_conns)
	{
		conn_close_fd(list_of(p, struct tally_conn, link));
	}
}

bool tally_conn_is_usable(const struct tally_conn *c)
{
	struct pollfd closed = {.fd = c->fd, .events = POLLRDHUP};
	char byte;

	if (c->fd < 0)
		return false;
	if (c->handshake_ns)
		return tally_clock_mono_ns() < c->handshake_ns &&
		       poll(&closed, 1, 0) == 0;
	/* On a Unix socket, send(2) detects a closed peer immediately. On TCP
	 * it does not, so check first. */
	return c->source->path ||
	       (recv(c->fd, &byte, 1, MSG_PEEK | MSG_DONTWAIT) < 0 &&
		   errno == EAGAIN);
}

uint32_t tally_conn_segments(const struct tally_conn *c)
{
	struct tcp_info info = {0};
	socklen_t len = sizeof(info);

	(void)getsockopt(c->fd, IPPROTO_TCP, TCP_INFO, &info, &len);
	/* The kernel of a hung node still acknowledges a small request. */
	return info.tcpi_data_segs_in +
	       (c->is_upload ? info.tcpi_delivered : 0);
}

void tally_wait_restart(struct tally_wait *w)
{
	if (w->quiet_ms)
		w->deadline_ns = tally_clock_mono_ns() +
				 (tally_nsec)*w->quiet_ms * NS_PER_MS;
}

/* send(2) does not show the progress of an upload, because the kernel buffers
 * megabytes of it. */
static void conn_sample_upload(struct tally_conn *c, struct tally_wait *w)
{
	const tally_nsec now = tally_clock_mono_ns();
	const uint32_t previous = c->segments;

	if (now < c->sample_ns)
		return;
	c->sample_ns = now + CONN_SAMPLE_NS;
	c->segments = tally_conn_segments(c);
	if (!previous || c->segments == previous)
		return;
	c->source->alive_ns = now;
	tally_wait_restart(w);
}

/* Like tally_wait_fd, but it may return before the connection is ready. */
static int conn_wait(struct tally_conn *c, struct tally_wait *w, short events)
{
	if (!c->is_upload)
		return tally_wait_fd(w, c->fd, events, 0);
	conn_sample_upload(c, w);
	return tally_wait_fd(w, c->fd, events, CONN_SAMPLE_NS);
}

/* Remove n sent bytes from the front of iov. */
static void conn_advance(struct iovec *iov, size_t n)
{
	for (int i = 0; i < 2; i++) {
		size_t part = n < iov[i].iov_len ? n : iov[i].iov_len;

		if (part) /* an empty body may have a NULL base */
			iov[i].iov_base = (uint8_t *)iov[i].iov_base + part;
		iov[i].iov_len -= part;
		n -= part;
	}
}

/* Send the whole request. Stop early, without an error, if the server responds
 * or stops reading, so that the caller can read its response. Return
 * TALLY_ECONN for a pooled connection that was already closed: data pending
 * there is not a response to this request. */
static int conn_send(
    struct tally_conn *c, struct iovec *iov, struct tally_wait *w)
{
	size_t left = iov[0].iov_len + iov[1].iov_len, all = left;

	while (left > 0) {
		struct msghdr m = {.msg_iov = iov, .msg_iovlen = 2};
		struct pollfd pfd = {.fd = c->fd, .events = POLLIN};
		ssize_t n = c->tls ? tally_tls_send(c, iov)
				   : sendmsg(c->fd, &m, MSG_NOSIGNAL);
		int err;

		if (n >= 0) {
			conn_advance(iov, (size_t)n);
			left -= (size_t)n;
			continue;
		}
		if (errno == EINTR)
			continue;
		if (errno != EAGAIN)
			return c->reused && left == all ? TALLY_ECONN : 0;
		err = conn_wait(c, w, POLLIN | POLLOUT);
		if (err)
			return err;
		if (poll(&pfd, 1, 0) > 0 && tally_tls_has_data(c))
			return 0;
	}
	c->sent = true;
	return 0;
}

/* Receive into c->buf. *out_len is 0 at end of file. If is_pending, try that
 * before waiting. */
static int conn_recv(struct tally_conn *c, struct tally_wait *w,
    bool is_pending, size_t *out_len)
{
	for (;;) {
		ssize_t n;

		if (!is_pending) {
			int err;

			if (w->waiting_fd)
				*w->waiting_fd = c->fd;
			err = conn_wait(c, w, POLLIN);
			if (w->waiting_fd)
				*w->waiting_fd = -1;
			if (err)
				return err;
		}
		n = c->tls ? tally_tls_recv(c)
			   : recv(c->fd, c->buf, sizeof(c->buf), 0);
		if (n >= 0) {
			*out_len = (size_t)n;
			return 0;
		}
		if (errno == EAGAIN)
			is_pending = false;
		else if (errno != EINTR)
			return tally_err_from_errno(errno);
	}
}

/* Handle a broken connection. An AF_UNIX peer resets the connection only if it
 * closes with unread data, which proves that it did not execute the request. An
 * orderly close, a TCP reset and a failed health probe prove nothing. */
static int conn_broke(struct tally_conn *c, const struct tally_wait *w,
    const struct tally_parse *ps, int err)
{
	bool given_up = w->probe && w->probe->is_dead;

	if (err == TALLY_ECONN && ps->head_len == 0 && c->source->path &&
	    !given_up)
		c->sent = false;
	return err;
}

/* After an ordinary close(2), the kernel would go on retransmitting a request,
 * which could then replace a later write. This takes effect on any close, also
 * if the process is killed. An idle connection is closed in order, because
 * proxies count resets as failures. */
static void conn_reset_on_close(const struct tally_conn *c, bool resets)
{
	const struct linger linger = {.l_onoff = resets};

	if (c->source->host)
		(void)setsockopt(
		    c->fd, SOL_SOCKET, SO_LINGER, &linger, sizeof(linger));
}

int tally_conn_call(struct tally_conn *c, struct tally_bytes head,
    struct tally_bytes body, struct tally_wait *w, struct tally_parse *ps)
{
	struct iovec iov[2] = {
	    {.iov_base = (void *)(uintptr_t)head.p, .iov_len = head.len},
	    {.iov_base = (void *)(uintptr_t)body.p, .iov_len = body.len},
	};
	bool is_pending = false;
	int err;

	c->sent = false;
	c->is_upload = c->source->host && body.len >= CONN_UPLOAD_MIN;
	c->segments = 0;
	c->sample_ns = tally_clock_mono_ns() + CONN_SAMPLE_NS;
	w->conn = c;
	conn_reset_on_close(c, true);
	err = conn_send(c, iov, w);
	while (!err && !ps->complete) {
		size_t n = 0;

		if (c->fd < 0) /* on_part has forked */
			return TALLY_ECONN;
		err = conn_recv(c, w, is_pending, &n);
		if (err)
			return conn_broke(c, w, ps, err);
		if (n == 0)
			return TALLY_ECONN;
		err = tally_parse_feed(ps, c->buf, n);
		if (w->probe) {
			w->probe->is_streaming = ps->delivered;
			tally_probe_reset(w->probe);
		}
		if (ps->head_done)
			c->source->alive_ns = tally_clock_mono_ns();
		if (ps->a->status / 100 == 2)
			tally_wait_restart(w);
		is_pending = n == sizeof(c->buf); /* more data is likely */
	}
	if (!c->sent)
		ps->keep_alive = false;
	else if (!err)
		conn_reset_on_close(c, false);
	return err;
}
