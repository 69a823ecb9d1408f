// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include <inttypes.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/clock.h"
#include "cluster/history.h"

uint64_t history_random(struct history_client *c, uint64_t below)
{
	uint64_t x = c->random;

	x ^= x >> 12;
	x ^= x << 25;
	x ^= x >> 27;
	c->random = x;
	return (x * 0x2545f4914f6cdd1du >> 32) % below;
}

void history_violation(struct history_client *c, const char *fmt, ...)
{
	char text[512];
	va_list ap;

	va_start(ap, fmt);
	(void)vsnprintf(text, sizeof(text), fmt, ap);
	va_end(ap);
	if (atomic_fetch_add(&c->h->broken, 1) < 20)
		(void)fprintf(stderr,
		    "history: VIOLATION: client %u at %s: %s\n", c->id,
		    c->h->socket[c->node], text);
}

int64_t history_number(const struct history_client *c, int nth)
{
	static const char mark[] = "\"data\":\"";
	const char *p = (const char *)c->response.body.p, *end, *data;

	if (nth >= 0)
		p = strstr(p, "\"results\":[");
	for (int i = 0; p && i <= nth; i++)
		p = strchr(p + 1, '{');
	end = p ? strchr(p + 1, '}') : NULL;
	data = p ? strstr(p, mark) : NULL;
	if (!data || !end || data > end)
		return HISTORY_MISSING;
	return strtoll(data + sizeof(mark) - 1, NULL, 10);
}

static void history_next_node(struct history_client *c)
{
	const struct timespec pause = {.tv_nsec = HISTORY_PAUSE_US * 1000};

	c->node = (c->node + 1) % c->h->nsockets;
	talk_close(&c->talk);
	c->talk.path = c->h->socket[c->node];
	(void)nanosleep(&pause, NULL);
}

static enum history_fate history_fate(
    struct history_client *c, const struct history_call *call)
{
	switch (call->status) {
	case 200:
	case 404:
	case 409:
	case 412:
		return HISTORY_DONE;
	case 503:
	case 507:
	case TALK_NOT_SENT:
		return HISTORY_NOT_DONE;
	case 504:
	case TALK_LOST:
		return HISTORY_LOST;
	default:
		history_violation(c, "%s returned status %d: %s", call->target,
		    call->status, (const char *)c->response.body.p);
		return HISTORY_LOST;
	}
}

enum history_fate history_call(
    struct history_client *c, struct history_call *call)
{
	char id[128], headers[192] = "";
	struct talk_request r = {.method = call->method,
	    .target = call->target,
	    .headers = headers,
	    .body = call->body,
	    .deadline_ms =
		c->id < c->h->readers ? HISTORY_READER_MS : c->h->deadline_ms};
	int64_t give_up;
	bool was_lost = false;
	enum history_fate fate;

	if (call->may_repeat) {
		(void)snprintf(id, sizeof(id), "%s-%u-%" PRIu64, c->h->prefix,
		    c->id, c->ops);
		(void)snprintf(
		    headers, sizeof(headers), "Idempotency-Key: %s\r\n", id);
	}
	call->begin_ns = tally_clock_mono_ns();
	give_up = call->begin_ns + (int64_t)c->h->retry_ms * 1000000;
	do {
		call->status = talk(&c->talk, &r, &c->response);
		call->end_ns = tally_clock_mono_ns();
		fate = history_fate(c, call);
		was_lost = was_lost || fate == HISTORY_LOST;
		/* A reader compares the nodes. */
		if (fate != HISTORY_DONE || c->id < c->h->readers)
			history_next_node(c);
	} while (fate != HISTORY_DONE && was_lost && call->may_repeat &&
		 call->end_ns < give_up);
	if (fate == HISTORY_DONE && c->response.revision > c->seen_revision)
		c->seen_revision = c->response.revision;
	return fate == HISTORY_NOT_DONE && was_lost ? HISTORY_LOST : fate;
}

void history_record(struct history_client *c, const struct history_call *call,
    enum history_fate fate)
{
	static const char *const words[] = {
	    [HISTORY_DONE] = "ok",
	    [HISTORY_NOT_DONE] = "fail",
	    [HISTORY_LOST] = "unknown",
	};
	bool is_change = call->is_write && fate == HISTORY_DONE;

	atomic_fetch_add(fate == HISTORY_DONE   ? &c->h->ok
			 : fate == HISTORY_LOST ? &c->h->unknown
						: &c->h->failed,
	    1);
	(void)fprintf(c->h->out,
	    "%u %" PRIu64 " %" PRId64 " %" PRId64 " %s %" PRIu64 " %s\n", c->id,
	    c->ops, call->begin_ns, call->end_ns, words[fate],
	    is_change ? c->response.revision : 0, call->op);
}
