// SPDX-License-Identifier: Apache-2.0
/* Reading the facts for inspect_policy.h from the files, and explaining its
 * verdict. */
#include <config.h>

#include "daemon/repair/inspect.h"

#include <inttypes.h>
#include <limits.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/dir_owner.h"
#include "base/file.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/consensus/node.h"
#include "daemon/util/data_dir.h"
#include "daemon/util/node_id.h"
#include "offline/raftdir.h"
#include "store/store.h"
#include "base/notify.h"
#include "base/clock.h"

enum {
	/* A store file up to this size is verified in full at every start. */
	INSPECT_FULL_BYTES = 64 << 20,
	INSPECT_WATCHDOG_MS = 6 * 3600 * 1000,
};

/* What the files contain. */
struct findings {
	const char *dir;
	char raft_dir[PATH_MAX];
	char store_path[PATH_MAX];
	char invalid_path[PATH_MAX];
	char suspect_path[PATH_MAX];
	bool is_suspect; /* verify the store in full, whatever its size */
	uint64_t node_id;
	int id_err, store_err;
	struct tally_errmsg id_msg, store_msg;
	struct store_info store;
	struct raftdir log;
	struct raftdir_mark mark; /* zero if it is missing or corrupt */
	bool has_log_files;
	bool is_log_complete; /* confirmed by the log mark */
};

static int inspect_read(
    struct findings *f, const struct conf *conf, struct tally_errmsg *msg)
{
	struct stat st;
	bool is_small =
	    stat(f->store_path, &st) == 0 && st.st_size <= INSPECT_FULL_BYTES;
	int err;

	f->has_log_files = inspect_has_log(f->dir);
	f->id_err = node_id_check(
	    f->dir, conf->node_id, f->has_log_files, &f->node_id, &f->id_msg);
	if (f->id_err && f->id_err != TALLY_ECORRUPT &&
	    f->id_err != TALLY_EVERSION)
		return tally_fail(msg, f->id_err, "%s", f->id_msg.text);
	err = f->store_err = store_verify(
	    f->store_path, f->is_suspect || is_small, &f->store, &f->store_msg);
	if (err && err != TALLY_ECORRUPT && err != TALLY_ENOTFOUND)
		return tally_fail(msg, err, "%s", f->store_msg.text);
	(void)raftdir_mark_read(f->dir, &f->mark);
	return f->has_log_files
		   ? raftdir_scan(f->raft_dir, NULL, NULL, &f->log, msg)
		   : 0;
}

/* Take the other members from the log, with the newer addresses in m. */
static void inspect_adopt_conf(const struct findings *f, struct peer_saved *m)
{
	const struct peer_saved saved = *m;

	m->npeers = 0;
	for (unsigned i = 0; i < f->log.conf.n; i++) {
		const struct raftdir_member *from = &f->log.conf.members[i];
		const char *address = strchr(from->address, '@');
		struct msg_peer *to = &m->peers[m->npeers];

		if (from->id == m->self)
			continue;
		address = address ? address + 1 : "";
		for (uint32_t k = 0; k < saved.npeers; k++)
			if (saved.peers[k].id == from->id)
				address = saved.peers[k].address;
		to->id = from->id;
		to->role = (enum msg_role)from->role;
		(void)snprintf(to->address, sizeof(to->address), "%s", address);
		m->npeers++;
	}
}

static bool inspect_is_store_used(const struct findings *f)
{
	return f->store.state.applied_index || f->store.state.revision;
}

/* Return the cluster of the files. An unused store has a random id. */
static const uint8_t *inspect_cluster(
    const struct findings *f, const struct peer_saved *m)
{
	if (!sodium_is_zero(f->store.cluster_id, MSG_CLUSTER_LEN) &&
	    (inspect_is_store_used(f) || !f->mark.node_id || !f->has_log_files))
		return f->store.cluster_id;
	return f->mark.node_id ? f->mark.cluster_id : m->cluster;
}

/* Fail if the log and the rest of the directory belong
 * to different clusters. */
