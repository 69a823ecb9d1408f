// SPDX-License-Identifier: Apache-2.0
/* Response headers, bodies and errors. */
#include <config.h>

#include "daemon/api/reply.h"

#include <inttypes.h>
#include <sys/stat.h>

#include "daemon/api/audit.h"
#include "daemon/api/auth.h"
#include "daemon/metrics/metrics.h"
#include "daemon/metrics/usage.h"

void reply_entry_headers(struct request *r, const struct tally_attr *attr)
{
	char date[32];

	tally_clock_http_date(attr->mtime_ns, date);
	reply_header(r,
	    "ETag: \"%" PRIu64 "\"\r\nLast-Modified: %s\r\n"
	    "X-Tally-Version: %" PRIu64,
	    attr->revision, date, attr->version);
	if (attr->expires_at_ms)
		reply_header(
		    r, "X-Tally-Expires-At: %" PRId64, attr->expires_at_ms);
}

const char *reply_headers(struct request *r)
{
	struct tally_buf *lines = &r->response_headers;

	reply_header(r, "X-Tally-Revision: %" PRIu64,
	    r->has_revision ? r->revision : host_revision(r->host));
	tally_buf_u8(lines, 0);
	if (lines->err)
		return NULL;
	lines->len = 0; /* an error response may follow */
	return (const char *)lines->p;
}

struct json_writer *reply_begin(struct request *r)
{
	json_begin(&r->json, &r->out);
	return &r->json;
}

int reply_send(struct request *r, int status, const char *type)
{
	if (json_finish(&r->json) == TALLY_ETOOBIG)
		return request_fail(r, TALLY_ETOOBIG,
		    "the response would exceed %d MiB; request less with \"limit\"",
		    REPLY_MAX >> 20);
	if (!r->out.err)
		http_reply(r->http, status, type, reply_headers(r),
		    tally_buf_bytes(&r->out));
	return r->out.err;
}

int reply_json(struct request *r)
{
	return reply_send(r, 200, REPLY_JSON);
}

int reply_json_line(struct request *r)
{
	(void)json_finish_line(&r->json);
	return reply_json(r);
}

int reply_message(struct request *r)
{
	json_str(&r->json, "message", r->msg.text);
	return reply_json_line(r);
}

int reply_page(struct request *r, bool has_more)
{
	json_end(&r->json);
	json_bool(&r->json, "more", has_more);
	return reply_json(r);
}

int reply_bytes(struct request *r, struct tally_bytes body)
{
	http_reply(r->http, 200, REPLY_RAW, reply_headers(r), body);
	return 0;
}

int reply_ok(struct request *r)
{
	json_str(reply_begin(r), "status", "ok");
	return reply_json(r);
}

/* Show who may connect to the socket, and so create entries. If that includes
 * other users, the directory is sticky; see attr_to_stat in the mount. */
static void show_common(const struct request *r, struct tally_attr *top)
{
	struct tally_attr socket;

	if (r->args.common.point)
		return;
	/* The owner of an API key may create the key's prefix in it. */
	if (r->client.key_uid && r->client.caller.prefix.len) {
		top->mode |= S_IWGRP | S_ISVTX;
		top->gid = r->client.key_gid;
	}
	if (!auth_describe_socket(r, &socket))
		return;
	top->mode |= socket.mode & (S_IWGRP | S_IWOTH);
	top->gid = socket.gid;
	if (socket.mode & S_IWOTH ||
	    (socket.mode & S_IWGRP && socket.gid && !top->uid))
		top->mode |= S_ISVTX;
}

int reply_attr(struct request *r, const struct tally_attr *stored)
{
	struct tally_attr shown = *stored, *attr = &shown;

	if (attr->flags & TALLY_ATTR_COMMON)
		show_common(r, attr);
	reply_entry_headers(r, attr);
	if (!r->headers.accepts_raw) {
		tally_attr_json(attr, reply_begin(r));
		return reply_json(r);
	}
	tally_attr_put(attr, &r->out);
	return reply_send(r, 200, REPLY_RAW);
}

bool reply_if_unmodified(struct request *r, const struct tally_attr *attr)
{
	if (!r->headers.has_if_changed ||
	    r->headers.if_changed != attr->revision)
		return false;
	http_reply(r->http, 304, NULL, reply_headers(r), tally_bytes(NULL, 0));
	return true;
}

int reply_range(struct request *r, uint64_t size, struct reply_range *out)
{
	int err = http_range(r->headers.range, size, &out->first, &out->count);

	reply_header(r, "Accept-Ranges: bytes");
	if (err == TALLY_ERANGE) {
		reply_header(r, "Content-Range: bytes */%" PRIu64, size);
		return err;
	}
	if (err) { /* status 200 shows that no range was applied */
		*out = (struct reply_range){.status = 200, .count = size};
		return 0;
	}
	out->status = 206;
	reply_header(r, "Content-Range: bytes %" PRIu64 "-%" PRIu64 "/%" PRIu64,
	    out->first, out->first + out->count - 1, size);
	return 0;
}

static void count_refusal(int err)
{
	static const struct {
		int err;
		enum metric metric;
	} counters[] = {{TALLY_EFULL, METRIC_REFUSED_FULL},
	    {TALLY_EQUOTA, METRIC_REFUSED_QUOTA},
	    {TALLY_EBUSY, METRIC_REFUSED_BUSY},
	    {TALLY_ETOOBIG, METRIC_REFUSED_TOO_LARGE},
	    {TALLY_ENOQUORUM, METRIC_REFUSED_NOQUORUM},
	    {TALLY_ENOLOCK, METRIC_REFUSED_LOCKS}};

	for (size_t i = 0; i < sizeof(counters) / sizeof(counters[0]); i++)
		if (counters[i].err == err)
			metrics_add(counters[i].metric, 1);
}

void reply_error(struct request *r, int err)
{
	if (err == TALLY_EFULL && request_should_leave_full_node(r))
		err = TALLY_EAGAIN;
	if (err == TALLY_EACCES && !*r->msg.text && request_checks_modes(r))
		(void)request_fail(r, err,
		    "permission denied to user %" PRIu32
		    " by the mode of the entry or of a directory above it; see `tally stat`",
		    r->client.caller.uid);
	if (err == TALLY_EPERM && !*r->msg.text && request_checks_modes(r))
		(void)request_fail(r, err,
		    "permission denied to user %" PRIu32
		    ": this needs root or the entry's owner, as does a removal from a top or sticky directory; "
		    "see `tally stat`",
		    r->client.caller.uid);
	if (err == TALLY_ENOTENANT && !*r->msg.text)
		(void)request_fail_tenant(r,
		    r->named_tenant.len ? r->named_tenant : r->client.tenant);
	if (err == TALLY_EAUTH || err == TALLY_EPERM || err == TALLY_EACCES)
		audit_refusal(r, err);
	audit_failure(r, err);
	request_count(r);
	usage_count_failure(r->op, err);
	if (r->usage)
		r->usage->errors++;
	if (r->op->kind == OP_WRITE || err == TALLY_EQUOTA)
		count_refusal(err);
	http_reply_err(
	    r->http, err, *r->msg.text ? r->msg.text : NULL, reply_headers(r));
}
