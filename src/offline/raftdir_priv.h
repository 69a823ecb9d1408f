/* SPDX-License-Identifier: Apache-2.0
 *
 * Internal definitions of the log scanner.
 */
#ifndef TALLY_OFFLINE_RAFTDIR_PRIV_H
#define TALLY_OFFLINE_RAFTDIR_PRIV_H

#include "offline/raftdir.h"
#include "base/buf.h"

enum { RAFTDIR_FORMAT = 1 };

/* Scanner input: a file or a memory buffer. */
struct raftdir_file {
	int fd; /* -1 to read from p */
	const uint8_t *p;
	uint64_t len;
};

/* State of one scan. */
struct raftdir_ctx {
	struct raftdir *out;
	raftdir_entry_fn on_entry;
	void *arg;
	uint64_t next; /* index of the next entry */
	uint64_t term; /* of the previous entry */
	/* The checksums of each segment's first batch with a unique entry. */
	struct tally_buf fingerprints;
	bool is_misplaced; /* see struct raftdir_entry */
	bool is_done;      /* on_entry ended the scan */
};

/* Record a defect, unless one of at least this severity is already known. */
void raftdir_defect(struct raftdir *d, enum raftdir_state state,
    const char *file, uint64_t offset, const char *why);
/* libraft's CRC-32 (0x04c11db7, most significant bit first). */
uint32_t raftdir_crc(const uint8_t *p, size_t len, uint32_t crc);
int raftdir_read(const struct raftdir_file *f, uint64_t offset, void *out,
    size_t len) TALLY_MUST_CHECK;

/* Scan a segment whose first entry is c->next. last is the final index of a
 * closed segment, or 0 for an open one. Returns system errors only. */
int raftdir_segment(struct raftdir_ctx *c, const struct raftdir_file *f,
    const char *name, uint64_t last) TALLY_MUST_CHECK;
bool raftdir_parse_snapshot(
    const char *name, struct raftdir_snapshot *out, bool *is_meta);
int raftdir_open(
    int dirfd, const char *name, struct raftdir_file *out) TALLY_MUST_CHECK;

#endif
