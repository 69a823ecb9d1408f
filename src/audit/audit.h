/* SPDX-License-Identifier: Apache-2.0
 *
 * The audit trail: hash-chained JSON lines in rotated files.
 *
 *     {"n":N,"time":"...","event":"...",...,"chain":"HEX"}
 *
 * n increases by one. chain is the BLAKE2b-256 of the previous chain value (32
 * bytes) and the line up to `,"chain"`, which reveals modified, removed and
 * inserted lines. Detecting truncation requires a hash recorded elsewhere.
 *
 * audit.log is the current file; rotated files are audit.N.log, where N is
 * their first n. Each starts with a "file" event whose "before" is the previous
 * chain value.
 *
 * One thread produces lines and a background thread writes them, so a power
 * failure can lose the most recent ones.
 */
#ifndef TALLY_AUDIT_AUDIT_H
#define TALLY_AUDIT_AUDIT_H

#include <stdint.h>

#include "base/buf.h"
#include "base/bytes.h"
#include "base/err.h"

enum {
	AUDIT_HASH_LEN = 32,
	AUDIT_LINE_MAX = 16384,
	AUDIT_FILES = 8, /* rotate at max_bytes / AUDIT_FILES */
};

struct audit;

/* Open the trail in dir and resume after its last complete line. The oldest
 * files are deleted above max_bytes in total. Below min_free_bytes of free
 * space, the trail is trimmed to half of that and, if necessary, new lines are
 * dropped. */
int audit_open(const char *dir, uint64_t max_bytes, uint64_t min_free_bytes,
    struct audit **out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
void audit_close(struct audit *a); /* flushes; a may be NULL */

/* Start a line. Append JSON members to the returned buffer, each preceded by a
 * comma, then call audit_end(). Neither call waits for the disk. */
struct tally_buf *audit_begin(struct audit *a, const char *event);
void audit_end(struct audit *a);
struct audit_report {
	uint64_t first; /* range of sequence numbers */
	uint64_t last;
	char chain[2 * AUDIT_HASH_LEN + 1]; /* hash of the last line */
	char since[32];
	char until[32];
};
/* Verify the whole chain. Returns TALLY_ECORRUPT, with the file and line in
 * msg, or TALLY_ENOTFOUND if dir has no trail. */
int audit_verify(const char *dir, struct audit_report *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
