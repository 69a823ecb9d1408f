// SPDX-License-Identifier: Apache-2.0
/* File system operations that read entries and directories. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include "daemon/api/past_read.h"
#include "daemon/handlers/blob/blob.h"
#include "daemon/handlers/history/compare.h"
#include "daemon/handlers/stream/stream.h"

enum {
	LIST_MAX = 4096,            /* entries in a page */
	LIST_VALUE_BYTES = 1 << 20, /* a page with values ends at this size */
};

static const char *content_type(const struct request *r)
{
	return r->headers.accepts_raw ? REPLY_RAW : REPLY_JSON;
}

int handle_fs_stat(struct request *r, const struct fs_stat_args *a)
{
	struct tally_attr attr;
	int err = request_stat(r, &attr);

	(void)a;
	stream_report_preferred(r);
	return err ? err : reply_attr(r, &attr);
}

int handle_fs_read(struct request *r, const struct fs_read_args *a)
{
	struct tally_attr attr;
	struct entry e = {0};
	int err = request_stat(r, &attr);

	if (!err && attr.kind == TALLY_KIND_DIR)
		err = TALLY_EISDIR;
	if (!err && a->hide_private && r->headers.accepts_raw)
		return request_reject(r, "hide_private", "a response in JSON");
	if (!err && a->with_head && !r->headers.accepts_raw)
		return request_reject(r, "with_head", "a binary response");
	if (!err)
		err =
		    query_entry(r->view.txn, &r->view.scope, r->view.path, &e);
	if (!err && e.is_blob)
		err = chunk_grant_list(r, e.value);
	if (err)
		return err;
	reply_entry_headers(r, &attr);
	if (reply_if_unmodified(r, &attr))
		return 0;
	if (r->headers.accepts_raw) {
		tally_attr_put(&attr, &r->out);
		tally_buf_put(&r->out, e.value.p, e.value.len);
		if (a->with_head && e.is_blob)
			return download_reply_with_head(r, e.value);
	} else {
		json_object(reply_begin(r), "attr");
		tally_attr_json(&attr, &r->json);
		json_end(&r->json);
		if (a->hide_private &&
		    path_is_private(r->view.txn, &r->view.scope, r->view.path))
			json_bool(&r->json, "private", true);
		else
			json_bytes(&r->json, "data", e.value);
	}
	return reply_send(r, 200, content_type(r));
}

/* --- Listings */

struct listing {
	struct request *request;
	uint64_t values_max;
	uint64_t left;
	struct tally_bytes name_prefix; /* other names are omitted */
	bool hides_attributes;          /* the directory is not searchable */
	bool has_entries;
	bool has_more;
};

static bool wants_value(const struct listing *l, const struct tally_attr *attr)
{
	if (!l->values_max || attr->size > l->values_max)
		return false;
	return attr->kind != TALLY_KIND_DIR &&
	       l->request->space == TALLY_SPACE_KEYS;
}

/* Get a child's value, or TALLY_ENODATA if the listing is not to include it. */
static int child_value(const struct listing *l, struct tally_bytes name,
    const struct tally_attr *attr, struct entry *out)
{
	const struct request *r = l->request;
	const struct tally_bytes dir = r->view.path;
	uint8_t buf[TALLY_PATH_MAX];
	const struct tally_bytes path = {
	    buf, dir.len + (dir.len > 0) + name.len};

	if (!wants_value(l, attr) || path.len > sizeof(buf))
		return TALLY_ENODATA;
	memcpy(buf, dir.p, dir.len);
	buf[dir.len] = '/';
	memcpy(buf + path.len - name.len, name.p, name.len);
	if (!tally_bytes_starts(path, r->client.caller.prefix) ||
	    request_access(r, path, QUERY_READ))
		return TALLY_ENODATA;
	return query_entry(r->view.txn, &r->view.scope, path, out);
}

static bool is_page_full(const struct listing *l)
{
	if (!l->left)
		return true;
	if (l->values_max && l->request->out.len >= LIST_VALUE_BYTES)
		return true;
	/* An empty page would not advance the client. */
	return l->has_entries && past_read_ends_page(l->request);
}

