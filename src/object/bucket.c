/* SPDX-License-Identifier: Apache-2.0
 *
 * The S3 backend. See PutObject, GetObject and ListObjectsV2 in the Amazon S3
 * API Reference.
 */
#include <config.h>

#include "object/backend.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "object/request.h"
#include "object/xml.h"

enum {
	DOCUMENT_MAX = 8 << 20,
	/* A listing must find a new object within this many pages
	 * that have objects. */
	PROGRESS_PAGES = 500,
	/* A page that covers only delete markers is empty, and a bucket may
	 * have millions of those. Only a new token shows progress then. */
	EMPTY_PAGES_MAX = 100000,
};

struct bucket {
	struct object_store base;
	struct s3_client *client;
};

static struct s3_client *client_of(struct object_store *s)
{
	return ((struct bucket *)s)->client;
}

static int bucket_put(struct object_store *s, const char *name,
    struct tally_bytes data, bool exclusive, struct tally_errmsg *msg)
{
	struct s3_request r = {.method = "PUT",
	    .name = name,
	    .header = exclusive ? "If-None-Match: *" : NULL,
	    .body = data};
	int err = s3_send(client_of(s), &r, msg);

	if (err == TALLY_ENOTSUP && exclusive)
		tally_fail_prefix(msg,
		    "the server does not support conditional writes (If-None-Match); "
		    "upgrade it or use another location");
	return err;
}

static int bucket_stat(struct object_store *s, const char *name,
    uint64_t *out_size, struct tally_errmsg *msg)
{
	struct s3_request r = {.method = "HEAD", .name = name};
	int err = s3_send(client_of(s), &r, msg);

	/* Only the response to GET says why, and may demand a virtual host. */
	if (r.status == 400 || r.status == 403) {
		err = object_check_readable(s, name, msg);
		if (!err || err == TALLY_ECORRUPT)
			err = s3_send(client_of(s), &r, msg);
	}
	if (!err && r.content_length == S3_UNKNOWN)
		return tally_fail(msg, TALLY_EIO,
		    "the S3 server reported no size for %s", name);
	*out_size = r.content_length;
	if (err || !r.may_be_cold)
		return err;
	/* It has the same class while it is thawed. */
	err = object_check_readable(s, name, msg);
	if (err != TALLY_ECORRUPT)
		return err;
	*out_size = 0;
	return 0;
}

static bool starts_at(const struct s3_request *r, uint64_t offset)
{
	const bool has_start = !strncmp(r->content_range, "bytes ", 6);

	/* Any other status comes with the whole object. */
	if (r->status != 206 && offset > 0)
		return false;
	return !has_start || strtoull(r->content_range + 6, NULL, 10) == offset;
}

/* Check that the `received` bytes of r are all those that were requested. */
static int check_extent(struct object_store *s, const struct s3_request *r,
    uint64_t offset, size_t len, size_t received, struct tally_errmsg *msg)
{
	const char *slash = strchr(r->content_range, '/');
	uint64_t size = S3_UNKNOWN;
	int err = 0;

	if (received > len || !starts_at(r, offset))
		return tally_fail(msg, TALLY_EIO,
		    "the S3 server ignored a range request for %s", r->name);
	if (received == len)
		return 0;
	if (!slash || !s3_parse_size(slash + 1, &size)) {
		if (r->is_delimited)
			return 0;
		err = bucket_stat(s, r->name, &size, msg);
	}
	if (!err && offset + received != size)
		err = tally_fail(msg, TALLY_EIO,
		    "the S3 server's response for %s is truncated at byte %" PRIu64
		    " of %" PRIu64,
		    r->name, offset + received, size);
	return err;
}

static int bucket_read(struct object_store *s, const char *name,
    uint64_t offset, size_t len, struct tally_buf *out,
    struct tally_errmsg *msg)
{
	struct s3_request r = {.method = "GET", .name = name, .response = out};
	const size_t initial_len = out->len;
	char range[64];
	int err;

	if (len != OBJECT_WHOLE) {
		snprintf(range, sizeof(range),
		    "Range: bytes=%" PRIu64 "-%" PRIu64, offset,
		    offset + len - 1);
		r.header = range;
	}
	err = s3_send(client_of(s), &r, msg);
	if (err == TALLY_ECORRUPT)
		return tally_fail(msg, err, "%s " OBJECT_IS_COLD, name);
	if (!err)
		err = check_extent(
		    s, &r, offset, len, out->len - initial_len, msg);
	if (err)
		out->len = initial_len;
	return err == TALLY_ERANGE && r.header ? 0 : err;
}

