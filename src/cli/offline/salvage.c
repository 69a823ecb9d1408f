// SPDX-License-Identifier: Apache-2.0
/*
 * `tally recover` on a corrupt data directory.
 *
 * A new store is built in DIR/salvage-TIME, and then takes the place of the old
 * files, which move into that directory. The data directory is then equivalent
 * to a restored one. During the exchange, DIR/RECOVERING names the directory,
 * which blocks tallyd and lets the next run finish the exchange.
 */
#include <config.h>

#include "cli/offline/dir.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "base/file.h"
#include "offline/salvage.h"
#include "base/mem.h"
#include "wire/replication/cmd.h"

enum { SALVAGE_PRINT_MAX = 100, SALVAGE_DIR_NAME_MAX = 48 };

#define SALVAGE_PREFIX "salvage-"

struct run {
	const struct cli_dir *dir;
	struct tally_dir top;            /* the data directory */
	char name[SALVAGE_DIR_NAME_MAX]; /* of the working directory */
	struct tally_path work;
	struct salvage *salvage;
	bool is_log_only; /* nothing proves that the log began with no data */
};

/* Return the name of a file in the working directory, relative to r->top. */
static struct tally_path run_name(const struct run *r, const char *name)
{
	struct tally_path path;

	(void)snprintf(path.s, sizeof(path.s), "%s/%s", r->name, name);
	return path;
}

/* --- the log */

struct replay {
	struct salvage *salvage; /* NULL: only find the last usable entry */
	uint64_t index;          /* of the last entry so far */
	bool trusts_open;
	int err;
};

static bool on_entry(const struct raftdir_entry *e, void *arg)
{
	struct replay *r = arg;
	size_t len = e->type == RAFTDIR_COMMAND ? e->len : 0;
	uint8_t *data;

	if (e->is_misplaced || (e->is_open && !r->trusts_open) ||
	    e->index > r->index + 1)
		return false;
	if (e->index <= r->index)
		return true;
	if (r->salvage) {
		data = tally_alloc(len + 1);
		r->err = len ? raftdir_entry_read(e, data) : 0;
		if (!r->err)
			r->err =
			    salvage_apply(r->salvage, tally_bytes(data, len));
		free(data);
	}
	r->index += !r->err;
	return !r->err;
}

static void log_each(const struct cli_dir *d, raftdir_entry_fn fn, void *arg)
{
	struct raftdir *scan = tally_new(struct raftdir);
	struct tally_errmsg msg;

	/* dir_open has reported the errors; use what precedes them. */
	(void)!raftdir_scan(dir_path(d, "raft").s, fn, arg, scan, &msg);
	free(scan);
}

/* Visit the unbroken run of intact entries after r->index. */
static void replay_log(const struct cli_dir *d, struct replay *r)
{
	/* An open segment does not record its first index. If entries are
	 * missing without a trace, a segment before it may be lost. */
	r->trusts_open = strcmp(d->raft.file, RAFTDIR_MARK_FILE) != 0;
	log_each(d, on_entry, r);
}

static uint64_t log_reach(const struct cli_dir *d, uint64_t from)
{
	struct replay r = {.index = from};

	replay_log(d, &r);
	return r.index;
}

static bool on_first_command(const struct raftdir_entry *e, void *arg)
{
	struct cmd_entry head;
	int64_t *out_ns = arg;
	uint8_t *data;

	if (e->type != RAFTDIR_COMMAND)
		return true;
	data = tally_alloc((size_t)e->len + 1);
	if (!raftdir_entry_read(e, data) &&
	    !cmd_entry_decode(tally_bytes(data, e->len), &head))
		*out_ns = head.time_ns;
	free(data);
	return false;
}

/* Return the time of the first command in the log, or INT64_MAX. */
static int64_t log_begin_ns(const struct cli_dir *d)
{
	int64_t ns = INT64_MAX;

	log_each(d, on_first_command, &ns);
	return ns;
}

/* Return the last index that the directory is known to have held. */
static uint64_t known_index(const struct cli_dir *d)
{
	struct raftdir_mark mark;
	uint64_t index = d->raft.last_index;

	if (raftdir_mark_read(d->path, &mark) && mark.last_index > index)
		index = mark.last_index;
	return d->store.state.applied_index > index
		   ? d->store.state.applied_index
		   : index;
}

/* --- building the new store */

static int run_begin(
    struct run *r, enum salvage_source source, struct tally_errmsg *msg)
{

	salvage_free(r->salvage);
	return salvage_begin(dir_path(r->dir, DIR_STORE_FILE).s, source,
	    r->work.s, r->dir->raft.bytes, &r->salvage, msg);
}

