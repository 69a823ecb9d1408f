// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/api/api_priv.h"

#include <inttypes.h>
#include <string.h>

#include "daemon/metrics/metrics.h"
#include "wire/text.h"

/* So many keys are passed over for who has an API key: others wait meanwhile.
 */
enum { READ_SKIP_MAX = 100000 };

/* 304 when the caller has this revision already. */
static bool read_not_modified(struct http_req *req, const struct api_in *in,
    const struct tally_attr *attr, const char *headers)
{
	if (!in->has_if_none_match || in->if_none_match != attr->revision)
		return false;
	http_reply(req, 304, NULL, headers, tally_bytes(NULL, 0));
	return true;
}

static int read_kind_err(enum tally_kind kind)
{
	return kind == TALLY_KIND_DIR ? TALLY_EISDIR : TALLY_ENOTREG;
}

static void read_missing(struct api *a, struct http_req *req,
    struct store_txn *t, const struct query_scope *s, const struct api_in *in,
    int err)
{
	struct tally_attr attr;

	if (err == TALLY_ENOTFOUND && in->path.len &&
	    query_stat(t, s, api_bytes(&in->path), &attr) == 0)
		err = read_kind_err(attr.kind);
	api_reply_err(a, req, err, NULL);
}

void api_get(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct api_headers h;
	struct query_scope s;
	struct store_txn *t;
	struct tally_attr attr;
	struct tally_buf out;
	struct entry e;
	int err = tally_path_check(api_bytes(&in->path));

	if (err) {
		api_reply_err(a, req, err,
		    in->path.is_set ? NULL : "the parameter key is missing");
		return;
	}
	err = api_scope(a, in, &t, &s);
	if (err) {
		api_reply_err(a, req, err, NULL);
		return;
	}
	err = query_entry(t, &s, api_bytes(&in->path), &e);
	if (in->space == TALLY_SPACE_CACHE)
		metrics_add(err ? METRIC_CACHE_MISSES : METRIC_CACHE_HITS, 1);
	if (!err && e.kind != TALLY_KIND_FILE)
		err = read_kind_err(e.kind);
	if (err) {
		read_missing(a, req, t, &s, in, err);
		return;
	}
	entry_attr(&e, &attr);
	(void)api_headers(&h, api_read_revision(a, t), &attr);
	if (read_not_modified(req, in, &attr, h.text))
		return;
	if (in->raw) {
		http_reply(
		    req, 200, "application/octet-stream", h.text, e.value);
		return;
	}
	tally_buf_init(&out, API_ANSWER_MAX);
	tally_buf_str(&out, "{");
	tally_json_member(&out, "data", e.value);
	tally_buf_str(&out, "}");
	if (out.err)
		api_reply_err(a, req, out.err, NULL);
	else
		http_reply(req, 200, "application/json", h.text,
		    tally_buf_bytes(&out));
	tally_buf_fini(&out);
}

/* --- keys with a prefix */

struct read_iterate {
	struct tally_buf out;
	uint64_t skip;
	uint64_t left;
	bool values;
	bool more;
	bool first;
};

static void read_key(struct tally_buf *out, struct tally_bytes key)
{
	if (tally_json_can(key)) {
		tally_json_string(out, key);
		return;
	}
	tally_buf_str(out, "{\"base64\":\"");
	tally_base64_encode(key, out);
	tally_buf_str(out, "\"}");
}

static int on_entry(struct tally_bytes path, const struct entry *e, void *arg)
{
	struct read_iterate *it = arg;

	if (it->skip > 0) {
		it->skip--;
		return 0;
	}
	if (it->left == 0) {
		it->more = true;
		return TALLY_EINTR; /* enough */
	}
	it->left--;
	tally_buf_str(&it->out, it->first ? "" : ",");
	it->first = false;
	if (!it->values) {
		read_key(&it->out, path);
		return it->out.err;
	}
	tally_buf_str(&it->out, "{");
	tally_json_member(&it->out, "key", path);
	tally_buf_str(&it->out, ",");
	if (e->is_blob)
		tally_buf_printf(&it->out, "\"size\":%" PRIu64, e->blob_size);
	else
		tally_json_member(&it->out, "value", e->value);
	tally_buf_printf(&it->out, ",\"revision\":%" PRIu64 "}", e->revision);
	return it->out.err;
}

void api_iterate(struct api *a, struct http_req *req, const struct api_in *in)
{
	struct read_iterate it = {.skip = in->offset,
	    .left = in->limit ? in->limit : API_ITERATE_DEFAULT,
	    .values = in->values,
	    .first = true};
	struct tally_bytes prefix = api_bytes(&in->path);
	struct api_headers h;
	struct query_scope s;
	struct store_txn *t;
	int err = api_scope(a, in, &t, &s);

	if (it.left > API_ITERATE_MAX)
		it.left = API_ITERATE_MAX;
	if (prefix.len && prefix.p[prefix.len - 1] == '*')
		prefix.len--;
	if (!err && !api_in_reach(in, prefix))
		err = TALLY_EPERM;
	if (!err && in->has_key && in->offset > READ_SKIP_MAX) {
		api_reply_err(a, req, TALLY_EINVAL,
		    "that is much to skip: go on behind the last key with "
		    "after=");
		return;
	}
	tally_buf_init(&it.out, API_ANSWER_MAX);
	tally_buf_str(&it.out, "{\"data\":[");
	if (!err)
		err = query_prefix(
		    t, &s, prefix, api_bytes(&in->name), on_entry, &it);
	if (err == TALLY_EINTR)
		err = 0;
	tally_buf_str(&it.out, it.more ? "],\"more\":true}" : "]}");
	if (err || it.out.err)
		api_reply_err(a, req, err ? err : it.out.err,
		    it.out.err == TALLY_ETOOBIG
			? "the answer would be too large: ask for less with "
			  "limit="
			: NULL);
	else
		http_reply(req, 200, "application/json",
		    api_headers(&h, store_state(t)->revision, NULL),
		    tally_buf_bytes(&it.out));
	tally_buf_fini(&it.out);
}
