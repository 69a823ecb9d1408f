// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/api/api_priv.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "daemon/handlers/blob.h"
#include "daemon/metrics/metrics.h"
#include "wire/text.h"

/* What came of an operation, as an answer. */

static void tell_quota(const struct cmd_result *r, struct api_headers *h)
{
	static const char *const names[QUOTAS][2] = {
	    [QUOTA_BYTES] = {"Disk-Usage", "Disk-Usage"},
	    [QUOTA_ENTRIES] = {"Entries-Usage", "Entries"},
	    [QUOTA_CACHE] = {"Memory-Usage", "Memory-Usage"},
	    [QUOTA_EVENTS] = {"Events", "Events"},
	    [QUOTA_SUBSCRIBERS] = {"Subscribers", "Subscribers"},
	};
	size_t n = strlen(h->text);

	if (r->limited < QUOTAS && names[r->limited][0])
		(void)snprintf(h->text + n, sizeof(h->text) - n,
		    "X-Current-%s: %" PRIu64 "\r\nX-%s-Limit: %" PRIu64 "\r\n",
		    names[r->limited][0], r->usage, names[r->limited][1],
		    r->limit);
}

static const char *tell_refusal(int err, const struct cmd_result *r)
{
	if (err == TALLY_EQUOTA && r && r->limited == QUOTA_EVENTS)
		return "Daily event limit reached/exceeded. Please try again "
		       "tomorrow.";
	if (err == TALLY_EQUOTA && r && r->limited == QUOTA_SUBSCRIBERS)
		return "subscriber limit exceeded";
	switch (err) {
	case TALLY_EINVAL:
		return "malformed request, or its Idempotency-Key (\"id\") was "
		       "used for another one before";
	case TALLY_ECOMPARE:
		return "compare failed: the value has changed";
	case TALLY_ENOKEY:
		return "compare failed: key does not exist";
	case TALLY_EEXIST:
		return "key already exists";
	case TALLY_ENOTINT:
		return "the existing value is not a valid integer, or the sum "
		       "does not fit into 64 bits";
	case TALLY_EQUOTA:
		return "the tenant's quota is used up: delete something or "
		       "raise it (admin/limits/set)";
	case TALLY_EFULL:
		return "disk or store full: delete something, or, if that is "
		       "refused, too, make room on the disk (disk.free_bytes "
		       "in /status)";
	case TALLY_ENOQUORUM:
		return "no leader within the deadline, nothing was done: try "
		       "again";
	case TALLY_EUNKNOWN:
		return "outcome unknown: read the entry, or repeat what had an "
		       "idempotency key";
	case TALLY_EBUSY:
		return "too many writes are waiting, nothing was done: try "
		       "again";
	case TALLY_ELOCKED:
		return "somebody else holds this lock (GET lock?key= tells "
		       "who)";
	case TALLY_EDEADLOCK:
		return "whoever has this lock waits, itself or through "
		       "others, for one that the caller has: release that "
		       "first";
	case TALLY_ENOLOCK:
		return "too many locks of this session or file, or too many "
		       "sessions";
	case TALLY_ESESSION:
		return "this session has ended, or its lease ran out: what it "
		       "held may be somebody else's by now";
	default:
		return NULL;
	}
}

void api_count_refusal(int err)
{
	if (err == TALLY_EFULL)
		metrics_add(METRIC_REFUSED_FULL, 1);
	else if (err == TALLY_EQUOTA)
		metrics_add(METRIC_REFUSED_QUOTA, 1);
	else if (err == TALLY_EBUSY)
		metrics_add(METRIC_REFUSED_BUSY, 1);
	else if (err == TALLY_ETOOBIG)
		metrics_add(METRIC_REFUSED_TOO_LARGE, 1);
	else if (err == TALLY_ENOQUORUM)
		metrics_add(METRIC_REFUSED_NOQUORUM, 1);
	else if (err == TALLY_ENOLOCK)
		metrics_add(METRIC_REFUSED_LOCKS, 1);
}

void api_tell_err(
    struct api *a, struct http_req *req, int err, const struct cmd_result *r)
{
	struct api_headers h;

	api_count_refusal(err);
	(void)api_headers(&h, r ? r->revision : api_revision(a), NULL);
	if (err == TALLY_EQUOTA && r)
		tell_quota(r, &h);
	http_reply_err(req, err, tell_refusal(err, r), h.text);
}

static void tell_one_txn_result(
    struct tally_buf *out, const struct cmd_result *r)
{
	if (r->err) {
		tally_buf_printf(out, "{\"error\":\"%s\",\"code\":\"%s\"}",
		    tally_err_text(r->err), tally_err_name(r->err));
		return;
	}
	tally_buf_str(out, "{");
	if (r->has_number)
		tally_buf_printf(out, "\"data\":\"%" PRId64 "\",", r->number);
	else if (r->has_attr && !r->changed) { /* a get */
		tally_json_member(out, "data", tally_buf_bytes(&r->data));
		tally_buf_str(out, ",");
	}
	tally_buf_printf(out,
	    "\"revision\":%" PRIu64 ",\"version\":%" PRIu64 "}",
	    r->has_attr ? r->attr.revision : r->revision,
	    r->has_attr ? r->attr.version : 0);
}

