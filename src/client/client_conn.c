// SPDX-License-Identifier: Apache-2.0
/* Socket I/O on one connection, with deadlines and interruption. */
#include <config.h>

#include "client/client_priv.h"

#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <sys/param.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/mem.h"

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
	return w->interrupted && ms > CLIENT_POLL_MS ? CLIENT_POLL_MS : ms;
}

/* Fail if the caller or the probe ends the wait. */
static int conn_check_wait(const struct tally_wait *w, bool is_probe_ready)
{
	if (w->interrupted && w->interrupted(w->arg))
		return TALLY_EINTR;
	return w->probe ? tally_probe_poll(w->probe, is_probe_ready) : 0;
}

int tally_wait_fd(
    const struct tally_wait *w, int fd, short events, tally_nsec at_most_ns)
{
	tally_nsec end = at_most_ns ? tally_clock_mono_ns() + at_most_ns : 0;

	for (;;) {
		struct pollfd pfd[2] = {{.fd = fd, .events = events},
		    {.fd = w->probe ? w->probe->fd : -1,
			.events = w->probe ? w->probe->events : 0}};
		int ms = conn_sleep_ms(w, end), n, err;

		/* If it is this process that was slow, the response may have
		 * arrived meanwhile, and the outcome is known. */
		if (ms < 0)
			return poll(pfd, 1, 0) > 0 ? 0 : TALLY_ETIMEDOUT;
		if (end && tally_clock_mono_ns() >= end)
			return 0;
		n = poll(pfd, 2, ms);
		if (n > 0 && pfd[0].revents)
			return 0;
		if (n < 0 && errno != EINTR)
			return tally_err_from_errno(errno);
		err = conn_check_wait(w, n > 0 && pfd[1].revents);
		if (err)
			return err;
	}
}

/* Return a copy of w whose deadline is limited by the connect timeout. */
static struct tally_wait conn_wait_begin(const struct tally_wait *w, bool hurry)
{
	tally_nsec most = tally_clock_mono_ns() +
			  (hurry ? CLIENT_CONNECT_MS : CLIENT_CONNECT_MAX_MS) *
			      INT64_C(1000000);

	return (struct tally_wait){
	    .deadline_ns = w->deadline_ns < most ? w->deadline_ns : most,
	    .interrupted = w->interrupted,
	    .arg = w->arg};
}

int tally_conn_open(struct tally_source *s, const struct tally_wait *w,
    bool hurry, struct tally_conn **out, struct tally_errmsg *msg)
{
	const tally_msec began_ms = tally_clock_mono_ms();
	struct tally_wait wait = conn_wait_begin(w, hurry);
	struct tally_conn *c;
	int fd = -1, err = tally_source_connect(s, &wait, &fd, msg);

	if (err)
		return err;
	c = tally_try_alloc(sizeof(*c));
	if (!c) {
		(void)close(fd);
		return tally_fail(msg, TALLY_ENOMEM, "out of memory");
	}
	c->next = NULL;
	c->source = s;
	c->fd = fd;
	c->tls = NULL;
	c->reused = c->sent = false;
	wait = conn_wait_begin(w, false); /* reachable, but may be slow */
	err = tally_tls_begin(c, &wait, msg);
	if (err == TALLY_ETIMEDOUT && tally_clock_mono_ns() < w->deadline_ns)
		err = tally_fail(msg, TALLY_ECONN,
		    "TLS handshake with %s timed out", s->text);
	if (err) {
		tally_conn_close(c);
		return err;
	}
	s->open_ms = (unsigned)MIN(
	    tally_clock_mono_ms() - began_ms, CLIENT_CONNECT_MAX_MS);
	*out = c;
	return 0;
}

void tally_conn_close(struct tally_conn *c)
{
	if (!c)
		return;
	tally_tls_end(c);
	(void)close(c->fd);
	free(c);
}

bool tally_conn_is_usable(const struct tally_conn *c)
{
	char byte;

	/* On a Unix socket, send(2) detects a closed peer immediately. On TCP
	 * it does not, so check first. */
	return c->source->path ||
	       (recv(c->fd, &byte, 1, MSG_PEEK | MSG_DONTWAIT) < 0 &&
		   errno == EAGAIN);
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
    struct tally_conn *c, struct iovec *iov, const struct tally_wait *w)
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
		err = tally_wait_fd(w, c->fd, POLLIN | POLLOUT, 0);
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
static int conn_recv(struct tally_conn *c, const struct tally_wait *w,
    bool is_pending, size_t *out_len)
{
	for (;;) {
		ssize_t n;

		if (!is_pending) {
			int err = tally_wait_fd(w, c->fd, POLLIN, 0);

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
	err = conn_send(c, iov, w);
	while (!err && !ps->complete) {
		size_t n = 0;

		err = conn_recv(c, w, is_pending, &n);
		if (err)
			return conn_broke(c, w, ps, err);
		if (n == 0)
			return TALLY_ECONN;
		err = tally_parse_feed(ps, c->buf, n);
		if (w->probe)
			tally_probe_reset(w->probe);
		if (w->quiet_ms && ps->delivered)
			w->deadline_ns = tally_clock_mono_ns() +
					 (tally_nsec)*w->quiet_ms * NS_PER_MS;
		is_pending = n == sizeof(c->buf); /* more data is likely */
	}
	if (!c->sent)
		ps->keep_alive = false;
	return err;
}
