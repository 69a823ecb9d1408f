/* SPDX-License-Identifier: Apache-2.0
 *
 * A simulated object store, and the scheduler of the tasks that use it.
 *
 * Each request takes virtual time, during which the other tasks run, so a seed
 * determines the interleaving. Tasks are coroutines: on a busy machine, threads
 * would spend most of the time waiting for the kernel to schedule the next.
 */
#ifndef TALLY_TESTS_SIM_BUCKET_H
#define TALLY_TESTS_SIM_BUCKET_H

#include "object/object_store.h"
#include "repo/repo.h"

struct task;

/* Chances per 10,000 requests, or per 10,000 names of a listing. */
struct bucket_faults {
	unsigned error;    /* before or after the request takes effect */
	unsigned stall;    /* for longer than a lock lasts */
	unsigned omission; /* of a name other than a lock's */
	bool is_full;
	bool hides_locks; /* a defect that the protocol cannot tolerate */
};

extern struct bucket_faults bucket_faults;
extern tally_msec bucket_now_ms;
/* When an object was last lost, or deleted by a request that had stalled. */
extern tally_msec bucket_loss_ms;

void bucket_init(uint64_t seed);
/* All tasks must have returned. */
void bucket_fini(void);
/* Return a number below n. */
unsigned bucket_rand(unsigned n);

/* Start fn as a task. While *is_dead is set, its requests fail
 * without effect. */
void task_start(
    void (*fn)(struct task *t, void *arg), void *arg, const bool *is_dead);
void task_sleep(struct task *t, tally_msec ms);
/* Let the tasks run for this long. Returns false once all have returned. */
bool tasks_run(tally_msec ms);

/* Open the store for a task, or without delays and faults if t is NULL. */
struct repo *bucket_open(struct task *t, struct repo_opts opts);
/* Lose one object, or the newest n. */
void bucket_lose_any(void);
void bucket_lose_newest(size_t n);
/* Count the objects whose name contains text. */
size_t bucket_count(const char *text);

#endif
