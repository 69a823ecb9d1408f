// SPDX-License-Identifier: Apache-2.0
/*
 * Distinguishing a slow node from a dead one.
 *
 * A source is alive while any connection to it makes progress. If it is silent
 * during a request or a handshake, the client probes it by requesting /healthz
 * on another connection. If that times out too, the client fails over without
 * waiting for the request's deadline.
 *
 * Short timeouts help only while some other node is faster. Once every source
 * has failed, they would make a fleet abandon all the work that its nodes do
 * for it. The client then adds CLIENT_SLACK_MS to each, until a response shows
 * that less is enough. A slow handshake lengthens them for a while too: it
 * shows that the nodes are busy, even if some of their responses are quick.
 */
#include <config.h>

#include "client/client_priv.h"

#include <stdlib.h>
#include <sys/param.h>
#include <unistd.h>

#include "base/mem.h"

enum {
	PROBE_BODY_MAX = 65536,
	CONGESTION_MS = 20000, /* for which a slow connection is remembered */
};

/* --- what all requests of a client have observed */

unsigned tally_congestion_ms(const struct tally *t)
{
	const bool is_recent =
	    tally_clock_mono_ms() - t->congested_ms < CONGESTION_MS;

	return is_recent ? t->congestion_ms : 0;
}

void tally_health_responded(struct tally *t, tally_nsec took_ns)
{
	const tally_msec congestion_ms = tally_congestion_ms(t);
	const tally_msec enough_ms =
	    MAX(2 * took_ns / NS_PER_MS, congestion_ms);

	t->failed = 0;
	t->outage_ms = 0;
	if (t->slack_ms > enough_ms)
		t->slack_ms = (unsigned)enough_ms;
}

void tally_health_connected(struct tally *t, tally_nsec took_ns)
{
	const tally_msec took_ms = MIN(took_ns / NS_PER_MS, CLIENT_SLACK_MS);

	if (took_ms >= tally_congestion_ms(t)) {
		t->congestion_ms = (unsigned)took_ms;
		t->congested_ms = tally_clock_mono_ms();
	}
	if (t->slack_ms < took_ms)
		t->slack_ms = (unsigned)took_ms;
}

void tally_observe_congestion(struct tally *t, unsigned congestion_ms)
{
	tally_health_connected(t, (tally_nsec)congestion_ms * NS_PER_MS);
}

void tally_health_failed(struct tally *t, const struct tally_source *s)
{
	t->failed |= 1U << (s - t->sources);
	if (t->failed != (1U << t->n_sources) - 1)
		return;
	t->slack_ms = CLIENT_SLACK_MS;
	if (!t->outage_ms)
		t->outage_ms = tally_clock_mono_ms();
}

bool tally_health_is_silent(
    const struct tally *t, const struct tally_source *s, tally_nsec began_ns)
{
	const tally_nsec recent_ns =
	    tally_clock_mono_ns() - (tally_nsec)t->slack_ms * NS_PER_MS;

	/* It has only just been chosen. */
	if (t->switched_ns > recent_ns)
		return false;
	return s->alive_ns < MIN(began_ns, recent_ns);
}

bool tally_is_alive_since(struct tally *t, int64_t since_ms)
{
	return tally_source_current(t)->alive_ns > since_ms * NS_PER_MS;
}

/* --- the schedule of one attempt's probes */

static tally_nsec probe_ms(int64_t ms)
{
	return ms * NS_PER_MS;
}

void tally_probe_begin(
    struct tally_probe *p, struct tally *t, struct tally_source *s)
{
	const tally_nsec now = tally_clock_mono_ns();

	*p = (struct tally_probe){.t = t,
	    .source = s,
	    .data_ns = now,
	    .backoff = {.first_ms = CLIENT_PROBE_DELAY_MS,
		.max_ms = CLIENT_PROBE_MAX_MS},
	    .due_ns = now + probe_ms(CLIENT_PROBE_DELAY_MS)};
}

static void probe_postpone(struct tally_probe *p, tally_nsec now)
{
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
		probe_postpone(p, now);
	while (p->due_ns - now <= silence_ns);
}

/* Return true if a probe of any request has failed since this one last had a
 * sign of life. */
static bool probe_has_failed(const struct tally_probe *p)
{
	const tally_nsec dead_ns = p->source->dead_ns;

	return dead_ns > p->data_ns && dead_ns > p->source->alive_ns;
}

/* --- one probe */

struct probe_run {
	struct tally_probe *p;
	const struct tally_wait *request;
	struct tally_conn *conn; /* the request's */
	struct tally_wait wait;
	tally_nsec began_ns;
	uint32_t segments;     /* of conn, at that time */
	tally_nsec timeout_ns; /* of each step */
	bool is_intercepted;   /* something other than tallyd ended the probe */
	bool is_unreached;     /* even connecting timed out */
	bool is_interrupted;
};

/* End a probe whose result is no longer needed. */
static bool probe_is_obsolete(void *arg)
{
	struct probe_run *r = arg;
	const struct tally_wait *w = r->request;

	if (tally_conn_segments(r->conn) != r->segments)
		r->p->source->alive_ns = tally_clock_mono_ns();
	if (w->interrupted && w->interrupted(w->arg))
		r->is_interrupted = true;
	return r->is_interrupted || r->p->source->alive_ns > r->began_ns ||
	       probe_has_failed(r->p);
}

static tally_nsec probe_timeout_ns(const struct tally_probe *p)
{
	const tally_nsec idle_ns = tally_clock_mono_ns() - p->data_ns;
	tally_nsec slack_ns = probe_ms(p->t->slack_ms);

	/* An idle stream is in no hurry. If thousands of them left a node that
	 * stalls briefly, their handshakes would stall the next one. */
	if (p->is_streaming)
		slack_ns =
		    MAX(slack_ns, MIN(idle_ns, probe_ms(CLIENT_SLACK_MS)));
	return probe_ms(p->t->health_ms) + slack_ns;
}

