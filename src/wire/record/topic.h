/* SPDX-License-Identifier: Apache-2.0
 *
 * Encoding of event topics; see doc/dev/FORMAT.md.
 *
 * A topic is a log with one event per line. It is stored as a directory whose
 * value is a struct topic. A position is a byte offset in the log; positions
 * are never reused, even if the topic is deleted and recreated. An event's
 * sequence number is the position of its end. A block holds the events of one
 * command and is named after its starting position.
 */
#ifndef TALLY_WIRE_RECORD_TOPIC_H
#define TALLY_WIRE_RECORD_TOPIC_H

#include "base/bytes.h"
#include "base/err.h"

enum {
	TOPIC_LEN = 16,
	TOPIC_BLOCK_NAME_LEN = 16, /* hexadecimal digits */
	TOPIC_PATH_MAX = 255 + 1 + TOPIC_BLOCK_NAME_LEN,
};

/* The last restore or recovery has raised all positions of a topic. A record in
 * STORE_USAGE has its le64 end before that, and the le64 rise. */
enum {
	TOPIC_JUMP_TAG = 'j',
	TOPIC_JUMP_KEY_MAX = 1 + 4 + 255,
	TOPIC_JUMP_LEN = 16,
};

struct topic {
	uint64_t end;    /* position after the newest event */
	uint64_t events; /* number retained */
};

void topic_encode(const struct topic *t, uint8_t out[TOPIC_LEN]);
int topic_decode(struct tally_bytes in, struct topic *out) TALLY_MUST_CHECK;
/* Build in buf the path of the block that starts at position. */
struct tally_bytes topic_block(
    uint8_t buf[TOPIC_PATH_MAX], struct tally_bytes topic, uint64_t position);
/* Extract the position from a block's path. Returns 0 or TALLY_ECORRUPT. */
int topic_block_begin(struct tally_bytes path, uint64_t *out) TALLY_MUST_CHECK;
/* Build in buf the key of that record for a topic. */
struct tally_bytes topic_jump_key(
    uint8_t buf[TOPIC_JUMP_KEY_MAX], uint32_t tenant, struct tally_bytes topic);
/* Count the events in a block. */
uint64_t topic_count(struct tally_bytes lines);

#endif