static int inspect_owner(
    const struct findings *f, const uint8_t *cluster, struct tally_errmsg *why)
{
	if (!f->has_log_files || sodium_is_zero(cluster, MSG_CLUSTER_LEN))
		return 0;
	if (f->mark.node_id &&
	    memcmp(f->mark.cluster_id, cluster, MSG_CLUSTER_LEN) != 0)
		return tally_fail(why, TALLY_EEXIST,
		    "the store %s belongs to another cluster than %s/" RAFTDIR_MARK_FILE
		    "; put back this node's own store",
		    f->store_path, f->dir);
	return dir_owner_check(f->raft_dir, cluster, why) == TALLY_EEXIST
		   ? TALLY_EEXIST
		   : 0;
}

/* The peer file and the mark have checksums, so together they outvote
 * node.json, which has none. */
static bool inspect_id_is_outvoted(
    const struct findings *f, const struct peer_saved *m)
{
	if (!m->npeers || !m->self)
		return false;
	return m->self == f->mark.node_id && m->self != f->node_id;
}

/* Prefer the sources that have checksums. */
static void inspect_membership(
    struct findings *f, const uint8_t *cluster, struct peer_saved *m)
{
	if (f->mark.node_id &&
	    memcmp(f->mark.cluster_id, cluster, MSG_CLUSTER_LEN) != 0)
		f->mark =
		    (struct raftdir_mark){.last_index = f->mark.last_index};
	if (!f->id_err && f->log.last_index && inspect_id_is_outvoted(f, m))
		f->id_err = tally_fail(&f->id_msg, TALLY_ECORRUPT,
		    "%s/node.json names node %" PRIu64
		    ", but the log belongs to node %" PRIu64
		    ": correct the file",
		    f->dir, f->node_id, m->self);
	/* Without a store or a log, the mark is left over from a wipe. */
	if ((!f->id_err || f->mark.node_id) &&
	    (f->store_err != TALLY_ENOTFOUND || f->log.last_index))
		f->is_log_complete = raftdir_check_mark(f->dir,
		    f->id_err ? f->mark.node_id : f->node_id, cluster, &f->log);
	if (m->is_superseded) /* the file describes the cluster to join */
		return;
	if (f->store_err || f->log.last_index || f->store.state.applied_index)
		memmove(m->cluster, cluster, MSG_CLUSTER_LEN);
	if (f->mark.node_id)
		m->self = f->mark.node_id;
	else if (!f->id_err)
		m->self = f->node_id;
	/* A joining node's log may still describe the cluster's beginning. */
	if (f->log.conf.n && !m->join_index &&
	    (f->is_log_complete || !m->format))
		inspect_adopt_conf(f, m);
}

/* Count the other members that have this role. */
static unsigned inspect_others(const struct peer_saved *m, enum msg_role role)
{
	unsigned n = 0;

	for (uint32_t i = 0; i < m->npeers; i++)
		n += m->peers[i].role == role;
	return n;
}

static enum inspect_store inspect_store(
    const struct findings *f, const uint8_t *cluster)
{
	if (f->store_err == TALLY_ECORRUPT)
		return INSPECT_STORE_CORRUPT;
	/* A start without the volumes may have created an unused store. */
	if (f->store_err ||
	    memcmp(f->store.cluster_id, cluster, MSG_CLUSTER_LEN) != 0)
		return INSPECT_STORE_ABSENT;
	return INSPECT_STORE_INTACT;
}

