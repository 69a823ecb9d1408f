// SPDX-License-Identifier: Apache-2.0
/* Jobs and file helpers of snapshot transfer. */
#include <config.h>

#include "daemon/snapshot/snapshot_priv.h"

#include <dirent.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/file.h"
#include "base/mem.h"

enum { QUEUE_MAX = 1024 }; /* the limits of client and server apply first */

/* --- jobs */

static void run_completions(struct snapshot *c)
{
	struct list jobs;

	list_init(&jobs);
	pthread_mutex_lock(&c->lock);
	list_splice_tail(&jobs, &c->done);
	pthread_mutex_unlock(&c->lock);
	for (struct list *n = list_pop(&jobs); n; n = list_pop(&jobs)) {
		struct job *j = list_of(n, struct job, node);

		j->done(j);
	}
}

static void on_done(void *arg)
{
	run_completions(arg);
}

static void on_finished(struct job *j, void *arg)
{
	struct snapshot *c = arg;

	pthread_mutex_lock(&c->lock);
	list_add_tail(&c->done, &j->node);
	pthread_mutex_unlock(&c->lock);
	transport_post(c->opts.transport, on_done, c);
}

void snapshot_submit(struct snapshot *c, enum snapshot_pool pool, struct job *j)
{
	j->arg = c;
	if (job_submit(c->pools[pool], j))
		on_finished(j, c);
}

int snapshot_check_space(struct snapshot *c, const char *dir, uint64_t more)
{
	return tally_file_free_bytes(dir) < more + c->opts.min_free_bytes
		   ? TALLY_EFULL
		   : 0;
}

/* --- start and stop */

/* Remove the snapshots served by a previous run. */
static int remove_leftovers(struct snapshot *c, struct tally_errmsg *msg)
{
	struct dirent *e;
	DIR *d;

	if (mkdir(c->copies_dir, 0700) < 0 && errno != EEXIST)
		return tally_fail(msg, tally_err_from_errno(errno),
		    "cannot create %s: %s", c->copies_dir, strerror(errno));
	d = opendir(c->copies_dir);
	if (!d)
		return tally_fail(msg, tally_err_from_errno(errno),
		    "cannot read %s: %s", c->copies_dir, strerror(errno));
	while ((e = readdir(d)) != NULL) {
		size_t len = strlen(e->d_name);

		if (len > 4 && strcmp(e->d_name + len - 4, ".mdb") == 0)
			(void)unlinkat(dirfd(d), e->d_name, 0);
	}
	(void)closedir(d);
	return 0;
}

static void on_tick(void *arg)
{
	struct snapshot *c = arg;
	int64_t now_ms = tally_clock_mono_ms();

	snapshot_server_tick(c, now_ms);
	snapshot_client_tick(c, now_ms);
}

int snapshot_start(const struct snapshot_opts *opts, struct snapshot **out,
    struct tally_errmsg *msg)
{
	struct snapshot *c = tally_new(struct snapshot);
	int err;

	c->opts = *opts;
	if (!c->opts.keep_ms)
		c->opts.keep_ms = SNAPSHOT_KEEP_MS;
	if (!c->opts.full_ms)
		c->opts.full_ms = SNAPSHOT_FULL_MS;
	c->copies_dir = tally_format("%s/copies", opts->data_dir);
	c->new_dir = tally_format("%s/state/" STORE_NEW_DIR, opts->data_dir);
	list_init(&c->done);
	(void)pthread_mutex_init(&c->lock, NULL);
	list_init(&c->server.files);
	snapshot_client_open(c);
	for (int i = 0; i < SNAPSHOT_POOLS; i++)
		c->pools[i] =
		    job_pool_new(&(struct job_pool_opts){.name = "snapshot",
			.threads_max = 1,
			.queue_max = QUEUE_MAX,
			.on_finished = on_finished,
			.arg = c});
	err = remove_leftovers(c, msg);
	if (err) /* the caller exits */
		return err;
	transport_every(opts->transport, SNAPSHOT_TICK_MS, on_tick, c);
	*out = c;
	return 0;
}

void snapshot_free(struct snapshot *c)
{
	if (!c)
		return;
	atomic_store(&c->cancel, true);
	for (int i = 0; i < SNAPSHOT_POOLS; i++)
		job_pool_stop(c->pools[i]);
	snapshot_client_close(c);
	run_completions(c);
	snapshot_server_close(c);
	run_completions(c); /* removes the files */
	for (int i = 0; i < SNAPSHOT_POOLS; i++)
		job_pool_free(c->pools[i]);
	(void)pthread_mutex_destroy(&c->lock);
	free(c->copies_dir);
	free(c->new_dir);
	free(c);
}

void snapshot_refuse(struct snapshot *c, bool is_diverged)
{
	atomic_store(&c->is_diverged, is_diverged);
}

static void on_fetch(void *arg)
{
	struct snapshot *c = arg;
	uint64_t leader, index;

	pthread_mutex_lock(&c->lock);
	c->is_requested = false;
	leader = c->request_leader;
	index = c->request_index;
	pthread_mutex_unlock(&c->lock);
	snapshot_client_fetch(c, leader, index);
}

void snapshot_fetch(struct snapshot *c, uint64_t leader_id, uint64_t index)
{
	bool is_requested;

	pthread_mutex_lock(&c->lock);
	is_requested = c->is_requested;
	c->is_requested = true;
	c->request_leader = leader_id;
	c->request_index = index;
	pthread_mutex_unlock(&c->lock);
	if (!is_requested)
		transport_post(c->opts.transport, on_fetch, c);
}

bool snapshot_is_fetching(struct snapshot *c, unsigned *out_percent)
{
	*out_percent = atomic_load(&c->percent);
	return atomic_load(&c->fetching);
}
