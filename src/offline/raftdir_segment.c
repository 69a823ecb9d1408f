// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "offline/raftdir_priv.h"

#include <stdlib.h>
#include <string.h>

#include "base/file.h"
#include "base/mem.h"

/* Parsing of log segments. A segment is a format number followed by batches.
 * Each batch has two CRCs, a header (entry count, then term, type and length
 * per entry) and the data. Open segments are preallocated and end in zeros. */

enum {
	SEGMENT_PREAMBLE_LEN = 16,  /* two CRCs, count */
	SEGMENT_HEAD_LEN = 16,      /* of an entry */
	SEGMENT_BATCH_MAX = 262144, /* libraft's limit, in entries */
	SEGMENT_CHUNK = 64 << 10,
};

struct segment {
	struct raftdir_ctx *c;
	const struct raftdir_file *f;
	const char *name;
	bool is_open;
	uint64_t at;   /* offset of the current batch */
	uint32_t n;    /* number of its entries */
	uint64_t data; /* offset of its data */
	uint64_t len;  /* of its data */
	uint64_t crcs; /* of its header and data */
	uint8_t *head;
	bool has_fingerprint;
	const char *why; /* description of its defect */
};

uint32_t raftdir_crc(const uint8_t *p, size_t len, uint32_t crc)
{
	static uint32_t table[256];

	if (!table[1])
		for (uint32_t i = 0; i < 256; i++) {
			uint32_t v = i << 24;

			for (int bit = 0; bit < 8; bit++)
				v = v & 0x80000000 ? v << 1 ^ 0x04c11db7
						   : v << 1;
			table[i] = v;
		}
	for (size_t i = 0; i < len; i++)
		crc = crc << 8 ^ table[(crc >> 24 ^ p[i]) & 255];
	return crc;
}

int raftdir_read(
    const struct raftdir_file *f, uint64_t offset, void *out, size_t len)
{
	uint8_t *p = out;
	int err;

	if (offset > f->len || len > f->len - offset)
		return TALLY_ECORRUPT;
	if (f->fd < 0) {
		if (len)
			memcpy(p, f->p + offset, len);
		return 0;
	}
	err = tally_file_read_at(f->fd, offset, p, len, "", NULL);
	return err && err != TALLY_ECORRUPT ? TALLY_EIO : err;
}

int raftdir_entry_read(const struct raftdir_entry *e, void *out)
{
	return raftdir_read(e->file, e->offset, out, e->len);
}

static int segment_bad(struct segment *s, const char *why)
{
	s->why = why;
	return TALLY_ECORRUPT;
}

/* Return whether the file is readable and all zeros from offset on. */
static bool segment_is_zero(const struct raftdir_file *f, uint64_t offset)
{
	uint8_t first[8] = {0};
	uint8_t *chunk;
	bool is_zero = true;

	if (f->len - offset >= sizeof(first) &&
	    (raftdir_read(f, offset, first, sizeof(first)) || get_le64(first)))
		return false; /* common case */
	chunk = tally_alloc(SEGMENT_CHUNK);

	while (is_zero && offset < f->len) {
		size_t n = f->len - offset < SEGMENT_CHUNK
			       ? (size_t)(f->len - offset)
			       : SEGMENT_CHUNK;

		is_zero = raftdir_read(f, offset, chunk, n) == 0 &&
			  chunk[0] == 0 && memcmp(chunk, chunk + 1, n - 1) == 0;
		offset += n;
	}
	free(chunk);
	return is_zero;
}

static int segment_check_data(struct segment *s, uint32_t want)
{
	uint8_t *chunk = tally_alloc(SEGMENT_CHUNK);
	uint32_t crc = 0;
	uint64_t left = s->len;
	int err = 0;

	while (!err && left) {
		size_t n = left < SEGMENT_CHUNK ? (size_t)left : SEGMENT_CHUNK;

		err = raftdir_read(s->f, s->data + s->len - left, chunk, n);
		if (!err)
			crc = raftdir_crc(chunk, n, crc);
		left -= n;
	}
	free(chunk);
	if (err == TALLY_ECORRUPT || (!err && crc != want))
		return segment_bad(s, "data checksum mismatch");
	return err;
}

