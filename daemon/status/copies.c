// SPDX-License-Identifier: Apache-2.0
/* Polls the other members for their samples, and retains them as text. */
#include <config.h>

#include "daemon/status/copies.h"

#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/mem.h"
#include "daemon/metrics/trend.h"
#include "daemon/status/relay.h"
#include "wire/api/json.h"

enum { SAMPLES_EVERY_S = 4, TREND_EVERY_S = 300, SAMPLE_TEXT_MAX = 256 };

struct copy {
	struct host *host;
	uint64_t id;          /* 0 = the slot is free */
	unsigned pending;     /* requests */
	uint64_t listed_s;    /* when it was last seen to be a member */
	uint64_t fetched_s;   /* when its samples last arrived */
	uint64_t trend_due_s; /* all three are in ticks of the service */
	struct tally_buf trend;
	/* A ring of JSON objects, the newest of which has the time last_ms. */
	char (*samples)[SAMPLE_TEXT_MAX];
	uint64_t count, last_ms;
};

struct copies {
	uint64_t now_s;
	struct copy members[MSG_MEMBERS_MAX];
};

static struct copies *copies_of(struct host *h)
{
	return host_state(h, &copies_service);
}

static struct copy *copy_find(struct copies *all, uint64_t id)
{
	for (size_t i = 0; i < MSG_MEMBERS_MAX; i++)
		if (all->members[i].id == id)
			return &all->members[i];
	return NULL;
}

static void copy_clear(struct copy *c)
{
	tally_buf_fini(&c->trend);
	free(c->samples);
	*c = (struct copy){0};
}

/* Responses overlap, so skip the samples that the ring already has. */
static void copy_add(struct copy *c, struct tally_bytes sample)
{
	char text[SAMPLE_TEXT_MAX] = "";
	const char *colon;
	uint64_t time_ms;

	if (sample.len >= sizeof(text))
		return;
	memcpy(text, sample.p, sample.len);
	colon = strchr(text, ':'); /* the first member is time_ms */
	time_ms = colon ? strtoull(colon + 1, NULL, 10) : 0;
	if (time_ms <= c->last_ms)
		return;
	c->last_ms = time_ms;
	memcpy(c->samples[c->count++ % ACTIVITY_HISTORY_S], text, sizeof(text));
}

static void on_samples(int err, struct tally_bytes text, void *arg)
{
	struct copy *c = arg;
	struct tally_buf array = tally_buf(TRANSPORT_MESSAGE_MAX);

	if (!err && !tally_json_find(text, "history", &array)) {
		struct tally_json_iter it = {.rest = tally_buf_bytes(&array)};

		while (tally_json_next(&it))
			copy_add(c, it.value);
		c->fetched_s = copies_of(c->host)->now_s;
	}
	tally_buf_fini(&array);
	c->pending--;
	host_job_end(c->host);
}

static void on_trend(int err, struct tally_bytes text, void *arg)
{
	struct copy *c = arg;
	struct tally_bytes rows = text;

	/* A member that has just been created has only the header. */
	(void)tally_bytes_cut(&rows, '\n');
	if (!err && rows.len) {
		tally_buf_reset(&c->trend);
		tally_buf_put(&c->trend, text.p, text.len);
		c->trend_due_s = copies_of(c->host)->now_s + TREND_EVERY_S;
	}
	c->pending--;
	host_job_end(c->host);
}

static void copy_fetch(struct copy *c, const struct status_extras *extras)
{
	c->pending++;
	host_job_begin(c->host);
	relay_fetch(c->host, c->id, extras, extras ? on_samples : on_trend, c);
}

static void poll_member(
    struct host *h, struct copies *all, const struct peer_info *m)
{
	struct copy *c = copy_find(all, m->id);

	if (!c && (c = copy_find(all, 0))) {
		*c = (struct copy){.host = h,
		    .id = m->id,
		    .trend = tally_buf(TREND_TEXT_MAX),
		    .samples = tally_alloc(
			(size_t)ACTIVITY_HISTORY_S * SAMPLE_TEXT_MAX)};
	}
	if (!c)
		return;
	c->listed_s = all->now_s;
	if (c->pending || m->state == PEER_UNREACHABLE)
		return;
	if (all->now_s >= c->trend_due_s)
		copy_fetch(c, NULL);
	copy_fetch(
	    c, &(struct status_extras){
		   .history_s = c->count ? MIN(all->now_s - c->fetched_s + 2,
					       ACTIVITY_HISTORY_S)
					 : ACTIVITY_HISTORY_S});
}

static void on_second(struct host *h, void *state)
{
	const struct conf *conf = h->opts.conf;
	struct peer_info members[MSG_MEMBERS_MAX];
	struct copies *all = state;

	if (++all->now_s % SAMPLES_EVERY_S || h->is_stopping ||
	    (!*conf->listen.private && !*conf->listen.public))
		return;
	for (size_t n = host_members(h, members); n--;)
		if (!members[n].is_self)
			poll_member(h, all, &members[n]);
	for (struct copy *c = all->members; c < all->members + MSG_MEMBERS_MAX;
	     c++)
		if (c->id && c->listed_s != all->now_s && !c->pending)
			copy_clear(c);
}

static void on_close(struct host *h, void *state)
{
	(void)h;
	for (size_t i = 0; i < MSG_MEMBERS_MAX; i++)
		copy_clear(&((struct copies *)state)->members[i]);
}

const struct service copies_service = {
    .size = sizeof(struct copies),
    .on = {[SERVICE_SECOND] = on_second, [SERVICE_CLOSE] = on_close},
};

void copies_put_samples(struct host *h, uint64_t seconds, struct json_writer *w)
{
	const struct copy *first = copies_of(h)->members;

	json_array(w, "copies");
	for (const struct copy *c = first; c < first + MSG_MEMBERS_MAX; c++) {
		if (!c->count)
			continue;
		json_object(w, NULL);
		json_u64_str(w, "id", c->id);
		json_array(w, "history");
		for (uint64_t i = c->count - MIN(seconds, c->count);
		     i < c->count; i++)
			json_raw(w, NULL,
			    tally_bytes_str(
				c->samples[i % ACTIVITY_HISTORY_S]));
		json_end(w);
		json_end(w);
	}
	json_end(w);
}

struct tally_bytes copies_trend(struct host *h, uint64_t id)
{
	const struct copy *c = copy_find(copies_of(h), id);

	return c ? tally_buf_bytes(&c->trend) : tally_bytes(NULL, 0);
}
