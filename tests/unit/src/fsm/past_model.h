/* SPDX-License-Identifier: Apache-2.0
 *
 * Copies of the store's states, and a model of the permissions in the past.
 */
#ifndef TALLY_TESTS_UNIT_SRC_FSM_PAST_MODEL_H
#define TALLY_TESTS_UNIT_SRC_FSM_PAST_MODEL_H

#include "wire/record/entry.h"
#include "wire/replication/cmd.h"

enum { RECORDS_MAX = 64, USER = 1000 };

/* A copy of all entries. */
struct state {
	bool is_known;
	size_t count;
	struct record {
		struct tally_bytes key, raw;
		struct entry e;
	} records[RECORDS_MAX];
	struct tally_buf bytes;
};

/* Return the entry with this key, or nullptr. */
const struct entry *find(const struct state *s, struct tally_bytes key);
/* Return its inode number, or 0. */
uint64_t ino_of(const struct state *s, struct tally_bytes key);
/* Report whether s has entries below dir. */
bool has_entries(const struct state *s, struct tally_bytes dir);

extern const struct cmd_caller user;

enum verdict { MUST_PASS, MAY_PASS, MUST_FAIL };

/* Judge the user's read of a key at a point. The two states are members of one
 * array, which has a state for each revision. */
enum verdict judge_path(
    const struct state *point, const struct state *now, struct tally_bytes key);

#endif