static void inspect_gather(struct findings *f, const struct conf *conf,
    const struct restart *restart, struct inspection *out)
{
	struct inspect_facts *facts = &out->facts;
	struct peer_saved *m = &out->member;
	const struct raftdir *log = &f->log;
	uint8_t cluster[MSG_CLUSTER_LEN];

	peer_file_read(f->dir, m);
	memcpy(cluster, inspect_cluster(f, m), sizeof(cluster));
	facts->is_foreign = inspect_owner(f, cluster, &out->reason) != 0;
	inspect_membership(f, cluster, m);
	facts->cause = restart->cause;
	/* `tally recover` leaves no other voters, and supersedes the file. */
	facts->was_condemned = access(f->invalid_path, F_OK) == 0 &&
			       inspect_others(m, MSG_ROLE_VOTER);
	facts->has_peers = m->npeers > 0;
	facts->can_repair =
	    *conf->listen.peer && inspect_others(m, MSG_ROLE_VOTER);
	facts->has_standby =
	    *conf->listen.peer && inspect_others(m, MSG_ROLE_STANDBY);
	out->is_id_rebuilt = f->id_err == TALLY_ECORRUPT && facts->can_repair &&
			     f->is_log_complete && log->last_index;
	facts->is_id_known = !f->id_err || out->is_id_rebuilt;
	facts->has_joined = m->has_joined;
	facts->is_joining =
	    m->join_index || node_check_not_joining(f->dir, NULL);
	facts->has_join_option = *conf->join;
	facts->store = inspect_store(f, cluster);
	facts->applied_index = f->store.state.applied_index;
	facts->has_log_files = f->has_log_files;
	facts->had_log = f->mark.last_index > 0;
	facts->is_log_corrupt =
	    log->state == RAFTDIR_CORRUPT ||
	    (log->snapshot.index &&
		!raftdir_snapshot_matches(&log->snapshot, cluster));
	facts->is_log_complete = f->is_log_complete;
	facts->snapshot_index = log->snapshot.index;
	facts->last_index = log->last_index;
}

/* The mark bounds the files unless a power failure has undone its updates, or
 * the store was found to differ from what the entries should have produced. */
static void inspect_positions(const struct findings *f, struct inspection *out)
{
	if (out->member.is_superseded) /* they refer to another cluster */
		return;
	out->committed = lineage_later(f->mark.committed, f->store.position);
	out->newest = lineage_later(out->committed, f->mark.appended);
	out->is_bounded = f->mark.node_id &&
			  f->mark.last_index >= f->log.last_index &&
			  out->facts.cause != RESTART_INVALID &&
			  out->defect != DEFECT_CONDEMNED;
}

static void inspect_read_invalid(
    const struct findings *f, struct tally_errmsg *why)
{
	struct tally_buf text;

	tally_buf_init(&text, sizeof(why->text));
	(void)!tally_file_get(f->invalid_path, &text, NULL);
	(void)tally_fail(why, 0, "%.*s", (int)text.len,
	    text.len ? (const char *)text.p : "");
	tally_buf_fini(&text);
}

static void inspect_explain(const struct findings *f,
    const struct restart *restart, struct inspection *out)
{
	const struct raftdir *log = &f->log;
	struct tally_errmsg *why = &out->reason;
	enum inspect_defect defect = out->defect;

	/* A log whose first file is unreadable also has no entries. */
	if (defect == DEFECT_LOG_MISSING && log->state == RAFTDIR_CORRUPT &&
	    strcmp(log->file, RAFTDIR_MARK_FILE) != 0)
		defect = DEFECT_LOG;
	switch (defect) {
	case DEFECT_NONE:
		*why->text = '\0';
		break;
	case DEFECT_FOREIGN: /* inspect_owner has explained it */
		break;
	case DEFECT_RESTART:
		(void)tally_fail(why, 0, "%s: %s", f->dir, restart->reason);
		break;
	case DEFECT_CONDEMNED:
		inspect_read_invalid(f, why);
		break;
	case DEFECT_ID:
		*why = f->id_msg;
		break;
	case DEFECT_LOG_MISSING:
		(void)tally_fail(why, 0,
		    "raft log %s is empty: the log was lost, or its volume is not mounted",
		    f->raft_dir);
		break;
	case DEFECT_LOG:
		if (log->state == RAFTDIR_CORRUPT)
			(void)tally_fail(why, 0, "raft log %s: %s: %s",
			    f->raft_dir, log->file, log->why);
		else
			(void)tally_fail(why, 0,
			    "raft log %s: the snapshot is corrupt or belongs to another store",
			    f->raft_dir);
		break;
	case DEFECT_MISMATCH:
		(void)tally_fail(why, 0,
		    "the store %s (index %" PRIu64 ") and the log (%" PRIu64
		    " to %" PRIu64 ") are from different points in time",
		    f->store_path, f->store.state.applied_index,
		    log->snapshot.index, log->last_index);
		break;
	case DEFECT_STORE:
		if (f->store_err)
			*why = f->store_msg;
		else
			(void)tally_fail(
			    why, 0, "the store %s is empty", f->store_path);
		break;
	case DEFECT_EMPTIED:
		(void)tally_fail(why, 0,
		    "%s has lost its store and its log, which had reached entry %" PRIu64
		    "; put back state/ and raft/, restore a backup, or use a new data directory to start empty",
		    f->dir, f->mark.last_index);
		break;
	}
}

