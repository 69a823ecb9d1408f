// SPDX-License-Identifier: Apache-2.0
/* Both ends of MSG_DASHBOARD and MSG_TREND. */
#include <config.h>

#include "daemon/status/relay.h"

#include <stdlib.h>

#include "base/mem.h"
#include "daemon/status/trend_file.h"

enum { RELAY_TIMEOUT_MS = 5000, RELAY_BODY_LEN = 4 };

/* --- Requesting */

struct fetch {
	struct task done;
	struct host *host;
	relay_fn cb;
	void *arg;
	int err;
	struct tally_buf text;
};

static void on_fetched(struct task *t)
{
	struct fetch *f = list_of(t, struct fetch, done);

	f->cb(f->err ? f->err : f->text.err, tally_buf_bytes(&f->text), f->arg);
	tally_buf_fini(&f->text);
	free(f);
}

static void on_response(int err, struct tally_bytes body, void *arg)
{
	struct fetch *f = arg;

	f->err = err;
	tally_buf_put(&f->text, body.p, body.len);
	host_post(f->host, &f->done);
}

void relay_fetch(struct host *h, uint64_t id,
    const struct status_extras *extras, relay_fn cb, void *arg)
{
	struct fetch *f = tally_new(struct fetch);
	uint8_t body[RELAY_BODY_LEN] = {0};

	*f = (struct fetch){
	    .done.run = on_fetched, .host = h, .cb = cb, .arg = arg};
	tally_buf_init(&f->text, TRANSPORT_MESSAGE_MAX);
	if (extras) {
		put_le16(body, (uint16_t)extras->history_s);
		body[2] = extras->has_activity;
		body[3] = extras->has_tenants;
	}
	transport_call(h->parts.transport,
	    &(struct transport_call){.id = id,
		.is_bulk = true,
		.type = extras ? MSG_DASHBOARD : MSG_TREND,
		.body = tally_bytes(body, extras ? sizeof(body) : 0),
		.timeout_ms = RELAY_TIMEOUT_MS,
		.cb = on_response,
		.arg = f});
}

/* --- Responding */

struct serving {
	struct task arrival;
	struct host *host;
	struct transport_req *req;
};

static int render_dashboard(
    struct host *h, const uint8_t body[RELAY_BODY_LEN], struct tally_buf *out)
{
	const struct status_extras extras = {.history_s = get_le16(body),
	    .has_activity = body[2],
	    .has_tenants = body[3]};
	struct arena arena = {0};
	struct store_txn *t;
	const int err = host_snapshot(h, 0, 0, &t);

	if (err)
		return err;
	status_put_dashboard(
	    status_gather(h, STATUS_DASHBOARD, t, false, &arena), &extras, out);
	arena_fini(&arena);
	return out->err;
}

static int render(
    struct host *h, const struct transport_req *r, struct tally_buf *out)
{
	if (r->is_guest)
		return TALLY_EPERM;
	if (r->body.len != (r->type == MSG_DASHBOARD ? RELAY_BODY_LEN : 0))
		return TALLY_EINVAL;
	if (!h->parts.node || h->is_stopping)
		return TALLY_EAGAIN;
	if (r->type == MSG_DASHBOARD)
		return render_dashboard(h, r->body.p, out);
	trend_file_render(h, out);
	return out->err;
}

static void on_arrival(struct task *t)
{
	struct serving *s = list_of(t, struct serving, arrival);
	struct tally_buf out = tally_buf(TRANSPORT_MESSAGE_MAX);
	int err;

	err = render(s->host, s->req, &out);
	transport_reply(s->req, err,
	    err ? tally_bytes_str(tally_err_text(err)) : tally_buf_bytes(&out));
	tally_buf_fini(&out);
	free(s);
}

void relay_on_request(struct host *h, struct transport_req *r)
{
	struct serving *s = tally_new(struct serving);

	*s = (struct serving){.arrival.run = on_arrival, .host = h, .req = r};
	host_post(h, &s->arrival);
}
