// SPDX-License-Identifier: Apache-2.0
/* Checks of the store, the log and the identity, alone and against each other.
 */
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

#include "base/file.h"
#include "base/mem.h"
#include "daemon/consensus/node.h"
#include "daemon/util/data_dir.h"
#include "daemon/util/node_id.h"
#include "raftdir/raftdir.h"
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
	uint64_t node_id;
	int id_err, store_err;
	struct tally_errmsg id_msg, store_msg;
	struct store_info store;
	struct raftdir log;
	bool has_log_files;
	bool is_log_complete; /* confirmed by the log mark */
};

static int inspect_read(struct findings *f, const struct conf *conf,
    bool is_suspect, struct tally_errmsg *msg)
{
	struct stat st;
	bool is_small =
	    stat(f->store_path, &st) == 0 && st.st_size <= INSPECT_FULL_BYTES;
	int err;

	f->id_err =
	    node_id_check(f->dir, conf->node_id, &f->node_id, &f->id_msg);
	if (f->id_err && f->id_err != TALLY_ECORRUPT &&
	    f->id_err != TALLY_EVERSION)
		return tally_fail(msg, f->id_err, "%s", f->id_msg.text);
	err = f->store_err = store_verify(
	    f->store_path, is_suspect || is_small, &f->store, &f->store_msg);
	if (err && err != TALLY_ECORRUPT && err != TALLY_ENOTFOUND)
		return tally_fail(msg, err, "%s", f->store_msg.text);
	f->has_log_files = !data_dir_is_empty(f->raft_dir);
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

/* Prefer the sources that have checksums. */
static void inspect_membership(struct findings *f, struct peer_saved *m)
{
	struct raftdir_mark mark;
	bool has_mark = raftdir_mark_read(f->dir, &mark);
	const uint8_t *cluster = f->store.cluster_id;

	peer_file_read(f->dir, m);
	if (sodium_is_zero(cluster, MSG_CLUSTER_LEN))
		cluster = has_mark ? mark.cluster_id : m->cluster;
	/* Without a store or a log, the mark is left over from a wipe. */
	if (!f->id_err &&
	    (f->store_err != TALLY_ENOTFOUND || f->log.last_index))
		f->is_log_complete =
		    raftdir_check_mark(f->dir, f->node_id, cluster, &f->log);
	if (m->is_superseded) /* the file describes the cluster to join */
		return;
	if (f->store_err || f->log.last_index || f->store.state.applied_index)
		memmove(m->cluster, cluster, MSG_CLUSTER_LEN);
	if (has_mark && memcmp(mark.cluster_id, cluster, MSG_CLUSTER_LEN) == 0)
		m->self = mark.node_id;
	else if (!f->id_err)
		m->self = f->node_id;
	/* A joining node's log may still describe the cluster's beginning. */
	if (f->log.conf.n && !m->join_index &&
	    (f->is_log_complete || !m->format))
		inspect_adopt_conf(f, m);
}

static unsigned inspect_other_voters(const struct peer_saved *m)
{
	unsigned n = 0;

	for (uint32_t i = 0; i < m->npeers; i++)
		n += m->peers[i].role == MSG_ROLE_VOTER;
	return n;
}

static bool inspect_is_log_lost(
    const struct findings *f, const struct peer_saved *m)
{
	bool has_applied = f->store.state.applied_index > 0;

	if (f->log.last_index)
		return false;
	if (!f->has_log_files)
		return has_applied;
	/* A joining node receives its store before its first entry. */
	return m->has_joined || (has_applied && !m->join_index &&
				    !node_check_not_joining(f->dir, NULL));
}

/* Fail if the log is corrupt or does not fit the store. */
static int inspect_log(const struct findings *f, const struct peer_saved *m,
    struct tally_errmsg *why)
{
	const struct raftdir *log = &f->log;
	uint64_t applied = f->store.state.applied_index;

	if (inspect_is_log_lost(f, m))
		return tally_fail(why, TALLY_ECORRUPT,
		    "raft log %s is empty: the log was lost", f->raft_dir);
	if (log->state == RAFTDIR_DAMAGED)
		return tally_fail(why, TALLY_ECORRUPT, "raft log %s: %s: %s",
		    f->raft_dir, log->file, log->why);
	if (log->snapshot.index && !m->is_superseded &&
	    !raftdir_snapshot_matches(&log->snapshot, m->cluster))
		return tally_fail(why, TALLY_ECORRUPT,
		    "raft log %s: the snapshot is corrupt or belongs to "
		    "another store",
		    f->raft_dir);
	/* With other voters, the store may legitimately lead the log. */
	if (!f->store_err &&
	    (applied < log->snapshot.index ||
		(applied > log->last_index && log->last_index && !m->npeers)))
		return tally_fail(why, TALLY_ECORRUPT,
		    "the store %s (index %" PRIu64 ") and the log (%" PRIu64
		    " to %" PRIu64 ") are from different points in time",
		    f->store_path, applied, log->snapshot.index,
		    log->last_index);
	return 0;
}

/* Fail if this or an earlier process has found the files invalid. */
static int inspect_history(const struct findings *f,
    const struct restart *restart, bool can_repair, struct tally_errmsg *why)
{
	struct tally_buf text;

	if (restart->cause == RESTART_INVALID)
		return tally_fail(
		    why, TALLY_ECORRUPT, "%s: %s", f->dir, restart->reason);
	/* `tally recover` leaves no other voters, and supersedes the file. */
	if (!can_repair || access(f->invalid_path, F_OK) < 0)
		return 0;
	tally_buf_init(&text, sizeof(why->text));
	(void)!tally_file_get(f->invalid_path, &text, NULL);
	(void)tally_fail(why, TALLY_ECORRUPT, "%.*s", (int)text.len,
	    text.len ? (const char *)text.p : "");
	tally_buf_fini(&text);
	return TALLY_ECORRUPT;
}

static enum inspect_verdict inspect_judge(const struct findings *f,
    const struct restart *restart, bool can_repair, struct inspection *out)
{
	const struct peer_saved *m = &out->member;
	bool was_running = restart->cause == RESTART_SUSPECT;
	bool needs_store =
	    f->log.last_index || (f->has_log_files && m->npeers) || was_running;

	if (inspect_history(f, restart, can_repair, &out->reason))
		return INSPECT_BAD_LOG;
	if (f->id_err) {
		out->reason = f->id_msg;
		return INSPECT_BAD_LOG;
	}
	if (inspect_log(f, m, &out->reason))
		return INSPECT_BAD_LOG;
	if (!f->store_err || (f->store_err == TALLY_ENOTFOUND && !needs_store))
		return INSPECT_INTACT;
	out->reason = f->store_msg;
	if (!can_repair && f->store.is_usable && !was_running)
		return INSPECT_BAD_VALUES;
	return f->is_log_complete && f->log.last_index ? INSPECT_BAD_STORE
						       : INSPECT_BAD_LOG;
}

static void inspect_clean(const struct findings *f)
{
	(void)unlink(f->invalid_path);
	/* libraft refuses an open segment with an invalid header, although the
	 * mark shows that it holds nothing that was acknowledged. */
	if (f->is_log_complete && f->log.state == RAFTDIR_TORN &&
	    f->log.offset == 0 && strncmp(f->log.file, "open-", 5) == 0) {
		char *path = data_dir_path(f->raft_dir, f->log.file);

		(void)unlink(path);
		free(path);
	}
}

/* Fail if a single node has lost both its store and its log. It would otherwise
 * serve as a new, empty cluster and delete its chunks as garbage. */
static int inspect_emptied(const struct findings *f, const struct conf *conf,
    const struct peer_saved *m, struct tally_errmsg *msg)
{
	struct raftdir_mark mark;

	if (f->store_err != TALLY_ENOTFOUND || f->log.last_index || m->npeers ||
	    *conf->join || !raftdir_mark_read(f->dir, &mark) ||
	    !mark.last_index)
		return 0;
	return tally_fail(msg, TALLY_ECORRUPT,
	    "%s has lost its store and its log, which had reached entry "
	    "%" PRIu64
	    "; put back state/ and raft/, restore a backup, or use a new data "
	    "directory to start empty",
	    f->dir, mark.last_index);
}

/* Fail with the next step for a node that cannot repair itself. Recovery starts
 * a new cluster, which is wrong while the node's own cluster is running. */
static int inspect_refuse(const struct findings *f, const struct conf *conf,
    const struct inspection *result, struct tally_errmsg *msg)
{
	const char *reason = result->reason.text;

	if (f->id_err) /* the message has its own advice */
		return tally_fail(msg, f->id_err, "%s", f->id_msg.text);
	if (inspect_other_voters(&result->member))
		return tally_fail(msg, TALLY_ECORRUPT,
		    "%s; start this node with --listen-peer, so that the other "
		    "voters can repair it",
		    reason);
	if (*conf->listen.peer && !f->log.conf.n && !result->member.format)
		return tally_fail(msg, TALLY_ECORRUPT,
		    "%s; if this node's cluster is still running, rejoin it "
		    "with "
		    "a new data directory and --join; otherwise run "
		    "`tally recover -D %s` or restore a backup",
		    reason, f->dir);
	return tally_fail(msg, TALLY_ECORRUPT,
	    "%s; there is no other voter to repair this node from, so run "
	    "`tally recover -D %s` or restore a backup",
	    reason, f->dir);
}

static int inspect_findings(struct findings *f, const struct conf *conf,
    const struct restart *restart, struct inspection *out,
    struct tally_errmsg *msg)
{
	int err = inspect_read(f, conf, restart->cause == RESTART_SUSPECT, msg);
	bool can_repair;

	if (err)
		return err;
	inspect_membership(f, &out->member);
	can_repair = *conf->listen.peer && inspect_other_voters(&out->member);
	out->has_state =
	    f->store.state.applied_index || f->store.state.revision;
	out->snapshot_index = f->log.snapshot.index;
	out->verdict = inspect_judge(f, restart, can_repair, out);
	if (out->verdict < INSPECT_BAD_STORE)
		return inspect_emptied(f, conf, &out->member, msg);
	return can_repair ? 0 : inspect_refuse(f, conf, out, msg);
}

static void inspect_set_watchdog(tally_msec timeout_ms)
{
	char text[64];

	(void)snprintf(text, sizeof(text), "WATCHDOG_USEC=%" PRId64,
	    timeout_ms * US_PER_MS);
	if (notify_watchdog_ms())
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
	/* After a restart in place, the service manager's watchdog is already
	 * running, and verifying a large store takes minutes. */
	if (restart->cause)
		inspect_set_watchdog(INSPECT_WATCHDOG_MS);
	err = inspect_findings(f, conf, restart, out, msg);
	if (restart->cause)
		inspect_set_watchdog(2 * notify_watchdog_ms());
	if (!err && may_clean && out->verdict < INSPECT_BAD_STORE)
		inspect_clean(f);
	free(f);
	return err;
}