static int bucket_remove(
    struct object_store *s, const char *name, struct tally_errmsg *msg)
{
	struct s3_request r = {.method = "DELETE", .name = name};
	int err = s3_send(client_of(s), &r, msg);

	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* The state of parsing one ListObjectsV2 response. */
struct page {
	struct object_listing *listing;
	const char *prefix; /* of keys: the client's, then the listing's */
	size_t root_len;
	char key[S3_XML_TEXT_MAX];
	bool has_size, is_cold, is_listing, is_truncated;
	uint64_t size;
	char next_token[S3_XML_TEXT_MAX];
	struct tally_errmsg *msg;
};

static int faulty_listing(const struct page *p, const char *fault)
{
	return tally_fail(p->msg, TALLY_EIO,
	    "the S3 server's listing of \"%s\" %s; check the server and the endpoint URL",
	    p->prefix, fault);
}

static int on_contents(struct page *p)
{
	int err;

	if (!p->key[0] || !p->has_size)
		return faulty_listing(p, "has an entry without a key or size");
	if (strncmp(p->key, p->prefix, strlen(p->prefix)))
		return faulty_listing(p, "has a key outside that prefix");
	err = object_listing_add(
	    p->listing, p->key + p->root_len, p->is_cold ? 0 : p->size, p->msg);
	p->key[0] = '\0';
	p->has_size = p->is_cold = false;
	return err;
}

static int on_element(const char *element, const char *text, void *arg)
{
	struct page *p = arg;

	if (!strcmp(element, "Key")) {
		strcpy(p->key, text);
	} else if (!strcmp(element, "Size")) {
		p->has_size = s3_parse_size(text, &p->size);
	} else if (!strcmp(element, "StorageClass")) {
		p->is_cold = s3_is_archive_class(text);
	} else if (!strcmp(element, "IsTruncated")) {
		p->is_truncated = !strcmp(text, "true");
		p->is_listing = p->is_truncated || !strcmp(text, "false");
	} else if (!strcmp(element, "NextContinuationToken")) {
		strcpy(p->next_token, text);
	} else if (!strcmp(element, "CommonPrefixes")) {
		return faulty_listing(p, "omits the objects in subdirectories");
	} else if (!strcmp(element, "Contents")) {
		return on_contents(p);
	}
	return 0;
}

/* Fetch the page that p->next_token selects. start-after is never sent, since
 * a server with another order would omit the wrong objects. */
static int list_page(struct s3_client *c, struct page *p)
{
	struct tally_buf response;
	struct s3_request r = {.method = "GET",
	    .query = {{"continuation-token",
			  p->next_token[0] ? p->next_token : NULL},
		{"list-type", "2"}, {"prefix", p->prefix}},
	    .response = &response};
	int err;

	tally_buf_init(&response, DOCUMENT_MAX);
	err = s3_send(c, &r, p->msg);
	p->next_token[0] = '\0';
	p->is_listing = false;
	if (!err)
		err = s3_xml_walk(tally_buf_bytes(&response), on_element, p);
	if (err == TALLY_ECORRUPT || (!err && !p->is_listing))
		err = faulty_listing(p, "is malformed");
	else if (!err && p->is_truncated && !p->next_token[0])
		err = faulty_listing(
		    p, "is truncated but has no continuation token");
	tally_buf_fini(&response);
	return err;
}

static int bucket_list(
    struct object_store *s, struct object_listing *l, struct tally_errmsg *msg)
{
	const char *root = s3_client_prefix(client_of(s));
	char *prefix = tally_format("%s%s", root, l->prefix);
	struct page p = {.listing = l,
	    .prefix = prefix,
	    .root_len = strlen(root),
	    .msg = msg};
	char earlier_token[S3_XML_TEXT_MAX] = "";
	size_t earlier_count = 0, earlier_bytes = 0, filled = 0;
	int err = list_page(client_of(s), &p);

	for (size_t pages = 1; !err && p.is_truncated; pages++) {
		bool is_stuck = !strcmp(p.next_token, earlier_token);

		if ((pages & (pages - 1)) == 0) /* Brent's cycle detection */
			strcpy(earlier_token, p.next_token);
		if (l->bytes == earlier_bytes) {
			is_stuck = is_stuck || pages - filled > EMPTY_PAGES_MAX;
		} else if (++filled % PROGRESS_PAGES == 0) {
			size_t count = object_listing_sort(l);

			is_stuck = is_stuck || count == earlier_count;
			earlier_count = count;
		}
		earlier_bytes = l->bytes;
		err = is_stuck ? faulty_listing(&p, "repeats its pages")
			       : list_page(client_of(s), &p);
	}
	free(prefix);
	return err;
}

static void bucket_close(struct object_store *s)
{
	s3_client_free(client_of(s));
	free(s);
}

int object_bucket_open(const char *url, const struct object_store_opts *opts,
    struct object_store **out, struct tally_errmsg *msg)
{
	static const struct object_backend backend = {
	    .close = bucket_close,
	    .put = bucket_put,
	    .stat = bucket_stat,
	    .read = bucket_read,
	    .remove = bucket_remove,
	    .list = bucket_list,
	};
	struct s3_client *client;
	struct bucket *b;
	int err = s3_client_new(url, opts, &client, msg);

	if (err)
		return err;
	b = tally_new(struct bucket);
	*b = (struct bucket){{.backend = &backend}, client};
	*out = &b->base;
	return 0;
}
