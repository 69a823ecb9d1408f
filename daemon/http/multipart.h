/* SPDX-License-Identifier: Apache-2.0
 *
 * A streaming parser for blob uploads in multipart/form-data (RFC 7578). A form
 * has one field "key" and one file: a part named "blob" or with a file name.
 * Any other or repeated part is an error.
 */
#ifndef TALLY_DAEMON_HTTP_MULTIPART_H
#define TALLY_DAEMON_HTTP_MULTIPART_H

#include "base/buf.h"
#include "wire/path.h"

enum {
	MULTIPART_BOUNDARY_MAX = 70,
	MULTIPART_HEAD_MAX = 8192, /* header bytes per part */
};

enum multipart_state {
	MULTIPART_PREAMBLE,
	MULTIPART_BOUNDARY, /* just after a delimiter */
	MULTIPART_HEAD,
	MULTIPART_KEY,
	MULTIPART_FILE,
	MULTIPART_END
};

struct multipart {
	enum multipart_state state;
	char delimiter[MULTIPART_BOUNDARY_MAX + 4];
	size_t delimiter_len;   /* 0 if the boundary is invalid */
	struct tally_buf input; /* not yet parsed */
	struct tally_buf key;
	bool has_key;
	bool has_file;
	struct tally_errmsg error;
};

/* Start parsing a body with this Content-Type. Returns false if the type is not
 * multipart/form-data; otherwise the caller must call multipart_fini(). */
bool multipart_init(struct multipart *f, struct tally_bytes type);
void multipart_fini(struct multipart *f);
/* Parse more of the body, passing file contents to on_file. The form is
 * complete in state MULTIPART_END. On failure, f->error holds the message. */
int multipart_feed(struct multipart *f, struct tally_bytes in,
    void (*on_file)(struct tally_bytes part, void *arg),
    void *arg) TALLY_MUST_CHECK;

#endif
