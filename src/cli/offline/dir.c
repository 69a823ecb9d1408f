// SPDX-License-Identifier: Apache-2.0
/* Locking, reading and describing an offline data directory. */
#include <config.h>

#include "cli/offline/dir.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <unistd.h>

#include "base/file.h"
#include "repo/repo.h"
#include "base/mem.h"

enum { DIR_FILE_MAX = 1 << 20 };

struct tally_path dir_path(const struct cli_dir *d, const char *name)
{
	struct tally_path path;

	(void)snprintf(path.s, sizeof(path.s), "%s/%s", d->path, name);
	return path;
}

bool dir_has(const struct cli_dir *d, const char *name)
{

	return access(dir_path(d, name).s, F_OK) == 0;
}

int dir_lock(struct cli_dir *d, struct tally_errmsg *msg)
{
	struct tally_dir top;
	int err = store_check_libraries(msg);

	if (!err)
		err = peek_check_release(d->path, msg);
	if (err)
		return err;
	err = tally_dir_open(NULL, d->path, &top, msg);
	if (!err)
		err = tally_file_open(&top, "LOCK", O_RDWR, &d->lock_fd, msg);
	tally_dir_close(&top);
	if (err == TALLY_ENOTFOUND && dir_has(d, DIR_STORE_FILE))
		return tally_fail(msg, err,
		    "%s was restored and has not been used yet: start tallyd there first",
		    d->path);
	if (err == TALLY_ENOTFOUND)
		return tally_fail(msg, err, "%s/LOCK: %s: not a data directory",
		    d->path, strerror(ENOENT));
	if (err)
		return err;
	if (flock(d->lock_fd, LOCK_EX | LOCK_NB) == 0)
		return 0;
	return tally_fail(msg, TALLY_EBUSY,
	    "%s is in use by tallyd: stop it first, or query it with `tally status`",
	    d->path);
}

static int dir_load(const struct cli_dir *d, const char *name,
    struct tally_buf *out, struct tally_errmsg *msg)
{
	struct tally_dir top;
	int err = tally_dir_open(NULL, d->path, &top, msg);

	if (!err)
		err = tally_file_load(&top, name, out, msg);
	tally_dir_close(&top);
	return err;
}

char *dir_read_file(const struct cli_dir *d, const char *name)
{
	struct tally_buf b = tally_buf(DIR_FILE_MAX);
	char *text = NULL;

	if (dir_load(d, name, &b, NULL) == 0)
		text = tally_memdup(b.len ? (const char *)b.p : "", b.len);
	tally_buf_fini(&b);
	return text;
}

int dir_write_file(const struct cli_dir *d, const char *name, const char *text,
    struct tally_errmsg *msg)
{
	int err = tally_file_put(d->path, name, tally_bytes_str(text));

	return err ? tally_fail(msg, err, "cannot write %s/%s: %s", d->path,
			 name, tally_err_text(err))
		   : 0;
}

void dir_read_id(struct cli_dir *d)
{
	struct dir_check *check = &d->id_check;
	struct tally_buf text = tally_buf(DIR_FILE_MAX);
	const char *id;
	cJSON *json;

	check->err = dir_load(d, "node.json", &text, &check->msg);
	json = json_parse(&text);
	id = json_get_str(json, "node_id");
	if (!check->err &&
	    !(id && cli_to_number(id, &d->node_id) && d->node_id))
		check->err = tally_fail(&check->msg, TALLY_ECORRUPT,
		    "%s/node.json is corrupt: it contains no node_id", d->path);
	cJSON_Delete(json);
	tally_buf_fini(&text);
}

static void dir_read_log(struct cli_dir *d)
{
	struct dir_check *check = &d->log_check;
	struct raftdir *log = &d->raft;
	struct raftdir_mark mark;

	check->err =
	    raftdir_scan(dir_path(d, "raft").s, NULL, NULL, log, &check->msg);
	if (check->err && check->err != TALLY_ENOTFOUND)
		return;
	check->err = 0; /* a missing log is an empty one */
	/* The mark substitutes for the identity in unreadable files. */
	if (!raftdir_mark_read(d->path, &mark) || !d->store_check.err)
		memcpy(
		    mark.cluster_id, d->store.cluster_id, RAFTDIR_CLUSTER_LEN);
	if (d->node_id)
		(void)raftdir_check_mark(
		    d->path, d->node_id, mark.cluster_id, log);
	if (log->state == RAFTDIR_CORRUPT)
		check->err = tally_fail(&check->msg, TALLY_ECORRUPT,
		    "the log is corrupt: %s, byte %" PRIu64 ": %s", log->file,
		    log->offset, log->why);
	else if (dir_has(d, DIR_INVALID) && dir_has_peers(d))
		check->err = tally_fail(&check->msg, TALLY_ECORRUPT,
		    "tallyd has found the log unusable; see %s/" DIR_INVALID,
		    d->path);
}

/* A file that is missing is a defect only if the node has had data. */
static void dir_require(const struct cli_dir *d, struct dir_check *check)
{
	if (check->err == TALLY_ENOTFOUND && d->raft.last_index)
		check->err = TALLY_ECORRUPT;
}

