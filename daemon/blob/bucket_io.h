/* SPDX-License-Identifier: Apache-2.0
 *
 * Requests for the objects in a bucket. All functions are thread-safe, block,
 * and report an outage as described in bucket.h. Names are relative to the
 * bucket's location.
 */
#ifndef TALLY_DAEMON_BLOB_BUCKET_IO_H
#define TALLY_DAEMON_BLOB_BUCKET_IO_H

#include "repo/crypt.h"
#include "daemon/blob/bucket.h"

struct bucket_io;

/* cluster is the id in hexadecimal. It and key, which may be NULL, must outlive
 * the result. Does not contact the server. */
struct bucket_io *bucket_io_new(
    const struct bucket_opts *opts, const char *cluster, struct crypt_key *key);
void bucket_io_free(struct bucket_io *b);
/* See bucket_cancel, bucket_probe and bucket_is_failing. */
void bucket_io_cancel(struct bucket_io *b);
bool bucket_io_probe(struct bucket_io *b, tally_msec quiet_ms);
bool bucket_io_is_failing(struct bucket_io *b);

int bucket_io_put(struct bucket_io *b, const char *name,
    struct tally_bytes data) TALLY_MUST_CHECK;
/* Append an object to out. Fails with TALLY_ENOTFOUND, or with TALLY_ECORRUPT
 * if it is cold or exceeds the limit of out. */
int bucket_io_get(struct bucket_io *b, const char *name,
    struct tally_buf *out) TALLY_MUST_CHECK;
int bucket_io_delete(struct bucket_io *b, const char *name) TALLY_MUST_CHECK;

/* Appends an item to out, unless the object is not one of ours. base is the
 * last component of its name. */
typedef void bucket_parse_fn(
    const char *base, uint64_t size, struct tally_buf *out);
/* Call parse for each object whose name starts with prefix. */
int bucket_io_list(struct bucket_io *b, const char *prefix,
    bucket_parse_fn *parse, struct tally_buf *out) TALLY_MUST_CHECK;

#endif
