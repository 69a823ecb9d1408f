// SPDX-License-Identifier: Apache-2.0
/* The multipart/form-data state machine. */
#include <config.h>

#include "daemon/http/multipart.h"

#include <strings.h>
#include <sys/param.h>

static bool starts_with(const uint8_t *p, const uint8_t *end, const char *s)
{
	return (size_t)(end - p) >= strlen(s) &&
	       strncasecmp((const char *)p, s, strlen(s)) == 0;
}

/* Return the unquoted value of a header parameter; name includes the '='. The
 * result's .p is NULL if the parameter is absent. */
static struct tally_bytes parameter(struct tally_bytes in, const char *name)
{
	const uint8_t *p = in.p, *end = in.p + in.len, *q;
	bool is_quoted = false, is_found = false;

	for (; p < end && !is_found; p++) {
		is_quoted ^= *p == '"';
		is_found = !is_quoted && (*p == ';' || *p == ' ') &&
			   starts_with(p + 1, end, name);
	}
	if (!is_found)
		return tally_bytes(NULL, 0);
	p += strlen(name);
	is_quoted = p < end && *p == '"';
	p += is_quoted;
	for (q = p; q < end && *q != (is_quoted ? '"' : ';') && *q != '\r'; q++)
		continue;
	return tally_bytes(p, (size_t)(q - p));
}

bool multipart_init(struct multipart *f, struct tally_bytes type)
{
	struct tally_bytes boundary;

	*f = (struct multipart){.state = MULTIPART_PREAMBLE};
	if (!type.len ||
	    !starts_with(type.p, type.p + type.len, "multipart/form-data"))
		return false;
	boundary = parameter(type, "boundary=");
	if (boundary.len && boundary.len <= MULTIPART_BOUNDARY_MAX) {
		memcpy(f->delimiter, "\r\n--", 4);
		memcpy(f->delimiter + 4, boundary.p, boundary.len);
		f->delimiter_len = 4 + boundary.len;
	}
	tally_buf_init(&f->input, SIZE_MAX);
	tally_buf_init(&f->key, TALLY_PATH_MAX);
	tally_buf_str(&f->input, "\r\n"); /* the first delimiter may lack it */
	return true;
}

void multipart_fini(struct multipart *f)
{
	tally_buf_fini(&f->input);
	tally_buf_fini(&f->key);
}

static int begin_part(struct multipart *f, struct tally_bytes head)
{
	struct tally_bytes name = parameter(head, "name=");
	const char *problem = "is unknown";

	if (!name.p)
		return tally_fail(
		    &f->error, TALLY_EINVAL, "form field has no name");
	if (tally_bytes_eq(name, tally_bytes_str("key"))) {
		problem = f->has_key ? "is repeated" : NULL;
		f->has_key = true;
		f->state = MULTIPART_KEY;
	} else if (tally_bytes_eq(name, tally_bytes_str("blob")) ||
		   parameter(head, "filename=").p) {
		problem = f->has_file ? "is a second file" : NULL;
		f->has_file = true;
		f->state = MULTIPART_FILE;
	}
	if (!problem)
		return 0;
	return tally_fail(&f->error, TALLY_EINVAL,
	    "form field \"%.*s\" %s: send one \"key\" and one \"blob\"",
	    (int)MIN(name.len, 64), (const char *)name.p, problem);
}

static int parse_content(struct multipart *f, size_t *out_used,
    void (*on_file)(struct tally_bytes part, void *arg), void *arg)
{
	const uint8_t *p = f->input.p, *end;
	size_t len = f->input.len;

	/* Hold back a tail that could be the start of a delimiter. */
	end = memmem(p, len, f->delimiter, f->delimiter_len);
	len = end ? (size_t)(end - p) : len - MIN(len, f->delimiter_len - 1);
	if (f->state == MULTIPART_FILE && len)
		on_file(tally_bytes(p, len), arg);
	if (f->state == MULTIPART_KEY)
		tally_buf_put(&f->key, p, len);
	if (f->key.err)
		return tally_fail(
		    &f->error, TALLY_EINVAL, "form field \"key\" is too long");
	if (end)
		f->state = MULTIPART_BOUNDARY;
	*out_used = end ? len + f->delimiter_len : len;
	return 0;
}

/* The two bytes after a delimiter say whether another part follows. */
static int parse_boundary(struct multipart *f, size_t *out_used)
{
	const uint8_t *p = f->input.p;

	if (f->input.len < 2)
		return 0;
	if (memcmp(p, "--", 2) != 0 && memcmp(p, "\r\n", 2) != 0)
		return tally_fail(
		    &f->error, TALLY_EINVAL, "malformed multipart boundary");
	f->state = *p == '-' ? MULTIPART_END : MULTIPART_HEAD;
	*out_used = 2;
	return 0;
}

static int parse_head(struct multipart *f, size_t *out_used)
{
	const uint8_t *p = f->input.p, *end;
	size_t len = f->input.len;

	end = memmem(p, MIN(len, MULTIPART_HEAD_MAX), "\r\n\r\n", 4);
	if (!end && len >= MULTIPART_HEAD_MAX)
		return tally_fail(
		    &f->error, TALLY_EINVAL, "multipart headers are too large");
	if (!end)
		return 0;
	*out_used = (size_t)(end - p) + 4;
	return begin_part(f, tally_bytes(p, *out_used));
}

/* Parse a prefix of the input. *out_used stays 0 if more input is needed. */
static int parse_step(struct multipart *f, size_t *out_used,
    void (*on_file)(struct tally_bytes part, void *arg), void *arg)
{
	switch (f->state) {
	case MULTIPART_PREAMBLE:
	case MULTIPART_KEY:
	case MULTIPART_FILE:
		return parse_content(f, out_used, on_file, arg);
	case MULTIPART_BOUNDARY:
		return parse_boundary(f, out_used);
	case MULTIPART_HEAD:
		return parse_head(f, out_used);
	case MULTIPART_END: /* discard the epilogue (RFC 2046, section 5.1.1) */
		*out_used = f->input.len;
		break;
	}
	return 0;
}

int multipart_feed(struct multipart *f, struct tally_bytes in,
    void (*on_file)(struct tally_bytes part, void *arg), void *arg)
{
	size_t used;
	int err;

	if (!f->delimiter_len)
		return tally_fail(&f->error, TALLY_EINVAL,
		    "Content-Type has no valid multipart boundary");
	tally_buf_put(&f->input, in.p, in.len);
	if (f->input.err)
		return tally_fail(&f->error, f->input.err, "out of memory");
	do {
		used = 0;
		err = parse_step(f, &used, on_file, arg);
		tally_buf_drop(&f->input, used);
	} while (!err && used);
	return err;
}
