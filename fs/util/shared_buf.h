/* SPDX-License-Identifier: Apache-2.0
 *
 * Bytes that do not change any more, shared by the handles that are served
 * from them: one version of a value, or one rendering of a generated file. An
 * open file reads one pin, so what it reads is never torn.
 */
#ifndef TALLY_FS_UTIL_SHARED_BUF_H
#define TALLY_FS_UTIL_SHARED_BUF_H

#include <stdatomic.h>
#include <stdint.h>

#include "base/buf.h"
#include "base/clock.h"
#include "wire/attr.h"

enum {
	SHARED_BUF_TOTAL_MAX = 512 << 20
}; /* bytes of all pins of this process */

struct shared_buf {
	_Atomic unsigned refs;
	uint8_t *p;
	size_t len;
	struct tally_attr attr; /* of a value; with the lock of its inode */
	bool is_other; /* of an entry that has got the name of its inode */
	tally_nsec mtime_ns; /* of a rendering: when it last changed */
	tally_msec made_ms;
	uint64_t epoch; /* of a rendering: remote_epoch before it was made */
	uint32_t uid;   /* of a rendering: the user it was made for */
};

/* Takes the bytes of b, also when it fails: NULL when too much is pinned. */
struct shared_buf *shared_buf_new(struct tally_buf *b);
struct shared_buf *shared_buf_ref(struct shared_buf *p);
/* NULL is fine. */
void shared_buf_unref(struct shared_buf *p);

#endif
