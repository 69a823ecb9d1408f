// SPDX-License-Identifier: Apache-2.0
/* A simulated object store, and the scheduler of the tasks that use it. */
#include <config.h>

#include "sim/bucket.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>
#include <ucontext.h>

#include "base/mem.h"
#include "lib/object_table.h"
#include "lib/run.h"
#include "object/backend.h"

enum {
	TASKS_MAX = 16,
	STACK_BYTES = 1 << 20,
	LATENCY_MS = 4,
	STALL_MS = 45000,
};

struct task {
	ucontext_t context;
	void (*fn)(struct task *t, void *arg);
	void *arg;
	const bool *is_dead;
	struct repo_clock clock;
	tally_msec wake_ms;
	bool has_returned;
};

struct handle {
	struct object_store base;
	struct task *task;
	bool has_stalled;
};

struct bucket_faults bucket_faults;
tally_msec bucket_now_ms, bucket_loss_ms;

static uint64_t random_state;
static struct task tasks[TASKS_MAX];
static size_t task_count;
static ucontext_t scheduler;
static tally_msec run_until_ms;
static struct object_table objects;

unsigned bucket_rand(unsigned n)
{
	return (unsigned)((run_rand(&random_state) >> 16) % n);
}

static bool chance(unsigned per_10000)
{
	return per_10000 && bucket_rand(10000) < per_10000;
}

/* --- tasks */

static void task_main(int index)
{
	struct task *t = &tasks[index];

	t->fn(t, t->arg);
	t->has_returned = true;
}

static tally_msec clock_now(void *arg)
{
	(void)arg;
	return bucket_now_ms;
}

static void clock_sleep(tally_msec ms, void *arg)
{
	task_sleep(arg, ms);
}

void task_start(
    void (*fn)(struct task *t, void *arg), void *arg, const bool *is_dead)
{
	static char stacks[TASKS_MAX][STACK_BYTES];
	struct task *t = &tasks[task_count];

	*t = (struct task){.fn = fn,
	    .arg = arg,
	    .is_dead = is_dead,
	    .clock = {clock_now, clock_sleep, t}};
	RUN_MUST(!getcontext(&t->context));
	t->context.uc_stack =
	    (stack_t){.ss_sp = stacks[task_count], .ss_size = STACK_BYTES};
	t->context.uc_link = &scheduler;
	makecontext(&t->context, (void (*)(void))task_main, 1, (int)task_count);
	task_count++;
}

void task_sleep(struct task *t, tally_msec ms)
{
	t->wake_ms = bucket_now_ms + ms;
	for (size_t i = 0; i < task_count; i++)
		if (&tasks[i] != t && !tasks[i].has_returned &&
		    tasks[i].wake_ms <= t->wake_ms)
			goto yield;
	if (t->wake_ms <= run_until_ms) { /* it would be next anyway */
		bucket_now_ms = t->wake_ms;
		return;
	}
yield:
	RUN_MUST(!swapcontext(&t->context, &scheduler));
}

bool tasks_run(tally_msec ms)
{
	run_until_ms = bucket_now_ms + ms;
	for (;;) {
		struct task *next = NULL;

		for (struct task *t = tasks; t < tasks + task_count; t++)
			if (!t->has_returned &&
			    (!next || t->wake_ms < next->wake_ms))
				next = t;
		if (!next || next->wake_ms > run_until_ms) {
			bucket_now_ms = run_until_ms;
			return next != NULL;
		}
		bucket_now_ms = MAX(bucket_now_ms, next->wake_ms);
		RUN_MUST(!swapcontext(&scheduler, &next->context));
	}
}

/* --- objects */

static int fault(struct handle *h, struct tally_errmsg *msg)
{
	return h->task && (*h->task->is_dead || chance(bucket_faults.error / 2))
		   ? tally_fail(msg, TALLY_ECONN, "simulated failure")
		   : 0;
}

static void trace(const struct handle *h, const char *action, const char *name)
{
	if (getenv("TEST_SIM_TRACE"))
		(void)printf("%" PRId64 " task %td: %s %s\n", bucket_now_ms,
		    h->task ? h->task - tasks : -1, action, name);
}

