// SPDX-License-Identifier: Apache-2.0
/* Parses traceparent, and encodes the few OTLP messages that tallyd sends. See
 * https://protobuf.dev/programming-guides/encoding/ for the wire format. */
#include <config.h>

#include "daemon/metrics/trace.h"

#include <sodium.h>
#include <string.h>

/* --- traceparent: VERSION-TRACE_ID-PARENT_ID-FLAGS */

/* Consume exactly len bytes in lower-case hexadecimal, and a following dash. */
static bool take_hex(struct tally_bytes *rest, uint8_t *out, size_t len)
{
	static const char digits[] = "0123456789abcdef";
	const struct tally_bytes word = tally_bytes_cut(rest, '-');

	if (word.len != 2 * len)
		return false;
	for (size_t i = 0; i < word.len; i++)
		if (!memchr(digits, word.p[i], sizeof(digits) - 1))
			return false;
	return sodium_hex2bin(out, len, (const char *)word.p, word.len, NULL,
		   NULL, NULL) == 0;
}

bool trace_parse_parent(struct tally_bytes header, struct trace_context *out)
{
	enum { VERSION_0_LEN = 55, INVALID_VERSION = 0xff, SAMPLED = 1 };
	struct tally_bytes rest = header;
	struct trace_context c;
	uint8_t version, flags;

	if (!take_hex(&rest, &version, 1) ||
	    !take_hex(&rest, c.trace_id, TRACE_ID_LEN) ||
	    !take_hex(&rest, c.span_id, TRACE_SPAN_ID_LEN) ||
	    !take_hex(&rest, &flags, 1))
		return false;
	if (version == INVALID_VERSION)
		return false;
	/* Later versions may append fields. */
	if (!version && header.len != VERSION_0_LEN)
		return false;
	/* The standard reserves IDs of all zeros as invalid. */
	if (sodium_is_zero(c.trace_id, TRACE_ID_LEN) ||
	    sodium_is_zero(c.span_id, TRACE_SPAN_ID_LEN))
		return false;
	c.is_sampled = flags & SAMPLED;
	*out = c;
	return true;
}

/* --- Protocol Buffers */

enum wire_type { VARINT = 0, FIXED64 = 1, LENGTH_DELIMITED = 2 };

enum { VARINT_MAX = 10 };

/* Field numbers, as MESSAGE_FIELD. */
enum {
	REQUEST_RESOURCE_SPANS = 1,
	RESOURCE_SPANS_RESOURCE = 1,
	RESOURCE_SPANS_SCOPE_SPANS = 2,
	RESOURCE_ATTRIBUTES = 1,
	SCOPE_SPANS_SCOPE = 1,
	SCOPE_SPANS_SPANS = 2,
	SCOPE_NAME = 1,
	SPAN_TRACE_ID = 1,
	SPAN_SPAN_ID = 2,
	SPAN_TRACE_STATE = 3,
	SPAN_PARENT_SPAN_ID = 4,
	SPAN_NAME = 5,
	SPAN_KIND = 6,
	SPAN_START_TIME = 7,
	SPAN_END_TIME = 8,
	SPAN_ATTRIBUTES = 9,
	SPAN_STATUS = 15,
	STATUS_CODE = 3,
	KEY_VALUE_KEY = 1,
	KEY_VALUE_VALUE = 2,
	ANY_VALUE_STRING = 1,
	ANY_VALUE_INT = 3,
};

enum { STATUS_CODE_ERROR = 2 };

static size_t encode_varint(uint64_t v, uint8_t out[VARINT_MAX])
{
	size_t len = 0;

	for (; v >= 0x80; v >>= 7)
		out[len++] = (uint8_t)(v | 0x80);
	out[len++] = (uint8_t)v;
	return len;
}

/* Field numbers below 16 have a tag of one byte. */
static void put_tag(struct tally_buf *out, int field, enum wire_type type)
{
	tally_buf_u8(out, (uint8_t)(field << 3 | (int)type));
}

