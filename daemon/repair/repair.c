// SPDX-License-Identifier: Apache-2.0
/* Replacing the store, or the whole identity, of a corrupt member. */
#include <config.h>

#include "daemon/repair/repair.h"

#include <poll.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/file.h"
#include "base/log.h"
#include "daemon/apply/apply.h"
#include "daemon/cluster/cluster.h"
#include "daemon/repair/quarantine.h"
#include "daemon/snapshot/snapshot.h"
#include "daemon/util/alarm.h"
#include "daemon/util/data_dir.h"
#include "daemon/util/node_id.h"

/* Laid out like a data directory, and on the store's file system. */
#define SCRATCH "state/repair"

enum {
	REPAIR_POLL_MS = 50,
	REPAIR_RETRY_MS = 250,
	/* Searches that must find every store corrupt before the node exits. It
	 * responds meanwhile, so that the others reach the same conclusion. */
	REPAIR_HOPELESS_SEARCHES = 8,
};

void repair_clean(const char *data_dir)
{

	(void)tally_file_remove_tree(
	    NULL, data_dir_path(data_dir, SCRATCH).s, NULL);
}

static void repair_announce(const struct inspection *inspection)
{
	const char *reason = inspection->reason.text;

	if (inspection->verdict == INSPECT_HELD) {
		alarm_raise(ALARM_LOST_WRITES, "%s", reason);
		tally_log(TALLY_LOG_ERROR,
		    "a majority of the voters has lost acknowledged writes; "
		    "this node has stopped and retains its files",
		    F_STR("reason", reason),
		    F_STR("hint", alarm_action(alarm_name(ALARM_LOST_WRITES))),
		    F_END);
		return;
	}
	alarm_raise(ALARM_CORRUPT, "%s", reason);
	tally_log(TALLY_LOG_ERROR,
	    inspection->verdict == INSPECT_BAD_LOG
		? "not serving or voting until the cluster admits this node again"
		: "not serving or voting until another member supplies a snapshot",
	    F_STR("reason", reason),
	    F_STR("hint", alarm_action(alarm_name(ALARM_CORRUPT))), F_END);
}

int repair_begin(const struct conf *conf, const struct inspection *inspection,
    const struct store_opts *opts, struct store **out, struct tally_errmsg *msg)
{
	const char *dir = conf->data_dir, *reason = inspection->reason.text;
	int err = 0;

	/* The scratch store must not stand in for a usable one. */
	tally_assert(inspection->verdict != INSPECT_INTACT);
	repair_announce(inspection);
	(void)mkdir(data_dir_path(dir, "state").s, 0700);
	(void)mkdir(data_dir_path(dir, SCRATCH).s, 0700);
	if (inspection->verdict == INSPECT_BAD_LOG &&
	    inspection->defect == DEFECT_RESTART)
		err = tally_file_put(
		    dir, INSPECT_INVALID_FILE, tally_bytes_str(reason));
	if (!err)
		err = store_open(
		    data_dir_path(dir, SCRATCH "/state").s, opts, out, NULL);
	if (!err && inspection->verdict != INSPECT_BAD_LOG)
		err = store_set_cluster_id(*out, inspection->member.cluster);
	if (!err)
		return 0;
	return tally_fail(msg, err, "cannot prepare the repair of %s: %s", dir,
	    err == TALLY_EFULL ? "the disk is full; free some space"
			       : tally_err_text(err));
}

void repair_check_returned(const char *data_dir, const struct inspection *i)
{
	if (inspect_files_returned(data_dir, i))
		restart_now(RESTART_NONE, "missing files have returned");
}

/* Compare a position with the store of another member. */
static int repair_compare(const struct repair_opts *o,
    const struct msg_peer *peer, struct log_position at,
    struct msg_lineage *out)
{
	struct transport_call call = {.id = peer->id,
	    .address = peer->address,
	    .type = MSG_LINEAGE,
	    .timeout_ms = PEER_CALL_MS};
	struct tally_buf body = tally_buf(MSG_STATUS_MAX);
	struct tally_buf response = tally_buf(MSG_STATUS_MAX);
	int err;

	msg_lineage_encode(&(struct msg_lineage){.position = at}, &body);
	call.body = tally_buf_bytes(&body);
	err = transport_call_wait(o->transport, &call, &response);
	if (!err)
		err = msg_lineage_decode(tally_buf_bytes(&response), out);
	tally_buf_fini(&body);
	tally_buf_fini(&response);
	return err;
}

/* --- a bad store */

static void on_visible(void *arg)
{
	(void)arg;
}

/* Delete what earlier repairs have replaced. The corrupt store itself stays,
 * because `tally recover` may need it if the snapshot never arrives. */
