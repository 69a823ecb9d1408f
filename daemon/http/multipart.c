// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/http/multipart.h"

#include <string.h>
#include <strings.h>

static const char form_type[] = "multipart/form-data";

/* The value behind name= up to ';' or a line's end, without quotes; .p is NULL
 * if it is not there. */
static struct tally_bytes form_value(struct tally_bytes in, const char *name)
{
	const uint8_t *p = memmem(in.p, in.len, name, strlen(name));
	const uint8_t *end = in.p + in.len, *q;
	uint8_t stop = ';';

	if (!p)
		return tally_bytes(NULL, 0);
	p += strlen(name);
	if (p < end && *p == '"') {
		stop = '"';
		p++;
	}
	for (q = p; q < end && *q != stop && *q != '\r'; q++)
		;
	return tally_bytes(p, (size_t)(q - p));
}

bool multipart_init(struct multipart *f, struct tally_bytes type)
{
	struct tally_bytes b;

	*f = (struct multipart){.state = MULTIPART_SEEK};
	if (type.len < sizeof(form_type) ||
	    strncasecmp(
		(const char *)type.p, form_type, sizeof(form_type) - 1) != 0)
		return false;
	b = form_value(type, "boundary=");
	if (b.len == 0 || b.len > MULTIPART_BOUNDARY_MAX)
		return false;
	memcpy(f->mark, "\r\n--", 4);
	memcpy(f->mark + 4, b.p, b.len);
	f->mark_len = 4 + b.len;
	tally_buf_init(&f->held, SIZE_MAX);
	tally_buf_init(&f->key, TALLY_PATH_MAX);
	tally_buf_str(&f->held, "\r\n"); /* the first mark has none before it */
	return true;
}

void multipart_fini(struct multipart *f)
{
	tally_buf_fini(&f->held);
	tally_buf_fini(&f->key);
}

/* name="key", name="blob"; filename="..." */
static enum multipart_part form_which(
    struct multipart *f, struct tally_bytes head)
{
	struct tally_bytes name = form_value(head, " name=");

	if (form_value(head, "filename=").p ||
	    tally_bytes_eq(name, tally_bytes_str("blob"))) {
		f->has_file = true;
		return MULTIPART_FILE;
	}
	return tally_bytes_eq(name, tally_bytes_str("key")) ? MULTIPART_KEY
							    : MULTIPART_OTHER;
}

/* What of held belongs to the present part, and whether that is all of it. */
static size_t form_take(struct multipart *f, bool *out_ends)
{
	const uint8_t *p = memmem(f->held.p, f->held.len, f->mark, f->mark_len);

	*out_ends = p != NULL;
	if (p)
		return (size_t)(p - f->held.p);
	return f->held.len < f->mark_len ? 0 : f->held.len - f->mark_len + 1;
}

/* One step: bytes of held that are done with; 0: more are needed. */
static int form_step(struct multipart *f, size_t *out_done,
    void (*on_file)(struct tally_bytes part, void *arg), void *arg)
{
	const uint8_t *p = f->held.p;
	bool ends = false;
	size_t n = 0;

	switch (f->state) {
	case MULTIPART_SEEK:
	case MULTIPART_BODY:
		n = form_take(f, &ends);
		if (f->state == MULTIPART_BODY && n &&
		    f->part == MULTIPART_FILE)
			on_file(tally_bytes(p, n), arg);
		if (f->state == MULTIPART_BODY && f->part == MULTIPART_KEY)
			tally_buf_put(&f->key, p, n);
		if (ends) {
			n += f->mark_len;
			f->state = MULTIPART_BETWEEN;
		}
		break;
	case MULTIPART_BETWEEN:
		if (f->held.len < 2)
			break;
		n = 2;
		if (memcmp(p, "--", 2) == 0)
			f->state = MULTIPART_END;
		else if (memcmp(p, "\r\n", 2) == 0)
			f->state = MULTIPART_HEAD;
		else
			return TALLY_EINVAL;
		break;
	case MULTIPART_HEAD:
		p = memmem(p, f->held.len, "\r\n\r\n", 4);
		if (!p && f->held.len > MULTIPART_HEAD_MAX)
			return TALLY_EINVAL;
		if (!p)
			break;
		n = (size_t)(p - f->held.p);
		f->part = form_which(f, tally_bytes(f->held.p, n));
		/* an empty part ends with the line that ends its head */
		n += 4;
		f->state = MULTIPART_BODY;
		break;
	case MULTIPART_END: /* what follows means nothing */
		n = f->held.len;
		break;
	}
	*out_done = n;
	return f->key.err ? TALLY_EINVAL : 0;
}

int multipart_feed(struct multipart *f, struct tally_bytes in,
    void (*on_file)(struct tally_bytes part, void *arg), void *arg)
{
	size_t done = 1;
	int err = 0;

	tally_buf_put(&f->held, in.p, in.len);
	while (!err && done && f->held.len && !f->held.err) {
		err = form_step(f, &done, on_file, arg);
		if (!err)
			tally_buf_drop(&f->held, done);
	}
	return err ? err : f->held.err;
}
