// SPDX-License-Identifier: Apache-2.0
/*
 * `tally recover`: make this node the only member of a new cluster, after the
 * permanent loss of the quorum. The new cluster id locks out the old members.
 * salvage.c handles a corrupt directory.
 *
 * Every step is idempotent:
 *  1. Write the new id to DIR/RECOVERING, which blocks tallyd from starting.
 *  2. Append a single-member configuration to the log.
 *  3. Write the id to the snapshots and raft/, remove the log mark, and write
 * the id to the store.
 *  4. Clear DIR/peers and append a record to DIR/RECOVERED.
 *  5. Remove DIR/RECOVERING.
 */
#include <config.h>

#include "cli/offline/dir.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/dir_owner.h"
#include "base/file.h"
#include "repo/repo.h"
#include "base/mem.h"

enum { RECOVER_REPORT_MAX = 1 << 20 };

/* The last known log position of another member. */
struct recover_other {
	const struct raftdir_member *m;
	bool has_report; /* taken from its report */
	bool is_seen;    /* taken from DIR/peers */
	uint64_t last_term;
	uint64_t last_index;
	uint64_t applied_index; /* 0 without a report */
	char seen[40];
};

struct recover {
	struct cli *c;
	struct cli_dir d;
	struct recover_other others[RAFTDIR_MEMBERS_MAX];
	unsigned n;
	struct failed_command failed; /* here, or else in a report */
	uint8_t old_id[STORE_CLUSTER_ID_LEN];
	uint8_t new_id[STORE_CLUSTER_ID_LEN];
};

static struct recover_other *recover_find(struct recover *r, uint64_t id)
{
	for (unsigned i = 0; i < r->n; i++)
		if (r->others[i].m->id == id)
			return &r->others[i];
	return NULL;
}

/* --- other members */

static void recover_read_peers(struct recover *r)
{
	char *text = dir_read_file(&r->d, "peers");
	cJSON *json = text ? cJSON_Parse(text) : NULL;
	const cJSON *peer;

	cJSON_ArrayForEach(
	    peer, cJSON_GetObjectItemCaseSensitive(json, "peers"))
	{
		struct recover_other *o =
		    recover_find(r, json_get_u64(peer, "id"));

		if (!o || o->has_report)
			continue;
		o->last_term = json_get_u64(peer, "term");
		o->last_index = json_get_u64(peer, "index");
		o->is_seen = o->last_index > 0;
		(void)snprintf(
		    o->seen, sizeof(o->seen), "%s", cli_field(peer, "seen"));
	}
	cJSON_Delete(json);
	free(text);
}

static int recover_read_report(
    struct recover *r, const char *path, struct tally_errmsg *msg)
{
	const struct repo_cluster_hex own = repo_cluster_hex(r->old_id);
	struct tally_buf text = tally_buf(RECOVER_REPORT_MAX);
	struct recover_other *o = NULL;
	const char *cluster;
	cJSON *json;
	int err = 0;

	json = tally_file_get(path, &text, NULL) ? NULL : json_parse(&text);
	cluster = json_get_str(json, "cluster_id");
	if (!json || !json_get_u64(json, "tally_report") || !cluster)
		err = tally_fail(msg, TALLY_EINVAL,
		    "%s is not a report: create one with `tally recover -D DIR --report` on the other node",
		    path);
	else if (strcmp(cluster, own.s) != 0)
		err = tally_fail(msg, TALLY_EINVAL,
		    "%s is from another cluster (%s, this one is %s)", path,
		    cluster, own.s);
	else
		o = recover_find(r, json_get_u64(json, "node_id"));
	if (o) {
		o->has_report = true;
		o->last_term = json_get_u64(json, "last_term");
		o->last_index = json_get_u64(json, "last_index");
		o->applied_index = json_get_u64(json, "applied_index");
	}
	/* An interrupted recovery may have removed that member already. */
	if (!err && !r->failed.index && r->c->given[CLI_REFUSE])
		dir_parse_failed(cli_field(json, "failed_command"), &r->failed);
	cJSON_Delete(json);
	tally_buf_fini(&text);
	return err;
}

/* --- safety checks */

static int recover_check_self(struct recover *r, struct tally_errmsg *msg)
{
	if (!r->d.raft.last_index)
		return tally_fail(msg, TALLY_ENOTFOUND,
		    "the log of %s is empty: there is nothing to recover",
		    r->d.path);
	if (!dir_self(&r->d))
		return tally_fail(msg, TALLY_EMEMBER,
		    "node %" PRIu64
		    " is not a member of its last known configuration: recover on another node",
		    r->d.node_id);
	return 0;
}

/* Compare logs as a Raft election does. DIR/peers records a member's current
 * term rather than that of its last entry, so only its index is usable. */