static void on_full(const void *opts)
{
	const struct repair_opts *o = opts;

	/* After an interrupted repair, that store is in the quarantine. */
	if (o->inspection->facts.store != INSPECT_STORE_ABSENT)
		quarantine_shrink(o->conf->data_dir);
}

/* What the searches for a source have found. */
struct search {
	/* By position in inspection.member.peers: the member's last response
	 * was that its store is corrupt too. It may have exited since. */
	bool is_corrupt[MSG_MEMBERS_MAX];
	unsigned hopeless; /* consecutive searches in which that held for all */
};

/* Return a member whose store leads to the same state as the corrupt one did,
 * or 0. Restarts the process if a majority has committed other entries. */
static uint64_t repair_find_source(
    const struct repair_opts *o, struct search *s)
{
	const struct inspection *i = o->inspection;
	const uint32_t start = randombytes_uniform(i->member.npeers);
	const unsigned hopeless = s->hopeless;
	unsigned voters = 1, conflicts = 0, candidates = 0;

	s->hopeless = 0;
	for (uint32_t k = 0; k < i->member.npeers; k++) {
		const uint32_t at = (start + k) % i->member.npeers;
		const struct msg_peer *peer = &i->member.peers[at];
		struct msg_lineage m;
		const int err = repair_compare(o, peer, i->committed, &m);

		voters += peer->role == MSG_ROLE_VOTER;
		if (!err || err == TALLY_ECORRUPT)
			s->is_corrupt[at] = err != 0;
		candidates +=
		    peer->role != MSG_ROLE_SPARE && !s->is_corrupt[at];
		if (err)
			continue;
		if (m.relation == LINEAGE_INCLUDES ||
		    (m.relation == LINEAGE_BEHIND &&
			inspect_log_continues(
			    o->conf->data_dir, i, m.position)))
			return peer->id;
		conflicts += peer->role == MSG_ROLE_VOTER &&
			     m.relation == LINEAGE_CONFLICTS;
	}
	if (2 * conflicts > voters)
		restart_now(RESTART_CONFLICT,
		    "the store is corrupt, and the other voters lack writes that this node has applied");
	if (!candidates)
		s->hopeless = hopeless + 1;
	return 0;
}

/* Fetch a snapshot that the log can continue into the scratch store. Any
 * member can supply it, without a quorum, since stores hold only committed
 * entries. The threads that this starts end with the process. */
static int repair_fetch(
    const struct repair_opts *o, const char *scratch, struct tally_errmsg *msg)
{
	const struct peer_saved *m = &o->inspection->member;
	uint64_t index = o->inspection->facts.snapshot_index;
	const struct apply_opts ao = {.store = o->scratch,
	    .store_path = scratch,
	    .on_visible = on_visible,
	    .reserve = o->reserve};
	struct snapshot_opts so = {.transport = o->transport,
	    .store = o->scratch,
	    .data_dir = scratch,
	    .min_free_bytes = o->conf->min_free_bytes,
	    .is_repair = true,
	    .on_full = on_full,
	    .arg = o};
	struct search search = {0};
	struct snapshot *snapshot;
	unsigned percent;
	int err = apply_new(&ao, &so.apply);

	if (err)
		return tally_fail(
		    msg, err, "%s: %s", scratch, tally_err_text(err));
	err = snapshot_start(&so, &snapshot, msg);
	for (uint32_t i = 0; i < m->npeers; i++)
		if (*m->peers[i].address && *m->peers[i].address != ':')
			transport_set_address(
			    o->transport, m->peers[i].id, m->peers[i].address);
	while (!err && !apply_visible(so.apply)) {
		uint64_t source;

		repair_check_returned(o->conf->data_dir, o->inspection);
		if (snapshot_is_fetching(snapshot, &percent)) {
			(void)poll(NULL, 0, REPAIR_POLL_MS);
			continue;
		}
		source = apply_visible(so.apply)
			     ? 0
			     : repair_find_source(o, &search);
		if (search.hopeless >= REPAIR_HOPELESS_SEARCHES)
			return tally_fail(msg, TALLY_ECORRUPT,
			    "%s; no other member has an intact store either, "
			    "so run `tally recover -D %s` on one node, or restore a backup",
			    o->inspection->reason.text, o->conf->data_dir);
		if (source)
			snapshot_fetch(snapshot, source, index ? index : 1);
		(void)poll(NULL, 0, source ? REPAIR_POLL_MS : REPAIR_RETRY_MS);
	}
	return err;
}

