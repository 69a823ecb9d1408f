// SPDX-License-Identifier: Apache-2.0
/* Fuzz the decoders of archive objects and of the journal. */
#include <config.h>

#include <xxhash.h>

#include "archive/object.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void decode_journal(struct tally_bytes raw)
{
	struct tally_reader in = tally_reader(raw.p, raw.len);
	struct tally_bytes old = {NULL, 0};
	struct journal_revision r;
	struct journal_effect e;
	struct tally_buf out;

	tally_buf_init(&out, 1 << 20);
	while (journal_next_revision(&in, &r) == 0) {
		while (journal_next_effect(&r.effects, &e) == 0) {
			if (e.kind == JOURNAL_PUT)
				old = e.data;
			if (e.kind == JOURNAL_PATCH &&
			    journal_patch(&e, old, &out) == 0)
				tally_assert(out.len == e.head.len + e.prefix +
							    e.data.len +
							    e.suffix);
		}
	}
	tally_buf_fini(&out);
}

/* Correct the checksums of the header and the first frame, so that mutations
 * reach the code after them. */
static void fix_checksums(uint8_t *p, size_t size)
{
	uint8_t *frame = p + ARCHIVE_HEADER_LEN;
	const size_t heads = ARCHIVE_HEADER_LEN + ARCHIVE_FRAME_HEAD_LEN;

	if (size < heads)
		return;
	put_le64(frame - 8, XXH3_64bits(p, ARCHIVE_HEADER_LEN - 8));
	if (get_le32(frame) <= size - heads)
		put_le64(
		    frame + 8, XXH3_64bits_withSeed(p + heads, get_le32(frame),
				   get_le64(frame - 8) + get_le32(frame + 4)));
}

static void decode_object(struct tally_bytes object)
{
	struct tally_reader in = tally_reader(object.p, object.len);
	struct archive_codec c;
	int err = archive_decode_header(&c, object, NULL, NULL);

	(void)rd_bytes(&in, ARCHIVE_HEADER_LEN);
	while (
	    !err && !c.is_done && !(err = archive_decode_frame(&c, &in, NULL)))
		decode_journal(tally_buf_bytes(&c.raw));
	archive_codec_fini(&c);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct tally_buf copy;

	decode_journal(tally_bytes(data, size));
	decode_object(tally_bytes(data, size));
	tally_buf_init(&copy, SIZE_MAX);
	tally_buf_put(&copy, data, size);
	fix_checksums(copy.p, copy.len);
	decode_object(tally_buf_bytes(&copy));
	tally_buf_fini(&copy);
	return 0;
}