static bool recover_is_ahead(
    const struct recover *r, const struct recover_other *o)
{
	const struct raftdir *log = &r->d.raft;

	if (!o->has_report)
		return o->is_seen && o->last_index > log->last_index;
	/* After a failed command, every node survives and gives the same
	 * advice. Following it on each must not create several clusters. */
	if (r->failed.index && o->last_term == log->last_term &&
	    o->last_index == log->last_index)
		return o->m->role == RAFTDIR_VOTER &&
		       (o->m->id < r->d.node_id ||
			   dir_self(&r->d)->role != RAFTDIR_VOTER);
	return o->last_term > log->last_term ||
	       (o->last_term == log->last_term &&
		   o->last_index > log->last_index);
}

static int recover_check_others(struct recover *r, struct tally_errmsg *msg)
{
	for (unsigned i = 0; i < r->n; i++) {
		const struct recover_other *o = &r->others[i];

		if (!recover_is_ahead(r, o) || r->c->given[CLI_FORCE])
			continue;
		if (o->has_report)
			return tally_fail(msg, TALLY_EMEMBER,
			    "recover on node %s instead: its log reaches %" PRIu64
			    " of term %" PRIu64 ", this one %" PRIu64
			    " of term %" PRIu64,
			    o->m->address, o->last_index, o->last_term,
			    r->d.raft.last_index, r->d.raft.last_term);
		return tally_fail(msg, TALLY_EMEMBER,
		    "node %" PRIu64 " was seen with a log up to %" PRIu64
		    ", this one ends at %" PRIu64
		    ": recover there, or pass its report; "
		    "if that node is permanently lost, add --force to discard its extra entries",
		    o->m->id, o->last_index, r->d.raft.last_index);
	}
	return 0;
}

/* A command that any node has executed may have been acknowledged. */
static int recover_check_refusal(struct recover *r, struct tally_errmsg *msg)
{
	const char *name = r->c->given[CLI_REFUSE];
	const struct failed_command *f = &r->failed;

	if (f->index <= r->d.store.state.applied_index)
		return tally_fail(msg, TALLY_EPERM,
		    "no command has failed here, or it is already refused; "
		    "start tallyd, and see whether its log names one");
	if (!f->position)
		return tally_fail(msg, TALLY_EPERM,
		    "no single command has failed: see `tally doctor -D %s`",
		    r->d.path);
	if (!name || strcmp(name, f->name) != 0)
		return tally_fail(msg, TALLY_EPERM,
		    "the command to refuse is %s: run `tally recover -D %s --refuse %s`",
		    f->name, r->d.path, f->name);
	for (struct recover_other *o = r->others; o < r->others + r->n; o++) {
		if (o->applied_index >= f->index)
			return tally_fail(msg, TALLY_EMEMBER,
			    "node %" PRIu64
			    " has executed that command: start it, and give this node a new data directory and --join",
			    o->m->id);
		if (!o->has_report && o->m->role == RAFTDIR_VOTER &&
		    !r->c->given[CLI_FORCE])
			return tally_fail(msg, TALLY_EMEMBER,
			    "node %s may have executed that command: "
			    "pass the output of `tally recover -D DIR --report` there, or --force if it is permanently lost",
			    o->m->address);
	}
	return 0;
}

/* --- output */

static void recover_print_other(
    const struct recover *r, const struct recover_other *o)
{
	(void)printf("  node %" PRIu64 " (%s, %s): ", o->m->id,
	    raftdir_role_name(o->m->role), o->m->address);
	if (o->has_report)
		(void)printf("reported index %" PRIu64 " of term %" PRIu64,
		    o->last_index, o->last_term);
	else if (o->is_seen)
		(void)printf("last seen at %" PRIu64 "%s%s", o->last_index,
		    *o->seen ? " on " : "", o->seen);
	else
		(void)printf("log position unknown");
	(void)printf("%s\n", recover_is_ahead(r, o) ? " - AHEAD" : "");
}

static void recover_print_plan(const struct recover *r)
{
	const struct raftdir *log = &r->d.raft;

	(void)printf("this is node %" PRIu64 ": its log ends at %" PRIu64
		     " of term %" PRIu64 ", applied up to %" PRIu64 "\n",
	    r->d.node_id, log->last_index, log->last_term,
	    r->d.store.state.applied_index);
	if (log->state == RAFTDIR_TORN)
		(void)printf(
		    "  its last write (%s) is incomplete and was never acknowledged\n",
		    log->file);
	(void)printf("other members:\n");
	for (unsigned i = 0; i < r->n; i++)
		recover_print_other(r, &r->others[i]);
	(void)printf(
	    "may be lost: writes committed without this node, after index %" PRIu64
	    "\nwill be applied: all writes in this log, including unacknowledged ones\n",
	    log->last_index);
}

