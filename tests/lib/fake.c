// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/fake.h"

#include "lib/run.h"

#include <arpa/inet.h>
#include <netinet/in.h>
#include <poll.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

enum { FAKE_WAIT_S = 60, FAKE_REQUESTS = 32, FAKE_REQUEST_MAX = 8 << 20 };

struct fake {
	const char *path;
	const struct fake_step *steps;
	pthread_t thread;
	pthread_mutex_t lock; /* protects the fields up to cond */
	unsigned done;
	bool failed;
	bool gate;
	unsigned n_requests;
	char *requests[FAKE_REQUESTS];
	pthread_cond_t cond;
	int listener; /* owned by the thread */
	int conn;
	int aside; /* saved connection, or -1 */
};

static bool fake_ready(int fd)
{
	struct pollfd pfd = {.fd = fd, .events = POLLIN};

	return poll(&pfd, 1, FAKE_WAIT_S * 1000) == 1;
}

static bool fake_shut(int *fd)
{
	bool ok = close(*fd) == 0;

	*fd = -1;
	return ok;
}

static bool fake_listen_tcp(struct fake *f)
{
	struct sockaddr_in addr = {
	    .sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};

	f->listener = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
	return f->listener >= 0 &&
	       bind(f->listener, (struct sockaddr *)&addr, sizeof(addr)) == 0 &&
	       listen(f->listener, 16) == 0;
}

static bool fake_listen(struct fake *f)
{
	struct sockaddr_un addr = {.sun_family = AF_UNIX};

	if (!f->path)
		return fake_listen_tcp(f);

	(void)snprintf(addr.sun_path, sizeof(addr.sun_path), "%s", f->path);
	f->listener = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
	return f->listener >= 0 &&
	       bind(f->listener, (struct sockaddr *)&addr, sizeof(addr)) == 0 &&
	       listen(f->listener, 16) == 0;
}

static bool fake_accept(struct fake *f)
{
	if (f->conn >= 0)
		(void)close(f->conn);
	f->conn =
	    fake_ready(f->listener) ? accept(f->listener, NULL, NULL) : -1;
	return f->conn >= 0;
}

/* Return the total length of the request at p, or 0 if its headers are
 * incomplete. */
static size_t fake_request_len(const char *p)
{
	const char *end = strstr(p, "\r\n\r\n");
	const char *len = strstr(p, "Content-Length: ");
	size_t head;

	if (!end)
		return 0;
	head = (size_t)(end - p) + 4;
	return len && len < end ? head + strtoul(len + 16, NULL, 10) : head;
}

static bool fake_read(struct fake *f)
{
	char *p = malloc(FAKE_REQUEST_MAX), *kept;
	size_t len = 0, want = 0;

	if (!p)
		return false;
	while (want == 0 || len < want) {
		ssize_t n = -1;

		if (fake_ready(f->conn) && len < FAKE_REQUEST_MAX - 1)
			n = recv(
			    f->conn, p + len, FAKE_REQUEST_MAX - 1 - len, 0);
		if (n <= 0) {
			free(p);
			return false;
		}
		len += (size_t)n;
		p[len] = 0;
		if (want == 0)
			want = fake_request_len(p);
	}
	kept = realloc(p, len + 1);
	p = kept ? kept : p;
	(void)pthread_mutex_lock(&f->lock);
	if (f->n_requests < FAKE_REQUESTS)
		f->requests[f->n_requests++] = p;
	else
		free(p);
	(void)pthread_mutex_unlock(&f->lock);
	return len == want;
}

static bool fake_send(struct fake *f, const char *text)
{
	size_t len = strlen(text);

	return send(f->conn, text, len, MSG_NOSIGNAL) == (ssize_t)len;
}

static bool fake_answer(struct fake *f, const char *text)
{
	const char *body = text + 4;
	char answer[1024];
	int n;

	n = snprintf(answer, sizeof(answer),
	    "HTTP/1.1 %.3s Fake\r\n" FAKE_ID "Content-Length: %zu\r\n\r\n%s",
	    text, strlen(body), body);
	return n > 0 && (size_t)n < sizeof(answer) && fake_send(f, answer);
}

/* Wait for a hangup without reading, so that the client cannot finish
 * sending. */
static bool fake_wait_close(struct fake *f)
{
	struct pollfd pfd = {.fd = f->conn, .events = POLLRDHUP};

	return poll(&pfd, 1, FAKE_WAIT_S * 1000) == 1 && fake_shut(&f->conn);
}

static bool fake_serve(struct fake *f, const char *text)
{
	char buf[64];

	/* The client may disconnect before the response. */
	while (fake_ready(f->conn) &&
	       recv(f->conn, buf, sizeof(buf), MSG_PEEK) > 0 && fake_read(f) &&
	       fake_answer(f, text))
		;
	return fake_shut(&f->conn);
}

static struct timespec fake_deadline(void)
{
	struct timespec ts;

	(void)clock_gettime(CLOCK_REALTIME, &ts);
	ts.tv_sec += FAKE_WAIT_S;
	return ts;
}

