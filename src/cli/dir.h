/* SPDX-License-Identifier: Apache-2.0
 *
 * Offline access to a data directory, for log-info, recover and doctor.
 */
#ifndef TALLY_CLI_DIR_H
#define TALLY_CLI_DIR_H

#include <limits.h>

#include "backup/peek.h"
#include "cli/cli.h"
#include "raftdir/raftdir.h"

enum {
	CLI_DIR_HEX_LEN = 2 * STORE_CLUSTER_ID_LEN + 1,
	CLI_DIR_DESC_CLUSTER = 24, /* cluster id offset in a snapshot */
};

struct cli_dir {
	const char *path;
	int lock_fd;
	uint64_t node_id; /* 0: node.json cannot be read */
	struct raftdir raft;
	struct peek store;
};

void dir_path(const struct cli_dir *d, const char *name, char out[PATH_MAX]);
/* Lock the directory. Fails with TALLY_EBUSY if tallyd is using it, or with
 * TALLY_ENOTFOUND if it is not a data directory. */
int dir_lock(struct cli_dir *d, struct tally_errmsg *msg) TALLY_MUST_CHECK;
int dir_read_id(struct cli_dir *d, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Lock path and read its node id, log and store. Unlocks on failure. */
int dir_open(struct cli_dir *d, const char *path,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void dir_close(struct cli_dir *d);

void dir_hex(const uint8_t *id, char out[CLI_DIR_HEX_LEN]);
/* Return a small file as a string that the caller frees, or NULL on error. */
char *dir_read_file(const struct cli_dir *d, const char *name);
/* Replace a file atomically and durably. */
int dir_write_file(const struct cli_dir *d, const char *name, const char *text,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* If running as root, transfer root's files below path to the owner of path. */
void dir_give_to_owner(const char *path);

/* Build the output of log-info and recover --report; the caller frees it. */
cJSON *dir_json(const struct cli_dir *d);
/* Return this node's entry in the last configuration, or NULL. */
const struct raftdir_member *dir_self(const struct cli_dir *d);
/* Print json in the selected output format and free it. Returns CLI_DONE. */
int dir_print(const struct cli *c, cJSON *json);
void dir_add_u64(cJSON *json, const char *name, uint64_t v);

#endif
