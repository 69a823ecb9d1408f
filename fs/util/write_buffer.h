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
	STAGE_SMALL_MAX = 65536, /* a longer write is never sent at once */
	STAGE_BLOCK = 512, /* whole blocks are what dd, tee, tar send of more */
	STAGE_TOTAL_MAX = 256 << 20, /* bytes of all stages of this process */
};

enum stage_state {
	STAGE_NONE,   /* nothing is held */
	STAGE_EMPTY,  /* a truncation or creation waits for its first bytes */
	STAGE_CLEAN,  /* content is what the daemon has from us */
	STAGE_DIRTY,  /* content must be sent */
	STAGE_ORPHAN, /* the file has no name any more: content is all of it */
};

struct stage {
	enum stage_state state;
	struct tally_buf content;
	size_t counted; /* of it, in the total of all stages */
};

enum stage_plan {
	STAGE_SEND_WHOLE, /* the body becomes the value, now */
	STAGE_SEND_AT,    /* the body goes to its offset, now */
	STAGE_KEEP,       /* stage_write, the value is sent later */
	STAGE_FETCH,      /* stage_load the present value, then stage_write */
};

void stage_init(struct stage *s);
void stage_fini(struct stage *s);
/* Back to STAGE_NONE, memory returned. */
void stage_drop(struct stage *s);
/* Hold this value in this state. TALLY_ENOMEM. */
int stage_load(struct stage *s, enum stage_state state,
    struct tally_bytes value) TALLY_MUST_CHECK;
/* What to do with a write. first: nothing was written on this handle since it
 * was opened or its last close of a descriptor. */
enum stage_plan stage_plan(
    const struct stage *s, bool first, uint64_t offset, size_t len);
/* Put bytes at offset, zeros before them if needed; the state becomes
 * STAGE_DIRTY, but an orphan stays one. TALLY_ETOOBIG, TALLY_ENOMEM; nothing
 * changed then. */
int stage_write(struct stage *s, uint64_t offset, struct tally_bytes bytes,
    size_t max_bytes) TALLY_MUST_CHECK;
/* Cut, or lengthen with zeros; the state becomes STAGE_DIRTY. */
int stage_resize(
    struct stage *s, uint64_t size, size_t max_bytes) TALLY_MUST_CHECK;
/* Is there something that the daemon does not have? */
bool stage_waits(const struct stage *s);

#endif
