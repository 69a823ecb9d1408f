// SPDX-License-Identifier: Apache-2.0
/* usage: replay_fixture DIR
 *
 * The logs of an unpacked fixture (see freeze.py) must lead to exactly the
 * records that the release which wrote them has stored. Otherwise the members
 * of a cluster would diverge during an upgrade. Prints each command that the
 * logs lack. This is a step of test_frozen.py. */
#include <config.h>

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "fsm/fsm.h"
#include "lib/audit.h"
#include "lib/run.h"
#include "offline/raftdir.h"

#define ADVICE "see \"Changing a format\" in doc/dev/FORMAT.md"

enum { NODES = 3, TYPES_MAX = 256, MAP_BYTES = 1 << 28 };

static const enum cmd_type types[] = {
#define X(type, number, name, function, traits) type,
#include "wire/replication/cmd_table.h"
#undef X
};

static const char *fixture_dir;
static bool has_succeeded[TYPES_MAX];

struct replay {
	struct fsm *fsm;
	struct store_txn *txn;
	uint64_t last_index;
	struct cmd_entry entry; /* its commands that have no result yet */
};

static void on_result(uint32_t nth, struct cmd_result *result, void *arg)
{
	struct replay *r = arg;
	struct cmd op;

	(void)nth;
	RUN_MUST(cmd_decode(&r->entry.ops, &op) == 0);
	has_succeeded[op.type] |= !result->err;
	cmd_result_fini(result);
}

static bool on_entry(const struct raftdir_entry *e, void *arg)
{
	struct replay *r = arg;
	struct store_state *state = store_state(r->txn);
	uint8_t *data;
	int err;

	if (e->index <= state->applied_index || e->index > r->last_index)
		return true;
	if (e->type == RAFTDIR_COMMAND) {
		data = tally_alloc(e->len);
		RUN_MUST(raftdir_entry_read(e, data) == 0);
		err = cmd_entry_decode(tally_bytes(data, e->len), &r->entry);
		if (!err)
			err = fsm_apply(r->fsm, r->txn,
			    tally_bytes(data, e->len), on_result, r);
		RUN_MUST_MSG(!err, "log entry %" PRIu64 ": %s; " ADVICE,
		    e->index, tally_err_name(err));
		free(data);
	}
	state->applied_index = e->index;
	state->applied_term = e->term;
	return true;
}

static void compare_database(const char *node, enum store_db db,
    struct store_txn *actual, struct store_txn *expected)
{
	struct tally_bytes key[2], value[2];
	struct store_iter *a, *b;
	int err[2];

	RUN_MUST(store_iter_open(actual, db, &a) == 0);
	RUN_MUST(store_iter_open(expected, db, &b) == 0);
	err[0] = store_iter_first(a, &key[0], &value[0]);
	err[1] = store_iter_first(b, &key[1], &value[1]);
	for (size_t n = 1;
	     err[0] != TALLY_ENOTFOUND || err[1] != TALLY_ENOTFOUND; n++) {
		RUN_MUST_MSG(!err[0] && !err[1] &&
				 tally_bytes_eq(key[0], key[1]) &&
				 tally_bytes_eq(value[0], value[1]),
		    "%s: record %zu of database %d (enum store_db) differs; " ADVICE,
		    node, n, db);
		err[0] = store_iter_next(a, &key[0], &value[0]);
		err[1] = store_iter_next(b, &key[1], &value[1]);
	}
	store_iter_close(a);
	store_iter_close(b);
}

static void compare(
    const char *node, struct store_txn *actual, struct store_txn *expected)
{
	uint8_t a[STORE_STATE_LEN], b[STORE_STATE_LEN];
	const char *wrong = audit_txn(actual);

	RUN_MUST_MSG(!wrong, "%s: %s", node, wrong);
	for (enum store_db db = 0; db < STORE_DB_COUNT; db++)
		compare_database(node, db, actual, expected);
	store_state_encode(store_state(actual), a);
	store_state_encode(store_state(expected), b);
	RUN_MUST_MSG(
	    !memcmp(a, b, sizeof(a)), "%s: the counters differ; " ADVICE, node);
}

static struct store *open_store(const char *parent, const char *name)
{
	const struct store_opts opts = {.map_bytes = MAP_BYTES, .nosync = true};
	char *dir = tally_format("%s/%s", parent, name);
	struct tally_errmsg msg;
	struct store *store;

	RUN_MUST_MSG(store_open(dir, &opts, &store, &msg) == 0, "%s", msg.text);
	free(dir);
	return store;
}

static void replay_node(const char *dir, struct store_txn *expected)
{
	struct replay r = {.fsm = fsm_new(),
	    .last_index = store_state(expected)->applied_index};
	struct store *store = open_store(dir, "state");
	char *raft_dir = tally_format("%s/raft", dir);
	struct tally_errmsg msg;
	struct raftdir log;

	RUN_MUST(store_begin_write(store, &r.txn) == 0);
	ck_assert_uint_lt(store_state(r.txn)->applied_index, r.last_index);
	RUN_MUST_MSG(raftdir_scan(raft_dir, on_entry, &r, &log, &msg) == 0,
	    "%s", msg.text);
	RUN_MUST_MSG(log.state == RAFTDIR_SOUND, "%s: %s", raft_dir, log.why);
	compare(dir, r.txn, expected);
	store_abort(r.txn);
	store_close(store);
	fsm_free(r.fsm);
	free(raft_dir);
}

START_TEST(every_command_has_the_effect_that_it_had_in_its_release)
{
	struct store *store = open_store(fixture_dir, "expected");
	struct store_txn *expected;

	RUN_MUST(store_begin_read(store, &expected) == 0);
	for (int n = 1; n <= NODES; n++) {
		char *data_dir = tally_format("%s/n%d/data", fixture_dir, n);

		replay_node(data_dir, expected);
		free(data_dir);
	}
	store_abort(expected);
	store_close(store);
	for (size_t i = 0; i < sizeof(types) / sizeof(*types); i++)
		if (!has_succeeded[types[i]])
			(void)printf("lacks %s\n", cmd_name(types[i]));
}
END_TEST

int main(int argc, char **argv)
{
	const TTest *const tests[] = {
	    every_command_has_the_effect_that_it_had_in_its_release};

	if (argc != 2)
		return 2;
	fixture_dir = argv[1];
	return RUN_TESTS("replay_fixture", tests);
}
