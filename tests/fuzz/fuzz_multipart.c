// SPDX-License-Identifier: Apache-2.0
/* Fuzzes the multipart parser. The result must not depend on how the input is
 * split, and the file must be one contiguous range of the input. */
#include <config.h>

#include "daemon/http/multipart.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

struct result {
	struct multipart form;
	struct tally_buf file;
	int err;
};

static void on_file(struct tally_bytes part, void *file)
{
	tally_buf_put(file, part.p, part.len);
}

static void parse(struct tally_bytes in, size_t piece, struct result *r)
{
	tally_buf_init(&r->file, SIZE_MAX);
	tally_assert(multipart_init(
	    &r->form, tally_bytes_str("multipart/form-data; boundary=b")));
	r->err = 0;
	for (size_t at = 0; !r->err && at < in.len; at += piece)
		r->err = multipart_feed(
		    &r->form, tally_bytes(in.p + at, piece), on_file, &r->file);
}

static void result_fini(struct result *r)
{
	multipart_fini(&r->form);
	tally_buf_fini(&r->file);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct result whole, split;

	/* The same bytes double as a Content-Type. */
	if (multipart_init(&whole.form, tally_bytes(data, size)))
		multipart_fini(&whole.form);
	parse(tally_bytes(data, size), size, &whole);
	parse(tally_bytes(data, size), 1, &split);
	tally_assert(whole.err == split.err);
	tally_assert(whole.form.state == split.form.state);
	tally_assert(tally_bytes_eq(
	    tally_buf_bytes(&whole.file), tally_buf_bytes(&split.file)));
	if (whole.err)
		tally_assert(*whole.form.error.text);
	else
		tally_assert(tally_bytes_eq(tally_buf_bytes(&whole.form.key),
		    tally_buf_bytes(&split.form.key)));
	if (whole.file.len)
		tally_assert(memmem(data, size, whole.file.p, whole.file.len));
	result_fini(&whole);
	result_fini(&split);
	return 0;
}
