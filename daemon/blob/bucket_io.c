// SPDX-License-Identifier: Apache-2.0
/* Requests to the bucket: the connection pool and the detection of outages. */
#include <config.h>

#include "daemon/blob/bucket_io.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/list.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/util/alarm.h"
#include "repo/blob_bucket.h"

enum {
	ATTEMPTS = 3,
	REQUEST_MS = 30000, /* for an object */
	PROBE_MS = 10000,   /* for the descriptor, which is small */
};

struct connection {
	struct list node;
	struct bucket_io *bucket;
	struct object_store *store;
	tally_msec deadline_ms;
	bool is_probe;
	struct tally_errmsg msg;
};

struct bucket_io {
	char *location, *endpoint, *region, *credentials_file;
	const char *cluster;
	struct crypt_key *key;   /* or NULL */
	atomic_bool is_attached; /* the descriptor has been checked */
	atomic_bool is_failing;
	atomic_bool is_cancelled;
	_Atomic tally_msec responded_ms;
	pthread_mutex_t
	    lock;         /* protects idle, and orders changes of the alarm */
	struct list idle; /* connections */
};

/* --- connections */

static bool on_poll(void *arg)
{
	const struct connection *c = arg;

	return c->bucket->is_cancelled ||
	       (c->bucket->is_failing && !c->is_probe) ||
	       tally_clock_mono_ms() > c->deadline_ms;
}

static void connection_free(struct connection *c)
{
	object_store_close(c->store);
	free(c);
}

/* Omit the request's URL, which would push the cause out of the alarm. */
static const char *failure_cause(const struct connection *c, int err)
{
	const char *url = strstr(c->msg.text, " s3://");
	const char *end = url ? strstr(url, ": ") : NULL;

	if (err == TALLY_EINTR)
		return "a request timed out";
	if (end)
		return end + strlen(": ");
	return *c->msg.text ? c->msg.text : tally_err_text(err);
}

/* Release c. Any result but success or a missing object is a failure of the
 * bucket, and becomes TALLY_EAGAIN. */
static int request_end(struct connection *c, int err)
{
	struct bucket_io *b = c->bucket;
	const bool has_failed = err && err != TALLY_ENOTFOUND;

	if (!has_failed)
		b->responded_ms = tally_clock_mono_ms();
	pthread_mutex_lock(&b->lock);
	if (has_failed && !b->is_failing && !b->is_cancelled) {
		alarm_raise(ALARM_BUCKET, "%s is unavailable: %s", b->location,
		    failure_cause(c, err));
		b->is_failing = true;
	} else if (!err && c->is_probe) {
		b->is_failing = false;
		alarm_clear(ALARM_BUCKET);
	}
	if (c->store)
		list_add_tail(&b->idle, &c->node);
	else
		connection_free(c);
	pthread_mutex_unlock(&b->lock);
	return has_failed ? TALLY_EAGAIN : err;
}

/* Obtain a connection, which the caller passes to request_end on success. */
static int request_begin(
    struct bucket_io *b, bool is_probe, struct connection **out)
{
	struct connection *c;
	struct list *idle;
	int err = 0;

	if (b->is_cancelled || (b->is_failing && !is_probe))
		return TALLY_EAGAIN;
	pthread_mutex_lock(&b->lock);
	idle = list_pop(&b->idle);
	pthread_mutex_unlock(&b->lock);
	c = idle ? list_of(idle, struct connection, node)
		 : tally_new(struct connection);
	c->bucket = b;
	c->is_probe = is_probe;
	c->deadline_ms =
	    tally_clock_mono_ms() + (is_probe ? PROBE_MS : REQUEST_MS);
	*c->msg.text = '\0';
	if (!c->store)
		err = object_store_open(b->location,
		    &(struct object_store_opts){.endpoint = b->endpoint,
			.region = b->region,
			.credentials_file = b->credentials_file,
			.attempts = ATTEMPTS,
			.is_cancelled = on_poll,
			.arg = c},
		    &c->store, &c->msg);
	if (!err && (is_probe || !b->is_attached))
		err = bucket_attach(c->store, b->cluster, b->key, &c->msg);
	if (err) {
		(void)request_end(c, err);
		return TALLY_EAGAIN;
	}
	b->is_attached = true;
	*out = c;
	return 0;
}

