// SPDX-License-Identifier: Apache-2.0
/* The queue of spans and the thread that posts it. */
#include <config.h>

#include "daemon/metrics/trace_export.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/breaker.h"
#include "base/libcurl.h"
#include "base/log.h"
#include "base/mem.h"
#include "base/thread.h"
#include "daemon/metrics/metrics.h"

enum {
	QUEUE_BYTES = 2 << 20,
	BATCH_BYTES = 256 << 10,
	BATCH_MS = 1000, /* maximum delay of a span */
	TIMEOUT_MS = 10000,
	STOP_MS = 2000,
};

struct trace_exporter {
	/* Owned by the thread. */
	CURL *curl;
	struct curl_slist *headers;
	char node_id[24];
	char host[256];
	bool is_failing;

	pthread_t thread;
	_Atomic tally_msec stop_ms; /* deadline; 0 until it must stop */

	pthread_mutex_t lock; /* protects the rest */
	pthread_cond_t wake;
	struct tally_buf queue;
	uint64_t count; /* of spans in the queue */
};

void trace_exporter_add(struct trace_exporter *e, const struct trace_span *span)
{
	size_t before;

	(void)pthread_mutex_lock(&e->lock);
	before = e->queue.len;
	trace_put_span(span, &e->queue);
	if (e->queue.err) {
		e->queue.len = before;
		e->queue.err = 0;
		metrics_add(METRIC_SPANS_DROPPED, 1);
	} else {
		e->count++;
	}
	if (!before || (before < BATCH_BYTES && e->queue.len >= BATCH_BYTES))
		(void)pthread_cond_signal(&e->wake);
	(void)pthread_mutex_unlock(&e->lock);
}

static size_t on_response(char *p, size_t size, size_t count, void *arg)
{
	(void)p;
	(void)arg;
	return size * count;
}

/* A nonzero result aborts the request. */
static int on_progress(void *arg, curl_off_t down_total, curl_off_t down,
    curl_off_t up_total, curl_off_t up)
{
	struct trace_exporter *e = arg;

	(void)down_total;
	(void)down;
	(void)up_total;
	(void)up;
	return e->stop_ms && tally_clock_mono_ms() > e->stop_ms;
}

/* Return true if the collector accepted body. Logs changes of that outcome. */
static bool post(struct trace_exporter *e, const struct tally_buf *body)
{
	long status = 0;
	bool is_accepted;
	CURLcode code;

	(void)libcurl.easy_setopt(e->curl, CURLOPT_POSTFIELDS, body->p);
	(void)libcurl.easy_setopt(
	    e->curl, CURLOPT_POSTFIELDSIZE, (long)body->len);
	code = libcurl.easy_perform(e->curl);
	(void)libcurl.easy_getinfo(e->curl, CURLINFO_RESPONSE_CODE, &status);
	is_accepted = !code && status / 100 == 2;
	breaker_record(BREAKER_TRACING, !code && status < 500 && status != 429);
	if (!is_accepted && !e->is_failing)
		tally_log_event(TALLY_LOG_WARN, "trace_export_failed",
		    "cannot export spans; check tracing.endpoint",
		    F_STR("reason", code ? libcurl.easy_strerror(code) : NULL),
		    F_COUNT("status", status), F_END);
	if (is_accepted && e->is_failing)
		tally_log(TALLY_LOG_INFO, "exporting spans again", F_END);
	e->is_failing = !is_accepted;
	return is_accepted;
}

static bool export(struct trace_exporter *e, struct tally_bytes spans)
{
	const struct trace_attribute resource[] = {
	    {"service.name", tally_bytes_str("tallyd"), 0},
	    {"service.version", tally_bytes_str(PACKAGE_VERSION), 0},
	    {"service.instance.id", tally_bytes_str(e->node_id), 0},
	    {"host.name", tally_bytes_str(e->host), 0}, {0}};
	struct tally_buf body = tally_buf(2 * QUEUE_BYTES);
	bool is_sent;

	trace_put_request(resource, spans, &body);
	is_sent = !body.err && breaker_allow(BREAKER_TRACING) && post(e, &body);
	tally_buf_fini(&body);
	return is_sent;
}

