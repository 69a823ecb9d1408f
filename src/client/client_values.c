// SPDX-License-Identifier: Apache-2.0
/* Typed wrappers for the key-value operations. */
#include <config.h>

#include "client/client_priv.h"

#include <cjson/cJSON.h>

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/json_reader.h"
#include "base/json_writer.h"

enum { VALUES_TARGET_MAX = 8192, VALUES_JSON_MAX = 256 << 20 };

/* Send a request and return its revision, or copy its error message to msg. */
static int values_do(struct tally *t, const struct tally_request *call,
    struct tally_response *a, uint64_t *out_revision, struct tally_errmsg *msg)
{
	int err = tally_do_idempotent(t, call, a);

	if (err)
		return tally_fail(msg, err, "%s", a->error.text);
	if (out_revision)
		*out_revision = a->revision;
	return 0;
}

/* Send a request with the key in the query string. */
static int values_raw(struct tally *t, struct tally_request *call,
    const char *route, struct tally_bytes key, uint64_t ttl_s,
    struct tally_response *a, struct tally_errmsg *msg)
{
	struct tally_buf target = tally_buf(VALUES_TARGET_MAX);
	int err;

	tally_buf_printf(
	    &target, "/db/api/v1/%s%s", t->cache ? "cache/" : "", route);
	tally_target_add(&target, "key", key);
	if (ttl_s)
		tally_buf_printf(&target, "&ttl=%" PRIu64, ttl_s);
	tally_buf_u8(&target, 0);
	call->target = (const char *)target.p;
	err = target.err
		  ? tally_fail(msg, TALLY_ENAMETOOLONG, "the key is too long")
		  : values_do(t, call, a, NULL, msg);
	tally_buf_fini(&target);
	return err;
}

/* Send a POST request with the raw value as its body. */
static int values_put(struct tally *t, const char *route,
    struct tally_bytes key, struct tally_bytes value, uint64_t ttl_s,
    uint64_t *out_revision, struct tally_errmsg *msg)
{
	struct tally_request call = {.method = "POST",
	    .body = value,
	    .type = "application/octet-stream",
	    .fence = t->fence};
	struct tally_response a = {0};
	int err = values_raw(t, &call, route, key, ttl_s, &a, msg);

	if (!err && out_revision)
		*out_revision = a.revision;
	tally_response_fini(&a);
	return err;
}

int tally_get(struct tally *t, struct tally_bytes key, struct tally_buf *out,
    uint64_t *out_revision, struct tally_errmsg *msg)
{
	struct tally_request call = {
	    .method = "GET", .raw = true, .is_read = true};
	struct tally_response a = {0};
	int err = values_raw(t, &call, "get", key, 0, &a, msg);

	if (!err) {
		tally_buf_put(out, a.body.p, a.body.len);
		err = out->err;
		if (err)
			(void)tally_fail(msg, err, "%s", tally_err_text(err));
	}
	if (!err && out_revision)
		*out_revision = a.etag;
	tally_response_fini(&a);
	return err;
}

int tally_set(struct tally *t, struct tally_bytes key, struct tally_bytes value,
    uint64_t ttl_s, uint64_t *out_revision, struct tally_errmsg *msg)
{
	return values_put(t, "set", key, value, ttl_s, out_revision, msg);
}

int tally_setnx(struct tally *t, struct tally_bytes key,
    struct tally_bytes value, uint64_t ttl_s, uint64_t *out_revision,
    struct tally_errmsg *msg)
{
	return values_put(t, "setnx", key, value, ttl_s, out_revision, msg);
}

int tally_delete(struct tally *t, struct tally_bytes key,
    uint64_t *out_revision, struct tally_errmsg *msg)
{
	return values_put(
	    t, "delete", key, tally_bytes(NULL, 0), 0, out_revision, msg);
}

static void values_json_begin(
    struct json_writer *w, struct tally_buf *b, struct tally_bytes key)
{
	tally_buf_init(b, VALUES_JSON_MAX);
	json_begin(w, b);
	json_bytes(w, "key", key);
}

/* Close the object in w, send it, and free its buffer. */
static int values_json(struct tally *t, const char *route,
    struct json_writer *w, struct tally_response *a, uint64_t *out_revision,
    struct tally_errmsg *msg)
{
	char target[64];
	int err;

	(void)snprintf(target, sizeof(target), "/db/api/v1/%s%s",
	    t->cache ? "cache/" : "", route);
	err = json_finish(w);
	if (err)
		err = tally_fail(msg, err, "%s", tally_err_text(err));
	else
		err = values_do(t,
		    &(struct tally_request){
			.method = "POST",
			.target = target,
			.fence = t->fence,
			.body = tally_buf_bytes(w->buf),
		    },
		    a, out_revision, msg);
	tally_buf_fini(w->buf);
	return err;
}

int tally_cas(struct tally *t, struct tally_bytes key, uint64_t revision,
    struct tally_bytes value, uint64_t *out_revision, struct tally_errmsg *msg)
{
	struct tally_response a = {0};
	struct json_writer w;
	struct tally_buf b;
	int err;

	values_json_begin(&w, &b, key);
	json_u64(&w, "revision", revision);
	json_bytes(&w, "new_value", value);
	err = values_json(t, "cas", &w, &a, out_revision, msg);
	tally_response_fini(&a);
	return err;
}

int tally_cad(struct tally *t, struct tally_bytes key, uint64_t revision,
    struct tally_errmsg *msg)
{
	struct tally_response a = {0};
	struct json_writer w;
	struct tally_buf b;
	int err;

	values_json_begin(&w, &b, key);
	json_u64(&w, "revision", revision);
	err = values_json(t, "cad", &w, &a, NULL, msg);
	tally_response_fini(&a);
	return err;
}

/* {"data":"42",...} */
static int values_number(struct tally_bytes body, int64_t *out)
{
	cJSON *json = cJSON_ParseWithLength((const char *)body.p, body.len);
	const char *s = json_get_str(json, "data");
	int err = TALLY_EIO;
	char *end;

	if (s && *s) {
		errno = 0;
		*out = strtoll(s, &end, 10);
		if (!*end && !errno)
			err = 0;
	}
	cJSON_Delete(json);
	return err;
}

int tally_bump(struct tally *t, struct tally_bytes key, int64_t by,
    int64_t *out_value, struct tally_errmsg *msg)
{
	struct tally_response a = {0};
	struct json_writer w;
	struct tally_buf b;
	int64_t value = 0;
	int err;

	values_json_begin(&w, &b, key);
	json_i64_str(&w, "value", by);
	err = values_json(t, "bump", &w, &a, NULL, msg);
	/* The write committed, so do not report a definite failure. */
	if (!err && values_number(tally_buf_bytes(&a.body), &value))
		err = tally_fail(msg, TALLY_EUNKNOWN,
		    "the response does not contain the new value");
	if (!err && out_value)
		*out_value = value;
	tally_response_fini(&a);
	return err;
}
