/* SPDX-License-Identifier: Apache-2.0
 *
 * What blob uploads and downloads share: a request whose chunks are processed
 * by the blob workers, one job at a time. API thread only.
 */
#ifndef TALLY_DAEMON_HANDLERS_BLOB_BLOB_H
#define TALLY_DAEMON_HANDLERS_BLOB_BLOB_H

#include "daemon/handlers/blob/chunk_grant.h"
#include "daemon/handlers/handlers.h"

/* Embedded in an upload or download, which lives in the request's arena. */
struct transfer {
	struct job job;
	struct request *request;
	unsigned *count; /* of transfers in this direction */
	enum share_pool pool;
	struct proposal claim; /* see transfer_claim */
	uint64_t epoch;        /* of a write: blob_epoch before its last job */
	int (*run)(struct blob *b, struct transfer *t);
	int (*next)(struct transfer *t);
	void (*fini)(struct transfer *t);
	bool is_busy;    /* a job or a claim is pending */
	bool is_over;    /* the request has been answered or abandoned */
	bool is_sending; /* the response has begun */
	bool is_local; /* the job may use neither the bucket nor other nodes */
	bool names_chunks; /* the hashes are the client's, not the store's */
	/* The result of the last claim, if any; see struct cmd_chunks. */
	bool has_new_chunk, is_at_limit;
};

/* Start t, which takes a reference to r. The state of service counts the
 * transfers, and TALLY_EBUSY is returned if there are max already, or if the
 * tenant has its share of that pool. fini is called when t has ended and no
 * worker uses it. */
int transfer_begin(struct transfer *t, struct request *r,
    const struct service *service, enum share_pool pool, unsigned max,
    void (*fini)(struct transfer *t)) TALLY_MUST_CHECK;
/* Call run on a worker and, if it succeeds, next on the API thread. An error
 * from either ends the transfer. */
void transfer_submit(struct transfer *t, enum blob_kind kind,
    int (*run)(struct blob *b, struct transfer *t),
    int (*next)(struct transfer *t));
/* Read a chunk for t into buf (BLOB_CHUNK bytes), from the point that its
 * request reads if there is one. Runs on a worker, and fails like blob_get. */
int transfer_get_chunk(struct blob *b, const struct transfer *t,
    const uint8_t hash[BLOB_HASH_LEN], uint8_t *buf,
    uint32_t *out_len) TALLY_MUST_CHECK;
/* Report whether the client may address only the chunks that its tenant has. */
static inline bool transfer_checks_chunks(const struct request *r)
{
	return !request_is_operator(r);
}

/* Return TALLY_ENOTFOUND unless the tenant's index has the hash in r->view,
 * which is opened unless a barrier has. */
int transfer_check_indexed(
    struct request *r, const uint8_t hash[BLOB_HASH_LEN]) TALLY_MUST_CHECK;

/* Parse the argument "hash", and report whether the client may read that chunk.
 * If not, the handler must return *out_err. That is 0 if a read barrier has
 * taken over the request, and calls the handler again. */
bool transfer_may_read(struct request *r, const char *hex,
    uint8_t out_hash[BLOB_HASH_LEN], int *out_err);

/* Append to the items of a CMD_CHUNKS what the client needs in order to use the
 * chunks of list. Their lengths are verified if is_sized is set. */
void transfer_put_chunks(struct request *r, const struct blob_list *list,
    bool is_sized, struct tally_buf *out);

/* Like transfer_submit on a worker for writes, but first replicate a
 * CMD_CHUNKS with this payload and the configured grace period. A refusal ends
 * the transfer. Returns an error if the command cannot be proposed. */
int transfer_claim(struct transfer *t, struct cmd_chunks chunks,
    int (*run)(struct blob *b, struct transfer *t),
    int (*next)(struct transfer *t)) TALLY_MUST_CHECK;

/* Check the size that the client has stated for a new blob, which could
 * otherwise never be read. Runs on a worker; fails like blob_check_lengths. */
int transfer_check_lengths(struct blob *b, const struct transfer *t,
    const struct blob_list *list) TALLY_MUST_CHECK;

/* Fail with TALLY_ENODATA for a hash that the client has named. The response
 * is the same whether or not another tenant has that chunk. */
int transfer_fail_missing(struct request *r);

/* End the transfer, reporting err to the client if it is nonzero. t may be
 * freed. Returns 0, for use as the result of a handler or of `next`. */
int transfer_end(struct transfer *t, int err);

/* Send r->out. If the encoded list has one chunk, first append up to
 * BLOB_HEAD_MAX bytes of it, unless that fails or takes long. Copies list, and
 * returns the result for the handler. */
int download_reply_with_head(struct request *r, struct tally_bytes list);

#endif
