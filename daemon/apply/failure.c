// SPDX-License-Identifier: Apache-2.0
/* Logs and records the command on which the apply thread fails. */
#include <config.h>

#include "daemon/apply/failure.h"

#include <errno.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/file.h"
#include "base/log.h"
#include "daemon/util/restart.h"
#include "fsm/fsm.h"
#include "store/store.h"
#include "wire/api/history_author.h"

#define FAILURE_FILE "FAILED_COMMAND"

static struct {
	const char *dir;
	char path[PATH_MAX];
	uint64_t recorded_index; /* 0 if there is no record */
	uint64_t index;
	struct tally_bytes entry;
} failure;

void failure_init(const char *data_dir, bool has_log)
{
	struct tally_buf text = tally_buf(PATH_MAX);

	failure.dir = data_dir;
	(void)snprintf(failure.path, PATH_MAX, "%s/" FAILURE_FILE, data_dir);
	(void)!tally_file_get(failure.path, &text, NULL);
	tally_buf_u8(&text, 0);
	if (!text.err)
		failure.recorded_index = strtoull((char *)text.p, NULL, 10);
	tally_buf_fini(&text);
	failure_clear(has_log ? 0 : UINT64_MAX);
}

static void failure_describe(const struct cmd *op, struct tally_buf *out)
{
	const struct cmd_caller *c = &op->caller;
	const struct history_change change = {.command = (uint8_t)op->type,
	    .author = {.uid = c->node.len ? c->author_uid : c->uid,
		.key_id = c->key_id,
		.name = c->name,
		.node = c->node}};

	tally_buf_printf(out, "%s by ", cmd_name(op->type));
	history_author_format(&change, out);
}

/* Runs in a signal handler too, so it must neither allocate nor lock. */
static void failure_report(const char *cause, bool may_be_corrupt)
{
	char name[32], what[1800] = "", text[PATH_MAX];
	struct tally_buf fixed = {
	    .p = (uint8_t *)what, .cap = sizeof(what), .limit = sizeof(what)};
	struct cmd_entry e = {0};
	struct cmd op = {0};
	int err = cmd_entry_decode(failure.entry, &e);

	(void)sprintf(text, "log entry %" PRIu64 " failed", failure.index);
	if (may_be_corrupt)
		restart_verify(text);
	for (uint32_t i = 0; !err && i < fsm_position; i++)
		err = cmd_decode(&e.ops, &op);
	if (!err && op.space) /* a refused command is not the cause */
		failure_describe(&op, &fixed);
	(void)sprintf(name, "%" PRIu64 ".%" PRIu32, failure.index,
	    *what ? fsm_position : 0);
	tally_buf_printf(&fixed, "%s: %s", *what ? "" : "whole entry", cause);
	(void)sprintf(text, "%s %" PRIx64 " %s\n", name, e.seq, what);
	err = tally_file_put(failure.dir, FAILURE_FILE, tally_bytes_str(text));
	(void)snprintf(text, sizeof(text), "tally doctor -D %s", failure.dir);
	tally_log(TALLY_LOG_CRITICAL, "a committed command failed",
	    F_STR("command", name), F_STR("what", what),
	    F_BYTES("tenant", op.tenant), F_BYTES("key", op.key),
	    F_STR("run", text),
	    F_STR("not_recorded", err ? tally_err_text(err) : NULL), F_END);
}

static void on_crash(int signum)
{
	if (signum != SIGABRT || errno != ENOMEM) /* see tally_alloc */
		failure_report(signum == SIGABRT ? "failed assertion" : "crash",
		    store_is_in_lmdb);
}

void failure_begin(uint64_t index, struct tally_bytes entry)
{
	if (!failure.dir)
		return;
	failure.index = index;
	failure.entry = entry;
	errno = 0;
	restart_on_crash = on_crash;
}

/* Report whether err is due to this node's resources or release, and not to a
 * defect. */
static bool failure_is_local(int err)
{
	return err == TALLY_EIO || err == TALLY_EFULL || err == TALLY_ENOMEM ||
	       err == TALLY_EVERSION;
}

void failure_end(int err)
{
	const bool has_begun = restart_on_crash != NULL;

	restart_on_crash = NULL;
	if (!has_begun || !err || failure_is_local(err))
		return;
	failure_report(err == TALLY_ECORRUPT ? "failed consistency check"
					     : tally_err_text(err),
	    err == TALLY_ECORRUPT);
	abort();
}

void failure_clear(uint64_t index)
{
	int err;

	if (!failure.recorded_index || index < failure.recorded_index)
		return;
	failure.recorded_index = 0;
	err = tally_file_unlink(NULL, failure.path, NULL);
	if (err || (err = tally_file_sync_dir(failure.dir)))
		tally_die("cannot remove a file", failure.path, err);
}
