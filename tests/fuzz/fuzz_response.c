// SPDX-License-Identifier: Apache-2.0
/*
 * The client's reading of answers. The first byte says in which pieces the rest
 * arrives; what comes out must not depend on it.
 */
#include <config.h>

#include <stdlib.h>
#include <string.h>

#include "client/client_priv.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

struct fuzz_out {
	struct tally_response a;
	struct tally_parse ps;
	struct tally_buf parts;
	int err;
	int code;
};

static int on_part(struct tally_bytes part, void *arg)
{
	struct tally_buf *parts = arg;

	tally_assert(part.len > 0);
	tally_buf_put(parts, part.p, part.len);
	return parts->err;
}

static void fuzz_read(
    struct fuzz_out *o, struct tally_bytes in, size_t piece, bool stream)
{
	tally_buf_init(&o->parts, 1 << 20);
	tally_buf_init(&o->a.body, 1 << 20);
	tally_parse_begin(&o->ps, &o->a, stream ? on_part : NULL, &o->parts);
	while (in.len > 0 && !o->err && !o->ps.complete) {
		size_t n = piece && piece < in.len ? piece : in.len;
		uint8_t *copy = malloc(n); /* so that ASan sees its ends */

		tally_assert(copy);
		memcpy(copy, in.p, n);
		o->err = tally_parse_feed(&o->ps, copy, n);
		free(copy);
		in.p += n;
		in.len -= n;
	}
	if (o->ps.complete)
		o->code = tally_parse_code(&o->a);
}

static void fuzz_compare(const struct fuzz_out *x, const struct fuzz_out *y)
{
	tally_assert(x->err == y->err && x->code == y->code);
	tally_assert(x->ps.complete == y->ps.complete);
	tally_assert(x->a.status == y->a.status);
	tally_assert(x->a.revision == y->a.revision);
	tally_assert(x->a.etag == y->a.etag && x->a.more == y->a.more);
	tally_assert(tally_bytes_eq(
	    tally_buf_bytes(&x->a.body), tally_buf_bytes(&y->a.body)));
	tally_assert(tally_bytes_eq(
	    tally_buf_bytes(&x->parts), tally_buf_bytes(&y->parts)));
	tally_assert(!x->ps.complete || x->err ||
		     (x->a.status >= 200 && x->a.status <= 999));
	tally_assert(
	    (x->code == 0) == (x->a.status / 100 == 2 || x->a.status == 304) ||
	    !x->ps.complete);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct fuzz_out whole = {0}, pieces = {0};
	struct tally_bytes in;

	if (size < 1)
		return 0;
	in = tally_bytes(data + 1, size - 1);
	fuzz_read(&whole, in, 0, data[0] & 1);
	fuzz_read(&pieces, in, 1 + data[0] / 2, data[0] & 1);
	fuzz_compare(&whole, &pieces);
	tally_response_fini(&whole.a);
	tally_response_fini(&pieces.a);
	tally_buf_fini(&whole.parts);
	tally_buf_fini(&pieces.parts);
	return 0;
}
