// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/util/shared_buf.h"

#include <stdlib.h>
#include <sys/param.h>

#include "base/mem.h"

static _Atomic size_t total_bytes;

struct shared_buf *shared_buf_new(struct tally_buf *b)
{
	struct shared_buf *p;

	if (b->err || total_bytes + b->len > SHARED_BUF_TOTAL_MAX) {
		tally_buf_fini(b);
		return NULL;
	}
	p = tally_new(struct shared_buf);
	p->refs = 1;
	p->spare = b->cap - b->len;
	p->p = tally_buf_take(b, &p->len);
	p->made_ms = tally_clock_mono_ms();
	total_bytes += p->len;
	return p;
}

struct shared_buf *shared_buf_copy(
    struct tally_bytes bytes, const struct tally_attr *attr)
{
	/* A buffer that grows by itself would have up to twice the size. */
	struct tally_buf b = {.p = tally_try_alloc(bytes.len),
	    .cap = bytes.len,
	    .limit = bytes.len};
	struct shared_buf *p;

	if (!b.p)
		return NULL;
	tally_buf_put(&b, bytes.p, bytes.len);
	p = shared_buf_new(&b);
	if (p)
		p->attr = *attr;
	return p;
}

struct shared_buf *shared_buf_lend(const struct tally_buf *b)
{
	struct shared_buf *p = tally_new(struct shared_buf);

	p->refs = 1;
	p->p = b->p;
	return p;
}

void shared_buf_reclaim(struct shared_buf *p, struct tally_buf *b)
{
	if (p->refs == 1)
		p->p = NULL;
	else
		tally_buf_init(b, b->limit);
	shared_buf_unref(p);
}

struct shared_buf *shared_buf_ref(struct shared_buf *p)
{
	if (p)
		p->refs++;
	return p;
}

void shared_buf_unref(struct shared_buf *p)
{
	if (!p || --p->refs)
		return;
	total_bytes -= p->len;
	free(p->p);
	free(p);
}

struct tally_bytes shared_buf_slice(
    const struct shared_buf *p, uint64_t offset, size_t len)
{
	if (offset >= p->len)
		return tally_bytes(NULL, 0);
	return tally_bytes(p->p + offset, MIN(len, p->len - offset));
}
