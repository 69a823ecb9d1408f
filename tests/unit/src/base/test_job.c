// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"
#include "base/job.h"

#include <string.h>

enum { FOREVER_MS = 3600000, PROBES = 8 };

struct probe {
	struct job job;
	struct completion started, release, finished;
	unsigned position; /* among the runs of the test */
	unsigned rounds;   /* for submit_again */
};

static struct probe probes[PROBES];
static atomic_uint runs, accepted;

static struct probe *probe_of(struct job *j)
{
	return list_of(j, struct probe, job);
}

static int run_until_released(struct job *j)
{
	probe_of(j)->position = runs++;
	completion_signal(&probe_of(j)->started);
	completion_wait(&probe_of(j)->release);
	job_progress_add(&j->progress, 1, 10);
	return tally_fail(&j->msg, TALLY_EIO, "result");
}

static int run_until_cancelled(struct job *j)
{
	completion_signal(&probe_of(j)->started);
	return job_sleep(&j->progress, FOREVER_MS) ? 0 : TALLY_EINTR;
}

static void on_done(struct job *j)
{
	completion_signal(&probe_of(j)->finished);
}

static void prepare(int (*run)(struct job *j))
{
	runs = accepted = 0;
	for (int i = 0; i < PROBES; i++)
		probes[i] =
		    (struct probe){.job = {.run = run, .done = on_done}};
}

static struct job_pool *pool_of(unsigned threads, unsigned queue)
{
	return job_pool_new(&(struct job_pool_opts){
	    .name = "test", .threads_max = threads, .queue_max = queue});
}

static void submit(struct job_pool *p, int count)
{
	for (int i = 0; i < count; i++)
		ck_assert_int_eq(job_submit(p, &probes[i].job), 0);
}

START_TEST(a_full_pool_refuses_until_a_job_ends)
{
	struct job_pool *p = pool_of(3, 1);

	prepare(run_until_released);
	submit(p, 4);
	for (int i = 0; i < 3; i++)
		completion_wait(&probes[i].started);
	ck_assert(!completion_wait_ms(&probes[3].started, 10));
	ck_assert_int_eq(job_submit(p, &probes[4].job), TALLY_EBUSY);
	ck_assert_ptr_nonnull(strstr(probes[4].job.msg.text, "too many test"));
	completion_signal(&probes[1].release);
	completion_wait(&probes[1].finished);
	ck_assert_int_eq(probes[1].job.err, TALLY_EIO);
	ck_assert_str_eq(probes[1].job.msg.text, "result");
	ck_assert_uint_eq(probes[1].job.progress.bytes_done, 10);
	ck_assert_int_eq(job_submit(p, &probes[4].job), 0);
	for (int i = 0; i < PROBES; i++)
		completion_signal(&probes[i].release);
	job_pool_free(p);
	ck_assert_uint_eq(runs, 5);
}
END_TEST

START_TEST(jobs_start_in_order)
{
	struct job_pool *p = pool_of(1, PROBES);

	prepare(run_until_released);
	submit(p, PROBES);
	for (int i = PROBES; i--;)
		completion_signal(&probes[i].release);
	job_pool_free(p);
	for (unsigned i = 0; i < PROBES; i++)
		ck_assert_uint_eq(probes[i].position, i);
}
END_TEST

START_TEST(cancellation_affects_one_run_of_one_job)
{
	struct job_pool *p = pool_of(2, 0);

	prepare(run_until_cancelled);
	submit(p, 2);
	completion_wait(&probes[0].started);
	job_cancel(&probes[0].job);
	completion_wait(&probes[0].finished);
	ck_assert_int_eq(probes[0].job.err, TALLY_EINTR);
	ck_assert(!job_is_cancelled(&probes[1].job.progress));
	submit(p, 1);
	ck_assert(!job_is_cancelled(&probes[0].job.progress));
	job_pool_free(p);
}
END_TEST

START_TEST(stopping_cancels_and_finishes_every_job)
{
	struct job_pool *p = pool_of(2, PROBES);

	prepare(run_until_cancelled);
	submit(p, PROBES);
	completion_wait(&probes[0].started);
	job_pool_stop(p);
	for (int i = 0; i < PROBES; i++) {
		ck_assert(completion_is_done(&probes[i].finished));
		ck_assert_int_eq(probes[i].job.err, TALLY_EINTR);
	}
	ck_assert_int_eq(job_submit(p, &probes[0].job), TALLY_EAGAIN);
	job_pool_free(p);
}
END_TEST

static void submit_again(struct job *j)
{
	if (!--probe_of(j)->rounds || job_submit(j->arg, j))
		on_done(j);
}

START_TEST(done_finds_its_place_free)
{
	struct job_pool *p = pool_of(1, 0);

	prepare(run_until_released);
	probes[0].job.done = submit_again;
	probes[0].job.arg = p;
	probes[0].rounds = 100;
	completion_signal(&probes[0].release);
	submit(p, 1);
	completion_wait(&probes[0].finished);
	ck_assert_uint_eq(probes[0].job.progress.done, 100);
	job_pool_free(p);
}
END_TEST

static void on_accepted(void *arg)
{
	(void)arg;
	accepted++;
}

static void on_finished(struct job *j, void *mailbox)
{
	list_add_tail(mailbox, &j->node);
}

START_TEST(the_owner_receives_finished_jobs)
{
	struct list mailbox;
	struct job_pool *p =
	    job_pool_new(&(struct job_pool_opts){.name = "test",
		.threads_max = 1,
		.on_accepted = on_accepted,
		.on_finished = on_finished,
		.arg = &mailbox});

	list_init(&mailbox);
	prepare(run_until_cancelled);
	submit(p, 1);
	ck_assert_int_eq(job_submit(p, &probes[1].job), TALLY_EBUSY);
	job_pool_free(p);
	ck_assert_uint_eq(accepted, 1);
	ck_assert_ptr_eq(list_pop(&mailbox), &probes[0].job.node);
	ck_assert(list_empty(&mailbox));
	ck_assert(!completion_is_done(&probes[0].finished));
}
END_TEST

START_TEST(progress_is_optional)
{
	const tally_nsec start_ns = tally_clock_mono_ns();

	job_progress_add(NULL, 1, 1);
	ck_assert(!job_is_cancelled(NULL));
	ck_assert(job_sleep(NULL, 5));
	ck_assert_int_ge(tally_clock_mono_ns() - start_ns, 5 * NS_PER_MS);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {a_full_pool_refuses_until_a_job_ends,
	    jobs_start_in_order, cancellation_affects_one_run_of_one_job,
	    stopping_cancels_and_finishes_every_job, done_finds_its_place_free,
	    the_owner_receives_finished_jobs, progress_is_optional};

	return RUN_TESTS("job", tests);
}