static int recover_report(struct recover *r)
{
	char *failed = dir_read_file(&r->d, DIR_FAILED);
	struct json_writer w;

	dir_describe(&r->d, &w);
	if (failed)
		json_str(&w, "failed_command", failed);
	free(failed);
	json_u64(&w, "tally_report", 1);
	return cli_document_print(r->c, &w);
}

/* --- recovery */

static bool recover_is_alone(const struct recover *r)
{
	const struct raftdir_conf *conf = &r->d.raft.conf;

	return conf->n == 1 && conf->members[0].id == r->d.node_id &&
	       conf->members[0].role == RAFTDIR_VOTER;
}

/* Choose the new cluster id, or reuse that of an interrupted recovery. */
static int recover_choose_id(struct recover *r, struct tally_errmsg *msg)
{
	char *text = dir_read_file(&r->d, DIR_RECOVERING);
	size_t len = 0;
	int err = 0;

	if (!text) {
		randombytes_buf(r->new_id, sizeof(r->new_id));
		text = tally_format("%s\n", repo_cluster_hex(r->new_id).s);
		err = dir_write_file(&r->d, DIR_RECOVERING, text, msg);
	} else if (sodium_hex2bin(r->new_id, sizeof(r->new_id), text,
		       strlen(text), "\n", &len, NULL) ||
		   len != sizeof(r->new_id)) {
		err = tally_fail(msg, TALLY_ECORRUPT,
		    "%s/RECOVERING is invalid: remove it and run this command again",
		    r->d.path);
	}
	free(text);
	return err;
}

static int recover_remove(
    struct recover *r, const char *name, struct tally_errmsg *msg)
{
	const int err = tally_file_unlink(NULL, dir_path(&r->d, name).s, msg);

	return err ? err : tally_dir_sync(NULL, r->d.path, msg);
}

static int recover_log(struct recover *r, struct tally_errmsg *msg)
{
	const struct raftdir_member *self = dir_self(&r->d);
	const struct tally_path raft = dir_path(&r->d, "raft");
	int err = raftdir_drop_superseded(raft.s, msg);

	if (!err && !recover_is_alone(r))
		err = raftdir_recover(raft.s, r->d.node_id, self->address, msg);
	if (!err)
		err = raftdir_patch_snapshots(raft.s, RAFTDIR_DESC_CLUSTER_AT,
		    r->old_id, r->new_id, STORE_CLUSTER_ID_LEN, msg);
	if (!err)
		err = dir_owner_set(raft.s, r->new_id, msg);
	if (!err)
		err = recover_remove(r, RAFTDIR_MARK_FILE, msg);
	return err ? err
		   : peek_put_cluster_id(dir_path(&r->d, "state").s, r->new_id,
			 r->d.raft.last_index, msg);
}

static int recover_clear_peers(struct recover *r, struct tally_errmsg *msg)
{
	char *text = dir_read_file(&r->d, "peers");
	cJSON *json = text ? cJSON_Parse(text) : NULL;
	char *out;
	int err = 0;

	free(text);
	if (json) {
		(void)cJSON_DeleteItemFromObjectCaseSensitive(json, "peers");
		(void)cJSON_DeleteItemFromObjectCaseSensitive(json, "checksum");
		(void)cJSON_AddArrayToObject(json, "peers");
		out = cJSON_PrintUnformatted(json);
		err = out ? dir_write_file(&r->d, "peers", out, msg)
			  : TALLY_ENOMEM;
		free(out);
	}
	cJSON_Delete(json);
	return err;
}

static int recover_record(struct recover *r, struct tally_errmsg *msg)
{
	char *before = dir_read_file(&r->d, "RECOVERED");
	struct json_writer w;
	struct tally_buf b = tally_buf(2 << 20);
	int err;

	tally_buf_str(&b, before ? before : "");
	json_begin(&w, &b);
	json_i64(&w, "time_ms", tally_clock_real_ns() / NS_PER_MS);
	json_str(&w, "from_cluster", repo_cluster_hex(r->old_id).s);
	json_str(&w, "to_cluster", repo_cluster_hex(r->new_id).s);
	json_u64(&w, "last_index", r->d.raft.last_index);
	json_u64(&w, "last_term", r->d.raft.last_term);
	json_u64(&w, "members", r->n + 1);
	(void)json_finish_line(&w);
	tally_buf_u8(&b, 0);
	err = b.err
		  ? b.err
		  : dir_write_file(&r->d, "RECOVERED", (const char *)b.p, msg);
	tally_buf_fini(&b);
	free(before);
	return err;
}

