// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/blob/chunk_list.h"

int chunk_list_check(struct caller *c, const struct shared_buf *buf)
{
	struct blob_list list;

	return blob_list_decode(tally_bytes(buf->p, buf->len), &list)
		   ? tally_fail(&c->msg, TALLY_EIO,
			 "the chunk list of this blob is malformed")
		   : 0;
}

struct blob_list chunk_list_of(const struct shared_buf *buf)
{
	struct blob_list list = {0};
	int err =
	    buf ? blob_list_decode(tally_bytes(buf->p, buf->len), &list) : 0;

	tally_assert(!err);
	return list;
}

bool chunk_list_eq(const struct shared_buf *a, const struct shared_buf *b)
{
	return a && tally_bytes_eq(
			tally_bytes(a->p, a->len), tally_bytes(b->p, b->len));
}
