/* SPDX-License-Identifier: Apache-2.0
 *
 * Byte slices and integer encodings. Disk and wire formats are little-endian;
 * database keys are big-endian so that they sort numerically.
 */
#ifndef TALLY_BASE_BYTES_H
#define TALLY_BASE_BYTES_H

#include <stddef.h>
#include <stdint.h>
#include <string.h>

/* A borrowed byte range. */
struct tally_bytes {
	const uint8_t *p;
	size_t len;
};

static inline struct tally_bytes tally_bytes(const void *p, size_t len)
{
	return (struct tally_bytes){p, len};
}

static inline struct tally_bytes tally_bytes_str(const char *s)
{
	return (struct tally_bytes){(const uint8_t *)s, strlen(s)};
}

static inline bool tally_bytes_eq(struct tally_bytes a, struct tally_bytes b)
{
	return a.len == b.len && (a.len == 0 || memcmp(a.p, b.p, a.len) == 0);
}

/* Compare like memcmp(3); a prefix sorts before the longer string. */
static inline int tally_bytes_cmp(struct tally_bytes a, struct tally_bytes b)
{
	size_t n = a.len < b.len ? a.len : b.len;
	int c = n ? memcmp(a.p, b.p, n) : 0;

	return c ? c : (a.len > b.len) - (a.len < b.len);
}

static inline bool tally_bytes_starts(
    struct tally_bytes s, struct tally_bytes prefix)
{
	return s.len >= prefix.len &&
	       tally_bytes_eq(tally_bytes(s.p, prefix.len), prefix);
}

/* Return the bytes before the first separator, or all of them, and advance *in
 * past the separator. */
static inline struct tally_bytes tally_bytes_cut(
    struct tally_bytes *in, int separator)
{
	const uint8_t *end = in->len ? memchr(in->p, separator, in->len) : NULL;
	struct tally_bytes part = {
	    in->p, end ? (size_t)(end - in->p) : in->len};
	size_t used = end ? part.len + 1 : part.len;

	if (used)
		*in = tally_bytes(in->p + used, in->len - used);
	return part;
}

static inline void put_le16(uint8_t *p, uint16_t v)
{
	p[0] = (uint8_t)v;
	p[1] = (uint8_t)(v >> 8);
}

static inline void put_le32(uint8_t *p, uint32_t v)
{
	put_le16(p, (uint16_t)v);
	put_le16(p + 2, (uint16_t)(v >> 16));
}

static inline void put_le64(uint8_t *p, uint64_t v)
{
	put_le32(p, (uint32_t)v);
	put_le32(p + 4, (uint32_t)(v >> 32));
}

static inline uint16_t get_le16(const uint8_t *p)
{
	return (uint16_t)(p[0] | p[1] << 8);
}

static inline uint32_t get_le32(const uint8_t *p)
{
	return get_le16(p) | (uint32_t)get_le16(p + 2) << 16;
}

static inline uint64_t get_le64(const uint8_t *p)
{
	return get_le32(p) | (uint64_t)get_le32(p + 4) << 32;
}

static inline void put_be32(uint8_t *p, uint32_t v)
{
	for (int i = 3; i >= 0; i--, v >>= 8)
		p[i] = (uint8_t)v;
}

static inline void put_be64(uint8_t *p, uint64_t v)
{
	for (int i = 7; i >= 0; i--, v >>= 8)
		p[i] = (uint8_t)v;
}

static inline uint32_t get_be32(const uint8_t *p)
{
	uint32_t v = 0;

	for (int i = 0; i < 4; i++)
		v = v << 8 | p[i];
	return v;
}

static inline uint64_t get_be64(const uint8_t *p)
{
	return (uint64_t)get_be32(p) << 32 | get_be32(p + 4);
}

/* A cursor over untrusted bytes. Reading past the end sets `bad` and returns
 * zeros, so a decoder checks only once, at the end. */
struct tally_reader {
	const uint8_t *p;
	size_t left;
	bool bad;
};

static inline struct tally_reader tally_reader(const void *p, size_t len)
{
	return (struct tally_reader){p, len, false};
}

static inline struct tally_bytes rd_bytes(struct tally_reader *r, size_t len)
{
	struct tally_bytes b = {r->p, len};

	if (r->bad || len > r->left) {
		r->bad = true;
		return (struct tally_bytes){NULL, 0};
	}
	r->p += len;
	r->left -= len;
	return b;
}

static inline uint8_t rd_u8(struct tally_reader *r)
{
	struct tally_bytes b = rd_bytes(r, 1);

	return r->bad ? 0 : b.p[0];
}

static inline uint16_t rd_le16(struct tally_reader *r)
{
	struct tally_bytes b = rd_bytes(r, 2);

	return r->bad ? 0 : get_le16(b.p);
}

static inline uint32_t rd_le32(struct tally_reader *r)
{
	struct tally_bytes b = rd_bytes(r, 4);

	return r->bad ? 0 : get_le32(b.p);
}

static inline uint64_t rd_le64(struct tally_reader *r)
{
	struct tally_bytes b = rd_bytes(r, 8);

	return r->bad ? 0 : get_le64(b.p);
}

#endif
