// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/applier.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/mem.h"
#include "lib/run.h"
#include "wire/record/entry.h"

enum {
	APPLIER_KEYS = 1000,
	APPLIER_TICK_NS = 1000000,
	APPLIER_FLUSH_MS = 60000,
};

static void on_results(struct proposal_batch *b, void *arg)
{
	struct applier *a = arg;

	pthread_mutex_lock(&a->lock);
	for (struct list *n = list_pop(&b->proposals); n;
	     n = list_pop(&b->proposals)) {
		struct proposal *p = list_of(n, struct proposal, node);

		a->answered++;
		a->unknown += p->err == TALLY_EUNKNOWN;
		if (!p->err)
			RUN_MUST(p->result.err == 0 && p->result.changed);
		cmd_result_fini(&p->result);
		free(p);
	}
	pthread_cond_broadcast(&a->moved);
	pthread_mutex_unlock(&a->lock);
	free(b);
}

static void on_visible(void *arg)
{
	struct applier *a = arg;

	pthread_mutex_lock(&a->lock);
	a->visible++;
	a->is_at_gate = a->is_held;
	pthread_cond_broadcast(&a->moved);
	while (a->is_held)
		pthread_cond_wait(&a->moved, &a->lock);
	a->is_at_gate = false;
	pthread_mutex_unlock(&a->lock);
}

void applier_reopen(struct applier *a)
{
	struct store_opts so = {.map_bytes = 4ULL << 30, .create = true};
	struct apply_opts ao = {
	    .on_results = on_results, .on_visible = on_visible, .arg = a};
	struct tally_errmsg msg;

	RUN_MUST_MSG(
	    store_open(a->state, &so, &a->store, &msg) == 0, "%s", msg.text);
	ao.store = a->store;
	ao.store_path = a->state;
	ao.commit_delay_us = a->commit_delay_us;
	RUN_MUST(apply_new(&ao, &a->apply) == 0);
}

void applier_open(struct applier *a, const uint8_t *cluster)
{
	size_t len;

	a->dir = run_tmpdir();
	len = strlen(a->dir) + sizeof("/state");
	a->state = tally_alloc(len);
	(void)snprintf(a->state, len, "%s/state", a->dir);
	(void)pthread_mutex_init(&a->lock, NULL);
	(void)pthread_cond_init(&a->moved, NULL);
	applier_reopen(a);
	if (cluster)
		RUN_MUST(store_set_cluster_id(a->store, cluster) == 0);
}

void applier_stop(struct applier *a)
{
	apply_stop(a->apply);
	a->apply = NULL;
}

void applier_close(struct applier *a)
{
	applier_stop(a);
	store_close(a->store);
	run_rmtree(a->dir);
	free(a->dir);
	free(a->state);
}

static struct proposal_batch *applier_batch(void)
{
	struct proposal_batch *b = tally_new(struct proposal_batch);
	struct proposal *p = tally_new(struct proposal);

	list_init(&b->proposals);
	list_init(&b->node);
	list_init(&p->node);
	cmd_result_init(&p->result);
	list_add_tail(&b->proposals, &p->node);
	b->count = 1;
	return b;
}

void applier_push(
    struct applier *a, uint64_t first, uint64_t last, bool is_mine)
{
	uint8_t *value = tally_alloc(a->value_bytes + 32);
	struct tally_buf buf;
	char key[32];

	tally_buf_init(&buf, CMD_ENTRY_MAX);
	for (uint64_t i = first; i <= last; i++) {
		int len =
		    snprintf((char *)value, 32, "%llu ", (unsigned long long)i);
		struct cmd op = {
		    .type = CMD_SET,
		    .space = TALLY_SPACE_KEYS,
		    .mode = 0644,
		    .max_size = TALLY_VALUE_MAX,
		    .tenant = tally_bytes_str("default"),
		    .value = tally_bytes(value, (size_t)len + a->value_bytes),
		};

		(void)snprintf(
		    key, sizeof(key), "k%u", (unsigned)(i % APPLIER_KEYS));
		op.key = tally_bytes_str(key);
		tally_buf_reset(&buf);
		cmd_entry_begin(&buf, 1, i, (int64_t)i * APPLIER_TICK_NS);
		cmd_encode(&op, &buf);
		cmd_entry_end(&buf, 1);
		RUN_MUST(!buf.err);
		apply_push(a->apply, i, 1, tally_buf_bytes(&buf),
		    is_mine ? applier_batch() : NULL);
	}
	tally_buf_fini(&buf);
	free(value);
}

void applier_flush(struct applier *a, uint64_t index)
{
	RUN_MUST(apply_flush(a->apply, index, APPLIER_FLUSH_MS) == 0);
}

void applier_hold(struct applier *a, uint64_t entry)
{
	pthread_mutex_lock(&a->lock);
	a->is_held = true;
	pthread_mutex_unlock(&a->lock);
	applier_push(a, entry, entry, false);
	apply_want(a->apply, entry);
	pthread_mutex_lock(&a->lock);
	while (!a->is_at_gate)
		pthread_cond_wait(&a->moved, &a->lock);
	pthread_mutex_unlock(&a->lock);
}

void applier_go(struct applier *a)
{
	pthread_mutex_lock(&a->lock);
	a->is_held = false;
	pthread_cond_broadcast(&a->moved);
	pthread_mutex_unlock(&a->lock);
}

void applier_wait(struct applier *a, const unsigned *n, unsigned want)
{
	pthread_mutex_lock(&a->lock);
	while (*n < want)
		pthread_cond_wait(&a->moved, &a->lock);
	pthread_mutex_unlock(&a->lock);
}

struct store_state applier_state(struct applier *a)
{
	struct store_state st;
	struct store_txn *t;

	RUN_MUST(store_begin_read(a->store, &t) == 0);
	st = *store_state(t);
	store_abort(t);
	return st;
}

static int on_bytes(const void *p, size_t len, void *arg)
{
	int *fd = arg;

	return write(*fd, p, len) == (ssize_t)len ? 0 : TALLY_EIO;
}

void applier_fetch(struct applier *a, struct applier *from)
{
	char path[4096];
	int fd;

	(void)snprintf(path, sizeof(path), "%s/%s", a->state, STORE_NEW_DIR);
	(void)mkdir(path, 0700);
	(void)snprintf(
	    path, sizeof(path), "%s/%s/data.mdb", a->state, STORE_NEW_DIR);
	fd = open(path, O_CREAT | O_TRUNC | O_WRONLY, 0600);
	RUN_MUST(fd >= 0);
	RUN_MUST(store_copy(from->store, true, on_bytes, &fd) == 0);
	RUN_MUST(close(fd) == 0);
}
