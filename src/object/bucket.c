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

	return s3_send(client_of(s), &r, msg);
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

	*out_size = r.content_length;
	return err;
}

static int bucket_read(struct object_store *s, const char *name,
    uint64_t offset, size_t len, struct tally_buf *out,
    struct tally_errmsg *msg)
{
	struct s3_request r = {.method = "GET", .name = name, .response = out};
	char range[64];
	int err;

	if (len != OBJECT_WHOLE) {
		snprintf(range, sizeof(range),
		    "Range: bytes=%" PRIu64 "-%" PRIu64, offset,
		    offset + len - 1);
		r.header = range;
	}
	err = s3_send(client_of(s), &r, msg);
	if (!err && r.status != 206 && (offset > 0 || r.content_length > len))
		return tally_fail(msg, TALLY_EIO,
		    "the S3 server ignored a range request for %s", name);
	return err == TALLY_ERANGE ? 0 : err;
}

static int bucket_remove(
    struct object_store *s, const char *name, struct tally_errmsg *msg)
{
	struct s3_request r = {.method = "DELETE", .name = name};

	return s3_send(client_of(s), &r, msg);
}

/* The state of parsing one ListObjectsV2 response. */
struct page {
	const char *root;
	object_list_fn fn;
	void *arg;
	int fn_result;
	char key[S3_XML_TEXT_MAX];
	uint64_t size;
	bool is_last;
	char *next_token; /* S3_XML_TEXT_MAX bytes */
};

static int on_element(const char *element, const char *text, void *arg)
{
	struct page *p = arg;
	size_t root_len = strlen(p->root), key_len = strlen(p->key);

	if (!strcmp(element, "Key"))
		strcpy(p->key, text);
	else if (!strcmp(element, "Size"))
		p->size = strtoull(text, NULL, 10);
	else if (!strcmp(element, "IsTruncated"))
		p->is_last = !strcmp(text, "false");
	else if (!strcmp(element, "NextContinuationToken"))
		strcpy(p->next_token, text);
	/* Keys that end with a slash are directory markers of other tools. */
	else if (!strcmp(element, "Contents") && key_len > root_len &&
		 key_len - root_len <= OBJECT_NAME_MAX &&
		 p->key[key_len - 1] != '/')
		p->fn_result = p->fn(p->key + root_len, p->size, p->arg);
	return p->fn_result;
}

static int bucket_list(struct object_store *s, const char *prefix,
    const char *after, object_list_fn fn, void *arg, struct tally_errmsg *msg)
{
	char token[S3_XML_TEXT_MAX] = "";
	struct page page = {.root = s3_client_prefix(client_of(s)),
	    .fn = fn,
	    .arg = arg,
	    .next_token = token};
	char *full_prefix = tally_format("%s%s", page.root, prefix);
	char *full_after = tally_format("%s%s", page.root, after);
	struct tally_buf response;
	int order = strncmp(after, prefix, strlen(prefix));
	int err = 0;

	/* MinIO rejects a starting point outside the prefix. */
	page.is_last = order > 0;
	tally_buf_init(&response, DOCUMENT_MAX);
	while (!err && !page.is_last) {
		struct s3_request r = {.method = "GET",
		    .query = {{"continuation-token", token[0] ? token : NULL},
			{"list-type", "2"}, {"prefix", full_prefix},
			{"start-after",
			    after[0] && !order ? full_after : NULL}},
		    .response = &response};

		tally_buf_reset(&response);
		err = s3_send(client_of(s), &r, msg);
		if (err)
			break;
		token[0] = '\0';
		err =
		    s3_xml_walk(tally_buf_bytes(&response), on_element, &page);
		if (!page.fn_result && (err || (!page.is_last && !token[0])))
			err = tally_fail(msg, TALLY_EIO,
			    "malformed S3 listing; check the endpoint URL");
	}
	tally_buf_fini(&response);
	free(full_prefix);
	free(full_after);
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
