// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/util/shared_buf.h"

#include <stdlib.h>

#include "base/mem.h"

static _Atomic size_t pin_total;

struct shared_buf *shared_buf_new(struct tally_buf *b)
{
	struct shared_buf *p;

	if (b->err || atomic_load(&pin_total) + b->len > SHARED_BUF_TOTAL_MAX) {
		tally_buf_fini(b);
		return NULL;
	}
	p = tally_alloc(sizeof(*p));
	p->refs = 1;
	p->p = tally_buf_take(b, &p->len);
	p->made_ms = tally_clock_mono_ms();
	atomic_fetch_add(&pin_total, p->len);
	return p;
}

struct shared_buf *shared_buf_ref(struct shared_buf *p)
{
	atomic_fetch_add(&p->refs, 1);
	return p;
}

void shared_buf_unref(struct shared_buf *p)
{
	if (!p || atomic_fetch_sub(&p->refs, 1) != 1)
		return;
	atomic_fetch_sub(&pin_total, p->len);
	free(p->p);
	free(p);
}