/* Report whether the log alone can rebuild the store up to the index needed. */
static bool is_log_complete(
    const struct run *r, const struct salvage_info *last, uint64_t needed)
{
	if (last->was_restored || !needed || log_reach(r->dir, 0) < needed)
		return false;
	/* An entry that is older than the log came from a backup. */
	return last->has_index || last->oldest_ns >= log_begin_ns(r->dir);
}

/* Start from the last commit. If that is not intact, prefer an intact earlier
 * state from which the log leads at least as far. */
static int run_choose_source(struct run *r, struct tally_errmsg *msg)
{
	const struct salvage_info *previous;
	struct salvage_info last;
	uint64_t needed;
	int err = run_begin(r, SALVAGE_LAST, msg);

	if (err || salvage_info(r->salvage)->is_exact)
		return err;
	last = *salvage_info(r->salvage);
	needed = last.has_index ? log_reach(r->dir, last.index)
				: known_index(r->dir);
	if (is_log_complete(r, &last, needed)) {
		r->is_log_only = !last.has_index;
		return run_begin(r, SALVAGE_EMPTY, msg);
	}
	if (!last.has_data)
		return tally_fail(msg, TALLY_ECORRUPT,
		    "the store of %s has no readable record, and the log is not complete; "
		    "restore a backup into a new directory",
		    r->dir->path);
	err = run_begin(r, SALVAGE_PREVIOUS, msg);
	previous = salvage_info(r->salvage);
	if (!err && previous->is_exact &&
	    log_reach(r->dir, previous->index) >= needed)
		return 0;
	return run_begin(r, SALVAGE_LAST, msg);
}

static int run_build(struct run *r, struct tally_errmsg *msg)
{
	struct replay replay = {0};
	int err = run_choose_source(r, msg);

	if (err)
		return err;
	replay.salvage = r->salvage;
	replay.index = salvage_info(r->salvage)->index;
	if (salvage_info(r->salvage)->has_index)
		replay_log(r->dir, &replay);
	if (replay.err && replay.err != TALLY_ECORRUPT)
		return tally_fail(msg, replay.err,
		    "cannot apply log entry %" PRIu64 " in %s: %s",
		    replay.index + 1, r->work.s, tally_err_text(replay.err));
	return salvage_finish(r->salvage, msg);
}

/* Describe the result, and return true if it may have lost entries. */
static bool run_print(const struct run *r, FILE *out, uint64_t max_names)
{
	const struct salvage_info *info = salvage_info(r->salvage);
	uint64_t known = known_index(r->dir);

	(void)fprintf(out, "salvaged %" PRIu64 " entries\n", info->entries);
	salvage_print(r->salvage, out, max_names);
	if (info->named > max_names)
		(void)fprintf(
		    out, "... and %" PRIu64 " more\n", info->named - max_names);
	if (!info->has_index)
		(void)fprintf(out,
		    "the store's counters are lost, so further entries and the most recent writes may be missing\n");
	else if (!info->is_exact)
		(void)fprintf(out,
		    "%" PRIu64
		    " entries are unreadable in total; recent writes that depended on them may be missing\n",
		    info->lost);
	if (info->has_index && info->index < known)
		(void)fprintf(out,
		    "lost: any writes in log entries %" PRIu64 " to %" PRIu64
		    "\n",
		    info->index + 1, known);
	if (r->is_log_only)
		(void)fprintf(out,
		    "the store was rebuilt from the log alone; "
		    "if a restore created this directory, the backup's data may be missing\n");
	(void)fprintf(out,
	    "the history is lost; a new one begins with the settings that were readable:\n"
	    "%sif one is missing, set it again with `tally history limits` or `tally history exclude`\n",
	    salvage_history_settings(r->salvage));
	if (!info->is_exact || info->index < known || r->is_log_only)
		return true;
	(void)fprintf(out, "nothing else is known to be lost\n");
	return false;
}

static int run_save_report(const struct run *r, struct tally_errmsg *msg)
{
	char *text = NULL;
	size_t len = 0;
	FILE *out = open_memstream(&text, &len);
	int err = TALLY_ENOMEM;

	if (out)
		(void)run_print(r, out, UINT64_MAX);
	if (out && fclose(out) == 0)
		err = tally_file_store(&r->top, run_name(r, "report").s,
		    tally_bytes(text, len), 0, msg);
	free(text);
	return err;
}

/* --- exchanging the files */

/* Rename from, if it exists, into or out of the working directory. */
static int move(const struct run *r, const char *from, const char *to,
    struct tally_errmsg *msg)
{
	int err;

