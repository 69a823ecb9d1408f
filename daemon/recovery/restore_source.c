// SPDX-License-Identifier: Apache-2.0
/* Opens the source of an online restore, and copies the selected records. */
#include <config.h>

#include "daemon/recovery/restore_priv.h"

#include <dirent.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/file.h"
#include "base/mem.h"
#include "daemon/recovery/job_command.h"
#include "repo/snapshot/filter.h"
#include "repo/restore/source.h"

#define SCRATCH_PREFIX "restore.tmp-"

int restore_scratch_make(struct host *h, char **dir, struct tally_errmsg *msg)
{
	const char *parent = h->opts.conf->data_dir;
	int err;

	*dir = tally_format("%s/" SCRATCH_PREFIX "XXXXXX", parent);
	if (mkdtemp(*dir))
		return 0;
	err = tally_fail_errno(msg, "create a directory in", parent);
	free(*dir);
	*dir = NULL;
	return err;
}

int restore_scratch_sweep(struct host *h, struct tally_errmsg *msg)
{
	const char *parent = h->opts.conf->data_dir;
	DIR *d = opendir(parent);
	const struct dirent *e;
	struct tally_path path;
	int err = 0;

	if (!d)
		return tally_fail_errno(msg, "open", parent);
	while (!err && (e = readdir(d)))
		if (strncmp(e->d_name, SCRATCH_PREFIX,
			strlen(SCRATCH_PREFIX)) == 0 &&
		    !(err = tally_file_join(parent, e->d_name, &path, msg)))
			err = tally_file_remove_tree(NULL, path.s, msg);
	(void)closedir(d);
	return err;
}

void restore_scratch_remove(char **dir)
{
	if (*dir)
		(void)tally_file_remove_tree(NULL, *dir, NULL);
	free(*dir);
	*dir = NULL;
}

static int open_point(struct job *j, const struct restore_order *o,
    int upload_fd, struct restore_source *s)
{
	struct host *h = job_host(j);
	const struct repo_scratch scratch = {
	    s->dir, h->opts.conf->min_free_bytes};
	struct repo_opts opts = location_opts(h, &j->progress);
	char path[32];
	int err;

	opts.allows_plaintext |= o->allows_plaintext;
	opts.may_record_corruption =
	    false; /* in the location of another cluster */
	if (o->location)
		return repo_source_point(o->location, &opts, &o->query,
		    &scratch, &s->point, &j->msg);
	if (!o->upload)
		return past_open_point(
		    h, &o->query, s->dir, &j->progress, &s->point, &j->msg);
	(void)snprintf(path, sizeof(path), "/proc/self/fd/%d", upload_fd);
	err = repo_file_point(NULL, path, &opts, &s->point, &j->msg);
	if (err == TALLY_EAUTH && opts.key && !opts.allows_plaintext)
		return tally_fail(&j->msg, err,
		    "this cluster has a backup key, which does not authenticate the uploaded backup; "
		    "give `tally restore` that backup's --encryption-key-file, or --allow-plaintext");
	if (err)
		tally_fail_prefix(&j->msg, "the uploaded file");
	/* It is the client's input that is invalid, not this node's data. */
	return err == TALLY_ECORRUPT ? TALLY_EINVAL : err;
}

struct measure {
	struct record_filter filter;
	uint64_t bytes;
};

static int on_measured(enum store_db db, struct tally_bytes key,
    struct tally_bytes value, void *arg)
{
	struct measure *m = arg;

	if (record_filter_accepts(&m->filter, db, key, value))
		m->bytes += key.len + value.len;
	return 0;
}

/* If there is no space for all records, measure the selected ones. */
static int check_space(
    struct job *j, struct recovery_point *p, const struct recovery_opts *opts)
{
	struct measure m = {
	    .filter = {.tenant = opts->tenant, .prefix = opts->prefix}};
	int err = past_check_space(job_host(j), 2 * p->state.bytes, &j->msg);

	if (!err || !opts->tenant)
		return err;
	err = p->scan(p, on_measured, &m, &j->msg);
	return err ? err : past_check_space(job_host(j), 2 * m.bytes, &j->msg);
}

int restore_source_open(struct job *j, const struct restore_order *o,
    int upload_fd, struct restore_source *s)
{
	struct recovery_opts opts = {.tenant = o->query.tenant,
	    .prefix = o->prefix,
	    .may_be_empty = true,
	    .progress = &j->progress};
	struct recovery_result result;
	int err = restore_scratch_make(job_host(j), &s->dir, &j->msg);

	if (!err)
		err = open_point(j, o, upload_fd, s);
	if (!err)
		err = recovery_check_tenant(s->point, &opts.tenant, &j->msg);
	if (!err)
		err = check_space(j, s->point, &opts);
	if (err)
		return err;
	(void)snprintf(s->name, sizeof(s->name), "%s",
	    o->upload ? "the uploaded backup" : s->point->name);
	(void)snprintf(
	    s->tenant, sizeof(s->tenant), "%s", opts.tenant ? opts.tenant : "");
	s->revision = s->point->state.revision;
	err = recovery_materialize(s->point, s->dir, &opts, &result, &j->msg);
	if (!err)
		err = store_open(
		    s->dir, &(struct store_opts){0}, &s->store, &j->msg);
	return err ? err : store_begin_read(s->store, &s->txn);
}

void restore_source_close(struct restore_source *s)
{
	store_abort(s->txn);
	store_close(s->store);
	recovery_close(s->point);
	restore_scratch_remove(&s->dir);
	s->txn = NULL;
	s->store = NULL;
	s->point = NULL;
}
