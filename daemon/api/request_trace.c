// SPDX-License-Identifier: Apache-2.0
/* Sampling, and the conversion of a request's time stamps to spans. Attribute
 * names follow the OpenTelemetry semantic conventions where there is one. */
#include <config.h>

#include "daemon/api/request_trace.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdio.h>

#include "daemon/metrics/trace_export.h"

/* Static, because requests can outlive the state of services. */
static struct trace_exporter *exporter;
static uint8_t random_pool[512];
static size_t random_left;

/* Take up to sizeof(random_pool) bytes, usually without a system call. */
static void take_random(void *out, size_t len)
{
	if (random_left < len) {
		randombytes_buf(random_pool, sizeof(random_pool));
		random_left = sizeof(random_pool);
	}
	random_left -= len;
	memcpy(out, random_pool + random_left, len);
}

static bool draw(unsigned percent)
{
	uint32_t n;

	take_random(&n, sizeof(n));
	return n % 100 < percent;
}

static struct tally_bytes valid_state(const struct request *r)
{
	const struct tally_bytes state = http_req_header(r->http, "tracestate");

	for (size_t i = 0; i < state.len; i++)
		if (state.p[i] >= 0x7f || i >= TRACE_STATE_MAX)
			return tally_bytes(NULL, 0);
	return state;
}

void request_trace_begin(struct request *r)
{
	const struct tally_bytes header =
	    http_req_header(r->http, "traceparent");
	struct request_trace *t = &r->trace;

	t->has_id = header.len && trace_parse_parent(header, &t->parent);
	if (!exporter)
		return;
	if (t->has_id) {
		t->is_exported = t->parent.is_sampled;
		t->state = valid_state(r);
	} else if (r->op->role != OP_ANYONE &&
		   draw(r->host->opts.conf->tracing.sample_percent)) {
		take_random(t->parent.trace_id, TRACE_ID_LEN);
		t->has_id = t->is_exported = true;
	}
	if (!t->is_exported)
		return;
	take_random(t->span_id, TRACE_SPAN_ID_LEN);
	t->epoch_ns = tally_clock_real_ns() - tally_clock_mono_ns();
}

/* Export a span whose times are monotonic. */
static void add_span(const struct request *r, struct trace_span span)
{
	span.state = r->trace.state;
	span.start_ns += r->trace.epoch_ns;
	span.end_ns += r->trace.epoch_ns;
	trace_exporter_add(exporter, &span);
}

void request_trace_write(const struct request *r, const struct proposal *p)
{
	const struct proposal_times *t = &p->times;
	struct trace_attribute attributes[] = {
	    {.key = "tally.leader_id"}, {.key = "tally.revision"}, {0}};
	struct trace_context parent = r->trace.parent;
	uint8_t id[TRACE_SPAN_ID_LEN];
	struct trace_span span = {
	    .parent = &parent, .id = id, .attributes = attributes};
	char leader[24];

	if (!r->trace.is_exported || !exporter)
		return;
	(void)snprintf(leader, sizeof(leader), "%" PRIu64, t->leader_id);
	attributes[0].text = tally_bytes_str(leader);
	attributes[1].number = p->err ? 0 : (int64_t)p->result.revision;
	memcpy(parent.span_id, r->trace.span_id, TRACE_SPAN_ID_LEN);
	span.has_failed = p->err;
	if (t->forward_ns) {
		take_random(id, sizeof(id));
		span.name = "forward";
		span.kind = TRACE_CLIENT;
		span.start_ns = t->forward_ns;
		span.end_ns = t->return_ns;
		add_span(r, span);
		memcpy(parent.span_id, id, sizeof(id));
	}
	span.kind = TRACE_INTERNAL;
	if (t->submit_ns) {
		take_random(id, sizeof(id));
		span.name = "replicate";
		span.start_ns = t->submit_ns;
		span.end_ns =
		    t->commit_ns ? t->commit_ns : tally_clock_mono_ns();
		add_span(r, span);
	}
	if (t->applied_ns) {
		take_random(id, sizeof(id));
		span.name = "apply";
		span.start_ns = t->apply_ns;
		span.end_ns = t->applied_ns;
		add_span(r, span);
	}
}

static void add_request_span(const struct request *r, int status)
{
	const char *method = http_method_name(http_req_method(r->http));
	const struct trace_attribute attributes[] = {
	    {"http.request.method", tally_bytes_str(method), 0},
	    {"http.route", tally_bytes_str(r->op->routes[0]), 0},
	    {"http.response.status_code", {0}, status},
	    {"db.operation.name", tally_bytes_str(r->op->name), 0},
	    {"db.namespace", r->client.tenant, 0},
	    {"tally.request_id", tally_bytes_str(r->id), 0}, {0}};

	add_span(r, (struct trace_span){.parent = &r->trace.parent,
			.id = r->trace.span_id,
			.name = "request",
			.kind = TRACE_SERVER,
			.start_ns = r->start_ns,
			.end_ns = tally_clock_mono_ns(),
			.has_failed = status >= 500,
			.attributes = attributes});
}

void request_trace_end(const struct request *r)
{
	/* A client without credentials must not be able to fill the queue. */
	if (r->trace.is_exported && exporter &&
	    r->client.role != CONF_ROLE_NONE)
		add_request_span(r, http_req_status(r->http));
}

static int on_open(struct host *h, void *state, struct tally_errmsg *msg)
{
	const char *endpoint = h->opts.conf->tracing.endpoint;

	(void)state;
	return *endpoint ? trace_exporter_start(
			       endpoint, h->opts.node_id, &exporter, msg)
			 : 0;
}

static void on_close(struct host *h, void *state)
{
	(void)h;
	(void)state;
	trace_exporter_stop(exporter);
	exporter = NULL;
}

const struct service trace_service = {
    .open = on_open,
    .on = {[SERVICE_CLOSE] = on_close},
};