static void put_number(struct tally_buf *out, int field, uint64_t v)
{
	uint8_t bytes[VARINT_MAX];

	put_tag(out, field, VARINT);
	tally_buf_put(out, bytes, encode_varint(v, bytes));
}

static void put_time(struct tally_buf *out, int field, tally_nsec ns)
{
	put_tag(out, field, FIXED64);
	tally_buf_le64(out, (uint64_t)ns);
}

/* Begin a field of unknown length. Pass the result to end_field. */
static size_t begin_field(struct tally_buf *out, int field)
{
	put_tag(out, field, LENGTH_DELIMITED);
	return out->len;
}

/* Insert the length before the field's content. */
static void end_field(struct tally_buf *out, size_t begin)
{
	const size_t len = out->len - begin;
	uint8_t prefix[VARINT_MAX];
	const size_t prefix_len = encode_varint(len, prefix);

	if (!tally_buf_reserve(out, prefix_len))
		return;
	memmove(out->p + begin + prefix_len, out->p + begin, len);
	memcpy(out->p + begin, prefix, prefix_len);
	out->len += prefix_len;
}

static void put_bytes(struct tally_buf *out, int field, struct tally_bytes v)
{
	const size_t begin = begin_field(out, field);

	tally_buf_put(out, v.p, v.len);
	end_field(out, begin);
}

static void put_attributes(
    struct tally_buf *out, int field, const struct trace_attribute *a)
{
	for (; a->key; a++) {
		size_t pair, value;

		if (!a->text.len && !a->number)
			continue;
		pair = begin_field(out, field);
		put_bytes(out, KEY_VALUE_KEY, tally_bytes_str(a->key));
		value = begin_field(out, KEY_VALUE_VALUE);
		if (a->text.len)
			put_bytes(out, ANY_VALUE_STRING, a->text);
		else
			put_number(out, ANY_VALUE_INT, (uint64_t)a->number);
		end_field(out, value);
		end_field(out, pair);
	}
}

void trace_put_span(const struct trace_span *s, struct tally_buf *out)
{
	const size_t span = begin_field(out, SCOPE_SPANS_SPANS);
	const struct trace_context *parent = s->parent;

	put_bytes(
	    out, SPAN_TRACE_ID, tally_bytes(parent->trace_id, TRACE_ID_LEN));
	put_bytes(out, SPAN_SPAN_ID, tally_bytes(s->id, TRACE_SPAN_ID_LEN));
	if (s->state.len)
		put_bytes(out, SPAN_TRACE_STATE, s->state);
	if (!sodium_is_zero(parent->span_id, TRACE_SPAN_ID_LEN))
		put_bytes(out, SPAN_PARENT_SPAN_ID,
		    tally_bytes(parent->span_id, TRACE_SPAN_ID_LEN));
	put_bytes(out, SPAN_NAME, tally_bytes_str(s->name));
	put_number(out, SPAN_KIND, s->kind);
	put_time(out, SPAN_START_TIME, s->start_ns);
	put_time(out, SPAN_END_TIME, s->end_ns);
	put_attributes(out, SPAN_ATTRIBUTES, s->attributes);
	if (s->has_failed) {
		const size_t status = begin_field(out, SPAN_STATUS);

		put_number(out, STATUS_CODE, STATUS_CODE_ERROR);
		end_field(out, status);
	}
	end_field(out, span);
}

void trace_put_request(const struct trace_attribute *resource,
    struct tally_bytes spans, struct tally_buf *out)
{
	const size_t resource_spans = begin_field(out, REQUEST_RESOURCE_SPANS);
	size_t inner = begin_field(out, RESOURCE_SPANS_RESOURCE), scope_spans;

	put_attributes(out, RESOURCE_ATTRIBUTES, resource);
	end_field(out, inner);
	scope_spans = begin_field(out, RESOURCE_SPANS_SCOPE_SPANS);
	inner = begin_field(out, SCOPE_SPANS_SCOPE);
	put_bytes(out, SCOPE_NAME, tally_bytes_str("tallyd"));
	end_field(out, inner);
	tally_buf_put(out, spans.p, spans.len);
	end_field(out, scope_spans);
	end_field(out, resource_spans);
}