static void *exporter_main(void *arg)
{
	struct trace_exporter *e = arg;
	bool is_last = false;

	while (!is_last) {
		struct tally_buf spans;
		uint64_t count;

		(void)pthread_mutex_lock(&e->lock);
		while (!e->count && !e->stop_ms)
			(void)pthread_cond_wait(&e->wake, &e->lock);
		if (!e->stop_ms && e->queue.len < BATCH_BYTES)
			(void)tally_cond_wait_ms(&e->wake, &e->lock, BATCH_MS);
		spans = e->queue;
		count = e->count;
		is_last = e->stop_ms;
		tally_buf_init(&e->queue, QUEUE_BYTES);
		e->count = 0;
		(void)pthread_mutex_unlock(&e->lock);
		if (count)
			metrics_add(export(e, tally_buf_bytes(&spans))
					? METRIC_SPANS_EXPORTED
					: METRIC_SPANS_DROPPED,
			    count);
		tally_buf_fini(&spans);
	}
	return NULL;
}

static bool configure(struct trace_exporter *e, const char *endpoint)
{
	const char *host = strstr(endpoint, "://") + 3;
	const char *path = host + strcspn(host, "/");
	char *url = strlen(path) > 1 ? tally_strdup(endpoint)
				     : tally_format("%.*s/v1/traces",
					   (int)(path - endpoint), endpoint);
	CURL *curl = e->curl = libcurl.easy_init();
	bool ok;

	e->headers =
	    libcurl.slist_append(NULL, "Content-Type: application/x-protobuf");
	ok =
	    curl && e->headers &&
	    !libcurl.easy_setopt(curl, CURLOPT_URL, url) &&
	    !libcurl.easy_setopt(curl, CURLOPT_HTTPHEADER, e->headers) &&
	    !libcurl.easy_setopt(
		curl, CURLOPT_USERAGENT, "tallyd/" PACKAGE_VERSION) &&
	    !libcurl.easy_setopt(curl, CURLOPT_NOSIGNAL, 1L) &&
	    !libcurl.easy_setopt(curl, CURLOPT_TIMEOUT_MS, (long)TIMEOUT_MS) &&
	    !libcurl.easy_setopt(curl, CURLOPT_WRITEFUNCTION, on_response) &&
	    !libcurl.easy_setopt(curl, CURLOPT_XFERINFOFUNCTION, on_progress) &&
	    !libcurl.easy_setopt(curl, CURLOPT_XFERINFODATA, e) &&
	    !libcurl.easy_setopt(curl, CURLOPT_NOPROGRESS, 0L);
	free(url);
	return ok;
}

static void exporter_free(struct trace_exporter *e)
{
	libcurl.easy_cleanup(e->curl);
	libcurl.slist_free_all(e->headers);
	(void)pthread_cond_destroy(&e->wake);
	(void)pthread_mutex_destroy(&e->lock);
	free(e);
}

int trace_exporter_start(const char *endpoint, uint64_t node_id,
    struct trace_exporter **out, struct tally_errmsg *msg)
{
	struct trace_exporter *e;
	int err = libcurl_load(msg);

	if (err)
		return err;
	e = tally_new(struct trace_exporter);
	(void)snprintf(e->node_id, sizeof(e->node_id), "%" PRIu64, node_id);
	(void)gethostname(e->host, sizeof(e->host) - 1);
	(void)pthread_mutex_init(&e->lock, NULL);
	tally_cond_init(&e->wake);
	tally_buf_init(&e->queue, QUEUE_BYTES);
	if (!configure(e, endpoint) ||
	    tally_thread_start(&e->thread, "tracing", exporter_main, e)) {
		exporter_free(e);
		return tally_fail(
		    msg, TALLY_ENOMEM, "cannot start the trace exporter");
	}
	*out = e;
	return 0;
}

void trace_exporter_stop(struct trace_exporter *e)
{
	if (!e)
		return;
	(void)pthread_mutex_lock(&e->lock);
	e->stop_ms = tally_clock_mono_ms() + STOP_MS;
	(void)pthread_cond_signal(&e->wake);
	(void)pthread_mutex_unlock(&e->lock);
	(void)pthread_join(e->thread, NULL);
	exporter_free(e);
}