static int on_child(
    struct tally_bytes name, const struct tally_attr *attr, void *arg)
{
	struct listing *l = arg;
	struct tally_buf *out = &l->request->out;
	struct json_writer *w = &l->request->json;
	const struct tally_attr type = {
	    .kind = attr->kind, .ino = attr->ino, .nlink = 1};
	struct entry e = {0};
	int err;

	if (l->hides_attributes)
		attr = &type;
	if (!tally_bytes_starts(name, l->name_prefix))
		return tally_bytes_cmp(name, l->name_prefix) < 0 ? 0
								 : TALLY_EINTR;
	l->has_more = is_page_full(l);
	if (l->has_more)
		return TALLY_EINTR;
	l->left--;
	l->has_entries = true;
	err = child_value(l, name, attr, &e);
	if (err && err != TALLY_ENODATA && err != TALLY_ERANGE)
		return err;
	if (err)
		e.value = tally_bytes(NULL, 0);
	if (l->request->headers.accepts_raw) {
		tally_attr_put(attr, out);
		tally_buf_le16(
		    out, (uint16_t)(name.len | (err ? 0 : TALLY_LIST_VALUE)));
		tally_buf_put(out, name.p, name.len);
		tally_buf_put(out, e.value.p, e.value.len);
		return out->err;
	}
	json_object(w, NULL);
	json_bytes(w, "name", name);
	tally_attr_json(attr, w);
	if (!err)
		json_bytes(w, "data", e.value);
	json_end(w);
	return out->err;
}

/* List a directory above the API key's prefix. It shows only the entries that
 * lead to the prefix or match it. */
static int list_ancestor(struct listing *l, struct tally_bytes after)
{
	const struct view *v = &l->request->view;
	const struct tally_bytes prefix = l->request->client.caller.prefix;
	const size_t start = v->path.len ? v->path.len + 1 : 0;
	struct tally_bytes rest = {prefix.p + start, prefix.len - start};
	const struct tally_bytes name = tally_bytes_cut(&rest, '/');
	uint8_t before[TALLY_PATH_MAX + 1];
	struct tally_attr attr;
	int err;

	if (start + name.len < prefix.len) { /* a whole component */
		if (tally_bytes_cmp(after, name) >= 0)
			return 0;
		err = query_stat(v->txn, &v->scope,
		    tally_bytes(prefix.p, start + name.len), &attr);
		if (!err)
			err = on_child(name, &attr, l);
		return err == TALLY_ENOTFOUND ? 0 : err;
	}
	l->name_prefix = name;
	if (tally_bytes_cmp(after, name) < 0) { /* seek to the first match */
		memcpy(before, name.p, name.len);
		before[name.len - 1]--;
		before[name.len] = UINT8_MAX;
		after = tally_bytes(before, name.len + 1);
	}
	return query_list(v->txn, &v->scope, v->path, after, on_child, l);
}

/* Report whether a lookup in the directory would be allowed. A mount serves
 * lookups from listings, so it does not count that the directory is open. */
static bool may_search(const struct request *r)
{
	const struct view *v = &r->view;
	struct cmd_caller caller = r->client.caller;
	int err;

	caller.flags &= ~(unsigned)CMD_CALLER_HAS_OPEN;
	err = query_access(v->txn, &v->scope, &caller, v->path, QUERY_SEARCH);
	return !err || err == TALLY_ENOTFOUND;
}

int handle_fs_list(struct request *r, const struct fs_list_args *a)
{
	const struct view *v = &r->view;
	struct listing l = {.request = r,
	    .values_max = a->values_max,
	    .left = page_size(a->limit, LIST_MAX, LIST_MAX)};
	struct tally_attr attr;
	int err = request_stat(r, &attr);

	l.hides_attributes = !may_search(r);
	if (l.hides_attributes)
		l.values_max = 0;
	if (!r->headers.accepts_raw)
		json_array(reply_begin(r), "entries");
	if (!err && v->path.len < r->client.caller.prefix.len)
		err = list_ancestor(&l, a->after);
	else if (!err)
		err = query_list(
		    v->txn, &v->scope, v->path, a->after, on_child, &l);
	if (err && err != TALLY_EINTR)
		return err;
	if (l.has_more)
		reply_header(r, "X-Tally-More: 1");
	return r->headers.accepts_raw ? reply_send(r, 200, REPLY_RAW)
				      : reply_page(r, l.has_more);
}