	if (faccessat(r->top.fd, from, F_OK, 0) < 0 && errno == ENOENT)
		return 0;
	err = tally_file_rename(&r->top, from, to, msg);
	if (!err)
		err = tally_dir_sync(
		    &r->top, strchr(to, '/') ? r->name : ".", msg);
	if (err)
		return err;
	return tally_dir_sync(&r->top, strchr(to, '/') ? "." : r->name, msg);
}

static int run_exchange(const struct run *r, struct tally_errmsg *msg)
{
	static const char *const old[] = {"state", "raft", RAFTDIR_MARK_FILE,
	    DIR_INVALID, "peers", "joining", "node.json", DIR_NEXT_ID, NULL};
	const char *dir = r->dir->path;
	const struct tally_path result = run_name(r, SALVAGE_RESULT);
	const bool is_pending = dir_has(r->dir, result.s);
	int err = 0;

	for (const char *const *name = old; is_pending && !err && *name; name++)
		err = move(r, *name, run_name(r, *name).s, msg);
	if (!err)
		err = move(r, result.s, "state", msg);
	if (!err)
		err =
		    move(r, DIR_RECOVERING, run_name(r, DIR_RECOVERING).s, msg);
	if (err)
		return err;
	(void)printf("recovered: %s is the first node of a new cluster\n"
		     "The old files and the full report are in %s.\n",
	    dir, r->work.s);
	dir_print_next_steps();
	return 0;
}

/* --- the command */

bool salvage_is_interrupted(const struct cli_dir *d)
{
	char *marker = dir_read_file(d, DIR_RECOVERING);
	bool is_salvage = marker && strncmp(marker, SALVAGE_PREFIX,
					strlen(SALVAGE_PREFIX)) == 0;

	free(marker);
	return is_salvage;
}

static int run_resume(struct run *r, struct tally_errmsg *msg)
{
	char *marker = dir_read_file(r->dir, DIR_RECOVERING);

	(void)snprintf(r->name, sizeof(r->name), "%.*s",
	    marker ? (int)strcspn(marker, "/\n") : 0, marker ? marker : "");
	free(marker);
	r->work = dir_path(r->dir, r->name);
	return run_exchange(r, msg);
}

static int run_check_force(
    const struct run *r, bool has_loss, struct tally_errmsg *msg)
{
	if (dir_has_peers(r->dir))
		return tally_fail(msg, TALLY_EMEMBER,
		    "this node has other members: "
		    "start tallyd, which repairs itself from a healthy majority, or recover on an intact node; "
		    "if neither is possible, add --force");
	return has_loss
		   ? tally_fail(msg, TALLY_ECORRUPT,
			 "the corrupt directory cannot be recovered completely; "
			 "add --force to accept the loss, or restore a backup into a new directory")
		   : 0;
}

static int run_new(const struct cli *c, struct run *r, struct tally_errmsg *msg)
{
	const struct cli_dir *d = r->dir;
	bool is_confirmed = c->given[CLI_YES], has_loss;
	time_t now = time(NULL);
	struct tm tm;
	int err;

	(void)printf("%s\n", d->defect.text);
	do { /* an earlier run may have started in the same second */
		(void)strftime(r->name, sizeof(r->name),
		    SALVAGE_PREFIX "%Y%m%dT%H%M%SZ", gmtime_r(&now, &tm));
		r->work = dir_path(d, r->name);
		now++;
	} while (access(r->work.s, F_OK) == 0);
	err = tally_dir_create(&r->top, r->name, msg);
	if (err)
		return err;
	err = run_build(r, msg);
	has_loss = !err && run_print(r, stdout, SALVAGE_PRINT_MAX);
	if (!err && is_confirmed && !c->given[CLI_FORCE])
		err = run_check_force(r, has_loss, msg);
	if (!err && is_confirmed)
		err = run_save_report(r, msg);
	salvage_free(r->salvage);
	if (err || !is_confirmed) {
		(void)tally_file_remove_tree(&r->top, r->name, NULL);
		return err;
	}
	err = dir_write_file(d, DIR_RECOVERING, r->name, msg);
	return err ? err : run_exchange(r, msg);
}

int salvage_run(
    const struct cli *c, const struct cli_dir *d, struct tally_errmsg *msg)
{
	struct run r = {.dir = d};
	int err = tally_dir_open(NULL, d->path, &r.top, msg);

	if (!err && !salvage_is_interrupted(d))
		err = run_new(c, &r, msg);
	else if (!err && c->given[CLI_YES])
		err = run_resume(&r, msg);
	if (c->given[CLI_YES])
		dir_give_to_owner(d->path);
	tally_dir_close(&r.top);
	return err;
}
