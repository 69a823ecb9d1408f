// SPDX-License-Identifier: Apache-2.0
/* HTTP response parsing with llhttp. */
#include <config.h>

#include "client/client_priv.h"

#include <inttypes.h>
#include <string.h>
#include <strings.h>

#include "base/json_reader.h"

static struct tally_parse *parse_of(llhttp_t *http)
{
	return http->data;
}

/* Append to a fixed buffer. On overflow set *len to size, so that the header is
 * ignored. */
static void parse_append(
    char *text, size_t size, size_t *len, const char *p, size_t n)
{
	if (*len >= size || n >= size - *len) {
		*len = size;
		return;
	}
	memcpy(text + *len, p, n);
	*len += n;
	text[*len] = 0;
}

static int on_header_field(llhttp_t *http, const char *p, size_t n)
{
	struct tally_parse *ps = parse_of(http);

	parse_append(ps->name, sizeof(ps->name), &ps->name_len, p, n);
	return 0;
}

static int on_header_value(llhttp_t *http, const char *p, size_t n)
{
	struct tally_parse *ps = parse_of(http);

	parse_append(ps->value, sizeof(ps->value), &ps->value_len, p, n);
	return 0;
}

/* Parse an optionally quoted decimal number. Return 0 if it is invalid. */
static uint64_t parse_number(const char *s)
{
	bool quoted = *s == '"';
	uint64_t v = 0;

	for (s += quoted; *s >= '0' && *s <= '9'; s++) {
		if (v > (UINT64_MAX - 9) / 10)
			return 0;
		v = v * 10 + (uint64_t)(*s - '0');
	}
	if (strcmp(s, quoted ? "\"" : "") != 0)
		return 0;
	return v;
}

/* Copy the value of the current header, unless it is too long. */
static void parse_copy(char *out, size_t size, const struct tally_parse *ps)
{
	if (ps->value_len < size)
		memcpy(out, ps->value, size);
}

static void parse_header(struct tally_parse *ps)
{
	/* A node that does not know its cluster yet sends only the second. */
	if (strcasecmp(ps->name, "x-tally-cluster") == 0 ||
	    strcasecmp(ps->name, "x-tally-revision") == 0)
		ps->is_tallyd = true;
	if (strcasecmp(ps->name, "x-tally-revision") == 0)
		ps->a->revision = parse_number(ps->value);
	else if (strcasecmp(ps->name, "etag") == 0)
		ps->a->etag = parse_number(ps->value);
	else if (strcasecmp(ps->name, "x-tally-more") == 0)
		ps->a->more = parse_number(ps->value) == 1;
	else if (strcasecmp(ps->name, "x-tally-malformed") == 0)
		ps->a->is_malformed = true;
	else if (strcasecmp(ps->name, "x-tally-final") == 0)
		ps->is_final = true;
	else if (strcasecmp(ps->name, "x-tally-gaps") == 0)
		memcpy(ps->a->gaps, ps->value, sizeof(ps->a->gaps));
	else if (strcasecmp(ps->name, "x-tally-warning") == 0)
		parse_copy(ps->a->warning, sizeof(ps->a->warning), ps);
	else if (strcasecmp(ps->name, "x-tally-point") == 0)
		parse_copy(ps->a->point, sizeof(ps->a->point), ps);
	else if (strcasecmp(ps->name, "x-tally-cluster") == 0)
		parse_copy(ps->cluster, sizeof(ps->cluster), ps);
	else if (strcasecmp(ps->name, "x-tally-instance") == 0)
		parse_copy(ps->instance, sizeof(ps->instance), ps);
	else if (strcasecmp(ps->name, "x-tally-key-tenant") == 0)
		parse_copy(ps->key_tenant, sizeof(ps->key_tenant), ps);
	else if (strcasecmp(ps->name, "x-tally-key-owner") == 0)
		parse_copy(ps->a->key_owner, sizeof(ps->a->key_owner), ps);
	else if (strcasecmp(ps->name, "x-tally-rollback") == 0)
		ps->is_rollback = true;
	else if (strcasecmp(ps->name, "x-tally-descendant") == 0)
		ps->is_descendant = true;
	else if (strcasecmp(ps->name, "server") == 0)
		parse_copy(ps->server, sizeof(ps->server), ps);
}

static int on_header_value_complete(llhttp_t *http)
{
	struct tally_parse *ps = parse_of(http);
	bool ours = ps->name_len < sizeof(ps->name) &&
		    ps->value_len < sizeof(ps->value);

	if (ours)
		parse_header(ps);
	ps->name_len = ps->value_len = 0;
	ps->name[0] = ps->value[0] = 0;
	return 0;
}

static int on_headers_complete(llhttp_t *http)
{
	struct tally_parse *ps = parse_of(http);

	if (http->status_code < 200) /* skip interim responses */
		return 0;
	if (!ps->is_tallyd)
		return -1;
	ps->head_done = true;
	ps->a->status = http->status_code;
	/* Without framing, a truncated response would appear complete. */
	if (llhttp_message_needs_eof(http)) {
		ps->err = TALLY_EIO;
		return -1;
	}
	/* The caller would take the start of the file for its range. */
	if (ps->wants_range && http->status_code == 200) {
		ps->err = tally_fail(&ps->a->error, TALLY_EIO,
		    "a proxy has removed the header Range; turn off its cache for this site");
		return -1;
	}
	if (ps->on_head)
		ps->on_head(ps, ps->head_arg);
	/* Preallocate the body; on_body reports an allocation failure. */
	if (!ps->on_part && http->content_length <= ps->a->body.limit)
		(void)tally_buf_reserve(
		    &ps->a->body, (size_t)http->content_length);
	return 0;
}

