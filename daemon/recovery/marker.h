/* SPDX-License-Identifier: Apache-2.0
 *
 * The identity of a directory that holds backups or the archive.
 *
 * The directory has a marker: an empty file whose name contains a random ID. A
 * node claims the directory by recording that name in its data directory, and
 * from then on uses the path only while that file is there. This tells the
 * directory from an empty mount point or another volume, and lets it move.
 *
 * Nodes that share a directory claim the marker that they find. If two create
 * one at the same time, each checks its own. No marker is ever removed.
 *
 * Any thread; all functions except marker_init and marker_fini block.
 */
#ifndef TALLY_DAEMON_RECOVERY_MARKER_H
#define TALLY_DAEMON_RECOVERY_MARKER_H

#include <pthread.h>

#include "base/file.h"

/* Not hidden, so that the pattern * moves or removes it with the contents. */
#define MARKER_PREFIX "location-"

enum { MARKER_ID_LEN = 16 };

struct marker_name {
	char s[sizeof(MARKER_PREFIX) + 2 * MARKER_ID_LEN];
};

/* A node's claim on one path. The members are private. */
struct marker {
	const char *data_dir;
	struct marker_name record; /* the file in data_dir */

	pthread_mutex_t
	    lock; /* not held for I/O in the location, which may hang */
	struct marker_name claimed; /* or "" */
	struct marker_name spare;   /* for the next marker that is created */
	bool is_loaded, is_recorded;
};

/* path_id distinguishes the records of a node. data_dir must outlive m. */
void marker_init(struct marker *m, const char *data_dir,
    const uint8_t path_id[MARKER_ID_LEN]);
void marker_fini(struct marker *m);

bool marker_is_claimed(struct marker *m);
/* Check that dir has the claimed marker. Fails with TALLY_ENOTFOUND if it does
 * not, or with a system error. */
int marker_check(struct marker *m, const struct tally_dir *dir,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Claim dir in the place of any previous directory. If it has no marker, create
 * one if may_create, and otherwise do nothing. A full data disk must not
 * prevent a backup, so a claim that cannot be recorded is logged, holds for
 * this process, and is recorded by a later marker_check. */
int marker_claim(struct marker *m, const struct tally_dir *dir, bool may_create,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
