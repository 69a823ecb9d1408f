// SPDX-License-Identifier: Apache-2.0
/* The input of `tally load`. Whatever is accepted must have valid keys and
 * complete blobs, and must encode to a record that decodes to the same. */
#include <config.h>

#include "cli/tree/dump_reader.h"

#include <stdlib.h>

#include "base/mem.h"

/* The records of an apply and of its base never pass through dump_read. */
static void check_base(struct tally_bytes line)
{
	struct dump_decoder decoder;
	struct dump_record r;
	struct tally_errmsg msg;

	dump_decoder_init(&decoder);
	decoder.is_base = true;
	if (!dump_decode(&decoder, line, &r, &msg) && r.type == DUMP_REMOVAL)
		tally_assert(!tally_path_check(r.key));
	dump_decoder_fini(&decoder);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_round_trip(const struct dump_record *r)
{
	struct tally_buf once, twice;
	struct dump_decoder decoder;
	struct dump_record again;
	struct tally_errmsg msg;

	tally_buf_init(&once, SIZE_MAX);
	tally_buf_init(&twice, SIZE_MAX);
	dump_decoder_init(&decoder);
	dump_encode(r, &once);
	tally_assert(
	    !dump_decode(&decoder, tally_buf_bytes(&once), &again, &msg));
	tally_assert(tally_bytes_eq(r->key, again.key) &&
		     tally_bytes_eq(r->value, again.value) &&
		     tally_bytes_eq(r->xattrs, again.xattrs));
	dump_encode(&again, &twice);
	tally_assert(
	    tally_bytes_eq(tally_buf_bytes(&once), tally_buf_bytes(&twice)));
	dump_decoder_fini(&decoder);
	tally_buf_fini(&once);
	tally_buf_fini(&twice);
}

static int on_record(const struct dump_record *r, void *arg)
{
	uint64_t *blob_left = arg;

	if (r->type == DUMP_DATA) {
		tally_assert(r->value.len && r->value.len <= *blob_left);
		*blob_left -= r->value.len;
	} else {
		tally_assert(r->type == DUMP_ENTRY && !*blob_left);
		tally_assert(r->key.len ? !tally_path_check(r->key)
					: r->kind == TALLY_KIND_DIR);
		tally_assert(!r->chunks.len);
		*blob_left = r->size;
	}
	check_round_trip(r);
	return 0;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct tally_errmsg msg = {""};
	uint64_t blob_left = 0, leases;
	char *copy;
	FILE *in;

	if (!size)
		return 0;
	check_base(tally_bytes(data, size));
	copy = tally_memdup(data, size);
	in = fmemopen(copy, size, "r");
	tally_assert(in);
	if (dump_read(in, on_record, &blob_left, &leases, &msg))
		tally_assert(*msg.text);
	else
		tally_assert(!blob_left);
	(void)fclose(in);
	free(copy);
	return 0;
}
