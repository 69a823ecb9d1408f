/* SPDX-License-Identifier: Apache-2.0
 *
 * Test fixture: a state machine on a temporary store, driven by real log
 * entries. Any unexpected failure ends the test.
 */
#ifndef TALLY_TESTS_FSM_H
#define TALLY_TESTS_FSM_H

#include "base/buf.h"
#include "fsm/fsm.h"
#include "fsm/query.h"
#include "store/store.h"
#include "wire/replication/cmd.h"
#include "wire/record/entry.h"

struct tfsm {
	char *dir;
	struct store *store;
	struct fsm *fsm;
	uint64_t journal_bytes; /* takes effect with tfsm_reopen */
	uint64_t index;         /* of the last entry */
	int64_t now_ns;         /* time of the next log entry */
	int64_t margin_ms;      /* of that time */
	struct cmd_result r;    /* of the last operation */
	struct tally_buf buf;   /* the last entry */
	struct tally_buf txn;   /* the transaction being built */
	/* Called before an entry is applied; see trial.h. May be NULL. */
	void (*on_entry)(struct tfsm *f, struct tally_bytes entry);
};

enum { TFSM_START_NS = 1000000000, TFSM_TICK_NS = 1000000 };

void tfsm_open(struct tfsm *f);
void tfsm_close(struct tfsm *f);
/* Close the store and open it again. */
void tfsm_reopen(struct tfsm *f);

/* Build commands with tenant "default", mode 0644 and the default limit. A
 * CMD_LIMITS sets the limits on bytes and entries.
 * The strings are not copied. */
struct cmd tfsm_op(enum cmd_type type, const char *key);
struct cmd tfsm_op_value(
    enum cmd_type type, const char *key, const char *value);
struct cmd tfsm_op_rename(const char *from, const char *to);

/* Encode n commands as a log entry, valid until the next call. */
struct tally_bytes tfsm_pack(struct tfsm *f, const struct cmd *ops, uint32_t n);
/* Apply an entry and commit. If out is not NULL it receives n results, which
 * the caller must free. Returns the error of fsm_apply or the commit. */
int tfsm_apply(struct tfsm *f, struct tally_bytes entry, uint32_t n,
    struct cmd_result *out);
/* Apply one command and return its error. The full result is in f->r. */
int tfsm_run(struct tfsm *f, const struct cmd *op);
/* Shortcuts for tfsm_run. */
int tfsm_set(struct tfsm *f, const char *key, const char *value);
int tfsm_do(struct tfsm *f, enum cmd_type type, const char *key);
int tfsm_rename(struct tfsm *f, const char *from, const char *to);
/* Create the tenant unless it exists, and return its name. Preserves f->r. */
struct tally_bytes tfsm_tenant(struct tfsm *f, const char *name);
/* Build a transaction. It has an else branch if elses.ops is not NULL. */
struct tfsm_branch {
	const struct cmd *ops;
	uint32_t n;
};
struct cmd tfsm_op_txn(struct tfsm *f, struct tfsm_branch compares,
    struct tfsm_branch thens, struct tfsm_branch elses);

/* Get the attributes of path. Returns 0 or TALLY_ENOTFOUND. */
int tfsm_stat(struct tfsm *f, const char *path, struct tally_attr *out);
/* Does path hold this value? */
bool tfsm_has(struct tfsm *f, const char *path, const char *value);
struct store_state tfsm_state(struct tfsm *f);
struct query_limits tfsm_usage(struct tfsm *f);
/* Changes after a revision as text: "set a/b;rename c<a/b;". Lives until the
 * next call. */
const char *tfsm_changes(struct tfsm *f, uint64_t from);
/* Advance the leader's clock. */
void tfsm_sleep_ms(struct tfsm *f, int64_t ms);
/* Assert that counters, indexes and the state hash are consistent. */
void tfsm_audit(struct tfsm *f);

#endif