static int repair_store(const struct repair_opts *o, struct tally_errmsg *msg)
{
	const char *dir = o->conf->data_dir;
	const struct tally_path from =
	    data_dir_path(dir, SCRATCH "/state/data.mdb");
	const struct tally_path to = data_dir_path(dir, "state/data.mdb");
	const struct quarantine q = {.data_dir = dir,
	    .reason = o->inspection->reason.text,
	    .is_redundant = true};
	const struct inspect_facts *facts = &o->inspection->facts;
	int err;

	/* A held node's store may be the last copy of its writes. */
	tally_assert(o->inspection->verdict == INSPECT_BAD_STORE);
	/* The store is redundant only because the log has lost nothing. */
	tally_assert(facts->is_log_complete && !facts->is_log_corrupt);
	err = repair_fetch(o, data_dir_path(dir, SCRATCH).s, msg);
	if (!err)
		err = quarantine_files(&q, msg);
	if (!err && (rename(from.s, to.s) < 0 ||
			tally_file_sync_dir(data_dir_path(dir, "state").s)))
		err = tally_fail_errno(msg, "replace", to.s);
	if (!err)
		restart_now(RESTART_NONE, "the store was replaced");
	return err;
}

/* --- a bad log */

/* Return true if the leader has every write that the files can hold. */
static bool repair_is_redundant(
    const struct repair_opts *o, const struct msg_joined *cluster)
{
	const struct inspection *i = o->inspection;
	struct msg_peer leader = {0};
	struct msg_lineage m;

	for (uint32_t k = 0; k < cluster->npeers; k++)
		if (cluster->peers[k].id == cluster->leader_id)
			leader = cluster->peers[k];
	/* A leader need not know its own host name. */
	for (uint32_t k = 0; *leader.address == ':' && k < i->member.npeers;
	     k++)
		if (i->member.peers[k].id == leader.id)
			leader = i->member.peers[k];
	return i->is_bounded && leader.id &&
	       repair_compare(o, &leader, i->newest, &m) == 0 &&
	       m.relation == LINEAGE_INCLUDES;
}

static int repair_request_admission(const struct repair_opts *o,
    struct discovery_result *out, struct tally_errmsg *msg)
{
	struct tally_errmsg why = {""};
	int err = discovery_run(o->discovery, out, &why);

	if (err == TALLY_EPRECOND)
		restart_now(RESTART_CONFLICT,
		    "the log is unusable, and the cluster lacks writes that this node has applied");
	if (err == TALLY_ECORRUPT)
		return tally_fail(msg, err,
		    "%s; %s: run `tally recover -D %s` on one node, or restore a backup",
		    o->inspection->reason.text, why.text, o->conf->data_dir);
	return err ? tally_fail(msg, err, "%s", why.text) : 0;
}

/* After a crash, the INVALID file makes the next start repeat all of this. */
static int repair_identity(
    const struct repair_opts *o, struct tally_errmsg *msg)
{
	const char *dir = o->conf->data_dir;
	struct quarantine q = {.data_dir = dir,
	    .reason = o->inspection->reason.text,
	    .with_log = true};
	const struct tally_path invalid =
	    data_dir_path(dir, INSPECT_INVALID_FILE);
	struct discovery_result admitted;
	int err;

	/* The only voter's log is the cluster's log. */
	tally_assert(o->inspection->facts.can_repair);
	err = repair_request_admission(o, &admitted, msg);
	if (err)
		return err;
	/* Files that have just returned are not those that were inspected. */
	q.is_redundant = repair_is_redundant(o, &admitted.joined) &&
			 !inspect_files_returned(dir, o->inspection);
	if (tally_file_put(
		dir, INSPECT_INVALID_FILE, tally_bytes_str(q.reason)))
		err = tally_fail_errno(msg, "write", invalid.s);
	if (!err)
		err = discovery_save(dir, &admitted, msg);
	if (!err)
		err = quarantine_files(&q, msg);
	if (!err)
		err = node_id_replace(dir, admitted.id, o->conf->node_id, msg);
	if (!err && (unlink(invalid.s) < 0 || tally_file_sync_dir(dir)))
		err = tally_fail_errno(msg, "remove", invalid.s);
	if (!err) {
		tally_log(TALLY_LOG_INFO,
		    "set the corrupt files aside; rejoining under a new id",
		    F_U64("old_id", o->inspection->member.self),
		    F_U64("node_id", admitted.id), F_END);
		restart_now(RESTART_ADMITTED, "the node was admitted again");
	}
	return err;
}

int repair_run(const struct repair_opts *opts, struct tally_errmsg *msg)
{
	/* No member of this cluster has a copy of another cluster's files. */
	tally_assert(!opts->inspection->facts.is_foreign);
	return opts->inspection->verdict == INSPECT_BAD_LOG
		   ? repair_identity(opts, msg)
		   : repair_store(opts, msg);
}
