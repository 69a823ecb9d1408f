// SPDX-License-Identifier: Apache-2.0
/* Verification of chunks, on request and in the background. The background
 * scrub proceeds in hash order and saves its cursor, so that it covers all
 * chunks however often the node restarts. */
#include <config.h>

#include "daemon/blob/blob_priv.h"

#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/mem.h"
#include "blob/chunk.h"
#include "daemon/metrics/metrics.h"

/* A limited scrub downloads at most 240 chunks and about 4 MB a day. */
enum { LIMITED_CHUNK_MS = 360000, LIMITED_BYTE_MS = 20 };

/* Fails only if the bucket is unavailable. */
static int scrub_chunk(
    struct blob *b, const uint8_t *hash, uint8_t *buf, struct blob_check *out)
{
	uint32_t len;

	if (b->offload)
		return offload_verify(b->offload, hash, true, buf, out);
	out->chunks++;
	if (chunk_get(b->chunks, hash, buf, &len) == 0)
		return 0;
	out->corrupt++;
	if (blob_get_whole(b, hash, buf, &len))
		return 0;
	if (chunk_get(b->chunks, hash, buf, &len) == 0)
		out->repaired++;
	else
		out->unstored++;
	return 0;
}

int blob_fail_unstored(const struct blob_check *c, struct tally_errmsg *msg)
{
	return tally_fail(msg, TALLY_EIO,
	    "this node cannot store %" PRIu64
	    " chunks, which are intact on other members; "
	    "its disk for blobs is full or faulty, see `tally status`",
	    c->unstored);
}

int blob_verify(
    struct blob *b, const struct blob_list *l, struct blob_check *out)
{
	uint8_t *buf = tally_try_alloc(BLOB_CHUNK);
	int err = 0;

	*out = (struct blob_check){0};
	if (!buf)
		return TALLY_ENOMEM;
	for (uint32_t i = 0; !err && i < l->n; i++)
		err = scrub_chunk(
		    b, l->hashes + (size_t)i * BLOB_HASH_LEN, buf, out);
	free(buf);
	return err;
}

/* Reduce hashes to the chunks that this node's backend is known to lack. */
static int filter_missing(struct blob *b, struct tally_buf *hashes)
{
	struct tally_buf missing = tally_buf(SIZE_MAX);
	int err;

	err = blob_missing(
	    b, hashes->p, (uint32_t)(hashes->len / BLOB_HASH_LEN), &missing);
	hashes->len = 0;
	for (size_t i = 0; i < missing.len; i += sizeof(uint32_t)) {
		memmove(hashes->p + hashes->len,
		    hashes->p + (size_t)get_le32(missing.p + i) * BLOB_HASH_LEN,
		    BLOB_HASH_LEN);
		hashes->len += BLOB_HASH_LEN;
	}
	tally_buf_fini(&missing);
	return err;
}

int blob_find(struct blob *b, const struct blob_list *l)
{
	uint8_t *buf = tally_alloc(BLOB_CHUNK);
	struct tally_buf hashes = tally_buf(SIZE_MAX);
	uint32_t len;
	int err;

	tally_buf_put(&hashes, l->hashes, (size_t)l->n * BLOB_HASH_LEN);
	err = hashes.err ? hashes.err : filter_missing(b, &hashes);
	for (size_t i = 0; !err && i < hashes.len; i += BLOB_HASH_LEN)
		err = blob_get(b, hashes.p + i, buf, &len);
	tally_buf_fini(&hashes);
	free(buf);
	return err;
}

int blob_filter_lost(struct blob *b, struct tally_buf *hashes, bool is_thorough,
    struct job_progress *progress)
{
	uint8_t *buf = tally_alloc(BLOB_CHUNK);
	int err = is_thorough ? 0 : filter_missing(b, hashes);
	size_t len = 0;

	progress->done = 0;
	progress->total = hashes->len / BLOB_HASH_LEN;
	for (size_t i = 0; !err && i < hashes->len; i += BLOB_HASH_LEN) {
		struct blob_check c = {0};

		err = job_is_cancelled(progress)
			  ? TALLY_EINTR
			  : scrub_chunk(b, hashes->p + i, buf, &c);
		memmove(hashes->p + len, hashes->p + i, BLOB_HASH_LEN);
		len += blob_check_lost(&c) ? BLOB_HASH_LEN : 0;
		progress->done++;
	}
	hashes->len = len;
	free(buf);
	return err;
}

