/* SPDX-License-Identifier: Apache-2.0
 *
 * A reference model of the state machine for the commands of lib/gen.h,
 * implemented with plain arrays and linear scans.
 */
#ifndef TALLY_TESTS_MODEL_H
#define TALLY_TESTS_MODEL_H

#include "lib/gen.h"
#include "wire/replication/cmd.h"
#include "wire/record/entry.h"
#include "wire/path.h"

enum {
	MODEL_NODES_MAX = 600,
	MODEL_TENANTS = 2,
	MODEL_XATTRS = 3,      /* "x", "y", "z" */
	MODEL_IDEM_MAX = 1536, /* 6 keys, 2 tenants and none; clients of sim/ */
};

struct model_xattr {
	bool is_set;
	uint8_t len;
	char value[8];
};

struct model_node {
	bool used;
	uint8_t tenant; /* 0 "default", 1 "other" */
	char path[TALLY_PATH_MAX + 1];
	struct tally_attr a;
	bool has_owner; /* its owner or mode has been set */
	char value[GEN_VALUE_MAX + 1];
	struct model_xattr xattr[MODEL_XATTRS];
};

struct model_idem {
	bool used;
	uint8_t tenant;
	uint32_t uid;
	char key[12];
	uint8_t request[32]; /* hash */
	struct cmd_result r; /* without data */
};

/* The state that a failed transaction rolls back. */
struct model_state {
	struct model_node nodes[MODEL_NODES_MAX];
	uint64_t revision;
	uint64_t next_ino;
	int64_t clock_ns;
	uint32_t tenant_id[MODEL_TENANTS]; /* 0 = not yet created */
	uint32_t next_tenant;
	uint64_t max_bytes[MODEL_TENANTS];
	uint64_t max_entries[MODEL_TENANTS];
};

struct model {
	struct model_state s;
	struct model_state saved;
	struct model_idem idem[MODEL_IDEM_MAX];
	struct tally_buf changes; /* of the last operation, "set a/b;" */
	/* The current command. */
	int64_t entry_ns;
	int64_t now_ns;
	int64_t file_time_ns;
	uint32_t nth; /* position in the log entry; set by the caller */
	uint64_t op_revision;
	size_t changes_start; /* where its changes begin, after expiries */
	struct cmd_caller caller;
	uint8_t tenant;
};

struct model *model_new(void);
void model_free(struct model *m);
/* Execute a command. r->data is not filled in. */
void model_run(struct model *m, const struct cmd *op, int64_t entry_ns,
    struct cmd_result *r);
/* The node at a path, or NULL. */
struct model_node *model_find(
    struct model *m, uint8_t tenant, struct tally_bytes path);
/* A gen_peek_fn. */
bool model_peek(const struct cmd *op, struct tally_attr *out, void *m);
uint8_t model_tenant(struct tally_bytes name);

#endif