static void inspect_clean(
    const struct findings *f, const struct inspect_facts *facts)
{
	/* Another cluster's files are never changed. */
	tally_assert(!facts->is_foreign);
	/* The markers must last as long as the defects that they record. */
	tally_assert(facts->store != INSPECT_STORE_CORRUPT);
	tally_assert(!facts->is_log_corrupt && !facts->was_condemned);
	(void)unlink(f->invalid_path);
	(void)unlink(f->suspect_path);
	/* libraft refuses an open segment with an invalid header, although the
	 * mark shows that it holds nothing that was acknowledged. */
	if (f->is_log_complete && f->log.state == RAFTDIR_TORN &&
	    f->log.offset == 0 && strncmp(f->log.file, "open-", 5) == 0) {

		(void)unlink(data_dir_path(f->raft_dir, f->log.file).s);
	}
}

/* Fail with the next step for a node that cannot repair itself. Recovery starts
 * a new cluster, which is wrong while the node's own cluster is running. */
static int inspect_refuse(const struct findings *f, const struct conf *conf,
    const struct inspection *result, struct tally_errmsg *msg)
{
	const char *reason = result->reason.text;

	if (result->defect == DEFECT_FOREIGN ||
	    result->defect == DEFECT_EMPTIED)
		return tally_fail(msg, TALLY_ECORRUPT, "%s", reason);
	if (f->id_err) /* the message has its own advice */
		return tally_fail(msg, f->id_err, "%s", f->id_msg.text);
	if (inspect_others(&result->member, MSG_ROLE_VOTER))
		return tally_fail(msg, TALLY_ECORRUPT,
		    "%s; start this node with --listen-peer, so that the other voters can repair it",
		    reason);
	if (*conf->listen.peer && !f->log.conf.n && !result->member.format)
		return tally_fail(msg, TALLY_ECORRUPT,
		    "%s; if this node's cluster is still running, rejoin it with a new data directory and --join; "
		    "otherwise run `tally recover -D %s` or restore a backup",
		    reason, f->dir);
	return tally_fail(msg, TALLY_ECORRUPT,
	    "%s; there is no other voter to repair this node from, "
	    "so run `tally recover -D %s` or restore a backup",
	    reason, f->dir);
}

static int inspect_findings(struct findings *f, const struct conf *conf,
    const struct restart *restart, struct inspection *out,
    struct tally_errmsg *msg)
{
	int err = inspect_read(f, conf, msg);
	struct inspect_decision d;

	if (err)
		return err;
	inspect_gather(f, conf, restart, out);
	d = inspect_decide(&out->facts);
	out->verdict = d.verdict;
	out->defect = d.defect;
	out->has_state = inspect_is_store_used(f);
	inspect_positions(f, out);
	inspect_explain(f, restart, out);
	return d.verdict == INSPECT_REFUSED ? inspect_refuse(f, conf, out, msg)
					    : 0;
}

static void inspect_set_watchdog(tally_msec timeout_ms)
{
	char text[64];

	(void)snprintf(text, sizeof(text), "WATCHDOG_USEC=%" PRId64,
	    timeout_ms * US_PER_MS);
	if (notify_watchdog_ms())
		(void)notify_send(text);
}

/* Make later starts verify the store, even if this one is killed. A failing
 * disk must not prevent the inspection. */