static int on_body(llhttp_t *http, const char *p, size_t n)
{
	struct tally_parse *ps = parse_of(http);

	if (ps->on_part && ps->a->status / 100 == 2) {
		ps->delivered = true;
		ps->err = ps->on_part(tally_bytes(p, n), ps->arg);
	} else {
		tally_buf_put(&ps->a->body, p, n);
		ps->err = ps->a->body.err;
	}
	return ps->err ? -1 : 0;
}

static int on_message_complete(llhttp_t *http)
{
	struct tally_parse *ps = parse_of(http);

	if (!ps->head_done)
		return 0;
	ps->complete = true;
	ps->keep_alive = llhttp_should_keep_alive(http);
	return HPE_PAUSED;
}

static void parse_clear_head(struct tally_response *a)
{
	a->status = 0;
	a->revision = a->etag = 0;
	a->more = false;
	a->is_malformed = false;
	a->point[0] = a->gaps[0] = a->warning[0] = a->key_owner[0] = 0;
}

void tally_parse_begin(struct tally_parse *ps, struct tally_response *a,
    tally_part_fn on_part, void *arg)
{
	static const llhttp_settings_t settings = {
	    .on_header_field = on_header_field,
	    .on_header_value = on_header_value,
	    .on_header_value_complete = on_header_value_complete,
	    .on_headers_complete = on_headers_complete,
	    .on_body = on_body,
	    .on_message_complete = on_message_complete,
	};

	parse_clear_head(a);
	a->error.text[0] = 0;
	if (a->body.limit == 0)
		tally_buf_init(&a->body, CLIENT_RESPONSE_MAX);
	tally_buf_reset(&a->body);
	*ps = (struct tally_parse){.a = a, .on_part = on_part, .arg = arg};
	llhttp_init(&ps->http, HTTP_RESPONSE, &settings);
	ps->http.data = ps;
}

static int parse_fail(struct tally_parse *ps)
{
	if (ps->is_tallyd)
		return TALLY_EIO;
	ps->is_foreign = true;
	parse_clear_head(ps->a);
	return TALLY_ECONN;
}

void tally_parse_describe_foreign(
    const struct tally_parse *ps, const char *source, struct tally_errmsg *msg)
{
	char server[sizeof(ps->server)] = "";

	if (!ps->http.status_code) {
		(void)tally_fail(msg, TALLY_ECONN,
		    "%s: the response is not from tallyd, and is not HTTP; check the address",
		    source);
		return;
	}
	/* The name may reach a terminal. */
	for (size_t i = 0; ps->server[i] >= ' ' && ps->server[i] <= '~'; i++)
		server[i] = ps->server[i];
	(void)tally_fail(msg, TALLY_ECONN,
	    "%s: HTTP status %d from %s, not from tallyd; check the address, the node and any proxy",
	    source, ps->http.status_code, *server ? server : "another server");
}

int tally_parse_feed(struct tally_parse *ps, const void *p, size_t len)
{
	llhttp_errno_t e;

	if (!ps->head_done) {
		ps->head_len += len;
		if (ps->head_len > CLIENT_RESPONSE_HEAD_MAX + CLIENT_RECV)
			return parse_fail(ps);
	}
	e = llhttp_execute(&ps->http, p, len);
	if (ps->err)
		return ps->err;
	if (ps->complete) {
		/* Do not reuse a connection with trailing data. */
		if (llhttp_get_error_pos(&ps->http) != (const char *)p + len)
			ps->keep_alive = false;
		return 0;
	}
	return e == HPE_OK ? 0 : parse_fail(ps);
}

/* Return the first error code that maps to this HTTP status. */
static int parse_code_by_status(int status)
{
	static const struct {
		int http;
		int code;
	} rows[] = {
#define X(name, code, sys, http, text) {http, code},
#include "base/err_table.h"
#undef X
	};

	/* The table's 503 codes make promises that an unknown one may not. */
	if (status == 503)
		return TALLY_ECONN;
	for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++)
		if (rows[i].http == status)
			return rows[i].code;
	return TALLY_EINTERNAL;
}

int tally_parse_code(struct tally_response *a)
{
	const char *text = NULL, *name = NULL;
	int code = 0;
	cJSON *json;

	if (a->status / 100 == 2 || a->status == 304)
		return 0;
	json = json_parse(&a->body);
	text = json_get_str(json, "error");
	name = json_get_str(json, "code");
	if (name)
		code = tally_err_by_name(name);
	if (code == 0)
		code = parse_code_by_status(a->status);
	if (text && *text)
		(void)tally_fail(&a->error, code, "%s", text);
	else
		(void)tally_fail(&a->error, code, "%s (status %d)",
		    tally_err_text(code), a->status);
	cJSON_Delete(json);
	return code;
}