static void dir_match(struct cli_dir *d)
{
	const struct raftdir *log = &d->raft;
	uint64_t applied = d->store.state.applied_index;

	if (d->store_check.err || d->log_check.err)
		return;
	/* An unfinished recovery has changed only some of the cluster ids. */
	if (log->snapshot.index && !dir_has(d, DIR_RECOVERING) &&
	    !raftdir_snapshot_matches(&log->snapshot, d->store.cluster_id))
		d->match_check.err = tally_fail(&d->match_check.msg,
		    TALLY_ECORRUPT,
		    "the log's snapshot is corrupt or belongs to another store");
	if (applied <= log->last_index && applied >= log->snapshot.index)
		return;
	/* A member installs a received store before it updates its log. */
	d->match_check.err = tally_fail(&d->match_check.msg,
	    applied > log->last_index && dir_has_peers(d) ? TALLY_EAGAIN
							  : TALLY_ECORRUPT,
	    "the store (index %" PRIu64 ") and the log (%" PRIu64 " to %" PRIu64
	    ") do not belong together",
	    applied, log->snapshot.index, log->last_index);
}

void dir_inspect(struct cli_dir *d, bool is_full)
{
	const struct dir_check *checks[] = {&d->store_check, &d->log_check,
	    &d->match_check, &d->id_check, NULL};

	dir_read_id(d);
	d->store_check.err = peek_store(dir_path(d, DIR_STORE_FILE).s, is_full,
	    &d->store, &d->store_check.msg);
	dir_read_log(d);
	dir_require(d, &d->id_check);
	dir_require(d, &d->store_check);
	dir_match(d);
	for (size_t i = 0; checks[i] && !*d->defect.text; i++)
		if (checks[i]->err == TALLY_ECORRUPT)
			d->defect = checks[i]->msg;
}

int dir_open(
    struct cli_dir *d, const char *path, bool is_full, struct tally_errmsg *msg)
{
	const struct dir_check *checks[] = {
	    &d->id_check, &d->log_check, &d->store_check, NULL};
	int err;

	*d = (struct cli_dir){.path = path, .lock_fd = -1};
	err = dir_check_links(path, msg);
	if (!err)
		err = dir_lock(d, msg);
	if (err == TALLY_EBUSY)
		err = TALLY_EPERM; /* not worth retrying */
	if (!err)
		dir_inspect(d, is_full);
	for (size_t i = 0; !err && checks[i]; i++)
		if (checks[i]->err && checks[i]->err != TALLY_ECORRUPT &&
		    checks[i]->err != TALLY_ENOTFOUND)
			err = tally_fail(
			    msg, checks[i]->err, "%s", checks[i]->msg.text);
	if (err)
		dir_close(d);
	return err;
}

void dir_close(struct cli_dir *d)
{
	if (d->lock_fd >= 0)
		(void)close(d->lock_fd);
	d->lock_fd = -1;
}

const struct raftdir_member *dir_self(const struct cli_dir *d)
{
	for (unsigned i = 0; i < d->raft.conf.n; i++)
		if (d->raft.conf.members[i].id == d->node_id)
			return &d->raft.conf.members[i];
	return NULL;
}

bool dir_has_peers(const struct cli_dir *d)
{
	char *text = d->raft.conf.n ? NULL : dir_read_file(d, "peers");
	cJSON *json = text ? cJSON_Parse(text) : NULL;
	bool has_peers = d->raft.conf.n > 1 ||
			 cJSON_GetArraySize(cJSON_GetObjectItem(json, "peers"));

	cJSON_Delete(json);
	free(text);
	return has_peers;
}

void dir_parse_failed(const char *text, struct failed_command *out)
{
	if (!text ||
	    sscanf(text, "%31[0-9.] %16" SCNx64 " %1799[ -~]", out->name,
		&out->seq, out->what) != 3 ||
	    sscanf(out->name, "%19" SCNu64 ".%4" SCNu32, &out->index,
		&out->position) != 2)
		*out = (struct failed_command){0};
}

void dir_print_next_steps(void)
{
	(void)printf(
	    "1. Start tallyd here, without --join.\n"
	    "2. If there were other members and you store blobs, merge their blobs\n"
	    "   directories into this one (owned by tallyd's user): some chunks may exist\n"
	    "   only there.\n"
	    "3. Start each former member with a new data directory and --join.\n");
}

static void dir_describe_log(const struct raftdir *r, struct json_writer *w)
{
	static const char *const states[] = {"sound", "torn", "damaged"};

	json_u64(w, "term", r->term);
	json_u64_str(w, "voted_for", r->vote);
	json_u64(w, "first_index", r->first_index);
	json_u64(w, "last_index", r->last_index);
	json_u64(w, "last_term", r->last_term);
	json_u64(w, "snapshot_index", r->snapshot.index);
	json_u64(w, "snapshot_term", r->snapshot.term);
	json_u64(w, "log_bytes", r->bytes);
	json_str(w, "log", states[r->state]);
	if (r->state == RAFTDIR_SOUND)
		return;
	json_str(w, "log_file", r->file);
	json_u64(w, "log_offset", r->offset);
	json_str(w, "log_reason", r->why);
}

void dir_describe(const struct cli_dir *d, struct json_writer *w)
{

	cli_document_begin(w);
	json_u64_str(w, "node_id", d->node_id);
	json_str(w, "cluster_id", repo_cluster_hex(d->store.cluster_id).s);
	dir_describe_log(&d->raft, w);
	json_u64(w, "applied_index", d->store.state.applied_index);
	json_u64(w, "revision", d->store.state.revision);
	json_str(w, "state_hash", d->store.state_hash);
	if (*d->defect.text)
		json_str(w, "defect", d->defect.text);
	json_u64(w, "configuration_index", d->raft.conf.index);
	json_array(w, "members");
	for (unsigned i = 0; i < d->raft.conf.n; i++) {
		const struct raftdir_member *m = &d->raft.conf.members[i];

		json_object(w, NULL);
		json_u64_str(w, "id", m->id);
		json_str(w, "role", raftdir_role_name(m->role));
		json_str(w, "address", m->address);
		json_end(w);
	}
	json_end(w);
}
