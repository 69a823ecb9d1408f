// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/trial.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

#include "base/log.h"
#include "lib/fail.h"
#include "lib/run.h"
#include "store/store_priv.h"

enum {
	ENTRIES_MAX = 150, /* that one test examines */
	CALLS_MAX = 1000,  /* of an entry; the cost is their square */
	BYTES_MAX = 200 << 10,
	RECORDS_MAX = 150, /* of a store whose records are corrupted */
	WORK_MAX = 400000, /* calls in the trials of one test */
	TEXT_MAX = 8192,
};

enum defect { NO_DEFECT, FIRST_BYTE, UNDECODABLE };

struct trial {
	struct store *store;
	struct fsm *fsm;
	struct tally_bytes entry;
	enum defect defect; /* of the following record */
	enum store_db db;
	struct tally_bytes key, raw;
};

struct outcome {
	int err;
	uint64_t kind;    /* hash of the commands' errors */
	uint64_t results; /* hashes */
	uint64_t state;
};

static uint64_t mix(uint64_t hash, const void *p, size_t len)
{
	return XXH3_64bits_withSeed(p, len, hash);
}

static bool is_same(struct outcome a, struct outcome b)
{
	return a.err == b.err && a.results == b.results && a.state == b.state;
}

/* --- one run */

static void on_result(uint32_t op, struct cmd_result *r, void *outcome)
{
	const uint64_t fields[] = {op, (uint64_t)r->err, r->revision,
	    r->changed, r->succeeded, (uint64_t)r->number, r->usage, r->limit,
	    r->attr.ino, r->attr.size, r->need.writes};
	struct outcome *o = outcome;

	o->kind = mix(o->kind, &r->err, sizeof(r->err));
	o->results = mix(o->results, fields, sizeof(fields));
	o->results = mix(o->results, r->data.p, r->data.len);
	cmd_result_fini(r);
}

static void corrupt(const struct trial *t, struct store_txn *txn)
{
	static uint8_t raw[BYTES_MAX];
	struct tally_bytes value = store_payload(tally_bytes(raw, t->raw.len));

	memcpy(raw, t->raw.p, t->raw.len);
	if (t->defect == UNDECODABLE) {
		value = tally_bytes_str("\xff");
		put_le64(raw, store_checksum(t->db, t->key, value));
	} else {
		/* Without a value, the checksum itself is changed. */
		raw[value.len ? STORE_CHECKSUM_LEN : t->raw.len - 1] ^= 1;
	}
	RUN_MUST(store_write(txn, t->db, t->key, value, get_le64(raw)) == 0);
}

static struct outcome run(const struct trial *t)
{
	uint8_t state[STORE_STATE_LEN];
	struct outcome o = {0};
	struct store_txn *txn;

	o.err = store_begin_write(t->store, &txn);
	if (o.err)
		return o;
	if (t->defect)
		corrupt(t, txn);
	o.err = fsm_apply(t->fsm, txn, t->entry, on_result, &o);
	if (!o.err)
		o.err = txn->err; /* as store_commit would report */
	store_state_encode(&txn->state, state);
	/* This sum covers the records of all databases. */
	o.state = mix(txn->integrity.sum, state, sizeof(state));
	store_abort(txn);
	if (o.err)
		return (struct outcome){.err = o.err};
	return o;
}

/* --- faults */

static void fail_each_call(
    struct trial *t, unsigned kinds, struct outcome normal)
{
	struct fail_loop loop = {.kinds = kinds, .code = ENOMEM};

	while (fail_next(&loop)) {
		struct outcome o;

		if (kinds == FAIL_ALLOC) { /* its buffers must be empty */
			fsm_free(t->fsm);
			t->fsm = fsm_new();
		}
		fail_begin(&loop);
		o = run(t);
		if (!fail_end(&loop) && loop.nth == 1)
			return;
		RUN_MUST_MSG(o.err == TALLY_ENOMEM || is_same(o, normal),
		    "failing call %lu (%s) changes the outcome (error %d)",
		    loop.nth, loop.call, o.err);
		RUN_MUST_MSG(is_same(run(t), normal),
		    "failing call %lu (%s) changes the next run", loop.nth,
		    loop.call);
	}
}

static bool is_corruption(int err)
{
	return err == TALLY_ECORRUPT || err == TALLY_EVERSION;
}

static void corrupt_record(struct trial *t, struct outcome normal)
{
	const char *db = store_names[t->db];
	struct outcome o;

	t->defect = FIRST_BYTE;
	o = run(t);
	if (is_same(o, normal))
		return;
	RUN_MUST_MSG(o.err == TALLY_ECORRUPT,
	    "a corrupt record %#x of %s changes the outcome (error %d)",
	    t->key.p[0], db, o.err);
	t->defect = UNDECODABLE;
	o = run(t);
	RUN_MUST_MSG(is_corruption(o.err) || o.results == normal.results,
	    "an undecodable record %#x of %s changes a result (error %d)",
	    t->key.p[0], db, o.err);
}

