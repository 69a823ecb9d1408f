// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "cli/dir.h"

#include <errno.h>
#include <inttypes.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/file.h"
#include "base/mem.h"

/*
 * After the permanent loss of the quorum: this node goes on alone, as another
 * cluster, so that no old member can mix in. In this order, each step may be
 * done again:
 *
 *	DIR/RECOVERING says the new cluster id; a tallyd does not start
 *	the log ends with a configuration of this node alone
 *	snapshots, then the store, have the new cluster id
 *	DIR/peers forgets the others, DIR/RECOVERED tells what was done
 *	DIR/RECOVERING goes
 */

enum { RECOVER_MEMBERS_MAX = RAFTDIR_MEMBERS_MAX };

/* What is known of another member. */
struct recover_other {
	const struct raftdir_member *m;
	bool has_report; /* then it is what it said itself */
	bool is_seen;    /* else what DIR/peers has */
	uint64_t last_term;
	uint64_t last_index;
	char seen[40];
};

struct recover {
	struct cli *c;
	struct cli_dir d;
	struct recover_other others[RECOVER_MEMBERS_MAX];
	unsigned n;
	bool is_again; /* a recover was cut off */
	uint8_t old_id[STORE_CLUSTER_ID_LEN];
	uint8_t new_id[STORE_CLUSTER_ID_LEN];
};

static uint64_t recover_u64(const cJSON *json, const char *name)
{
	const cJSON *item = cJSON_GetObjectItemCaseSensitive(json, name);
	uint64_t v = 0;

	if (cJSON_IsString(item) && cli_to_number(item->valuestring, &v))
		return v;
	/* Indexes and terms stay far below 2^53. */
	return cJSON_IsNumber(item) && item->valuedouble > 0
		   ? (uint64_t)item->valuedouble
		   : 0;
}

static struct recover_other *recover_find(struct recover *r, uint64_t id)
{
	for (unsigned i = 0; i < r->n; i++)
		if (r->others[i].m->id == id)
			return &r->others[i];
	return NULL;
}

/* --- what others know */

static void recover_read_peers(struct recover *r)
{
	char *text = dir_read_file(&r->d, "peers");
	cJSON *json = text ? cJSON_Parse(text) : NULL;
	const cJSON *peer;

	cJSON_ArrayForEach(
	    peer, cJSON_GetObjectItemCaseSensitive(json, "peers"))
	{
		struct recover_other *o =
		    recover_find(r, recover_u64(peer, "id"));
		const char *seen = cJSON_GetStringValue(
		    cJSON_GetObjectItemCaseSensitive(peer, "seen"));

		if (!o || o->has_report)
			continue;
		o->last_term = recover_u64(peer, "term");
		o->last_index = recover_u64(peer, "index");
		o->is_seen = o->last_index > 0;
		(void)snprintf(
		    o->seen, sizeof(o->seen), "%s", seen ? seen : "");
	}
	cJSON_Delete(json);
	free(text);
}

static int recover_read_report(
    struct recover *r, const char *path, struct tally_errmsg *msg)
{
	struct cli_dir at = {.path = "."};
	char *text = NULL;
	char hex[CLI_DIR_HEX_LEN];
	struct recover_other *o = NULL;
	const char *cluster;
	cJSON *json;
	int err = 0;

	if (*path == '/')
		at.path = "";
	text = dir_read_file(&at, path);
	json = text ? cJSON_Parse(text) : NULL;
	cluster = cJSON_GetStringValue(
	    cJSON_GetObjectItemCaseSensitive(json, "cluster_id"));
	dir_hex(r->old_id, hex);
	if (!json || !recover_u64(json, "tally_report") || !cluster)
		err = tally_fail(msg, TALLY_EINVAL,
		    "%s is no report: make it with `tally recover -D DIR "
		    "--report` on the other node",
		    path);
	else if (strcmp(cluster, hex) != 0)
		err = tally_fail(msg, TALLY_EINVAL,
		    "%s is from another cluster (%s, this one is %s)", path,
		    cluster, hex);
	else
		o = recover_find(r, recover_u64(json, "node_id"));
	if (o) {
		o->has_report = true;
		o->last_term = recover_u64(json, "last_term");
		o->last_index = recover_u64(json, "last_index");
	}
	cJSON_Delete(json);
	free(text);
	return err;
}

/* --- is this the right node? */

static int recover_check_self(struct recover *r, struct tally_errmsg *msg)
{
	const struct raftdir *log = &r->d.raft;
	uint64_t applied = r->d.store.state.applied_index;

	if (log->state == RAFTDIR_DAMAGED)
		return tally_fail(msg, TALLY_ECORRUPT,
		    "the log is damaged at %s, byte %" PRIu64
		    ": %s; recover on another node, or restore a backup",
		    log->file, log->offset, log->why);
	if (!log->last_index)
		return tally_fail(msg, TALLY_ENOTFOUND,
		    "the log of %s is empty: there is nothing to recover",
		    r->d.path);
	if (applied > log->last_index || applied < log->snapshot.index)
		return tally_fail(msg, TALLY_ECORRUPT,
		    "store (%" PRIu64 ") and log (%" PRIu64 " to %" PRIu64
		    ") do not belong together: recover on another node, or "
		    "restore a backup",
		    applied, log->snapshot.index, log->last_index);
	if (!dir_self(&r->d))
		return tally_fail(msg, TALLY_EMEMBER,
		    "node %" PRIu64 " is no member of the last configuration "
		    "that it knows: recover on another node",
		    r->d.node_id);
	return 0;
}

