/* SPDX-License-Identifier: Apache-2.0
 *
 * What writers of one open file have handed over and the daemon does not have
 * yet, and the decision which write is sent at once.
 * Pure: no I/O, no lock; the owner serialises.
 */
#ifndef TALLY_FS_UTIL_WRITE_BUFFER_H
#define TALLY_FS_UTIL_WRITE_BUFFER_H

#include <stdbool.h>
#include <stdint.h>

#include "base/buf.h"
#include "base/bytes.h"
#include "base/err.h"

enum {
	WRITE_BUFFER_SMALL_MAX =
	    65536, /* a longer write is never sent at once */
	WRITE_BUFFER_BLOCK =
	    512, /* whole blocks are what dd, tee, tar send of more */
	WRITE_BUFFER_TOTAL_MAX =
	    256 << 20, /* bytes of all stages of this process */
};

enum write_buffer_state {
	WRITE_BUFFER_NONE,   /* nothing is held */
	WRITE_BUFFER_EMPTY,  /* a truncation or creation waits for its first
				bytes */
	WRITE_BUFFER_CLEAN,  /* content is what the daemon has from us */
	WRITE_BUFFER_DIRTY,  /* content must be sent */
	WRITE_BUFFER_ORPHAN, /* the file has no name any more: content is all of
				it */
};

struct write_buffer {
	enum write_buffer_state state;
	struct tally_buf content;
	size_t counted; /* of it, in the total of all stages */
};

enum write_buffer_plan {
	WRITE_BUFFER_SEND_WHOLE, /* the body becomes the value, now */
	WRITE_BUFFER_SEND_AT,    /* the body goes to its offset, now */
	WRITE_BUFFER_KEEP,  /* write_buffer_write, the value is sent later */
	WRITE_BUFFER_FETCH, /* write_buffer_load the present value, then
			       write_buffer_write */
};

void write_buffer_init(struct write_buffer *s);
void write_buffer_fini(struct write_buffer *s);
/* Back to WRITE_BUFFER_NONE, memory returned. */
void write_buffer_drop(struct write_buffer *s);
/* Hold this value in this state. TALLY_ENOMEM. */
int write_buffer_load(struct write_buffer *s, enum write_buffer_state state,
    struct tally_bytes value) TALLY_MUST_CHECK;
/* What to do with a write. first: nothing was written on this handle since it
 * was opened or its last close of a descriptor. */
enum write_buffer_plan write_buffer_plan(
    const struct write_buffer *s, bool first, uint64_t offset, size_t len);
/* Put bytes at offset, zeros before them if needed; the state becomes
 * WRITE_BUFFER_DIRTY, but an orphan stays one. TALLY_ETOOBIG, TALLY_ENOMEM;
 * nothing changed then. */
int write_buffer_write(struct write_buffer *s, uint64_t offset,
    struct tally_bytes bytes, size_t max_bytes) TALLY_MUST_CHECK;
/* Cut, or lengthen with zeros; the state becomes WRITE_BUFFER_DIRTY. */
int write_buffer_resize(
    struct write_buffer *s, uint64_t size, size_t max_bytes) TALLY_MUST_CHECK;
/* Is there something that the daemon does not have? */
bool write_buffer_waits(const struct write_buffer *s);

#endif
