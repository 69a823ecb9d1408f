// SPDX-License-Identifier: Apache-2.0
/* Encoding of topics and event block names. */
#include <config.h>

#include "wire/record/topic.h"

#include <string.h>

void topic_encode(const struct topic *t, uint8_t out[TOPIC_LEN])
{
	put_le64(out, t->end);
	put_le64(out + 8, t->events);
}

int topic_decode(struct tally_bytes in, struct topic *out)
{
	if (in.len != TOPIC_LEN)
		return TALLY_ECORRUPT;
	*out = (struct topic){get_le64(in.p), get_le64(in.p + 8)};
	return 0;
}

struct tally_bytes topic_block(
    uint8_t buf[TOPIC_PATH_MAX], struct tally_bytes topic, uint64_t position)
{
	static const char digits[] = "0123456789abcdef";
	uint8_t *p = buf + topic.len;

	memcpy(buf, topic.p, topic.len);
	*p++ = '/';
	for (int shift = 60; shift >= 0; shift -= 4)
		*p++ = (uint8_t)digits[position >> shift & 15];
	return tally_bytes(buf, (size_t)(p - buf));
}

int topic_block_begin(struct tally_bytes path, uint64_t *out)
{
	const uint8_t *p = path.p + path.len - TOPIC_BLOCK_NAME_LEN;
	uint64_t position = 0;

	if (path.len < TOPIC_BLOCK_NAME_LEN + 2 || p[-1] != '/')
		return TALLY_ECORRUPT;
	for (int i = 0; i < TOPIC_BLOCK_NAME_LEN; i++) {
		bool is_digit = p[i] >= '0' && p[i] <= '9';

		if (!is_digit && (p[i] < 'a' || p[i] > 'f'))
			return TALLY_ECORRUPT;
		position = position << 4 |
			   (uint64_t)(is_digit ? p[i] - '0' : p[i] - 'a' + 10);
	}
	*out = position;
	return 0;
}

uint64_t topic_count(struct tally_bytes lines)
{
	uint64_t n = 0;

	for (size_t i = 0; i < lines.len; i++)
		n += lines.p[i] == '\n';
	return n;
}

struct tally_bytes topic_jump_key(
    uint8_t buf[TOPIC_JUMP_KEY_MAX], uint32_t tenant, struct tally_bytes topic)
{
	tally_assert(topic.len <= TOPIC_JUMP_KEY_MAX - 5);
	buf[0] = TOPIC_JUMP_TAG;
	put_be32(buf + 1, tenant);
	memcpy(buf + 5, topic.p, topic.len);
	return tally_bytes(buf, 5 + topic.len);
}
