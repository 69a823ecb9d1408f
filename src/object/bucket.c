/* SPDX-License-Identifier: Apache-2.0
 *
 * The S3 backend. See PutObject, GetObject, ListObjectsV2 and the multipart
 * upload actions in the Amazon S3 API Reference.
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
	/* S3 allows 10,000 parts. They grow after the first thousand, which
	 * limits an object to 570 GiB. */
	SMALL_PARTS = 1000,
	SMALL_PART_BYTES = 8 << 20,
	LARGE_PART_BYTES = 64 << 20,
	DOCUMENT_MAX = 8 << 20,
	/* A listing must find a new object within this many pages. Some are
	 * empty in a bucket with many deletion markers. */
	PROGRESS_PAGES = 500,
};

struct bucket {
	struct object_store base;
	struct s3_client *client;
};

struct upload {
	struct object_writer base;
	char *name;
	char
	    id[S3_XML_TEXT_MAX]; /* of the unfinished multipart upload, or "" */
	unsigned parts_sent;
	struct tally_buf part;
	struct tally_buf completion; /* body of CompleteMultipartUpload */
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
		    "the server does not support conditional writes "
		    "(If-None-Match); upgrade it or use another location");
	return err;
}

static int upload_open(struct object_store *s, const char *name,
    struct object_writer **out, struct tally_errmsg *msg)
{
	struct upload *u = tally_new(struct upload);

	(void)msg;
	u->base.store = s;
	u->name = tally_strdup(name);
	tally_buf_init(&u->part, LARGE_PART_BYTES);
	tally_buf_init(&u->completion, DOCUMENT_MAX);
	*out = &u->base;
	return 0;
}

/* Start or complete the upload, and return one element of the response. */
static int upload_post(struct upload *u, const char *parameter,
    const char *element, char out[S3_XML_TEXT_MAX], struct tally_errmsg *msg)
{
	struct tally_buf response;
	struct s3_request r = {.method = "POST",
	    .name = u->name,
	    .query = {{parameter, u->id}},
	    .body = tally_buf_bytes(&u->completion),
	    .response = &response};
	int err;

	if (u->completion.err)
		return tally_fail(
		    msg, u->completion.err, "cannot list parts of %s", u->name);
	tally_buf_init(&response, DOCUMENT_MAX);
	err = s3_send(client_of(u->base.store), &r, msg);
	if (!err && !s3_xml_find(tally_buf_bytes(&response), element, out))
		err = tally_fail(msg, TALLY_EIO,
		    "the S3 response for %s has no %s", u->name, element);
	tally_buf_fini(&response);
	return err;
}

static int upload_part(struct upload *u, struct tally_errmsg *msg)
{
	char number[16];
	struct s3_request r = {.method = "PUT",
	    .name = u->name,
	    .query = {{"partNumber", number}, {"uploadId", u->id}},
	    .body = tally_buf_bytes(&u->part)};
	int err;

	if (u->parts_sent == 0) {
		err = upload_post(u, "uploads", "UploadId", u->id, msg);
		if (err)
			return err;
		tally_buf_str(&u->completion, "<CompleteMultipartUpload>");
	}
	snprintf(number, sizeof(number), "%u", ++u->parts_sent);
	err = s3_send(client_of(u->base.store), &r, msg);
	tally_buf_printf(&u->completion,
	    "<Part><PartNumber>%s</PartNumber><ETag>%s</ETag></Part>", number,
	    r.etag);
	tally_buf_reset(&u->part);
	return err;
}

static int upload_write(
    struct object_writer *w, struct tally_bytes data, struct tally_errmsg *msg)
{
	struct upload *u = (struct upload *)w;
	int err = 0;

	while (!err && data.len > 0) {
		size_t part_bytes = u->parts_sent < SMALL_PARTS
					? SMALL_PART_BYTES
					: LARGE_PART_BYTES;
		size_t n = part_bytes - u->part.len;

		if (n > data.len)
			n = data.len;
		tally_buf_put(&u->part, data.p, n);
		data = tally_bytes(data.p + n, data.len - n);
		if (u->part.err)
			err = tally_fail(msg, u->part.err,
			    "out of memory while uploading %s", u->name);
		else if (data.len > 0)
			err = upload_part(u, msg);
	}
	return err;
}