/* Each step has its own timeout, so that a delay of this process does not count
 * against the node. */
static struct tally_wait *probe_next_step(struct probe_run *r)
{
	const tally_nsec end_ns = tally_clock_mono_ns() + r->timeout_ns;

	r->wait.deadline_ns = MIN(end_ns, r->request->deadline_ns);
	return &r->wait;
}

/* Return 0 if the node is alive, or may be. */
static int probe_send(struct probe_run *r, bool uses_tls)
{
	char *head = tally_format("GET /healthz HTTP/1.1\r\nHost: %s\r\n\r\n",
	    r->p->source->authority);
	struct tally_response response = {.body = tally_buf(PROBE_BODY_MAX)};
	struct tally_conn *c = NULL;
	const tally_nsec began_ns = tally_clock_mono_ns();
	struct tally_parse ps;
	int err = tally_conn_open_beside(r->conn, probe_next_step(r), &c);

	r->is_unreached = !c && tally_clock_mono_ns() >= r->wait.deadline_ns;
	/* The response needs a round trip too,
	 * and the queues may be growing. */
	if (c)
		r->timeout_ns += 2 * (tally_clock_mono_ns() - began_ns);
	tally_parse_begin(&ps, &response, NULL, NULL);
	if (!err && uses_tls)
		err = tally_tls_begin(c, probe_next_step(r), NULL);
	if (!err)
		err = tally_conn_call(c, tally_bytes_str(head),
		    tally_bytes(NULL, 0), probe_next_step(r), &ps);
	r->is_intercepted =
	    c && err && err != TALLY_ETIMEDOUT && err != TALLY_EINTR;
	/* A proxy that does not forward this path may forward the request. One
	 * that has given up on the node responds with 5xx, or closes. */
	if (ps.is_foreign && ps.http.status_code < 500)
		err = 0;
	tally_conn_close(c);
	tally_response_fini(&response);
	free(head);
	return err;
}

/* tallyd responds to plain HTTP even on a TLS port, which spares a busy node
 * the handshake. A proxy that terminates TLS does not forward that. */
static int probe_run(struct probe_run *r)
{
	struct tally_source *s = r->p->source;
	const int err = probe_send(r, false);

	return r->is_intercepted && s->is_tls ? probe_send(r, true) : err;
}

/* Return true if the host of another source accepts or refuses a connection in
 * the time that the probe had. Otherwise it is our own link that is slow,
 * and failing over would only discard a connection. */
static bool probe_finds_alternative(struct probe_run *r)
{
	const struct tally *t = r->p->t;

	for (unsigned i = 0; i < t->n_sources; i++) {
		const struct tally_source *s = &t->sources[i];
		struct tally_address address;
		int fd = -1, err;

		if (s == r->p->source)
			continue;
		if (s->path)
			return true;
		err = tally_source_connect(s, probe_next_step(r),
		    CLIENT_DEADLINE_MS, &fd, &address, NULL);
		if (!err)
			(void)close(fd);
		if (err == TALLY_EINTR)
			return false;
		if (!err || tally_clock_mono_ns() < r->wait.deadline_ns)
			return true;
	}
	return false;
}

static int probe_fail(struct tally_probe *p)
{
	p->is_dead = true;
	return TALLY_ECONN;
}

int tally_probe_first(
    struct tally_probe *p, struct tally_conn *c, const struct tally_wait *w)
{
	struct probe_run r = {.p = p,
	    .request = w,
	    .timeout_ns = probe_timeout_ns(p),
	    .conn = c,
	    .wait = {.interrupted = w->interrupted, .arg = w->arg}};
	const int err = probe_send(&r, false);

	if (!err || r.is_intercepted)
		return 0;
	if (err == TALLY_EINTR)
		return err;
	return tally_clock_mono_ns() < w->deadline_ns ? probe_fail(p)
						      : TALLY_ETIMEDOUT;
}

int tally_probe_poll(const struct tally_wait *w, const struct pollfd *awaited)
{
	struct tally_probe *p = w->probe;
	const tally_nsec silent_ns =
	    p->source->alive_ns +
	    probe_ms(CLIENT_PROBE_DELAY_MS + p->t->slack_ms);
	struct probe_run r = {.p = p,
	    .request = w,
	    .timeout_ns = probe_timeout_ns(p),
	    .conn = w->conn,
	    .wait = {.preempting = awaited,
		.interrupted = probe_is_obsolete,
		.arg = &r},
	    .began_ns = tally_clock_mono_ns()};
	tally_nsec now;
	int err;

	if (probe_has_failed(p))
		return probe_fail(p);
	p->due_ns = MAX(p->due_ns, silent_ns);
	if (r.began_ns < p->due_ns)
		return 0;
	/* Thousands of watches in one machine cannot all afford to poll. */
	r.wait.checks_late = !w->interrupted && !r.conn->is_upload;
	r.segments = tally_conn_segments(r.conn);
	err = probe_run(&r);
	if (err && err != TALLY_EINTR && r.is_unreached &&
	    !probe_finds_alternative(&r))
		err = 0;
	now = tally_clock_mono_ns();
	probe_postpone(p, now);
	if (r.is_interrupted)
		return TALLY_EINTR;
	if (probe_has_failed(p))
		return probe_fail(p);
	if (!err)
		return 0;
	if (err == TALLY_EINTR || now >= w->deadline_ns) /* it was cut short */
		return 0;
	p->source->dead_ns = now;
	return probe_fail(p);
}
