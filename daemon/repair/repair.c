// SPDX-License-Identifier: Apache-2.0
/* Replacing the store, or the whole identity, of a corrupt member. */
#include <config.h>

#include "daemon/repair/repair.h"

#include <errno.h>
#include <poll.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "backup/io.h"
#include "base/file.h"
#include "base/log.h"
#include "daemon/apply/apply.h"
#include "daemon/repair/quarantine.h"
#include "daemon/snapshot/snapshot.h"
#include "daemon/util/alarm.h"
#include "daemon/util/data_dir.h"
#include "daemon/util/node_id.h"

/* Laid out like a data directory, and on the store's file system. */
#define SCRATCH "state/repair"

enum { REPAIR_POLL_MS = 50 };

void repair_clean(const char *data_dir)
{
	char *scratch = data_dir_path(data_dir, SCRATCH);

	(void)backup_io_remove_tree(scratch, NULL);
	free(scratch);
}

int repair_begin(const struct conf *conf, const struct inspection *inspection,
    const struct store_opts *opts, struct store **out, struct tally_errmsg *msg)
{
	const char *dir = conf->data_dir, *reason = inspection->reason.text;
	char *state = data_dir_path(dir, "state");
	char *scratch = data_dir_path(dir, SCRATCH);
	char *store = data_dir_path(scratch, "state");
	int err = 0;

	alarm_raise(ALARM_CORRUPT, "%s", reason);
	tally_log(TALLY_LOG_ERROR,
	    inspection->verdict == INSPECT_BAD_LOG
		? "not serving or voting until the cluster admits this node "
		  "again"
		: "not serving or voting until another member supplies a "
		  "snapshot",
	    F_STR("reason", reason), F_END);
	(void)mkdir(state, 0700);
	(void)mkdir(scratch, 0700);
	if (inspection->verdict == INSPECT_BAD_LOG)
		err = tally_file_put(
		    dir, INSPECT_INVALID_FILE, tally_bytes_str(reason));
	if (!err)
		err = store_open(store, opts, out, NULL);
	if (!err && inspection->verdict == INSPECT_BAD_STORE)
		err = store_set_cluster_id(*out, inspection->member.cluster);
	free(state);
	free(scratch);
	free(store);
	return err ? tally_fail(msg, err, "cannot prepare the repair of %s: %s",
			 dir, tally_err_text(err))
		   : 0;
}

/* --- a bad store */

static void on_visible(void *arg)
{
	(void)arg;
}

static void on_full(const void *data_dir)
{
	char *path = data_dir_path(data_dir, "state/data.mdb");

	quarantine_shrink(data_dir);
	if (unlink(path) == 0)
		tally_log(TALLY_LOG_WARN,
		    "deleted the corrupt store to make space for the snapshot",
		    F_STR("file", path), F_END);
	free(path);
}

/* Fetch a snapshot that the log can continue into the scratch store. Any
 * member can supply it, without a quorum, since stores hold only committed
 * entries. The threads that this starts end with the process. */
static int repair_fetch(
    const struct repair_opts *o, const char *scratch, struct tally_errmsg *msg)
{
	const struct peer_saved *m = &o->inspection->member;
	uint64_t index = o->inspection->snapshot_index;
	const struct apply_opts ao = {.store = o->scratch,
	    .store_path = scratch,
	    .on_visible = on_visible,
	    .reserve = o->reserve};
	struct snapshot_opts so = {.transport = o->transport,
	    .store = o->scratch,
	    .data_dir = scratch,
	    .min_free_bytes = o->conf->min_free_bytes,
	    .on_full = on_full,
	    .arg = o->conf->data_dir};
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
		if (!snapshot_is_fetching(snapshot, &percent))
			snapshot_fetch(snapshot,
			    m->peers[randombytes_uniform(m->npeers)].id,
			    index ? index : 1);
		(void)poll(NULL, 0, REPAIR_POLL_MS);
	}
	return err;
}

static int repair_store(const struct repair_opts *o, struct tally_errmsg *msg)
{
	const char *dir = o->conf->data_dir;
	char *scratch = data_dir_path(dir, SCRATCH);
	char *state = data_dir_path(dir, "state");
	char *from = data_dir_path(scratch, "state/data.mdb");
	char *to = data_dir_path(state, "data.mdb");
	int err = repair_fetch(o, scratch, msg);

	if (!err)
		err = quarantine_files(
		    dir, false, o->inspection->reason.text, msg);
	if (!err && (rename(from, to) < 0 || tally_file_sync_dir(state)))
		err = tally_fail_errno(msg, "replace", to);
	if (!err)
		restart_now(RESTART_NONE, "the store was replaced");
	free(scratch);
	free(state);
	free(from);
	free(to);
	return err;
}

/* --- a bad log */

/* After a crash, the INVALID file makes the next start repeat all of this. */
static int repair_identity(
    const struct repair_opts *o, struct tally_errmsg *msg)
{
	const char *dir = o->conf->data_dir,
		   *reason = o->inspection->reason.text;
	char *invalid = data_dir_path(dir, INSPECT_INVALID_FILE);
	struct discovery_result admitted;
	struct tally_errmsg why = {""};
	int err = discovery_run(o->discovery, &admitted, &why);

	if (err == TALLY_ECORRUPT)
		(void)tally_fail(msg, err,
		    "%s; %s: run `tally recover -D %s` on one node, or restore "
		    "a backup",
		    reason, why.text, dir);
	else if (err)
		*msg = why;
	if (!err)
		err = quarantine_files(dir, true, reason, msg);
	if (!err)
		err = node_id_replace(dir, admitted.id, o->conf->node_id, msg);
	if (!err && (unlink(invalid) < 0 || tally_file_sync_dir(dir)))
		err = tally_fail_errno(msg, "remove", invalid);
	if (!err) {
		tally_log(TALLY_LOG_INFO,
		    "set the corrupt files aside; rejoining under a new id",
		    F_U64("old_id", o->inspection->member.self),
		    F_U64("node_id", admitted.id), F_END);
		restart_now(RESTART_ADMITTED, "the node was admitted again");
	}
	free(invalid);
	return err;
}

int repair_run(const struct repair_opts *opts, struct tally_errmsg *msg)
{
	return opts->inspection->verdict == INSPECT_BAD_LOG
		   ? repair_identity(opts, msg)
		   : repair_store(opts, msg);
}