/* By the log itself; of a member that was only seen, its term then may be
 * newer than its last entry's, so only the index counts. */
static bool recover_is_ahead(
    const struct recover *r, const struct recover_other *o)
{
	const struct raftdir *log = &r->d.raft;

	if (!o->has_report)
		return o->is_seen && o->last_index > log->last_index;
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
			    "recover on node %" PRIu64
			    " instead: its log reaches %" PRIu64
			    " of term %" PRIu64 ", this one %" PRIu64
			    " of term %" PRIu64,
			    o->m->id, o->last_index, o->last_term,
			    r->d.raft.last_index, r->d.raft.last_term);
		return tally_fail(msg, TALLY_EMEMBER,
		    "node %" PRIu64 " was seen with a log up to %" PRIu64
		    ", this one ends at %" PRIu64
		    ": recover there, or bring its report; if it is lost for "
		    "good, add --force and lose what only it had",
		    o->m->id, o->last_index, r->d.raft.last_index);
	}
	return 0;
}

/* --- telling */

static void recover_tell_other(
    const struct recover *r, const struct recover_other *o)
{
	(void)printf("  node %" PRIu64 " (%s, %s): ", o->m->id,
	    raftdir_role_name(o->m->role), o->m->address);
	if (o->has_report)
		(void)printf("its report says %" PRIu64 " of term %" PRIu64,
		    o->last_index, o->last_term);
	else if (o->is_seen)
		(void)printf("last seen at %" PRIu64 "%s%s", o->last_index,
		    *o->seen ? " on " : "", o->seen);
	else
		(void)printf("nothing is known");
	(void)printf("%s\n", recover_is_ahead(r, o) ? " - AHEAD" : "");
}

static void recover_tell(const struct recover *r)
{
	const struct raftdir *log = &r->d.raft;

	(void)printf("this is node %" PRIu64 ": its log ends at %" PRIu64
		     " of term %" PRIu64 ", executed up to %" PRIu64 "\n",
	    r->d.node_id, log->last_index, log->last_term,
	    r->d.store.state.applied_index);
	if (log->state == RAFTDIR_TORN)
		(void)printf("  its last write was cut off (%s): it had not "
			     "been acknowledged by this node\n",
		    log->file);
	(void)printf("other members:\n");
	for (unsigned i = 0; i < r->n; i++)
		recover_tell_other(r, &r->others[i]);
	(void)printf(
	    "what may be lost: writes that a majority without this node had, "
	    "behind %" PRIu64 "\n"
	    "what is kept, too: writes in this log that were never answered\n",
	    log->last_index);
}

static int recover_report(struct recover *r)
{
	cJSON *json = dir_json(&r->d);

	dir_add_u64(json, "tally_report", 1);
	return dir_print(r->c, json);
}

/* --- doing it */

static bool recover_is_alone(const struct recover *r)
{
	const struct raftdir_conf *conf = &r->d.raft.conf;

	return conf->n == 1 && conf->members[0].id == r->d.node_id &&
	       conf->members[0].role == RAFTDIR_VOTER;
}

/* The id that was chosen before, if a recover was cut off. */
static int recover_choose_id(struct recover *r, struct tally_errmsg *msg)
{
	char *text = dir_read_file(&r->d, "RECOVERING");
	char hex[CLI_DIR_HEX_LEN + 1];
	size_t len = 0;

	r->is_again = text != NULL;
	if (text && (sodium_hex2bin(r->new_id, sizeof(r->new_id), text,
			 strlen(text), "\n", &len, NULL) ||
			len != sizeof(r->new_id))) {
		free(text);
		return tally_fail(msg, TALLY_ECORRUPT,
		    "%s/RECOVERING cannot be understood: remove it and run "
		    "this again",
		    r->d.path);
	}
	free(text);
	if (!r->is_again)
		randombytes_buf(r->new_id, sizeof(r->new_id));
	dir_hex(r->new_id, hex);
	(void)strcat(hex, "\n");
	return r->is_again ? 0 : dir_write_file(&r->d, "RECOVERING", hex, msg);
}

static int recover_log(struct recover *r, struct tally_errmsg *msg)
{
	const struct raftdir_member *self = dir_self(&r->d);
	char raft[PATH_MAX], state[PATH_MAX];
	int err = 0;

	dir_path(&r->d, "raft", raft);
	dir_path(&r->d, "state", state);
	if (!recover_is_alone(r))
		err = raftdir_recover(raft, r->d.node_id, self->address, msg);
	if (!err)
		err = raftdir_patch_snapshots(raft, CLI_DIR_DESC_CLUSTER,
		    r->old_id, r->new_id, STORE_CLUSTER_ID_LEN, msg);
	return err ? err
		   : peek_put_cluster_id(
			 state, r->new_id, r->d.raft.last_index, msg);
}

