/* SPDX-License-Identifier: Apache-2.0
 *
 * The binary form of a watch stream; see doc/dev/FORMAT.md.
 */
#ifndef TALLY_WIRE_API_EVENT_H
#define TALLY_WIRE_API_EVENT_H

#include <stdint.h>

#include "base/buf.h"
#include "base/bytes.h"
#include "wire/path.h"

enum tally_event_kind {
	TALLY_EVENT_PROGRESS = 0, /* all changes up to revision were sent */
	/* These match enum fsm_change_kind. */
	TALLY_EVENT_SET = 1,
	TALLY_EVENT_DELETE = 2,
	TALLY_EVENT_EXPIRE = 3,
	TALLY_EVENT_MKDIR = 4,
	TALLY_EVENT_RMDIR = 5,
	TALLY_EVENT_RENAME = 6,
	TALLY_EVENT_SYMLINK = 7,
	TALLY_EVENT_ATTR = 8,
	/* Anything below the path may have changed, or the rights to it. Only
	 * for a client to which file modes apply. */
	TALLY_EVENT_BELOW = 9,
	TALLY_EVENT_LOST = 255, /* changes were discarded; the stream ends */
};

enum {
	TALLY_EVENT_VERSION = 1,
	TALLY_EVENT_HEAD_LEN = 32,
};

struct tally_event {
	enum tally_event_kind kind;
	uint64_t revision;
	/* 1 = created. LOST: the oldest retained revision. PROGRESS: the
	 * milliseconds within which the next event is due. BELOW: 1 if the
	 * directory may have appeared or vanished. */
	uint64_t version;
	uint64_t ino; /* PROGRESS: changes up to this revision may be waiting */
	struct tally_bytes path;
	struct tally_bytes from; /* RENAME */
};

void tally_event_encode(const struct tally_event *e, struct tally_buf *out);
/* Decode the first event; paths in out point into in. *out_len is the number of
 * bytes consumed, or 0 if the event is incomplete. Returns 0, TALLY_EVERSION or
 * TALLY_EINVAL. */
int tally_event_decode(struct tally_bytes in, struct tally_event *out,
    size_t *out_len) TALLY_MUST_CHECK;

#endif