int blob_scrub_all(struct blob *b,
    int (*fn)(const struct blob_check *done, uint64_t total, void *arg),
    void *arg)
{
	uint8_t *buf = tally_alloc(BLOB_CHUNK);
	struct blob_check done = {0};
	struct tally_buf hashes = tally_buf(BLOB_USED_MAX);
	struct tally_buf current = tally_buf(BLOB_USED_MAX);
	size_t n;
	int err;

	blob_hold(b, true);
	err = blob_list_all(b, &hashes, &current);
	n = hashes.len / BLOB_HASH_LEN;
	if (!err)
		err = fn(&done, n, arg);
	for (size_t i = 0; !err && i < n; i++) {
		const uint8_t *hash = hashes.p + i * BLOB_HASH_LEN;
		const struct blob_check was = done;

		err = scrub_chunk(b, hash, buf, &done);
		if (blob_check_lost(&done) > blob_check_lost(&was) &&
		    !blob_is_among(&current, hash)) {
			done.corrupt--;
			done.lost_past++;
		}
		metrics_add(METRIC_BLOB_SCRUBBED, !err);
		if (!err)
			err = fn(&done, n, arg);
	}
	blob_hold(b, false);
	tally_buf_fini(&current);
	tally_buf_fini(&hashes);
	free(buf);
	return err;
}

/* --- in the background */

/* The cursor is the last verified hash. Any value is valid, so the file needs
 * neither a checksum nor a sync. */
static void cursor_save(struct blob *b, const uint8_t *hash)
{
	int fd =
	    open(b->opts.scrub_cursor, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);

	if (fd >= 0) {
		(void)!write(fd, hash, BLOB_HASH_LEN);
		(void)close(fd);
	}
}

/* Return the position after the saved cursor, wrapping around at the end. */
static size_t cursor_load(struct blob *b, const uint8_t *hashes, size_t n)
{
	int fd = open(b->opts.scrub_cursor, O_RDONLY | O_CLOEXEC);
	uint8_t cursor[BLOB_HASH_LEN] = {0};

	if (fd >= 0) {
		(void)!read(fd, cursor, sizeof(cursor));
		(void)close(fd);
	}
	for (size_t i = 0; i < n; i++)
		if (memcmp(hashes + i * BLOB_HASH_LEN, cursor, sizeof(cursor)) >
		    0)
			return i;
	return 0;
}

static void scrub_begin(struct blob *b, struct blob_scrub *s, tally_msec now_ms)
{
	bool is_resuming = !s->start_ms;

	if (blob_list_all(b, &s->hashes, NULL))
		tally_buf_reset(&s->hashes);
	s->first = s->next = is_resuming ? cursor_load(b, s->hashes.p,
					       s->hashes.len / BLOB_HASH_LEN)
					 : 0;
	s->start_ms = now_ms;
	/* A restart must not cut a pause to nothing. */
	if (b->opts.is_scrub_limited && b->offload)
		s->resume_ms = now_ms + LIMITED_CHUNK_MS;
}

void blob_scrub_tick(struct blob *b, struct blob_scrub *s, uint8_t *buf)
{
	tally_msec now_ms = tally_clock_mono_ms();
	size_t n = s->hashes.len / BLOB_HASH_LEN;
	double due; /* fractional position; each chunk has an equal time slot */

	if (b->opts.scrub_s == 0 || now_ms < s->resume_ms)
		return;
	due = (double)s->first + (double)(n ? n : 1) *
				     (double)(now_ms - s->start_ms) /
				     (1000.0 * b->opts.scrub_s);
	while (s->next < n && (double)s->next <= due && !blob_is_stopping(b)) {
		const uint8_t *hash = s->hashes.p + s->next++ * BLOB_HASH_LEN;
		struct blob_check check = {0};
		int err = 0;

		if (!b->offload)
			err = chunk_exists(b->chunks, hash)
				  ? scrub_chunk(b, hash, buf, &check)
				  : TALLY_ENOTFOUND;
		else if (blob_owns_bucket(b))
			err = offload_verify(
			    b->offload, hash, false, buf, &check);
		if (err == TALLY_EAGAIN) { /* resume with this chunk */
			s->next--;
			return;
		}
		/* The chunk tracker knows whether its blob still exists. */
		if (err == TALLY_ENOTFOUND && b->offload)
			tracker_mark_bad(b->tracker, hash);
		metrics_add(METRIC_BLOB_SCRUBBED, check.chunks);
		cursor_save(b, hash);
		if (b->opts.is_scrub_limited && blob_owns_bucket(b)) {
			s->resume_ms = now_ms + MAX(LIMITED_CHUNK_MS,
						    (tally_msec)check.bytes *
							LIMITED_BYTE_MS);
			return;
		}
	}
	if (!s->start_ms || due >= (double)(n ? n : 1))
		scrub_begin(b, s, now_ms);
}
