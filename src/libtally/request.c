// SPDX-License-Identifier: Apache-2.0
/* Public interface: requests for any operation, built step by step. */
#include <config.h>

#include "libtally/libtally_priv.h"

#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "base/mem.h"
#include "wire/api/json.h"

enum { REQUEST_HEAD_MAX = 32768, REQUEST_BODY_MAX = 256 << 20 };

struct tally_call {
	struct tally_client *client;
	char *method, *type, *idempotency;
	struct tally_buf target, headers, body;
	bool is_raw; /* Accept: application/octet-stream */
	bool outlasts_distrust;
	unsigned timeout_ms;
	const char *fence;  /* borrowed */
	const char *defect; /* why the request is invalid, or NULL */
	struct tally_attempts attempts; /* with this idempotency key */
	struct tally_response response;
	struct tally_buf field; /* result of tally_call_field */
};

/* Report whether text is not empty and has only visible ASCII characters. */
static bool is_token(const char *text)
{
	for (const char *p = text; *p; p++)
		if (*p <= ' ' || *p > '~')
			return false;
	return *text != '\0';
}

/* Put a NUL after the contents without counting it. */
static const char *terminate(struct tally_buf *b)
{
	uint8_t *end = tally_buf_reserve(b, 1);

	if (!end)
		return NULL;
	*end = 0;
	return (const char *)b->p;
}

struct tally_call *tally_call_new(
    struct tally_client *client, const char *method, const char *path)
{
	struct tally_call *call = tally_new(struct tally_call);

	call->client = client;
	call->fence = client->opts.fence;
	call->method = tally_strdup(method);
	tally_buf_init(&call->target, REQUEST_HEAD_MAX);
	tally_buf_init(&call->headers, REQUEST_HEAD_MAX);
	tally_buf_init(&call->body, REQUEST_BODY_MAX);
	tally_buf_init(&call->field, REQUEST_BODY_MAX);
	tally_buf_str(&call->target, path);
	if (!is_token(method))
		call->defect = "the method is not a single word";
	if (*path != '/' || !is_token(path))
		call->defect =
		    "the path must start with / and be percent-encoded";
	return call;
}

void tally_call_free(struct tally_call *call)
{
	if (!call)
		return;
	free(call->method);
	free(call->type);
	free(call->idempotency);
	tally_buf_fini(&call->target);
	tally_buf_fini(&call->headers);
	tally_buf_fini(&call->body);
	tally_buf_fini(&call->field);
	tally_response_fini(&call->response);
	free(call);
}

void libtally_call_timeout(struct tally_call *call, unsigned timeout_ms)
{
	call->timeout_ms = timeout_ms;
}

void libtally_call_outlast_distrust(struct tally_call *call)
{
	call->outlasts_distrust = true;
}

void libtally_call_fence(struct tally_call *call, const char *fence)
{
	call->fence = fence;
}

void tally_call_arg(
    struct tally_call *call, const char *name, const char *value)
{
	if (!is_token(name) || strpbrk(name, "&=?#"))
		call->defect = "the name of an argument is invalid";
	else
		tally_target_add(&call->target, name, tally_bytes_str(value));
}

void tally_call_header(
    struct tally_call *call, const char *name, const char *value)
{
	if (!is_token(name) || strchr(name, ':') || strpbrk(value, "\r\n")) {
		call->defect = "a header has an invalid name or a line break";
	} else if (strcasecmp(name, "Idempotency-Key") == 0) {
		if (call->idempotency && strcmp(call->idempotency, value) != 0)
			call->attempts.maybe_done = false;
		free(call->idempotency);
		call->idempotency = tally_strdup(value);
	} else if (strcasecmp(name, "Accept") == 0 &&
		   strcmp(value, "application/octet-stream") == 0) {
		call->is_raw = true;
	} else {
		tally_buf_printf(&call->headers, "%s: %s\r\n", name, value);
	}
}

void tally_call_body(struct tally_call *call, const char *content_type,
    const void *data, size_t len)
{
	free(call->type);
	call->type = content_type ? tally_strdup(content_type) : NULL;
	tally_buf_reset(&call->body);
	tally_buf_put(&call->body, data, len);
}

struct receiver {
	int (*on_data)(const void *data, size_t len, void *arg);
	void *arg;
};

static int receiver_part(struct tally_bytes part, void *arg)
{
	const struct receiver *r = arg;

	return r->on_data(part.p, part.len, r->arg);
}

int tally_call_stream(struct tally_call *call,
    int (*on_data)(const void *data, size_t len, void *arg), void *arg)
{
	struct tally_response *response = &call->response;
	struct receiver receiver = {on_data, arg};
	bool is_read = strcmp(call->method, "GET") == 0;
	struct tally_request request = {.method = call->method,
	    .target = terminate(&call->target),
	    .headers = terminate(&call->headers),
	    .body = tally_buf_bytes(&call->body),
	    .type = call->type,
	    .raw = call->is_raw,
	    .is_read = is_read,
	    .idempotency = call->idempotency,
	    .attempts = call->idempotency ? &call->attempts : NULL,
	    .fence = is_read ? NULL : call->fence,
	    .outlasts_distrust = call->outlasts_distrust,
	    .deadline_ms = call->timeout_ms};
	int err;

	if (call->defect)
		return tally_fail(
		    libtally_msg(), TALLY_EINVAL, "%s", call->defect);
	if (!request.target || !request.headers || call->body.err)
		return tally_fail(
		    libtally_msg(), TALLY_ETOOBIG, "the request is too large");
	if (!call->attempts.maybe_done)
		call->attempts.rollbacks = tally_rollbacks(call->client->t);
	err = on_data ? tally_stream(call->client->t, &request, receiver_part,
			    &receiver, response)
		      : tally_do(call->client->t, &request, response);
	if (response->body.len && !terminate(&response->body)) {
		tally_buf_reset(&response->body);
		err = tally_fail(&response->error,
		    is_read ? TALLY_ETOOBIG : TALLY_EUNKNOWN,
		    "the response is too large");
	}
	if (err)
		(void)tally_fail(libtally_msg(), err, "%s",
		    *response->error.text ? response->error.text
					  : tally_err_text(err));
	return err;
}

int tally_call_run(struct tally_call *call)
{
	return tally_call_stream(call, NULL, NULL);
}

int tally_call_status(const struct tally_call *call)
{
	return call->response.status;
}

uint64_t tally_call_revision(const struct tally_call *call)
{
	return call->response.revision;
}

const char *tally_call_response(const struct tally_call *call, size_t *out_len)
{
	const struct tally_buf *body = &call->response.body;

	if (out_len)
		*out_len = body->len;
	return body->len ? (const char *)body->p : "";
}

const char *tally_call_field(struct tally_call *call, const char *name)
{
	struct tally_buf json;
	bool ok;

	tally_buf_init(&json, REQUEST_BODY_MAX);
	tally_buf_reset(&call->field);
	ok = !tally_json_find(
	    tally_buf_bytes(&call->response.body), name, &json);
	if (ok && *json.p == '"')
		ok = tally_json_unquote(tally_buf_bytes(&json), &call->field);
	else if (ok)
		tally_buf_put(&call->field, json.p, json.len);
	tally_buf_fini(&json);
	return ok ? terminate(&call->field) : NULL;
}
