// SPDX-License-Identifier: Apache-2.0
/* Health probes. While a request is slow, the client requests /healthz on a
 * second connection. If that times out, it fails over without waiting for the
 * request's deadline. */
#include <config.h>

#include "client/client_priv.h"

#include <errno.h>
#include <poll.h>
#include <sys/param.h>
#include <sys/socket.h>
#include <unistd.h>

enum { PROBE_NS_PER_MS = 1000000 };

static const char probe_request[] = "GET /healthz HTTP/1.1\r\n"
				    "Host: tally\r\n\r\n";

static tally_nsec probe_ms(int64_t ms)
{
	return ms * PROBE_NS_PER_MS;
}

static void probe_close(struct tally_probe *p)
{
	if (p->fd >= 0)
		(void)close(p->fd);
	p->fd = -1;
	p->events = 0;
}

void tally_probe_begin(
    struct tally_probe *p, struct tally_source *s, unsigned health_ms)
{
	tally_nsec now = tally_clock_mono_ns();

	*p = (struct tally_probe){.source = s,
	    .fd = -1,
	    .alive_ns = now,
	    .data_ns = now,
	    .health_ms = health_ms,
	    .backoff = {.first_ms = CLIENT_PROBE_DELAY_MS,
		.max_ms = CLIENT_PROBE_MAX_MS},
	    .due_ns = now + probe_ms(CLIENT_PROBE_DELAY_MS)};
}

void tally_probe_end(struct tally_probe *p)
{
	probe_close(p);
}

/* Mark the node alive and schedule the next probe with exponential backoff. */
static void probe_succeed(struct tally_probe *p, tally_nsec now)
{
	probe_close(p);
	p->is_alive = true;
	p->alive_ns = now;
	p->due_ns = now + probe_ms(tally_backoff_next(&p->backoff, 0));
}

void tally_probe_reset(struct tally_probe *p)
{
	const tally_nsec now = tally_clock_mono_ns();
	const tally_nsec silence_ns =
	    MIN(now - p->data_ns, probe_ms(CLIENT_PROBE_MAX_MS - 1));

	p->data_ns = now;
	tally_backoff_reset(&p->backoff);
	/* Thousands of idle streams must not each start over after every
	 * progress line, so as long a silence as the last one is normal. */
	do
		probe_succeed(p, now);
	while (p->due_ns - now <= silence_ns);
}

static int probe_dead(struct tally_probe *p)
{
	probe_close(p);
	p->is_alive = false;
	p->is_dead = true;
	return TALLY_ECONN;
}

/* Mark the source dead for all requests that are waiting on it. */
static int probe_fail(struct tally_probe *p, tally_nsec now)
{
	atomic_store(&p->source->dead_ns, now);
	return probe_dead(p);
}

/* Wait for the connection or the response. Each has its own timeout, so that a
 * delay of this process does not count against the node. A distant or busy node
 * needs about as long again as it did to accept a connection. */
static void probe_await(struct tally_probe *p, short events, tally_nsec now)
{
	p->events = events;
	p->due_ns = now + probe_ms(p->health_ms) + probe_ms(p->source->open_ms);
}

static int probe_start(struct tally_probe *p, tally_nsec now)
{
	if (tally_source_begin(p->source, &p->fd)) {
		p->fd = -1;
		return probe_fail(p, now);
	}
	probe_await(p, POLLOUT, now);
	return 0;
}

/* Handle a poll event on the probe's socket. */
static int probe_step(struct tally_probe *p, tally_nsec now)
{
	char response[64];
	ssize_t n;

	if (p->events == POLLOUT) {
		n = send(p->fd, probe_request, sizeof(probe_request) - 1,
		    MSG_NOSIGNAL);
		if (n == sizeof(probe_request) - 1)
			probe_await(p, POLLIN, now);
	} else {
		n = recv(p->fd, response, sizeof(response), 0);
		if (n > 0)
			probe_succeed(p, now);
	}
	if (n < 0 && (errno == EAGAIN || errno == EINTR))
		return 0;
	return n <= 0 ? probe_fail(p, now) : 0;
}

int tally_probe_poll(struct tally_probe *p, bool ready)
{
	tally_nsec now = tally_clock_mono_ns();

	if (atomic_load(&p->source->dead_ns) > p->alive_ns)
		return probe_dead(p);
	if (p->fd >= 0 && ready)
		return probe_step(p, now);
	if (now < p->due_ns)
		return 0;
	return p->fd >= 0 ? probe_fail(p, now) : probe_start(p, now);
}