/* Read and verify the header of the batch at s->at. */
static int segment_head(struct segment *s, uint32_t *out_data_crc)
{
	uint8_t pre[SEGMENT_PREAMBLE_LEN];
	size_t len;
	int err = raftdir_read(s->f, s->at, pre, sizeof(pre));

	if (err)
		return err == TALLY_ECORRUPT ? segment_bad(s, "truncated")
					     : err;
	if (get_le64(pre + 8) == 0 || get_le64(pre + 8) > SEGMENT_BATCH_MAX)
		return segment_bad(s, "invalid entry count");
	s->n = (uint32_t)get_le64(pre + 8);
	s->crcs = get_le64(pre);
	*out_data_crc = get_le32(pre + 4);
	len = (size_t)s->n * SEGMENT_HEAD_LEN;
	s->data = s->at + SEGMENT_PREAMBLE_LEN + len;
	if (s->data > s->f->len)
		return segment_bad(s, "truncated");
	free(s->head);
	s->head = tally_try_alloc(len);
	if (!s->head)
		return TALLY_ENOMEM;
	err = raftdir_read(s->f, s->at + SEGMENT_PREAMBLE_LEN, s->head, len);
	if (err)
		return err == TALLY_ECORRUPT ? segment_bad(s, "truncated")
					     : err;
	if (raftdir_crc(s->head, len, raftdir_crc(pre + 8, 8, 0)) !=
	    get_le32(pre))
		return segment_bad(s, "header checksum mismatch");
	return 0;
}

static int segment_lengths(struct segment *s)
{
	s->len = 0;
	for (uint32_t i = 0; i < s->n; i++) {
		const uint8_t *h = s->head + (size_t)i * SEGMENT_HEAD_LEN;

		if (h[8] < RAFTDIR_COMMAND || h[8] > RAFTDIR_CHANGE)
			return segment_bad(s, "unknown entry type");
		s->len += get_le32(h + 12);
	}
	if (s->len > s->f->len - s->data)
		return segment_bad(s, "truncated");
	return 0;
}

static int segment_batch(struct segment *s)
{
	uint32_t data_crc = 0;
	int err = segment_head(s, &data_crc);

	if (!err)
		err = segment_lengths(s);
	return err ? err : segment_check_data(s, data_crc);
}

static int segment_conf(
    struct segment *s, uint64_t at, uint32_t len, uint64_t index)
{
	struct raftdir *d = s->c->out;
	struct raftdir_conf *conf;
	uint8_t *p = NULL;
	int err;

	if (len > RAFTDIR_CONF_MAX)
		return segment_bad(s, "configuration too long");
	conf = tally_new(struct raftdir_conf);
	p = tally_try_alloc(len + 1);
	err = p ? raftdir_read(s->f, at, p, len) : TALLY_ENOMEM;
	if (!err)
		err = raftdir_conf_decode(tally_bytes(p, len), conf);
	if (!err) {
		d->conf = *conf;
		d->conf.index = index;
	}
	free(p);
	free(conf);
	return err == TALLY_ECORRUPT ? segment_bad(s, "invalid configuration")
				     : err;
}

/* An open segment does not record its first index, so an old one that reappears
 * (from an archive unpacked over the directory) would be executed again. Its
 * terms are too low, or it repeats a command or barrier, each of which is
 * unique. */
static void segment_check_order(
    struct segment *s, const struct raftdir_entry *e)
{
	struct raftdir_ctx *c = s->c;
	struct tally_buf *seen = &c->fingerprints;
	bool is_stale = e->term < c->term;