/* Deliver a request. */
static int arrive(struct handle *h, struct tally_errmsg *msg)
{
	h->has_stalled = h->task && chance(bucket_faults.stall);
	if (h->task && !*h->task->is_dead)
		task_sleep(h->task,
		    h->has_stalled
			? STALL_MS
			: 1 + bucket_rand(
				  chance(100) ? 100 * LATENCY_MS : LATENCY_MS));
	return fault(h, msg);
}

static int on_put(struct object_store *s, const char *name,
    struct tally_bytes data, bool exclusive, struct tally_errmsg *msg)
{
	struct handle *h = (struct handle *)s;
	int err = arrive(h, msg);

	if (err)
		return err;
	if (exclusive && table_find(&objects, name))
		return tally_fail(msg, TALLY_EEXIST, "%s exists", name);
	if (bucket_faults.is_full)
		return tally_fail(msg, TALLY_EFULL, "the bucket is full");
	trace(h, "put", name);
	table_put(&objects, name, data);
	return fault(h, msg);
}

static int on_stat(struct object_store *s, const char *name, uint64_t *out_size,
    struct tally_errmsg *msg)
{
	int err = arrive((struct handle *)s, msg);

	*out_size = 0;
	return err ? err : table_stat(&objects, name, out_size, msg);
}

static int on_read(struct object_store *s, const char *name, uint64_t offset,
    size_t len, struct tally_buf *out, struct tally_errmsg *msg)
{
	int err = arrive((struct handle *)s, msg);

	return err ? err : table_read(&objects, name, offset, len, out, msg);
}

static int on_remove(
    struct object_store *s, const char *name, struct tally_errmsg *msg)
{
	struct handle *h = (struct handle *)s;
	int err = arrive(h, msg);

	if (err)
		return err;
	if (h->has_stalled && strstr(name, "/chunks/"))
		bucket_loss_ms = bucket_now_ms;
	trace(h, "delete", name);
	table_drop(&objects, table_find(&objects, name));
	return fault(h, msg);
}

static int on_list(
    struct object_store *s, struct object_listing *l, struct tally_errmsg *msg)
{
	struct handle *h = (struct handle *)s;
	int err = arrive(h, msg);

	for (size_t i = 0; !err && i < objects.count; i++) {
		const struct object *o = &objects.items[i];

		if (strncmp(o->name, l->prefix, strlen(l->prefix)) != 0 ||
		    (h->task && (strstr(o->name, "/lock-")
					? bucket_faults.hides_locks
					: chance(bucket_faults.omission))))
			continue;
		err = object_listing_add(l, o->name, o->len, msg);
	}
	return err;
}

static void on_close(struct object_store *s)
{
	free(s);
}

struct repo *bucket_open(struct task *t, struct repo_opts opts)
{
	static const struct object_backend backend = {.close = on_close,
	    .put = on_put,
	    .stat = on_stat,
	    .read = on_read,
	    .remove = on_remove,
	    .list = on_list};
	struct handle *h = tally_new(struct handle);

	*h = (struct handle){.base = {.backend = &backend}, .task = t};
	opts.clock = t ? &t->clock : NULL;
	return repo_adopt(&h->base, "the bucket", &opts);
}

static void lose(struct object *o)
{
	if (!strstr(o->name, "/lock-"))
		table_drop(&objects, o);
	bucket_loss_ms = bucket_now_ms;
}

void bucket_lose_any(void)
{
	if (objects.count)
		lose(&objects.items[bucket_rand((unsigned)objects.count)]);
}

void bucket_lose_newest(size_t n)
{
	for (size_t i = objects.count; i > 0 && n > 0; n--)
		lose(&objects.items[--i]);
}

size_t bucket_count(const char *text)
{
	return table_count(&objects, text);
}

void bucket_init(uint64_t seed)
{
	random_state = seed * UINT64_C(0x9e3779b97f4a7c15) | 1;
	bucket_faults = (struct bucket_faults){0};
	bucket_now_ms = 1;
	bucket_loss_ms = 0;
}

void bucket_fini(void)
{
	task_count = 0;
	table_clear(&objects);
}
