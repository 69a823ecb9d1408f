/* SPDX-License-Identifier: Apache-2.0
 *
 * The audit trail: hash-chained JSON lines in rotated files.
 *
 *     {"n":N,"timestamp":"...","event":"...",...,"chain":"HEX"}
 *
 * n increases by one. chain is the BLAKE2b-256 of the previous chain value (32
 * bytes) and the line up to `,"chain"`, which reveals modified, removed and
 * inserted lines. An anchor, which the caller stores elsewhere, reveals
 * lines that are missing at either end.
 *
 * audit.log is the current file; rotated files are audit.N.log, where N is
 * their first n. Each starts with a "file" event whose "before" is the previous
 * chain value.
 *
 * One thread produces lines. A background thread writes them, and syncs and
 * anchors them once per second, so a crash can lose the most recent ones.
 */
#ifndef TALLY_AUDIT_AUDIT_H
#define TALLY_AUDIT_AUDIT_H

#include <stdint.h>

#include "base/buf.h"
#include "base/bytes.h"
#include "base/err.h"
#include "base/json_writer.h"

enum {
	AUDIT_HASH_LEN = 32,
	AUDIT_LINE_MAX = 16384,
	AUDIT_FILES = 8, /* rotate at max_bytes / AUDIT_FILES */
};

struct audit;

/* The lines that are known to be on disk. */
struct audit_anchor {
	uint64_t first;
	uint64_t last;                 /* 0 = there is no anchor */
	uint8_t chain[AUDIT_HASH_LEN]; /* of the last line */
};

struct audit_opts {
	const char *dir;
	/* The oldest files are deleted above max_bytes in total. Below
	 * min_free_bytes of free space, the trail is trimmed to half of that
	 * and, if necessary, new lines are dropped. */
	uint64_t max_bytes;
	uint64_t min_free_bytes;
	struct audit_anchor anchor; /* as last stored */
	/* Optional. Store the anchor, which may be unchanged. Runs on the
	 * background thread and may block. A failure is retried. Unless
	 * is_urgent, it may return first and store a copy later. */
	int (*on_anchor)(
	    const struct audit_anchor *anchor, bool is_urgent, void *arg);
	void *arg;
};

/* Open the trail and resume after its last complete line. If that contradicts
 * the anchor, add a "gap" event that makes audit_verify fail. */
int audit_open(const struct audit_opts *opts, struct audit **out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Add a "gap" event if the trail did not end with a "stop" event when it was
 * opened, since a crash may have lost lines. */
void audit_report_crash(struct audit *a);
void audit_close(struct audit *a); /* flushes; a may be NULL */

/* Start a line. Add members with the returned writer, leave the object open,
 * and call audit_end(). Neither call waits for the disk. The latter returns the
 * approximate length of the line in bytes. */
struct json_writer *audit_begin(struct audit *a, const char *event);
size_t audit_end(struct audit *a);
/* Return the real time of the newest line that has been deleted since the trail
 * was opened, or 0. */
tally_nsec audit_discarded_ns(struct audit *a);

struct audit_report {
	uint64_t first; /* range of sequence numbers */
	uint64_t last;
	char chain[2 * AUDIT_HASH_LEN + 1]; /* hash of the last line */
	char since[32];
	char until[32];
	uint64_t gaps;     /* crashes that may have lost lines */
	uint64_t last_gap; /* the line that reports the last one */
	uint64_t overruns; /* reports that recent lines were discarded */
	uint64_t last_overrun;
	bool is_stopped; /* the last line is a "stop" event */
};
/* Verify the chain and compare it with the anchor, ignoring defects up to line
 * `from`. Returns TALLY_ECORRUPT, with the file and line in msg, or
 * TALLY_ENOTFOUND if there is neither a trail nor an anchor. */
int audit_verify(const char *dir, const struct audit_anchor *anchor,
    uint64_t from, struct audit_report *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