static void corrupt_each_record(struct trial *t, struct outcome normal)
{
	struct store_txn *reader;
	bool is_small;

	RUN_MUST(store_begin_read(t->store, &reader) == 0);
	is_small = store_record_count(reader) <= RECORDS_MAX;
	for (t->db = 0; is_small && t->db < STORE_DB_COUNT; t->db++) {
		MDB_cursor *cursor;
		MDB_val k, v;

		RUN_MUST(!mdb_cursor_open(
		    reader->txn, reader->env->dbi[t->db], &cursor));
		while (!mdb_cursor_get(cursor, &k, &v, MDB_NEXT)) {
			t->key = store_bytes(k);
			t->raw = store_bytes(v);
			corrupt_record(t, normal);
		}
		mdb_cursor_close(cursor);
	}
	store_abort(reader);
}

/* --- entries */

static uint64_t seen[ENTRIES_MAX];
static size_t examined;
static unsigned long work;

/* Valgrind and the sanitizers are much slower. */
static unsigned long work_max(void)
{
#if defined(__SANITIZE_ADDRESS__) || defined(__SANITIZE_THREAD__)
	return WORK_MAX / 4;
#else
	return getenv("TEST_WRAPPER") ? WORK_MAX / 40 : WORK_MAX;
#endif
}

/* Compare the first command, the errors and the number of calls. */
static bool is_new(struct tally_bytes entry, uint64_t errs, unsigned long calls)
{
	struct cmd_entry e;
	struct cmd op = {0};

	if (cmd_entry_decode(entry, &e) || cmd_decode(&e.ops, &op))
		return false;
	seen[examined] = errs ^ calls << 16 ^ (uint64_t)op.space << 8 ^ op.type;
	for (size_t i = 0; i < examined; i++)
		if (seen[i] == seen[examined])
			return false;
	return true;
}

static void try_entry(struct trial *t)
{
	struct outcome normal;
	unsigned long calls;

	(void)fail_nth(FAIL_LMDB, 0, 0);
	normal = run(t);
	calls = fail_nth(0, 0, 0);
	if (normal.err || calls > CALLS_MAX ||
	    !is_new(t->entry, normal.kind, calls))
		return;
	work += calls * calls;
	fail_each_call(t, FAIL_ALLOC, normal);
	fail_each_call(t, FAIL_LMDB, normal);
	corrupt_each_record(t, normal);
}

void trial_entry(struct tfsm *f, struct tally_bytes entry)
{
	struct trial t = {.store = f->store, .entry = entry};

	if (examined == ENTRIES_MAX || work > work_max() ||
	    entry.len + tfsm_state(f).bytes > BYTES_MAX)
		return;
	t.fsm = fsm_new();
	tally_log_setup("critical", TALLY_LOG_TEXT);
	try_entry(&t);
	tally_log_setup("info", TALLY_LOG_TEXT);
	fsm_free(t.fsm);
	examined++;
}

void trial_open(struct tfsm *f)
{
	tfsm_open(f);
	f->on_entry = trial_entry;
	examined = work = 0;
}

uint64_t trial_seed(struct tfsm *f)
{
	f->on_entry = NULL;
	return run_seed();
}

/* --- queries */

static int run_query(struct store *s, trial_query_fn query, char text[TEXT_MAX])
{
	/* Its allocation must not be the one that fails. */
	struct tally_buf out = {
	    .p = (uint8_t *)text, .cap = TEXT_MAX, .limit = TEXT_MAX};
	struct store_txn *t;
	int err = store_begin_read(s, &t);

	if (err)
		return err;
	err = query(t, &out);
	store_abort(t);
	tally_buf_u8(&out, 0);
	RUN_MUST(!out.err);
	return err;
}

const char *trial_query(struct tfsm *f, trial_query_fn query)
{
	static char normal[TEXT_MAX], text[TEXT_MAX];
	struct fail_loop loop = {.kinds = FAIL_ANY, .code = ENOMEM};

	ck_assert_int_eq(run_query(f->store, query, normal), 0);
	while (fail_next(&loop)) {
		int err;

		fail_begin(&loop);
		err = run_query(f->store, query, text);
		(void)fail_end(&loop);
		RUN_MUST_MSG(err ? err == TALLY_ENOMEM : !strcmp(text, normal),
		    "failing call %lu (%s) gives error %d and \"%s\"", loop.nth,
		    loop.call, err, err ? "" : text);
	}
	return normal;
}
