// SPDX-License-Identifier: Apache-2.0
//
// Is the node at the other end still alive? A call that has been waiting for a
// while asks it for its health over a connection of its own; a node that does
// not answer that in time is given up, however long the call may still take.
#include <config.h>

#include "client/client_priv.h"

#include <errno.h>
#include <poll.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum { PULSE_NS_PER_MS = 1000000 };

static const char pulse_question[] = "GET /healthz HTTP/1.1\r\n"
				     "Host: tally\r\n\r\n";

static tally_nsec pulse_ms(int64_t ms)
{
	return ms * PULSE_NS_PER_MS;
}

static void pulse_shut(struct tally_pulse *p)
{
	if (p->fd >= 0)
		(void)close(p->fd);
	p->fd = -1;
	p->events = 0;
}

void tally_pulse_begin(
    struct tally_pulse *p, struct tally_source *s, unsigned health_ms)
{
	tally_nsec now = tally_clock_mono_ns();

	*p = (struct tally_pulse){.source = s,
	    .fd = -1,
	    .heard_ns = now,
	    .health_ms = health_ms,
	    .pause_ns = pulse_ms(CLIENT_DOUBT_MS),
	    .due_ns = now + pulse_ms(CLIENT_DOUBT_MS)};
}

void tally_pulse_end(struct tally_pulse *p)
{
	pulse_shut(p);
}

/* It lives: ask again, a little later each time. */
static void pulse_rest(struct tally_pulse *p, tally_nsec now)
{
	pulse_shut(p);
	p->is_alive = true;
	p->heard_ns = now;
	p->due_ns = now + p->pause_ns;
	p->pause_ns *= 2;
	if (p->pause_ns > pulse_ms(CLIENT_PULSE_MAX_MS))
		p->pause_ns = pulse_ms(CLIENT_PULSE_MAX_MS);
}

void tally_pulse_heard(struct tally_pulse *p)
{
	p->pause_ns = pulse_ms(CLIENT_DOUBT_MS);
	pulse_rest(p, tally_clock_mono_ns());
}

static int pulse_dead(struct tally_pulse *p)
{
	pulse_shut(p);
	p->is_alive = false;
	p->is_dead = true;
	return TALLY_ECONN;
}

/* Other calls that wait for this source need not find out themselves. */
static int pulse_tell_dead(struct tally_pulse *p, tally_nsec now)
{
	atomic_store(&p->source->dead_ns, now);
	return pulse_dead(p);
}

static int pulse_ask(struct tally_pulse *p, tally_nsec now)
{
	if (tally_source_begin(p->source, &p->fd)) {
		p->fd = -1;
		return pulse_tell_dead(p, now);
	}
	p->events = POLLOUT;
	p->due_ns = now + pulse_ms(p->health_ms);
	return 0;
}

/* The question's connection is ready for what it waits for, or broken. */
static int pulse_step(struct tally_pulse *p, tally_nsec now)
{
	char answer[64];
	ssize_t n;

	if (p->events == POLLOUT) {
		n = send(p->fd, pulse_question, sizeof(pulse_question) - 1,
		    MSG_NOSIGNAL);
		if (n == sizeof(pulse_question) - 1)
			p->events = POLLIN;
	} else {
		n = recv(p->fd, answer, sizeof(answer), 0);
		if (n > 0)
			pulse_rest(p, now);
	}
	if (n < 0 && (errno == EAGAIN || errno == EINTR))
		return 0;
	return n <= 0 ? pulse_tell_dead(p, now) : 0;
}

int tally_pulse_beat(struct tally_pulse *p, bool ready)
{
	tally_nsec now = tally_clock_mono_ns();

	if (atomic_load(&p->source->dead_ns) > p->heard_ns)
		return pulse_dead(p);
	if (p->fd >= 0 && ready)
		return pulse_step(p, now);
	if (now < p->due_ns)
		return 0;
	return p->fd >= 0 ? pulse_tell_dead(p, now) : pulse_ask(p, now);
}