	c->term = e->term;
	if (e->type != RAFTDIR_CHANGE && !s->has_fingerprint) {
		s->has_fingerprint = true;
		for (size_t at = 0; at < seen->len; at += sizeof(s->crcs))
			is_stale =
			    is_stale || get_le64(seen->p + at) == s->crcs;
		tally_buf_le64(seen, s->crcs);
	}
	c->is_misplaced = c->is_misplaced || is_stale;
	if (is_stale)
		raftdir_defect(c->out, RAFTDIR_CORRUPT, s->name, s->at,
		    "files from different points in time are mixed");
}

/* Account for the entries of a verified batch. */
static int segment_entries(struct segment *s)
{
	struct raftdir_ctx *c = s->c;
	uint64_t at = s->data;
	int err = 0;

	for (uint32_t i = 0; !err && i < s->n; i++) {
		const uint8_t *h = s->head + (size_t)i * SEGMENT_HEAD_LEN;
		struct raftdir_entry e = {.index = c->next,
		    .term = get_le64(h),
		    .type = h[8],
		    .len = get_le32(h + 12),
		    .is_open = s->is_open,
		    .file = s->f,
		    .offset = at,
		    .segment = s->name,
		    .crc_at = s->at + 4,
		    .data_at = s->data,
		    .data_len = s->len};

		/* The snapshot's configuration supersedes older ones. */
		if (e.type == RAFTDIR_CHANGE && e.index > c->out->conf.index)
			err = segment_conf(s, at, e.len, e.index);
		if (err)
			break;
		segment_check_order(s, &e);
		e.is_misplaced = c->is_misplaced;
		if (!c->out->first_index)
			c->out->first_index = e.index;
		if (e.index >= c->out->last_index) {
			c->out->last_index = e.index;
			c->out->last_term = e.term;
		}
		c->out->bytes += e.len;
		c->next++;
		at += e.len;
		if (c->on_entry && !c->is_done)
			c->is_done = !c->on_entry(&e, c->arg);
	}
	return err;
}

static int segment_format(struct segment *s, bool is_open, bool *out_empty)
{
	uint8_t raw[8];
	int err;

	*out_empty = is_open && segment_is_zero(s->f, 0);
	if (*out_empty)
		return 0;
	err = raftdir_read(s->f, 0, raw, sizeof(raw));
	if (!err && get_le64(raw) != RAFTDIR_FORMAT)
		return segment_bad(s, "unknown segment format");
	return err == TALLY_ECORRUPT ? segment_bad(s, "truncated") : err;
}

static int segment_read_batches(struct segment *s, uint64_t last)
{
	while (s->at < s->f->len) {
		int err;

		/* A closed segment ends with the entry in its name. */
		if (last && s->c->next > last)
			break;
		/* An open one is allocated in advance. */
		if (!last && segment_is_zero(s->f, s->at))
			break;
		err = segment_batch(s);
		if (!err)
			err = segment_entries(s);
		if (err)
			return err;
		s->at = s->data + s->len;
	}
	return 0;
}

int raftdir_segment(struct raftdir_ctx *c, const struct raftdir_file *f,
    const char *name, uint64_t last)
{
	struct segment s = {.c = c, .f = f, .name = name, .is_open = !last};
	uint64_t before = c->next;
	bool is_empty;
	int err = segment_format(&s, last == 0, &is_empty);

	if (!err && is_empty)
		return 0;
	s.at = err ? 0 : 8;
	if (!err)
		err = segment_read_batches(&s, last);
	free(s.head);
	c->out->n_open += !last && c->next > before;
	if (err == TALLY_ECORRUPT) {
		c->is_misplaced = c->is_misplaced || !last;
		raftdir_defect(c->out, last ? RAFTDIR_CORRUPT : RAFTDIR_TORN,
		    name, s.at, s.why ? s.why : "unreadable");
		return 0;
	}
	if (!err && last && (c->next != last + 1 || s.at != f->len))
		raftdir_defect(c->out, RAFTDIR_CORRUPT, name, s.at,
		    "entry count does not match the file name");
	return err;
}
