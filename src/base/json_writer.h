/* SPDX-License-Identifier: Apache-2.0
 *
 * The JSON writer. It appends compact JSON to a buffer and takes care of
 * commas, nesting and escapes. It allocates nothing itself, and a failure is
 * recorded in the buffer's `err`, so the caller checks only once, at the end.
 *
 *	struct json_writer w;
 *
 *	json_begin(&w, &buf);
 *	json_u64(&w, "revision", 7);
 *	json_array(&w, "keys");
 *	json_str(&w, NULL, "a");
 *	json_finish(&w);		{"revision":7,"keys":["a"]}
 *
 * `key` names the member inside an object, and must be NULL elsewhere. Nothing
 * separates top-level values. The caller may drain the buffer between calls.
 */
#ifndef TALLY_BASE_JSON_WRITER_H
#define TALLY_BASE_JSON_WRITER_H

#include "base/buf.h"
#include "base/clock.h"

struct json_writer {
	struct tally_buf *buf; /* borrowed */
	uint64_t arrays;       /* bit N: container N is an array */
	unsigned depth;        /* open containers, at most 64 */
	bool needs_comma;
};

/* Prepare to append to buf. */
void json_init(struct json_writer *w, struct tally_buf *buf);
/* Likewise, and open the top-level object. */
void json_begin(struct json_writer *w, struct tally_buf *buf);
/* Close all open containers. Returns the buffer's error. */
int json_finish(struct json_writer *w);
/* Likewise, and append a newline. */
int json_finish_line(struct json_writer *w);

/* Open a container, or close the innermost one. */
void json_object(struct json_writer *w, const char *key);
void json_array(struct json_writer *w, const char *key);
void json_end(struct json_writer *w);
/* Put the next value, which must follow, on a new line. */
void json_newline(struct json_writer *w);

/* Write a string. Bytes that are not valid UTF-8 become U+FFFD. json_str writes
 * null if s is NULL. */
void json_str(struct json_writer *w, const char *key, const char *s);
void json_text(struct json_writer *w, const char *key, struct tally_bytes s);
/* Write a formatted string, which is truncated after 1023 bytes. */
void json_strf(struct json_writer *w, const char *key, const char *fmt, ...)
    TALLY_PRINTF(3, 4);
/* Write arbitrary bytes, such as a path or a value, without loss: as the string
 * KEY if tally_json_can allows it, and otherwise as KEY_base64. An array
 * element becomes {"base64":"..."} in that case. */
void json_bytes(struct json_writer *w, const char *key, struct tally_bytes s);
/* Write bytes as a string in padded base64, or in lower-case hexadecimal. */
void json_base64(struct json_writer *w, const char *key, struct tally_bytes s);
void json_hex(struct json_writer *w, const char *key, struct tally_bytes s);
/* Write a time since the epoch as a string, as tally_clock_rfc3339 does. */
void json_time(struct json_writer *w, const char *key, tally_nsec real_ns);

void json_u64(struct json_writer *w, const char *key, uint64_t v);
void json_i64(struct json_writer *w, const char *key, int64_t v);
/* Write an integer as a decimal string. Use these for values that may exceed
 * 2^53, which many parsers would round. */
void json_u64_str(struct json_writer *w, const char *key, uint64_t v);
void json_i64_str(struct json_writer *w, const char *key, int64_t v);
/* Write v with 0 to 17 digits after the point, or null if it is not finite. */
void json_double(
    struct json_writer *w, const char *key, double v, int decimals);
void json_bool(struct json_writer *w, const char *key, bool v);
void json_null(struct json_writer *w, const char *key);

/* Copy one value, which must be valid JSON text. */
void json_raw(struct json_writer *w, const char *key, struct tally_bytes json);
/* Copy the contents of a valid object or array, without white space around it,
 * into the open container, which must be of the same kind. */
void json_splice(struct json_writer *w, struct tally_bytes json);

#endif
