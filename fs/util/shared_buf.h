/* SPDX-License-Identifier: Apache-2.0
 *
 * Immutable, reference-counted bytes: one version of a value, a directory
 * listing, a blob's chunk list or a rendered virtual file. Thread-safe.
 */
#ifndef TALLY_FS_UTIL_SHARED_BUF_H
#define TALLY_FS_UTIL_SHARED_BUF_H

#include <stdatomic.h>
#include <stdint.h>

#include "base/buf.h"
#include "base/clock.h"
#include "wire/attr.h"

enum { SHARED_BUF_TOTAL_MAX = 512 << 20 /* bytes in this process */ };

/* The creator may set the fields after len until it shares the buffer. */
struct shared_buf {
	_Atomic unsigned refs;
	uint8_t *p;
	size_t len;
	size_t spare;           /* bytes allocated beyond len */
	struct tally_attr attr; /* of the entry in this version */
	tally_msec made_ms;     /* monotonic */
	tally_nsec mtime_ns;    /* virtual file: when the content changed */
	uint32_t uid;           /* virtual file: the user it was rendered for */
	uint64_t epoch;         /* virtual file: remote_epoch() beforehand */
	atomic_bool awaits_open; /* virtual file: a stat was its last use */
};

/* Take over the contents of b, even on failure. Returns NULL if b has an error
 * or SHARED_BUF_TOTAL_MAX would be exceeded. */
struct shared_buf *shared_buf_new(struct tally_buf *b);
/* Like shared_buf_new(), but copy the bytes and set attr. */
struct shared_buf *shared_buf_copy(
    struct tally_bytes bytes, const struct tally_attr *attr);
/* These two accept NULL. */
/* Share the memory of b, which must not change until shared_buf_reclaim(). It
 * does not count toward the limit, and len is 0. Never returns NULL. */
struct shared_buf *shared_buf_lend(const struct tally_buf *b);
/* Drop the lender's reference. If others remain, they take over the memory and
 * b becomes empty. */
void shared_buf_reclaim(struct shared_buf *p, struct tally_buf *b);
struct shared_buf *shared_buf_ref(struct shared_buf *p);
void shared_buf_unref(struct shared_buf *p);

/* Return the part of p, at most len bytes, that starts at offset. */
struct tally_bytes shared_buf_slice(
    const struct shared_buf *p, uint64_t offset, size_t len);

#endif
