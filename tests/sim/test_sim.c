// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/run.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#include "sim/sim.h"

/* Each seed runs in its own process, so that a crash identifies it.
 * $TEST_SIM_SEEDS sets the count, $TEST_SIM_SEED replays one, and
 * $TEST_SIM_TRACE=1 enables libraft tracing. */

enum { SEEDS = 200, FLAW_SEEDS = 100, AT_ONCE = 2, SEED_TIME_S = 120 };

static struct sim_stats *stats; /* of all processes */

static void open_stats(void)
{
	stats = mmap(NULL, AT_ONCE * sizeof(*stats), PROT_READ | PROT_WRITE,
	    MAP_SHARED | MAP_ANONYMOUS, -1, 0);
	ck_assert(stats != MAP_FAILED);
}

static void close_stats(void)
{
	(void)munmap(stats, AT_ONCE * sizeof(*stats));
}

static pid_t seed_start(uint64_t seed, enum sim_flaw flaw, unsigned slot)
{
	pid_t pid;

	(void)fflush(NULL);
	pid = fork();
	RUN_MUST(pid >= 0);
	if (pid == 0) {
		const char *violation;

		(void)alarm(SEED_TIME_S);
		violation = sim_run(seed, flaw, &stats[slot]);
		if (violation)
			(void)fprintf(stderr, "%s%s\n",
			    flaw ? "detected the injected defect: " : "",
			    violation);
		(void)fflush(NULL);
		_exit(violation ? 1 : 0);
	}
	return pid;
}

static bool seed_end(pid_t pid)
{
	int status = 0;

	RUN_MUST(waitpid(pid, &status, 0) == pid);
	return WIFEXITED(status) && WEXITSTATUS(status) == 0;
}

static struct sim_stats sum(void)
{
	struct sim_stats all = stats[0];

	for (size_t k = 1; k < AT_ONCE; k++)
		for (size_t i = 0; i < sizeof(all) / sizeof(uint64_t); i++)
			((uint64_t *)&all)[i] += ((uint64_t *)&stats[k])[i];
	return all;
}

/* Returns the first seed of n that fails, or 0. */
static uint64_t run_seeds(uint64_t first, uint64_t n, enum sim_flaw flaw)
{
	pid_t pids[AT_ONCE] = {0};
	uint64_t failed = 0;

	for (uint64_t i = 0; i < n + AT_ONCE; i++) {
		unsigned slot = (unsigned)(i % AT_ONCE);

		if (pids[slot] && !seed_end(pids[slot]) && !failed)
			failed = first + i - AT_ONCE;
		pids[slot] = 0;
		if (i < n && !failed)
			pids[slot] = seed_start(first + i, flaw, slot);
	}
	return failed;
}

START_RANDOM_TEST(invariants_hold, 1798296485)
{
	const char *count = getenv("TEST_SIM_SEEDS");
	const char *one = getenv("TEST_SIM_SEED");
	uint64_t n = count ? strtoull(count, NULL, 10) : SEEDS;
	uint64_t seed = one ? strtoull(one, NULL, 10) : run_seed() << 20;
	uint64_t failed;
	struct sim_stats all;

	n = one && !count ? 1 : n;
	ck_assert_uint_gt(n, 0);
	failed = run_seeds(seed + !seed, n, SIM_SOUND);
	all = sum();
	(void)printf("%" PRIu64 " seeds: %" PRIu64 " entries, %" PRIu64
		     " results, %" PRIu64 " repeats, %" PRIu64
		     " reads, %" PRIu64 " crashes, %" PRIu64
		     " snapshots, %" PRIu64 " copies, %" PRIu64
		     " member changes, %" PRIu64 " elections\n",
	    n, all.entries, all.acks, all.repeats, all.reads, all.crashes,
	    all.snapshots, all.copies, all.changes, all.elections);
	RUN_MUST_MSG(!failed,
	    "TEST_SIM_SEED=%" PRIu64 " tests/sim/test_sim replays it", failed);
	if (n < SEEDS)
		return;
	/* Guard against a run that exercised nothing. */
	ck_assert_uint_gt(all.acks, 10 * n);
	ck_assert_uint_gt(all.crashes, 5 * n);
	ck_assert_uint_gt(all.snapshots, 5 * n);
	ck_assert_uint_gt(all.elections, n);
	ck_assert_uint_gt(all.trimmed, 10 * n);
}
END_TEST

/* An injected defect must be detected within FLAW_SEEDS seeds. */
static void find(enum sim_flaw flaw)
{
	if (getenv("TEST_SIM_SEEDS") || getenv("TEST_SIM_SEED"))
		return; /* a specific run was requested */
	ck_assert_uint_ne(run_seeds(1, FLAW_SEEDS, flaw), 0);
}

START_TEST(a_skipped_entry_is_found)
{
	find(SIM_SKIPS_ENTRY);
}
END_TEST

START_TEST(an_operation_done_twice_is_found)
{
	find(SIM_FORGETS_IDEM);
}
END_TEST

START_TEST(deposed_leader_read_is_found)
{
	find(SIM_READS_ALONE);
}
END_TEST

START_TEST(read_behind_a_standby_is_found)
{
	find(SIM_IGNORES_STANDBY);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {invariants_hold, a_skipped_entry_is_found,
	    an_operation_done_twice_is_found, deposed_leader_read_is_found,
	    read_behind_a_standby_is_found};

	/* Any number of seeds may be requested, and each has its own limit. */
	if (getenv("TEST_SIM_SEEDS"))
		(void)setenv("CK_TIMEOUT_MULTIPLIER", "0", 1);
	return RUN_TESTS_WITHIN("sim", open_stats, close_stats, tests);
}
