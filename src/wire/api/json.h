/* SPDX-License-Identifier: Apache-2.0
 *
 * Strict validation (RFC 8259) and verbatim copying of JSON text. Parsing and
 * printing it would round large numbers. UTF-8 must be checked separately with
 * tally_utf8_valid.
 */
#ifndef TALLY_WIRE_API_JSON_H
#define TALLY_WIRE_API_JSON_H

#include "base/buf.h"
#include "base/bytes.h"

enum { TALLY_JSON_DEPTH_MAX = 128 };

/* Consume one value from *in and append it, without insignificant white space,
 * to out (which may be NULL). Returns false on a syntax error, leaving *in and
 * out unspecified. */
bool tally_json_take(struct tally_bytes *in, struct tally_buf *out);

/* Iterates over one object or array. Initialize `rest` and zero the others. */
struct tally_json_iter {
	struct tally_bytes rest;
	struct tally_bytes name;  /* with its quotes; objects only */
	struct tally_bytes value; /* valid JSON text */
	bool is_object;
	bool is_complete; /* the container ended,
			   * and only white space followed */
};

/* Advance to the next element. Returns false at the end or on a syntax error;
 * is_complete distinguishes the two. */
bool tally_json_next(struct tally_json_iter *it);
/* Append the contents of a valid string literal. Returns false if it encodes
 * NUL or an unpaired surrogate. */
bool tally_json_unquote(struct tally_bytes string, struct tally_buf *out);
/* Append the value of the first member called name in the object in. Names are
 * compared without unescaping. Returns 0, TALLY_ENOTFOUND, TALLY_EINVAL if in
 * is not an object, or out->err. */
int tally_json_find(struct tally_bytes in, const char *name,
    struct tally_buf *out) TALLY_MUST_CHECK;

#endif