static void inspect_remember(const struct findings *f)
{
	const int err = access(f->suspect_path, F_OK) == 0
			    ? 0
			    : tally_file_put(f->dir, INSPECT_SUSPECT_FILE,
				  tally_bytes_str(""));

	if (err)
		tally_log(TALLY_LOG_WARN,
		    "cannot record that the next start must verify the store",
		    F_STR("path", f->suspect_path),
		    F_STR("error", tally_err_text(err)), F_END);
}

/* Verifying a large store may outlast the service manager's start timeout. */
static void inspect_extend_start(void)
{
	char text[64];

	(void)snprintf(text, sizeof(text), "EXTEND_TIMEOUT_USEC=%" PRId64,
	    (int64_t)INSPECT_WATCHDOG_MS * US_PER_MS);
	(void)notify_send(text);
}

int inspect_data_dir(const struct conf *conf, const struct restart *restart,
    bool may_clean, struct inspection *out, struct tally_errmsg *msg)
{
	struct findings *f = tally_new(struct findings);
	int err;

	f->dir = conf->data_dir;
	(void)snprintf(f->raft_dir, PATH_MAX, "%s/raft", f->dir);
	(void)snprintf(f->store_path, PATH_MAX, "%s/state/data.mdb", f->dir);
	(void)snprintf(
	    f->invalid_path, PATH_MAX, "%s/" INSPECT_INVALID_FILE, f->dir);
	(void)snprintf(
	    f->suspect_path, PATH_MAX, "%s/" INSPECT_SUSPECT_FILE, f->dir);
	f->is_suspect = restart->cause == RESTART_SUSPECT ||
			access(f->suspect_path, F_OK) == 0;
	if (may_clean && f->is_suspect) {
		inspect_remember(f);
		inspect_extend_start();
	}
	/* After a restart in place, the service manager's watchdog is already
	 * running, and verifying a large store takes minutes. */
	if (restart->cause)
		inspect_set_watchdog(INSPECT_WATCHDOG_MS);
	err = inspect_findings(f, conf, restart, out, msg);
	if (restart->cause)
		inspect_set_watchdog(2 * notify_watchdog_ms());
	if (may_clean && f->store_err == TALLY_ECORRUPT)
		inspect_remember(f);
	if (!err && may_clean && out->verdict < INSPECT_BAD_STORE)
		inspect_clean(f, &out->facts);
	free(f);
	return err;
}

bool inspect_has_log(const char *data_dir)
{
	return raftdir_has_files(data_dir_path(data_dir, "raft").s);
}

bool inspect_files_returned(const char *data_dir, const struct inspection *i)
{
	bool has_returned =
	    !i->facts.has_log_files && inspect_has_log(data_dir);
	struct store_info info;

	if (!has_returned && i->facts.store == INSPECT_STORE_ABSENT)
		has_returned =
		    store_verify(data_dir_path(data_dir, "state/data.mdb").s,
			false, &info, NULL) == 0 &&
		    info.state.applied_index;
	return has_returned;
}

struct search {
	struct log_position wanted;
	bool is_found;
};

static bool on_entry(const struct raftdir_entry *e, void *arg)
{
	struct search *s = arg;
	struct cmd_entry head;
	uint8_t *data;

	if (e->index != s->wanted.index)
		return true;
	data = tally_alloc((size_t)e->len + 1);
	s->is_found =
	    e->type == RAFTDIR_COMMAND && !raftdir_entry_read(e, data) &&
	    !cmd_entry_decode(tally_bytes(data, e->len), &head) &&
	    lineage_position(e->index, head.seq).epoch == s->wanted.epoch;
	free(data);
	return false;
}

bool inspect_log_continues(
    const char *data_dir, const struct inspection *i, struct log_position at)
{
	struct raftdir *log = tally_new(struct raftdir);
	struct search s = {at, !at.index && !i->facts.snapshot_index};

	if (at.index && raftdir_scan(data_dir_path(data_dir, "raft").s,
			    on_entry, &s, log, NULL))
		s.is_found = false;
	free(log);
	return s.is_found;
}