static bool fake_gate(struct fake *f)
{
	struct timespec ts = fake_deadline();
	int rc = 0;

	(void)pthread_mutex_lock(&f->lock);
	while (!f->gate && rc == 0)
		rc = pthread_cond_timedwait(&f->cond, &f->lock, &ts);
	f->gate = false;
	(void)pthread_mutex_unlock(&f->lock);
	return rc == 0;
}

static bool fake_aside(struct fake *f)
{
	if (f->conn < 0 || f->aside >= 0)
		return false;
	f->aside = f->conn;
	f->conn = -1;
	return true;
}

static bool fake_back(struct fake *f)
{
	if (f->conn >= 0)
		(void)close(f->conn);
	f->conn = f->aside;
	f->aside = -1;
	return f->conn >= 0;
}

static bool fake_step(struct fake *f, const struct fake_step *step)
{
	char buf[64];

	switch (step->what) {
	case FAKE_LISTEN:
		return fake_listen(f);
	case FAKE_UNLISTEN:
		return fake_shut(&f->listener) &&
		       (!f->path || unlink(f->path) == 0);
	case FAKE_ACCEPT:
		return fake_accept(f);
	case FAKE_ASIDE:
		return fake_aside(f);
	case FAKE_BACK:
		return fake_back(f);
	case FAKE_READ:
		return fake_read(f);
	case FAKE_READ_SOME:
		return fake_ready(f->conn) &&
		       recv(f->conn, buf, sizeof(buf), 0) > 0;
	case FAKE_PEEK:
		return fake_ready(f->conn);
	case FAKE_SEND:
		return fake_send(f, step->text);
	case FAKE_RESPOND:
		return fake_answer(f, step->text);
	case FAKE_SERVE:
		return fake_serve(f, step->text);
	case FAKE_CLOSE:
		return fake_shut(&f->conn);
	case FAKE_WAIT_CLOSE:
		return fake_wait_close(f);
	case FAKE_GATE:
		return fake_gate(f);
	case FAKE_END:
		break;
	}
	return false;
}

static void *fake_main(void *arg)
{
	struct fake *f = arg;
	bool ok = true;

	for (const struct fake_step *s = f->steps; ok && s->what != FAKE_END;
	     s++) {
		ok = fake_step(f, s);
		(void)pthread_mutex_lock(&f->lock);
		f->done++;
		f->failed = !ok;
		(void)pthread_cond_broadcast(&f->cond);
		(void)pthread_mutex_unlock(&f->lock);
	}
	if (f->conn >= 0)
		(void)close(f->conn);
	if (f->aside >= 0)
		(void)close(f->aside);
	if (f->listener >= 0) {
		(void)close(f->listener);
		if (f->path)
			(void)unlink(f->path);
	}
	return NULL;
}

struct fake *fake_start(const char *path, const struct fake_step *steps)
{
	struct fake *f = calloc(1, sizeof(*f));

	ck_assert_ptr_nonnull(f);
	f->path = path;
	f->steps = steps;
	f->listener = f->conn = f->aside = -1;
	(void)pthread_mutex_init(&f->lock, NULL);
	(void)pthread_cond_init(&f->cond, NULL);
	ck_assert_int_eq(pthread_create(&f->thread, NULL, fake_main, f), 0);
	if (steps[0].what == FAKE_LISTEN)
		fake_wait(f, 1);
	return f;
}

unsigned fake_port(struct fake *f)
{
	struct sockaddr_in addr = {0};
	socklen_t len = sizeof(addr);

	ck_assert_int_eq(
	    getsockname(f->listener, (struct sockaddr *)&addr, &len), 0);
	return ntohs(addr.sin_port);
}

void fake_open_gate(struct fake *f)
{
	(void)pthread_mutex_lock(&f->lock);
	f->gate = true;
	(void)pthread_cond_broadcast(&f->cond);
	(void)pthread_mutex_unlock(&f->lock);
}

void fake_wait(struct fake *f, unsigned steps)
{
	struct timespec ts = fake_deadline();
	unsigned done;
	int rc = 0;

	(void)pthread_mutex_lock(&f->lock);
	while (f->done < steps && !f->failed && rc == 0)
		rc = pthread_cond_timedwait(&f->cond, &f->lock, &ts);
	done = f->done;
	(void)pthread_mutex_unlock(&f->lock);
	ck_assert_msg(done >= steps, "only %u of %u steps done", done, steps);
}

const char *fake_request(struct fake *f, unsigned n)
{
	const char *text;

	(void)pthread_mutex_lock(&f->lock);
	ck_assert_uint_lt(n, f->n_requests);
	text = f->requests[n];
	(void)pthread_mutex_unlock(&f->lock);
	return text;
}

void fake_finish(struct fake *f)
{
	ck_assert_int_eq(pthread_join(f->thread, NULL), 0);
	ck_assert_msg(!f->failed, "step %u of the script failed", f->done);
	for (unsigned i = 0; i < f->n_requests; i++)
		free(f->requests[i]);
	(void)pthread_mutex_destroy(&f->lock);
	(void)pthread_cond_destroy(&f->cond);
	free(f);
}
