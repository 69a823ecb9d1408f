/* SPDX-License-Identifier: Apache-2.0
 *
 * A growable byte buffer with a size limit. The first failure is recorded in
 * `err` and later appends do nothing, so an encoder checks only once, at the
 * end.
 */
#ifndef TALLY_BASE_BUF_H
#define TALLY_BASE_BUF_H

#include <stddef.h>
#include <stdint.h>

#include "base/bytes.h"
#include "base/err.h"

struct tally_buf {
	uint8_t *p; /* owned; NULL while empty */
	size_t len;
	size_t cap;
	size_t limit; /* maximum length in bytes */
	int err;      /* 0, TALLY_ETOOBIG or TALLY_ENOMEM */
};

/* An empty buffer, for use as an initializer. */
static inline struct tally_buf tally_buf(size_t limit_bytes)
{
	return (struct tally_buf){.limit = limit_bytes};
}

void tally_buf_init(struct tally_buf *b, size_t limit_bytes);
/* Free the contents. The buffer can be reused with the same limit. */
void tally_buf_fini(struct tally_buf *b);
/* Clear the contents and the error without freeing memory. */
void tally_buf_reset(struct tally_buf *b);
/* Transfer the contents to the caller, who must free() them. Leaves b empty. */
uint8_t *tally_buf_take(struct tally_buf *b, size_t *out_len);

/* Reserve len bytes at the end and return their address, or NULL with b->err
 * set. The caller advances b->len after filling them. */
uint8_t *tally_buf_reserve(struct tally_buf *b, size_t len);
void tally_buf_put(struct tally_buf *b, const void *p, size_t len);
void tally_buf_str(struct tally_buf *b, const char *s);
void tally_buf_printf(struct tally_buf *b, const char *fmt, ...)
    TALLY_PRINTF(2, 3);
void tally_buf_u8(struct tally_buf *b, uint8_t v);
void tally_buf_le16(struct tally_buf *b, uint16_t v);
void tally_buf_le32(struct tally_buf *b, uint32_t v);
void tally_buf_le64(struct tally_buf *b, uint64_t v);
/* Remove the first n bytes (n <= len). */
void tally_buf_drop(struct tally_buf *b, size_t n);
/* Consume *rest through the next newline and append the text, without the
 * newline, to b. Returns true if a newline was found. */
bool tally_buf_line(struct tally_buf *b, struct tally_bytes *rest);

static inline struct tally_bytes tally_buf_bytes(const struct tally_buf *b)
{
	return (struct tally_bytes){b->p, b->len};
}

#endif