static int recover_forget_peers(struct recover *r, struct tally_errmsg *msg)
{
	char *text = dir_read_file(&r->d, "peers");
	cJSON *json = text ? cJSON_Parse(text) : NULL;
	char *out;
	int err = 0;

	free(text);
	if (json) {
		(void)cJSON_DeleteItemFromObjectCaseSensitive(json, "peers");
		(void)cJSON_AddArrayToObject(json, "peers");
		out = cJSON_PrintUnformatted(json);
		err = out ? dir_write_file(&r->d, "peers", out, msg)
			  : TALLY_ENOMEM;
		free(out);
	}
	cJSON_Delete(json);
	return err;
}

static int recover_note(struct recover *r, struct tally_errmsg *msg)
{
	char *before = dir_read_file(&r->d, "RECOVERED");
	char from[CLI_DIR_HEX_LEN], to[CLI_DIR_HEX_LEN];
	struct tally_buf b;
	int err;

	dir_hex(r->old_id, from);
	dir_hex(r->new_id, to);
	tally_buf_init(&b, 2 << 20);
	tally_buf_str(&b, before ? before : "");
	tally_buf_printf(&b,
	    "{\"time_ms\":%" PRId64
	    ",\"from_cluster\":\"%s\",\"to_cluster\":\"%s\",\"last_index\":"
	    "%" PRIu64 ",\"last_term\":%" PRIu64 ",\"members\":%u}\n",
	    tally_clock_real_ns() / 1000000, from, to, r->d.raft.last_index,
	    r->d.raft.last_term, r->n + 1);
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
	char marker[PATH_MAX];
	int err = recover_choose_id(r, msg);

	if (!err)
		err = recover_log(r, msg);
	if (!err)
		err = recover_forget_peers(r, msg);
	if (!err)
		err = recover_note(r, msg);
	if (err)
		return err;
	dir_path(&r->d, "RECOVERING", marker);
	err = unlink(marker) < 0 ? tally_err_from_errno(errno)
				 : tally_file_sync_dir(r->d.path);
	return err ? tally_fail(msg, err, "cannot remove %s: %s", marker,
			 tally_err_text(err))
		   : 0;
}

static void recover_tell_done(const struct recover *r)
{
	char hex[CLI_DIR_HEX_LEN];

	dir_hex(r->new_id, hex);
	(void)printf(
	    "recovered: node %" PRIu64 " is alone in the new cluster %s\n"
	    "now: start tallyd here; it serves at once, without --join\n"
	    "then: copy the folder blobs in the data directory of every other "
	    "old member into the one here,\n"
	    "      if there are blobs, and give it to the user of tallyd: a "
	    "chunk may be only there\n"
	    "last: wipe the data directory of every other old member and let "
	    "it join again, as a new node;\n"
	    "      none of them can come back with its old data\n",
	    r->d.node_id, hex);
}

static int recover_run(struct recover *r, struct tally_errmsg *msg)
{
	char half[PATH_MAX];
	int err = 0;

	memcpy(r->old_id, r->d.store.cluster_id, sizeof(r->old_id));
	for (unsigned i = 0; i < r->d.raft.conf.n; i++)
		if (r->d.raft.conf.members[i].id != r->d.node_id)
			r->others[r->n++].m = &r->d.raft.conf.members[i];
	for (unsigned i = 0; !err && i < r->c->n_args; i++)
		err = recover_read_report(r, r->c->args[i], msg);
	if (err)
		return err;
	recover_read_peers(r);
	if (!r->c->given[CLI_JSON])
		recover_tell(r);
	err = recover_check_self(r, msg);
	if (!err)
		err = recover_check_others(r, msg);
	dir_path(&r->d, "RECOVERING", half);
	if (!err && recover_is_alone(r) && access(half, F_OK) < 0)
		return tally_fail(msg, TALLY_EEXIST,
		    "this node is the only member already: start tallyd here");
	if (err || !r->c->given[CLI_YES])
		return err;
	err = recover_do(r, msg);
	dir_give_to_owner(r->d.path);
	if (!err)
		recover_tell_done(r);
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
		status = cli_misuse(c, "recover", "--data-dir DIR is needed");
	if (!status)
		err = dir_open(&r->d, dir, &msg);
	if (!status && !err) {
		if (c->given[CLI_REPORT])
			status = recover_report(r);
		else
			err = recover_run(r, &msg);
		if (!err && !c->given[CLI_REPORT] && !c->given[CLI_YES])
			(void)printf("nothing was done: with --yes this node "
				     "goes on alone\n");
		dir_close(&r->d);
	}
	free(r);
	return err ? cli_fail(c, NULL, err,
			 *msg.text ? msg.text : tally_err_text(err))
		   : status;
}
