/* SPDX-License-Identifier: Apache-2.0
 *
 * Responses. A handler appends the body to r->out, or writes it as JSON with
 * r->json, and then sends it. Every response carries X-Tally-Revision.
 * Functions that return int return 0 if they have responded, and otherwise an
 * error for the handler to return.
 */
#ifndef TALLY_DAEMON_API_REPLY_H
#define TALLY_DAEMON_API_REPLY_H

#include "daemon/api/request.h"

#define REPLY_JSON "application/json"
#define REPLY_RAW "application/octet-stream"

enum { REPLY_MAX = 64 << 20 }; /* bytes in r->out */

/* Add a header line, given without its CRLF. */
#define reply_header(r, ...)                                                   \
	(tally_buf_printf(&(r)->response_headers, __VA_ARGS__),                \
	    tally_buf_str(&(r)->response_headers, "\r\n"))
/* Add ETag and the other headers that describe an entry. */
void reply_entry_headers(struct request *r, const struct tally_attr *attr);
/* Complete the header lines, for a response that the caller sends itself. */
const char *reply_headers(struct request *r);

/* Open a JSON object in r->out, and return &r->json. */
struct json_writer *reply_begin(struct request *r);
/* Close the containers that are open in r->json, and send r->out. */
int reply_send(struct request *r, int status, const char *type);
int reply_json(struct request *r);
/* Likewise with a final newline, for responses that an operator reads. */
int reply_json_line(struct request *r);
/* Likewise, after adding r->msg as the member "message". */
int reply_message(struct request *r);
/* Close the open array, add the member "more", and send the object. */
int reply_page(struct request *r, bool has_more);
/* Send bytes with status 200 as REPLY_RAW. */
int reply_bytes(struct request *r, struct tally_bytes body);
/* Send {"status":"ok"}. */
int reply_ok(struct request *r);
/* Send attributes in the format that the client accepts. */
int reply_attr(struct request *r, const struct tally_attr *attr);
/* Send status 304 and return true if If-None-Match names attr's revision. */
bool reply_if_unmodified(struct request *r, const struct tally_attr *attr);
/* Apply the Range header to a body of size bytes and add the matching headers.
 * Returns 0 or TALLY_ERANGE. */
struct reply_range {
	int status; /* 200 or 206 */
	uint64_t first, count;
};
int reply_range(
    struct request *r, uint64_t size, struct reply_range *out) TALLY_MUST_CHECK;
/* Send an error, with r->msg as its text if that is set. */
void reply_error(struct request *r, int err);

#endif
