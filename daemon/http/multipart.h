/* SPDX-License-Identifier: Apache-2.0
 *
 * A form with a file (multipart/form-data, RFC 7578) as it comes: the field
 * "key", and the bytes of the part that has a file name or is called "blob".
 * Other fields are skipped. Bytes in, bytes out, no I/O.
 */
#ifndef TALLY_DAEMON_HTTP_MULTIPART_H
#define TALLY_DAEMON_HTTP_MULTIPART_H

#include <stdbool.h>

#include "base/buf.h"
#include "base/bytes.h"
#include "wire/path.h"

enum {
	MULTIPART_BOUNDARY_MAX = 70,
	MULTIPART_HEAD_MAX = 8192, /* of one part */
};

enum multipart_state {
	MULTIPART_SEEK,
	MULTIPART_BETWEEN,
	MULTIPART_HEAD,
	MULTIPART_BODY,
	MULTIPART_END
};
enum multipart_part { MULTIPART_OTHER, MULTIPART_KEY, MULTIPART_FILE };

struct multipart {
	enum multipart_state state;
	enum multipart_part part;
	char mark[MULTIPART_BOUNDARY_MAX + 5]; /* what ends a part */
	size_t mark_len;
	struct tally_buf held; /* not understood yet */
	struct tally_buf key;
	bool has_file;
};

/* type: of the whole body. False: it is no such form. */
bool multipart_init(struct multipart *f, struct tally_bytes type);
void multipart_fini(struct multipart *f);
/* on_file gets the file's bytes. TALLY_EINVAL for what is no form. */
int multipart_feed(struct multipart *f, struct tally_bytes in,
    void (*on_file)(struct tally_bytes part, void *arg),
    void *arg) TALLY_MUST_CHECK;

#endif