static int upload_commit(struct object_writer *w, struct tally_errmsg *msg)
{
	struct upload *u = (struct upload *)w;
	char etag[S3_XML_TEXT_MAX];
	int err;

	if (u->parts_sent == 0)
		return bucket_put(
		    w->store, u->name, tally_buf_bytes(&u->part), false, msg);
	err = upload_part(u, msg);
	tally_buf_str(&u->completion, "</CompleteMultipartUpload>");
	if (!err)
		err = upload_post(u, "uploadId", "ETag", etag, msg);
	if (!err)
		u->id[0] = '\0';
	return err;
}

static void upload_close(struct object_writer *w)
{
	struct upload *u = (struct upload *)w;
	struct s3_request r = {.method = "DELETE",
	    .name = u->name,
	    .query = {{"uploadId", u->id}},
	    .no_retry = true};

	/* If this fails, the parts remain until a lifecycle rule expires them.
	 */
	if (u->id[0])
		s3_send(client_of(w->store), &r, NULL);
	tally_buf_fini(&u->part);
	tally_buf_fini(&u->completion);
	free(u->name);
	free(u);
}

static int bucket_stat(struct object_store *s, const char *name,
    uint64_t *out_size, struct tally_errmsg *msg)
{
	struct s3_request r = {.method = "HEAD", .name = name};
	int err = s3_send(client_of(s), &r, msg);

	if (!err && r.content_length == S3_UNKNOWN)
		return tally_fail(msg, TALLY_EIO,
		    "the S3 server reported no size for %s", name);
	*out_size = r.content_length;
	return err;
}

/* Check that the `received` bytes of r are all those that were requested. */
static int check_extent(struct object_store *s, const struct s3_request *r,
    uint64_t offset, size_t len, size_t received, struct tally_errmsg *msg)
{
	const char *slash = strchr(r->content_range, '/');
	const bool has_start = !strncmp(r->content_range, "bytes ", 6);
	uint64_t size = S3_UNKNOWN;
	int err = 0;

	if (received > len || (r->status != 206 && offset > 0) ||
	    (has_start && strtoull(r->content_range + 6, NULL, 10) != offset))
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
		    "the S3 server's response for %s is truncated at byte "
		    "%" PRIu64 " of %" PRIu64,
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
	bool has_size, is_listing, is_truncated;
	uint64_t size;
	char next_token[S3_XML_TEXT_MAX];
	struct tally_errmsg *msg;
};

static int faulty_listing(const struct page *p, const char *fault)
{
	return tally_fail(p->msg, TALLY_EIO,
	    "the S3 server's listing of \"%s\" %s; check the server and the "
	    "endpoint URL",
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
	    p->listing, p->key + p->root_len, p->size, p->msg);
	p->key[0] = '\0';
	p->has_size = false;
	return err;
}

static int on_element(const char *element, const char *text, void *arg)
{
	struct page *p = arg;

	if (!strcmp(element, "Key")) {
		strcpy(p->key, text);
	} else if (!strcmp(element, "Size")) {
		p->has_size = s3_parse_size(text, &p->size);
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
	size_t earlier_count = 0;
	int err = list_page(client_of(s), &p);

	for (size_t pages = 1; !err && p.is_truncated; pages++) {
		bool is_stuck = !strcmp(p.next_token, earlier_token);

		if ((pages & (pages - 1)) == 0) /* Brent's cycle detection */
			strcpy(earlier_token, p.next_token);
		if (pages % PROGRESS_PAGES == 0) {
			size_t count = object_listing_sort(l);

			is_stuck = is_stuck || count == earlier_count;
			earlier_count = count;
		}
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
	    .writer_open = upload_open,
	    .write = upload_write,
	    .commit = upload_commit,
	    .writer_close = upload_close,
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
	*b = (struct bucket){{&backend}, client};
	*out = &b->base;
	return 0;
}
