/* SPDX-License-Identifier: Apache-2.0
 *
 * Offline access to a data directory, for log-info, recover and doctor.
 */
#ifndef TALLY_CLI_DIR_H
#define TALLY_CLI_DIR_H

#include "base/file.h"
#include "cli/cli.h"
#include "offline/peek.h"
#include "offline/raftdir.h"

#define DIR_STORE_FILE "state/data.mdb"
#define DIR_NEXT_ID "next-node.json" /* see daemon/util/node_id.h */
#define DIR_INVALID "INVALID"        /* see daemon/repair/inspect.h */
#define DIR_FAILED "FAILED_COMMAND"  /* see daemon/apply/failure.h */
#define DIR_RECOVERING "RECOVERING"  /* marks an unfinished `tally recover` */

/* The result of checking one part of the directory. err is TALLY_ECORRUPT only
 * for a proven defect; any other error says nothing about the data. */
struct dir_check {
	int err;
	struct tally_errmsg msg;
};

struct cli_dir {
	const char *path;
	int lock_fd;
	uint64_t node_id; /* 0: node.json cannot be read */
	struct raftdir raft;
	struct peek store;
	struct dir_check id_check, log_check, store_check;
	struct dir_check match_check; /* the log continues the store */
	struct tally_errmsg defect;   /* the first proven one, or empty */
};

struct tally_path dir_path(const struct cli_dir *d, const char *name);
bool dir_has(const struct cli_dir *d, const char *name);
/* Lock the directory. Fails with TALLY_EBUSY if tallyd is using it, or with
 * TALLY_ENOTFOUND if it is not a data directory. */
int dir_lock(struct cli_dir *d, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Read node.json and set id_check. */
void dir_read_id(struct cli_dir *d);
/* Read the node id, log and store of a locked directory, and set all checks. If
 * is_full, verify every record of the store. */
void dir_inspect(struct cli_dir *d, bool is_full);
/* Lock and inspect path. Defects are not errors; see d->defect. Unlocks on
 * failure. */
int dir_open(struct cli_dir *d, const char *path, bool is_full,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void dir_close(struct cli_dir *d);

/* Return a small file as a string that the caller frees, or NULL on error. */
char *dir_read_file(const struct cli_dir *d, const char *name);
/* Replace a file atomically and durably. */
int dir_write_file(const struct cli_dir *d, const char *name, const char *text,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Begin the output of log-info and recover --report; see cli_document_begin. */
void dir_describe(const struct cli_dir *d, struct json_writer *w);
/* Return this node's entry in the last configuration, or NULL. */
const struct raftdir_member *dir_self(const struct cli_dir *d);
/* Return true if the log or DIR/peers names another member. */
bool dir_has_peers(const struct cli_dir *d);
/* Parse the contents of DIR_FAILED. Zeroes *out if text is NULL or invalid. */
void dir_parse_failed(const char *text, struct failed_command *out);
/* Print what the operator must do after a recovery. */
void dir_print_next_steps(void);

/* --- dir_root.c */

/* Call guard_path. If another user owns the directory, also fail with
 * TALLY_EPERM if a file that the offline commands open is a symbolic link or a
 * special file. */
int dir_check_links(
    const char *path, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* If running as root, transfer root's files below path to the owner of path. */
void dir_give_to_owner(const char *path);

/* --- salvage.c */

bool salvage_is_interrupted(const struct cli_dir *d);
/* Report what can be salvaged from the open, corrupt directory and, with --yes,
 * install it. Also finishes an interrupted salvage. */
int salvage_run(const struct cli *c, const struct cli_dir *d,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