static int recover_do(struct recover *r, struct tally_errmsg *msg)
{
	int err = recover_choose_id(r, msg);

	if (!err)
		err = recover_log(r, msg);
	if (!err)
		err = recover_clear_peers(r, msg);
	if (!err)
		err = recover_record(r, msg);
	if (!err)
		err = recover_remove(r, DIR_NEXT_ID, msg);
	return err ? err : recover_remove(r, DIR_RECOVERING, msg);
}

static void recover_print_done(const struct recover *r)
{
	(void)printf("recovered: node %" PRIu64
		     " is the only member of the new cluster %s\n",
	    r->d.node_id, repo_cluster_hex(r->new_id).s);
	dir_print_next_steps();
}

/* Other members have the original entry, so the modified one must be confined
 * to a new cluster. The only member can retain its cluster id. */
static int recover_refuse(struct recover *r, struct tally_errmsg *msg)
{
	bool is_new = !recover_is_alone(r) || dir_has(&r->d, DIR_RECOVERING);
	const struct tally_path raft = dir_path(&r->d, "raft");
	int err = recover_check_refusal(r, msg);

	if (err || (err = recover_check_others(r, msg)) ||
	    (err = raftdir_refuse(raft.s, &r->failed, true, msg)))
		return err;
	(void)printf("will be refused: command %s (%s)\n"
		     "will be applied: all other writes in this log\n",
	    r->failed.name, r->failed.what);
	if (!r->c->given[CLI_YES])
		return 0;
	err = is_new ? recover_choose_id(r, msg) : 0;
	err = err ? err : raftdir_refuse(raft.s, &r->failed, false, msg);
	if (!err && is_new)
		err = recover_do(r, msg);
	dir_give_to_owner(r->d.path);
	err = err ? err : recover_remove(r, DIR_FAILED, msg);
	if (!err && is_new)
		recover_print_done(r);
	else if (!err)
		(void)printf("recovered: start tallyd here\n");
	return err;
}

static int recover_run(struct recover *r, struct tally_errmsg *msg)
{
	char *failed = dir_read_file(&r->d, DIR_FAILED);
	int err = 0;

	dir_parse_failed(failed, &r->failed);
	free(failed);
	memcpy(r->old_id, r->d.store.cluster_id, sizeof(r->old_id));
	for (unsigned i = 0; i < r->d.raft.conf.n; i++)
		if (r->d.raft.conf.members[i].id != r->d.node_id)
			r->others[r->n++].m = &r->d.raft.conf.members[i];
	for (unsigned i = 0; !err && i < r->c->n_args; i++)
		err = recover_read_report(r, r->c->args[i], msg);
	if (err)
		return err;
	if (r->d.match_check.err)
		r->d.defect = r->d.match_check.msg;
	if (salvage_is_interrupted(&r->d) || *r->d.defect.text)
		return r->c->given[CLI_REFUSE]
			   ? tally_fail(msg, TALLY_ECORRUPT,
				 "--refuse needs an intact directory")
			   : salvage_run(r->c, &r->d, msg);
	recover_read_peers(r);
	err = recover_check_self(r, msg);
	if (!err && (r->failed.index || r->c->given[CLI_REFUSE]))
		return recover_refuse(r, msg);
	if (!err && recover_is_alone(r) && !dir_has(&r->d, DIR_RECOVERING))
		return tally_fail(msg, TALLY_EEXIST,
		    "this node is already the only member: start tallyd here");
	if (!r->c->given[CLI_JSON])
		recover_print_plan(r);
	if (!err)
		err = recover_check_others(r, msg);
	if (err || !r->c->given[CLI_YES])
		return err;
	err = recover_do(r, msg);
	dir_give_to_owner(r->d.path);
	if (!err)
		recover_print_done(r);
	return err;
}

int cli_recover(struct cli *c)
{
	const char *dir = c->given[CLI_DATA_DIR];
	struct recover *r = tally_new(struct recover);
	struct tally_errmsg msg = {""};
	int status = CLI_DONE;
	int err = 0;

	r->c = c;
	if (!dir)
		status = cli_misuse(c, "recover", "--data-dir DIR is required");
	if (!status)
		err = dir_open(&r->d, dir, true, &msg);
	if (!status && !err) {
		if (c->given[CLI_REPORT])
			status = recover_report(r);
		else
			err = recover_run(r, &msg);
		if (!err && !c->given[CLI_REPORT] && !c->given[CLI_YES])
			(void)printf(
			    "nothing was changed: add --yes to recover this node\n");
		dir_close(&r->d);
	}
	free(r);
	if (!err)
		return status;
	return cli_fail(
	    c, NULL, err, *msg.text ? msg.text : tally_err_text(err));
}
