/* SPDX-License-Identifier: Apache-2.0
 *
 * For the api*.c files only: blobs. Jobs run on the workers of blob.h and end
 * on H.
 */
#ifndef TALLY_DAEMON_HANDLERS_BLOB_H
#define TALLY_DAEMON_HANDLERS_BLOB_H

#include "daemon/api/api_priv.h"
#include "daemon/blob/blob.h"

struct api_blob_job {
	struct blob_job job;
	void (*done)(struct api_blob_job *j); /* on H */
};

/* --- blob.c */

/* Run what is due of done. */
void api_blob_done(struct api *a);
/* Words for a person; NULL: those of the error table. */
const char *api_blob_refusal(int err);
/* May a blob be written now? */
int api_blob_can(struct api *a, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* May this operation on the space of blobs be proposed? */
int api_blob_may(struct api *a, const struct api_in *in, const struct cmd *op,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Header lines of the answer to a write. */
void api_blob_tell(
    const struct api_in *in, const struct cmd_result *r, struct api_headers *h);
/* Does this route take its body piece by piece? Then api_blob_head is called
 * with its head, and returns the most bytes that it may have. */
bool api_blob_takes(const struct api_route *r);
/* Of so many places those that req may take: slow clients from elsewhere leave
 * some to mounts on this host. */
unsigned api_blob_places(const struct http_req *req, unsigned all);
/* The request was answered when its body had come: forget that. */
void api_blob_refused(struct http_req *req);
size_t api_blob_head(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_blob_set(struct api *a, struct http_req *req, const struct api_in *in);
void api_blob_chunk_set(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_blob_commit(
    struct api *a, struct http_req *req, const struct api_in *in);

/* --- blob_read.c */

void api_blob_get(struct api *a, struct http_req *req, const struct api_in *in);
void api_blob_chunk_get(
    struct api *a, struct http_req *req, const struct api_in *in);
void api_blob_verify(
    struct api *a, struct http_req *req, const struct api_in *in);

#endif
