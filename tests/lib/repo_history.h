/* SPDX-License-Identifier: Apache-2.0
 *
 * A repository in memory with every kind of object, the states that it has
 * promised to restore, and the operations on it.
 */
#ifndef TALLY_TESTS_REPO_HISTORY_H
#define TALLY_TESTS_REPO_HISTORY_H

#include "lib/repo_memory.h"

enum promise_name {
	FULL_BACKUP,
	DELTA_BACKUP,
	TENANT_BACKUP,
	MIDDLE_REVISION,
	LAST_REVISION,
	PROMISES
};

extern struct history {
	struct promise {
		struct repo_query query;
		struct store_state state;
		struct manifest backup; /* if it is one */
	} promises[PROMISES];
	struct manifest expired; /* a backup that fix.limits does not retain */
	struct store_state now;  /* which is not stored yet */
} history;

/* Fill the location and save it (memory_save). */
void history_write(void);
/* Add a file of tests/data as the copied data file of backup id, and save the
 * location. */
void history_add_file(const char *id, const char *sample);
#define SAMPLE_FILE "backup-0.12.0-plain.tar"
#define SAMPLE_ID "20270101T040109Z-000001"

/* The following fail the test only for a wrong result. They return all errors,
 * with fix.msg set. Unless they take a query, they use the first replica. */

/* Read the records and chunks of a point, which must have this state. */
int history_read(struct repo_query query, const struct store_state *state);
int history_read_promise(enum promise_name name);
/* Archive the journal up to history.now, and write a mark. */
int history_archive(void);
/* Verify every backup and the archive. */
int history_verify(void);

#endif