bool bucket_io_probe(struct bucket_io *b, tally_msec quiet_ms)
{
	struct connection *c;

	/* A recent response saves the request. */
	if (b->is_attached && !b->is_failing &&
	    tally_clock_mono_ms() - b->responded_ms < quiet_ms)
		return true;
	return request_begin(b, true, &c) == 0 && request_end(c, 0) == 0;
}

bool bucket_io_is_failing(struct bucket_io *b)
{
	return b->is_failing;
}

/* --- objects */

int bucket_io_put(
    struct bucket_io *b, const char *name, struct tally_bytes data)
{
	struct connection *c;
	int err = request_begin(b, false, &c);

	if (err)
		return err;
	err = object_put(c->store, name, data, &c->msg);
	return request_end(c, err == TALLY_ENOTFOUND ? TALLY_EIO : err);
}

int bucket_io_get(struct bucket_io *b, const char *name, struct tally_buf *out)
{
	struct connection *c;
	int err = request_begin(b, false, &c);

	if (err)
		return err;
	err = object_get(c->store, name, out, &c->msg);
	if (err != TALLY_ETOOBIG && err != TALLY_ECORRUPT)
		return request_end(c, err);
	if (err == TALLY_ECORRUPT)
		tally_log(TALLY_LOG_WARN, "cannot read an object in blobs.s3",
		    F_STR("reason", c->msg.text), F_END);
	(void)request_end(c, 0);
	return TALLY_ECORRUPT;
}

int bucket_io_delete(struct bucket_io *b, const char *name)
{
	struct connection *c;
	int err = request_begin(b, false, &c);

	return err ? err
		   : request_end(c, object_delete(c->store, name, &c->msg));
}

struct listing {
	bucket_parse_fn *parse;
	struct tally_buf *out;
};

static int on_object(const char *name, uint64_t size, void *arg)
{
	struct listing *l = arg;
	const char *slash = strrchr(name, '/');

	l->parse(slash ? slash + 1 : name, size, l->out);
	return l->out->err;
}

int bucket_io_list(struct bucket_io *b, const char *prefix,
    bucket_parse_fn *parse, struct tally_buf *out)
{
	struct listing l = {.parse = parse, .out = out};
	struct connection *c;
	int err = request_begin(b, false, &c);

	if (err)
		return err;
	/* A listing takes any number of requests, each with its own timeout. */
	c->deadline_ms = INT64_MAX;
	return request_end(
	    c, object_list(c->store, prefix, NULL, on_object, &l, &c->msg));
}

/* --- opening and closing */

struct bucket_io *bucket_io_new(
    const struct bucket_opts *opts, const char *cluster, struct crypt_key *key)
{
	struct bucket_io *b = tally_new(struct bucket_io);

	b->location = tally_strdup(opts->location);
	b->endpoint = tally_strdup(opts->s3.endpoint);
	b->region = tally_strdup(opts->s3.region);
	if (opts->s3.credentials_file)
		b->credentials_file = tally_strdup(opts->s3.credentials_file);
	b->cluster = cluster;
	b->key = key;
	(void)pthread_mutex_init(&b->lock, NULL);
	list_init(&b->idle);
	return b;
}

void bucket_io_cancel(struct bucket_io *b)
{
	b->is_cancelled = true;
}

void bucket_io_free(struct bucket_io *b)
{
	struct list *i;

	while ((i = list_pop(&b->idle)))
		connection_free(list_of(i, struct connection, node));
	(void)pthread_mutex_destroy(&b->lock);
	free(b->location);
	free(b->endpoint);
	free(b->region);
	free(b->credentials_file);
	free(b);
}
