// SPDX-License-Identifier: Apache-2.0
/* Apply arbitrary log entries to a populated store and check its invariants.
 * Input that is not a log entry is read as one byte of time followed by
 * commands. */
#include <config.h>

#include "fsm/fsm.h"
#include "fsm/query.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "lib/audit.h"
#include "wire/record/entry.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { FUZZ_MAX = 1 << 20, FUZZ_START_S = 1000, FUZZ_MAP = 64 << 20 };

static const uint64_t FUZZ_SESSION = FUZZ_START_S * 1000000000ULL + 6;
static struct store *fuzz_store;
static struct fsm *fuzz_fsm;

static void on_result(uint32_t op, struct cmd_result *r, void *arg)
{
	struct cmd_result d;
	struct tally_reader in;
	struct tally_buf b;

	(void)op;
	(void)arg;
	tally_buf_init(&b, CMD_RESULT_DATA_MAX + FUZZ_MAX);
	cmd_result_init(&d);
	cmd_result_encode(r, &b);
	in = tally_reader(b.p, b.len);
	tally_assert(cmd_result_decode(&in, &d) == 0 && in.left == 0);
	tally_assert(d.err == r->err && d.revision == r->revision);
	cmd_result_fini(&d);
	cmd_result_fini(r);
	tally_buf_fini(&b);
}

static void fuzz_put(struct tally_buf *b, enum cmd_type type, const char *key,
    const char *value, uint64_t ttl_ms)
{
	struct cmd op = {.type = type,
	    .space = TALLY_SPACE_KEYS,
	    .tenant = tally_bytes_str("default"),
	    .key = tally_bytes_str(key),
	    .value = tally_bytes_str(value),
	    .ttl_ms = ttl_ms};

	cmd_encode(&op, b);
}

/* Open session FUZZ_SESSION and lock "a/b" (inode 16). */
static void fuzz_lock(struct tally_buf *b)
{
	struct cmd op = {.type = CMD_SESSION_OPEN,
	    .space = TALLY_SPACE_KEYS,
	    .tenant = tally_bytes_str("default"),
	    .session.lease_ms = 15000};

	cmd_encode(&op, b);
	op = cmd_as(&op, CMD_LOCK);
	op.lock.session.id = FUZZ_SESSION;
	op.ino = 16;
	cmd_encode(&op, b);
	op.lock.owner = 1;
	op.lock.wait = 1;
	cmd_encode(&op, b);
	op.lock.owner = 2;
	op.lock.is_posix = true;
	cmd_encode(&op, b);
	op.lock.owner = 3;
	cmd_encode(&op, b);
}

static void fuzz_fill(struct store_txn *t)
{
	struct tally_buf b;

	tally_buf_init(&b, FUZZ_MAX);
	cmd_entry_begin(&b, 1, 1, FUZZ_START_S * 1000000000LL);
	fuzz_put(&b, CMD_SET, "a/b", "value", 0);
	fuzz_put(&b, CMD_SET, "a/c/b", "7", 1000);
	fuzz_put(&b, CMD_SET, "a-", "", 2000);
	fuzz_put(&b, CMD_MKDIR, "b", "", 0);
	fuzz_put(&b, CMD_SYMLINK, "a0", "a/b", 0);
	fuzz_put(&b, CMD_SET, "b/b", "7", 0);
	fuzz_lock(&b);
	cmd_entry_end(&b, 11);
	tally_assert(
	    fsm_apply(fuzz_fsm, t, tally_buf_bytes(&b), on_result, NULL) == 0);
	tally_buf_fini(&b);
}

/* Open the store and unlink its files, so that nothing is left behind. */
static void fuzz_open(void)
{
	struct store_opts opts = {
	    .map_bytes = FUZZ_MAP, .create = true, .nosync = true};
	char dir[] = "/tmp/tally-fuzz-XXXXXX";
	char file[64];
	struct lock_session known;
	struct store_txn *t;

	tally_assert(mkdtemp(dir));
	tally_assert(store_open(dir, &opts, &fuzz_store, NULL) == 0);
	fuzz_fsm = fsm_new();
	tally_assert(store_begin_write(fuzz_store, &t) == 0);
	fuzz_fill(t);
	tally_assert(query_session(t, FUZZ_SESSION, &known) == 0);
	tally_assert(store_commit(t) == 0);
	for (int i = 0; i < 2; i++) {
		(void)strcpy(file, dir);
		(void)strcat(file, i ? "/lock.mdb" : "/data.mdb");
		(void)unlink(file);
	}
	(void)rmdir(dir);
}

/* Return false after a local failure, which ends the transaction. */
static bool fuzz_apply(struct store_txn *t, struct tally_bytes entry)
{
	int err = fsm_apply(fuzz_fsm, t, entry, on_result, NULL);
	const char *wrong;

	tally_assert(err == 0 || err == TALLY_ECORRUPT ||
		     err == TALLY_EVERSION || err == TALLY_EFULL);
	if (err)
		return false;
	wrong = audit_txn(t);
	if (wrong)
		tally_panic(__FILE__, __LINE__, wrong);
	return true;
}

/* Wrap all decodable commands in a log entry. */
static void fuzz_pack(const uint8_t *data, size_t size, struct tally_buf *out)
{
	struct tally_reader r = tally_reader(data, size);
	uint8_t seconds = rd_u8(&r);
	const uint8_t *ops = r.p;
	struct cmd op;
	uint32_t n = 0;

	cmd_entry_begin(out, 1, 2, (FUZZ_START_S + seconds) * 1000000000LL);
	while (n < CMD_ENTRY_OPS_MAX && cmd_decode(&r, &op) == 0) {
		tally_buf_put(out, ops, (size_t)(r.p - ops));
		ops = r.p;
		n++;
	}
	cmd_entry_end(out, n);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct tally_bytes entry = tally_bytes(data, size);
	struct cmd_entry decoded;
	struct store_txn *t;
	struct tally_buf b;

	if (!fuzz_store)
		fuzz_open();
	tally_buf_init(&b, FUZZ_MAX);
	if (cmd_entry_decode(entry, &decoded)) {
		fuzz_pack(data, size, &b);
		entry = tally_buf_bytes(&b);
	}
	tally_assert(store_begin_write(fuzz_store, &t) == 0);
	if (fuzz_apply(t, entry))
		(void)fuzz_apply(t, entry);
	store_abort(t);
	tally_buf_fini(&b);
	return 0;
}
