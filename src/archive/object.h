/* SPDX-License-Identifier: Apache-2.0
 *
 * The objects of an archive: their names, and their common format of a header
 * and compressed, checksummed and optionally sealed frames.
 */
#ifndef TALLY_ARCHIVE_OBJECT_H
#define TALLY_ARCHIVE_OBJECT_H

#include "archive/archive.h"

#define ARCHIVE_CLUSTERS "clusters/"

enum {
	ARCHIVE_VERSION = 1,
	ARCHIVE_HEADER_LEN = 64,
	ARCHIVE_FRAME_HEAD_LEN = 16,
	ARCHIVE_FRAME_MAX = JOURNAL_REVISION_MAX + (16 << 20),
};

enum archive_kind {
	ARCHIVE_CLUSTER = 1, /* announces a timeline, with its ancestry */
	ARCHIVE_BASE = 2,
	ARCHIVE_SEGMENT = 3,
	ARCHIVE_GAP = 4,  /* takes the place of a segment; has no frames */
	ARCHIVE_MARK = 5, /* nothing changed until time_ns; has no frames */
	ARCHIVE_REFS = 6, /* hashes of the chunks of a base or segment */
	ARCHIVE_CHUNK = 7,
};

struct archive_header {
	enum archive_kind kind;
	bool is_sealed;
	uint8_t cluster[STORE_CLUSTER_ID_LEN];
	uint64_t first; /* revision */
	uint64_t last;
	tally_nsec time_ns;   /* of the last revision */
	tally_nsec clock_ns;  /* store_state.clock_ns after it */
	bool has_more_frames; /* not encoded; see archive_get */
};

/* Encoder or decoder of one object. Release it with archive_codec_fini. */
struct archive_codec {
	struct archive_header header;
	struct crypt_key *key;
	uint8_t encoded[ARCHIVE_HEADER_LEN];
	uint64_t frames;
	bool is_done;           /* the last frame has been processed */
	struct tally_buf plain; /* compressed, but not sealed */
	struct tally_buf raw;   /* the frame that was decoded last */
};

/* Start an object by appending its header to out. key may be NULL. */
void archive_encode_header(struct archive_codec *c,
    const struct archive_header *h, struct crypt_key *key,
    struct tally_buf *out);
int archive_encode_frame(struct archive_codec *c, struct tally_bytes raw,
    bool is_last, struct tally_buf *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Decode the header at the start of in. Fails with TALLY_ECORRUPT,
 * TALLY_EVERSION, or TALLY_EAUTH if only one of key and object is sealed. */
int archive_decode_header(struct archive_codec *c, struct tally_bytes in,
    struct crypt_key *key, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Consume one frame and decode it into c->raw. */
int archive_decode_frame(struct archive_codec *c, struct tally_reader *in,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void archive_codec_fini(struct archive_codec *c);

/* --- names */

struct archive_name {
	char s[160];
};

struct archive_base {
	uint64_t revision;
	tally_nsec time_ns;
	uint64_t resume; /* first segment to read; at most revision + 1 */
	uint64_t bytes;
};

/* Return the name of an object or directory within the timeline a->cluster. */
struct archive_name archive_name(const struct archive *a, const char *fmt, ...)
    TALLY_PRINTF(2, 3);
struct archive_name archive_cluster_name(const struct archive *a);
struct archive_name archive_base_name(
    const struct archive *a, const struct archive_base *b);
struct archive_name archive_segment_name(
    const struct archive *a, uint64_t first);
struct archive_name archive_chunk_name(
    const struct archive *a, const uint8_t *hash);
/* Parse exactly digits lower-case hexadecimal digits. */
bool archive_parse_hex(const char *s, unsigned digits, uint64_t *out);

/* --- I/O; all calls block */

/* Store an object with one frame, or none for a gap or mark. If is_exclusive,
 * fail with TALLY_EEXIST rather than replace another. out_bytes may be NULL. */
int archive_put(const struct archive *a, const char *name,
    struct archive_header h, struct tally_bytes raw, bool is_exclusive,
    uint64_t *out_bytes, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Receive a frame. A nonzero result ends the read and is returned. */
typedef int (*archive_frame_fn)(struct tally_bytes raw, void *arg);
/* Read an object of the given kind (ARCHIVE_SEGMENT admits a gap). Sets *out,
 * which may be NULL, before it calls fn. Without fn, only the header is read.
 * out->has_more_frames is updated for each call of fn.
 * Fails with TALLY_ENOTFOUND if the object does not exist. */
int archive_get(const struct archive *a, const char *name,
    enum archive_kind kind, struct archive_header *out, archive_frame_fn fn,
    void *arg, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Read and verify a chunk into buf (BLOB_CHUNK bytes). */
int archive_get_chunk(const struct archive *a, const uint8_t *hash,
    uint8_t *buf, uint32_t *out_len, struct tally_errmsg *msg) TALLY_MUST_CHECK;

struct archive_bases {
	struct archive_base *items; /* oldest first; the caller frees it */
	size_t count;
};
int archive_list_bases(const struct archive *a, struct archive_bases *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Call fn for the segments and gaps that start at or after revision from. A gap
 * has the size ARCHIVE_HEADER_LEN. */
typedef int (*archive_segment_fn)(uint64_t first, uint64_t bytes, void *arg);
int archive_list_segments(const struct archive *a, uint64_t from,
    archive_segment_fn fn, void *arg,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