static void tell_txn(
    struct api *a, struct http_req *req, const struct cmd_result *r)
{
	struct tally_reader in = tally_reader(r->data.p, r->data.len);
	struct api_headers h;
	struct cmd_result one;
	struct tally_buf out;
	bool first = true;

	tally_buf_init(&out, API_ANSWER_MAX);
	tally_buf_printf(&out,
	    "{\"succeeded\":%s,\"revision\":%" PRIu64 ",\"results\":[",
	    r->succeeded ? "true" : "false", r->revision);
	while (in.left && !in.bad) {
		cmd_result_init(&one);
		if (cmd_result_decode(&in, &one) == 0) {
			tally_buf_str(&out, first ? "" : ",");
			tell_one_txn_result(&out, &one);
		} else {
			in.bad = true;
		}
		first = false;
		cmd_result_fini(&one);
	}
	tally_buf_str(&out, "]}");
	if (out.err || in.bad)
		api_reply_err(
		    a, req, out.err ? out.err : TALLY_EINTERNAL, NULL);
	else
		http_reply(req, 200, "application/json",
		    api_headers(&h, r->revision, NULL), tally_buf_bytes(&out));
	tally_buf_fini(&out);
}

static void tell_file(struct http_req *req, const struct api_in *in,
    const struct cmd_result *r, const char *headers)
{
	struct tally_buf out;

	tally_buf_init(&out, API_JSON_EXTRA);
	if (in->raw && r->has_attr)
		tally_attr_put(&r->attr, &out);
	else if (in->raw)
		tally_buf_reset(&out);
	else if (r->has_attr)
		tally_attr_json(&r->attr, &out);
	else
		tally_buf_printf(
		    &out, "{\"revision\":%" PRIu64 "}", r->revision);
	http_reply(
	    req, 200, "application/json", headers, tally_buf_bytes(&out));
	tally_buf_fini(&out);
}

/* What the last operation of a transaction has left. */
static void tell_last(
    struct http_req *req, const struct api_in *in, const struct cmd_result *r)
{
	struct tally_reader all = tally_reader(r->data.p, r->data.len);
	struct cmd_result one;
	struct api_headers h;

	cmd_result_init(&one);
	while (all.left && cmd_result_decode(&all, &one) == 0)
		;
	tell_file(req, in, &one,
	    api_headers(&h, r->revision, one.has_attr ? &one.attr : NULL));
	cmd_result_fini(&one);
}

void api_tell(struct api *a, struct http_req *req, const struct api_in *in,
    enum api_tell tell, const struct cmd_result *r)
{
	struct api_headers h;
	char body[128];
	char number[40] = "";
	struct cmd_result gone;
	int n;

	if (tell == API_TELL_TXN) {
		tell_txn(a, req, r);
		return;
	}
	if (tell == API_TELL_LAST) {
		tell_last(req, in, r);
		return;
	}
	if (tell == API_TELL_CLEARED) {
		api_tenant_cleared(a, req, in, r);
		return;
	}
	if (tell == API_TELL_SLOT) {
		struct api_in granted = *in;

		granted.has_slot = true;
		if (!http_req_is_over(req)) /* nobody would end it */
			api_subscribe(a, req, &granted);
		return;
	}
	if (tell >= API_TELL_SESSION) {
		api_lock_tell(a, req, in, tell, r);
		return;
	}
	(void)api_headers(&h, r->revision, r->has_attr ? &r->attr : NULL);
	if (tell == API_TELL_GONE && r->has_attr && r->time_ns) {
		gone = *r;
		gone.attr.nlink = 0;
		gone.attr.ctime_ns = r->time_ns;
		r = &gone;
	}
	if (tell == API_TELL_FILE || tell == API_TELL_GONE) {
		tell_file(req, in, r, h.text);
		return;
	}
	if (tell == API_TELL_BUMP)
		(void)snprintf(number, sizeof(number),
		    "\"data\":\"%" PRId64 "\",", r->number);
	n = snprintf(body, sizeof(body),
	    "{%s\"revision\":%" PRIu64 ",\"version\":%" PRIu64 "}", number,
	    r->revision, r->has_attr ? r->attr.version : 0);
	if (tell == API_TELL_EVENT)
		n = snprintf(body, sizeof(body),
		    "{\"sequence\":%" PRId64 ",\"revision\":%" PRIu64 "}",
		    r->number, r->revision);
	if (tell == API_TELL_KEY || tell == API_TELL_ALIAS)
		n = snprintf(body, sizeof(body),
		    "{\"%s\":\"%.*s\",\"id\":\"%.*s\"}",
		    tell == API_TELL_KEY ? "key" : "alias", in->tail.len,
		    (const char *)in->tail.p, in->name.len,
		    (const char *)in->name.p);
	if (tell == API_TELL_SHAKEN)
		n = snprintf(body, sizeof(body),
		    "{\"success\":true,\"disconnected_sessions\":%" PRIu64 "}",
		    in->limit);
	if (in->space == TALLY_SPACE_BLOBS)
		api_blob_tell(in, r, &h);
	http_reply(req,
	    in->space == TALLY_SPACE_BLOBS && !in->is_secured ? 202 : 200,
	    "application/json", h.text, tally_bytes(body, (size_t)n));
}
