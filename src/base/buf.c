// SPDX-License-Identifier: Apache-2.0
/* Growable byte buffers. */
#include <config.h>

#include "base/buf.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "base/test_hooks.h"

void tally_buf_init(struct tally_buf *b, size_t limit_bytes)
{
	*b = (struct tally_buf){.limit = limit_bytes};
}

void tally_buf_fini(struct tally_buf *b)
{
	free(b->p);
	tally_buf_init(b, b->limit);
}

void tally_buf_reset(struct tally_buf *b)
{
	tally_poison(b->p, b->len);
	b->len = 0;
	b->err = 0;
}

uint8_t *tally_buf_take(struct tally_buf *b, size_t *out_len)
{
	uint8_t *p = b->p;

	*out_len = b->len;
	tally_buf_init(b, b->limit);
	return p;
}

uint8_t *tally_buf_reserve(struct tally_buf *b, size_t len)
{
	size_t cap = b->cap ? b->cap : 128;
	uint8_t *p;

	if (b->err)
		return NULL;
	if (len > b->limit || b->len > b->limit - len) {
		b->err = TALLY_ETOOBIG;
		return NULL;
	}
	if (b->len + len > b->cap || !b->p) {
		while (cap < b->len + len)
			cap *= 2;
		p = tally_try_realloc(b->p, cap);
		if (!p) {
			b->err = TALLY_ENOMEM;
			return NULL;
		}
		b->p = p;
		b->cap = cap;
	}
	return b->p + b->len;
}

void tally_buf_put(struct tally_buf *b, const void *p, size_t len)
{
	uint8_t *q = tally_buf_reserve(b, len);

	if (!q || len == 0)
		return;
	memcpy(q, p, len);
	b->len += len;
}

void tally_buf_str(struct tally_buf *b, const char *s)
{
	tally_buf_put(b, s, strlen(s));
}

void tally_buf_printf(struct tally_buf *b, const char *fmt, ...)
{
	va_list ap;
	char small[256];
	uint8_t *q;
	int n;

	va_start(ap, fmt);
	n = vsnprintf(small, sizeof(small), fmt, ap);
	va_end(ap);
	tally_assert(n >= 0);
	if ((size_t)n < sizeof(small)) {
		tally_buf_put(b, small, (size_t)n);
		return;
	}
	q = tally_buf_reserve(b, (size_t)n + 1);
	if (!q)
		return;
	va_start(ap, fmt);
	(void)vsnprintf((char *)q, (size_t)n + 1, fmt, ap);
	va_end(ap);
	b->len += (size_t)n;
}

void tally_buf_u8(struct tally_buf *b, uint8_t v)
{
	tally_buf_put(b, &v, 1);
}

void tally_buf_le16(struct tally_buf *b, uint16_t v)
{
	uint8_t x[2];

	put_le16(x, v);
	tally_buf_put(b, x, sizeof(x));
}

void tally_buf_le32(struct tally_buf *b, uint32_t v)
{
	uint8_t x[4];

	put_le32(x, v);
	tally_buf_put(b, x, sizeof(x));
}

void tally_buf_le64(struct tally_buf *b, uint64_t v)
{
	uint8_t x[8];

	put_le64(x, v);
	tally_buf_put(b, x, sizeof(x));
}

void tally_buf_drop(struct tally_buf *b, size_t n)
{
	tally_assert(n <= b->len);
	b->len -= n;
	if (b->len)
		memmove(b->p, b->p + n, b->len);
	if (n)
		tally_poison(b->p + b->len, n);
}

bool tally_buf_line(struct tally_buf *b, struct tally_bytes *rest)
{
	const uint8_t *end =
	    rest->len ? memchr(rest->p, '\n', rest->len) : NULL;
	size_t n = end ? (size_t)(end - rest->p) : rest->len;

	tally_buf_put(b, rest->p, n);
	n += end != NULL;
	*rest = tally_bytes(rest->p + n, rest->len - n);
	return end != NULL;
}
