/* SPDX-License-Identifier: Apache-2.0
 *
 * A data directory as the offline commands see it: log-info, recover, doctor.
 */
#ifndef TALLY_CLI_DIR_H
#define TALLY_CLI_DIR_H

#include <limits.h>

#include "backup/peek.h"
#include "cli/cli.h"
#include "raftdir/raftdir.h"

enum {
	CLI_DIR_HEX_LEN = 2 * STORE_CLUSTER_ID_LEN + 1,
	CLI_DIR_DESC_CLUSTER = 24, /* where a snapshot has the cluster id */
};

struct cli_dir {
	const char *path;
	int lock_fd;
	uint64_t node_id; /* 0: node.json cannot be read */
	struct raftdir raft;
	struct peek store;
};

void dir_path(const struct cli_dir *d, const char *name, char out[PATH_MAX]);
/* TALLY_EBUSY: a tallyd uses it. TALLY_ENOTFOUND: no data directory. */
int dir_lock(struct cli_dir *d, struct tally_errmsg *msg) TALLY_MUST_CHECK;
int dir_read_id(struct cli_dir *d, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* All of it; closes what it has opened if it fails. */
int dir_open(struct cli_dir *d, const char *path,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void dir_close(struct cli_dir *d);

void dir_hex(const uint8_t *id, char out[CLI_DIR_HEX_LEN]);
/* A small file, with a NUL behind it; NULL if it cannot be read. */
char *dir_read_file(const struct cli_dir *d, const char *name);
/* Durable, in one step. */
int dir_write_file(const struct cli_dir *d, const char *name, const char *text,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Root has made files in a data directory of somebody else: they are for him.
 */
void dir_give_to_owner(const char *path);

/* What log-info and recover --report print. */
cJSON *dir_json(const struct cli_dir *d);
/* Our own row of the last configuration, or NULL. */
const struct raftdir_member *dir_self(const struct cli_dir *d);
/* On one line, or as lines of names and values; frees json. CLI_DONE. */
int dir_print(const struct cli *c, cJSON *json);
void dir_add_u64(cJSON *json, const char *name, uint64_t v);

#endif
