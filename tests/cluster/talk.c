// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/clock.h"
#include "cluster/talk.h"

void talk_init(struct talk *t, const char *path)
{
	*t = (struct talk){.path = path, .fd = -1};
}

void talk_close(struct talk *t)
{
	if (t->fd >= 0)
		(void)close(t->fd);
	t->fd = -1;
}

static bool talk_wait(const struct talk *t, short events, tally_msec deadline)
{
	struct pollfd p = {.fd = t->fd, .events = events};
	tally_msec left;
	int rc;

	do {
		left = deadline - tally_clock_mono_ms();
		rc = left <= 0 ? 0 : poll(&p, 1, (int)left);
	} while (rc < 0 && errno == EINTR);
	return rc > 0;
}

static bool talk_connect(struct talk *t)
{
	struct sockaddr_un a = {.sun_family = AF_UNIX};

	if (t->fd >= 0)
		return true;
	if (strlen(t->path) >= sizeof(a.sun_path))
		return false;
	memcpy(a.sun_path, t->path, strlen(t->path) + 1);
	t->fd = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
	/* Treat a full backlog (EAGAIN) as a failed connection. */
	if (t->fd >= 0 &&
	    connect(t->fd, (const struct sockaddr *)&a, sizeof(a)) == 0) {
		t->connections++;
		return true;
	}
	talk_close(t);
	return false;
}

/* Returns TALK_NOT_SENT if no byte was written. */
static int talk_send(struct talk *t, struct tally_bytes b, tally_msec deadline)
{
	size_t sent = 0;
	ssize_t n;

	while (sent < b.len) {
		n = send(t->fd, b.p + sent, b.len - sent, MSG_NOSIGNAL);
		if (n > 0)
			sent += (size_t)n;
		else if (errno != EAGAIN && errno != EINTR)
			break;
		else if (!talk_wait(t, POLLOUT, deadline))
			break;
	}
	if (sent == b.len)
		return 0;
	return sent ? TALK_LOST : TALK_NOT_SENT;
}

/* Append received bytes to buf. */
static bool talk_receive(
    struct talk *t, struct tally_buf *buf, tally_msec deadline)
{
	uint8_t *room = tally_buf_reserve(buf, 4096);
	ssize_t n;

	if (!room)
		return false;
	do {
		if (!talk_wait(t, POLLIN, deadline))
			return false;
		n = recv(t->fd, room, 4096, 0);
	} while (n < 0 && (errno == EAGAIN || errno == EINTR));
	if (n > 0)
		buf->len += (size_t)n;
	return n > 0;
}

static uint64_t talk_header(const char *head, const char *name, uint64_t none)
{
	const char *line = head;

	while ((line = strstr(line, "\r\n")) != NULL) {
		line += 2;
		if (strncasecmp(line, name, strlen(name)) == 0 &&
		    line[strlen(name)] == ':')
			return strtoull(line + strlen(name) + 1, NULL, 10);
	}
	return none;
}

/* Read the response into a->body and strip its head. */
static int talk_response(
    struct talk *t, struct talk_response *a, tally_msec deadline)
{
	struct tally_buf *b = &a->body;
	uint64_t length;
	char *end;
	int status;

	do {
		if (b->len > TALK_HEAD_MAX || !talk_receive(t, b, deadline))
			return TALK_LOST;
		tally_buf_u8(b, 0);
		end = b->err ? NULL : strstr((char *)b->p, "\r\n\r\n");
		b->len--;
	} while (!end);
	*end = '\0';
	if (strncmp((char *)b->p, "HTTP/1.1 ", 9) != 0)
		return TALK_LOST;
	status = atoi((char *)b->p + 9);
	length = talk_header((char *)b->p, "Content-Length", UINT64_MAX);
	a->revision = talk_header((char *)b->p, "X-Tally-Revision", 0);
	tally_buf_drop(b, (size_t)(end + 4 - (char *)b->p));
	if (length >= b->limit)
		return TALK_LOST;
	while (b->len < length)
		if (!talk_receive(t, b, deadline))
			return TALK_LOST;
	tally_buf_u8(b, 0);
	return b->err || b->len != length + 1 ? TALK_LOST : status;
}

int talk(struct talk *t, const struct talk_request *r, struct talk_response *a)
{
	tally_msec deadline = tally_clock_mono_ms() + r->deadline_ms;
	struct tally_buf out;
	int rc;

	tally_buf_reset(&a->body);
	a->revision = 0;
	if (!talk_connect(t))
		return TALK_NOT_SENT;
	tally_buf_init(&out, 1 << 20);
	tally_buf_printf(&out,
	    "%s %s HTTP/1.1\r\nHost: tally\r\nContent-Length: %zu\r\n%s\r\n%s",
	    r->method, r->target, strlen(r->body), r->headers, r->body);
	rc = out.err ? TALK_NOT_SENT
		     : talk_send(t, tally_buf_bytes(&out), deadline);
	if (rc == 0)
		rc = talk_response(t, a, deadline);
	tally_buf_fini(&out);
	if (rc < 0)
		talk_close(t);
	return rc;
}
