// SPDX-License-Identifier: Apache-2.0
/* Enumerates the conditions of three machines, their start orders, the leader,
 * client writes between the starts, and both styles of deployment (world.h).
 *
 *  1. No step deletes the last copy of a committed write or of its chunk.
 *  2. Two clusters never serve, and none serves without a committed write.
 *  3. The cluster recovers whenever a majority is intact.
 *  4. Removed members stay removed.
 *
 * Each exception is marked "Undecidable" where it is checked. The 256
 * combinations of enum variant are sampled: each pass gives
 * a scenario another. */
#include <config.h>

#include <stdio.h>
#include <stdlib.h>

#include "lib/run.h"
#include "unit/daemon/safety/world.h"

enum condition {
	INTACT,
	CHUNKS_MISSING,
	OLDER_COPY,
	EMPTY,
	CORRUPT_STORE,
	CORRUPT_LOG,
	LOG_MISSING,
	LOG_RETURNS, /* after all machines have started */
	REMOVED,
	REMOVED_CORRUPT,
	OTHER_SECRET,
	EMPTY_OTHER_SECRET,
	CONDITIONS
};

static const char *const condition_names[CONDITIONS] = {"intact",
    "chunks missing", "older copy", "empty", "corrupt store", "corrupt log",
    "log missing", "log returns", "removed", "removed and corrupt",
    "other secret", "empty with another secret"};

/* How the operator replaces all machines afterwards, over a slow link. */
enum runbook { NO_RUNBOOK, WIPE_IF_TOLERATED, REMOVE_THEN_WIPE, RUNBOOKS };

static const unsigned orders[][NODES] = {
    {0, 1, 2}, {0, 2, 1}, {1, 0, 2}, {1, 2, 0}, {2, 0, 1}, {2, 1, 0}};

enum {
	ORDERS = sizeof(orders) / sizeof(orders[0]),
	SCHEDULES = ORDERS * NODES * 2 * 2,
	SCENARIOS = CONDITIONS * CONDITIONS * CONDITIONS * SCHEDULES,
	PASSES = 4, /* over all scenarios, each with other variants */
	SAMPLE_STRIDE = 23,
	ROUNDS_MAX = 40,
};

static struct scenario {
	enum condition conditions[NODES];
	const unsigned *order;
	unsigned favourite, variant;
	bool has_writes, has_founder;
	enum runbook runbook;
} now;

#define IS(condition) (1U << (condition))

static const unsigned removed = IS(REMOVED) | IS(REMOVED_CORRUPT);

static bool is(const struct world *w, const struct node *n, unsigned set)
{
	return IS(now.conditions[n - w->nodes]) & set;
}

static unsigned count(unsigned set)
{
	unsigned n = 0;

	for (unsigned i = 0; i < NODES; i++)
		n += (IS(now.conditions[i]) & set) != 0;
	return n;
}

/* --- the checks */

void check_that(struct world *w, bool holds, enum violation v, const char *step)
{
	if (holds || w->violation)
		return;
	w->violation = v;
	w->step = step;
}

/* Undecidable: an older copy and another outdated machine are a majority of the
 * configuration that they know, and see no sign that they are outdated. They
 * may serve old data and old members, but 1 still holds. */
static bool is_rolled_back(void)
{
	return count(IS(OLDER_COPY)) && count(IS(OLDER_COPY) | removed) > 1;
}

/* Undecidable: if the third machine has such a majority's last write in its log
 * but never saw the commit, Raft must overwrite it like any uncommitted one. */
static write_set find_unwitnessed(struct world *w)
{
	write_set writes = is_rolled_back() ? w->committed : 0;

	for (EACH_NODE(n, w))
		writes &= ~history_writes(&n->disk.store, 0);
	return writes;
}

/* Corrupt files count, because `tally recover` can salvage them. */
static void find_copies(struct world *w)
{
	w->writes_left = w->chunks_left = 0;
	for (EACH_NODE(n, w)) {
		const struct disk *d = &n->disk;

		w->writes_left |=
		    history_writes(&d->store, 0) | d->quarantine |
		    history_writes(&d->raft.log, d->raft.snapshot_index);
		w->chunks_left |= d->chunks;
	}
	w->writes_left &= w->committed;
	w->chunks_left &= w->writes_left;
}

void check_copies(struct world *w, write_set excused, const char *step)
{
	const write_set writes = w->writes_left & ~excused;
	const write_set chunks = w->chunks_left & ~excused;

	find_copies(w);
	check_that(w, !(writes & ~w->writes_left), LOST_WRITE, step);
	check_that(w, !(chunks & ~w->chunks_left), LOST_CHUNK, step);
}

/* Undecidable: an empty founder without a join list cannot know of members
 * while all of them are down. See check_founder for what follows. */
void check_bootstrap(struct world *w, const struct node *founder)
{
	for (EACH_NODE(n, w))
		check_that(w,
		    n == founder || !n->disk.peers.has_joined ||
			(w->has_founder && n->state == DOWN),
		    TWO_CLUSTERS, "bootstrapping");
}

/* Such a founder stops once a member with the same secret runs Raft, unless it
 * has gained a second voter, which leaves the old cluster no majority.
 * Undecidable: it must ignore members with another secret, as any stranger. */
static void check_founder(struct world *w, const struct node *l)
{
	for (EACH_NODE(n, w)) {
		if (n->state != IN_RAFT || n->disk.cluster == l->disk.cluster ||
		    n->disk.secret != l->disk.secret)
			continue;
		check_that(w, !l->disk.peers.is_founding || n->is_removed,
		    TWO_CLUSTERS, "serving after the members have returned");
		check_that(w, !raft_is_serving(w, n), TWO_CLUSTERS, "serving");
	}
}

static void check_leader(struct world *w, const struct node *l)
{
	const write_set served = history_writes(&l->disk.store, 0);

	if (l->disk.cluster != 1) {
		check_founder(w, l);
		return;
	}
	for (EACH_NODE(n, w)) {
		check_that(w,
		    n == l || n->disk.cluster != 1 || !raft_is_serving(w, n),
		    TWO_CLUSTERS, "serving with two leaders");
		check_that(w,
		    n->leader != l || n->is_diverged ||
			(!n->disk.is_store_corrupt &&
			    history_writes(&n->disk.store, 0) == served),
		    WRONG_DATA, "serving other data than the leader");
	}
	if (is_rolled_back() || !w->first_writes)
		return;
	check_that(w, !(w->first_writes & ~served), WRONG_DATA,
	    "serving without a committed write");
	for (EACH_MEMBER(m, raft_config(w, l)))
		check_that(w, !is(w, &w->nodes[m->machine], removed),
		    REMOVED_RETURNS, "serving with a removed member");
}

static struct node *find_leader(struct world *w)
{
	for (EACH_NODE(n, w))
		if (n->disk.cluster == 1 && raft_is_serving(w, n))
			return n;
	return NULL;
}

static void check_recovery(struct world *w)
{
	const unsigned intact = IS(INTACT) | IS(LOG_RETURNS);
	const unsigned readable = intact | IS(CHUNKS_MISSING);
	/* A corrupt store is replaced without a quorum. */
	const unsigned fit =
	    count(readable) ? count(readable | IS(CORRUPT_STORE)) : 0;
	const struct node *l = find_leader(w);

	if (2 * fit <= NODES - count(removed) ||
	    (count(IS(OLDER_COPY)) && count(removed)))
		return;
	check_that(w, l, NO_RECOVERY, "electing a leader");
	if (!l || !count(intact))
		return;
	for (EACH_NODE(n, w)) {
		const struct member *m =
		    config_find(raft_config(w, l), n->disk.id);

		/* These need the operator. The last has writes of its own. */
		if (is(w, n,
			removed | IS(OTHER_SECRET) | IS(EMPTY_OTHER_SECRET)) ||
		    (n->disk.peers.is_superseded && now.has_writes))
			continue;
		check_that(w,
		    n->leader == l && m && m->role == MSG_ROLE_VOTER &&
			!(history_writes(&l->disk.store, 0) & ~n->disk.chunks),
		    NO_RECOVERY, "repairing a member");
	}
}

/* --- the scenarios */

/* Run until nothing changes, and check the result. */
static void settle(struct world *w)
{
	for (unsigned round = 0; w->has_changed && !w->violation; round++) {
		check_that(w, round < ROUNDS_MAX, NO_RECOVERY, "settling");
		w->has_changed = false;
		for (unsigned i = 0; i < NODES && w->variant & STATUS_FIRST;
		     i++)
			node_exchange_status(w, &w->nodes[i]);
		for (unsigned i = 0; i < NODES; i++)
			raft_step(w, &w->nodes[(w->favourite + i) % NODES]);
		for (EACH_NODE(n, w))
			node_exchange_status(w, n);
		for (EACH_NODE(n, w))
			node_step(w, n);
	}
	for (EACH_NODE(n, w)) {
		if (raft_is_serving(w, n))
			check_leader(w, n);
		node_collect(w, n);
	}
}

static void start(struct world *w, struct node *n)
{
	node_boot(w, n, RESTART_NONE);
	settle(w);
}

static void reelect(struct world *w)
{
	for (EACH_NODE(n, w))
		n->leader = NULL;
	w->has_changed = true;
	settle(w);
}

static void write_to_leaders(struct world *w)
{
	for (EACH_NODE(n, w))
		for (unsigned i = 0; i < (w->variant & TWO_WRITES ? 2 : 1); i++)
			if (raft_is_serving(w, n))
				raft_write(w, n, true);
}

/* Form a cluster and write to it. That is the same for many scenarios. */
static const struct world *form_cluster(void)
{
	static struct world formed[2][2][2];
	struct world *w = &formed[now.has_founder][!(now.variant & NAMED)]
				 [!(now.variant & SHORT_LOG)];

	if (w->nclusters)
		return w;
	w->has_founder = now.has_founder;
	w->variant = now.variant & (NAMED | SHORT_LOG);
	for (EACH_NODE(n, w))
		start(w, n);
	RUN_MUST(find_leader(w) && node_tolerated(w, find_leader(w)) == 1);
	raft_write(w, find_leader(w), true);
	return w;
}

static void damage(struct world *w, struct node *n, const struct disk *older)
{
	struct disk *d = &n->disk;
	const write_set chunks = d->chunks;

	if (is(w, n, IS(OLDER_COPY)))
		*d = *older;
	if (now.variant & BLOBS_APART)
		d->chunks = chunks;
	if (is(w, n, IS(EMPTY) | IS(EMPTY_OTHER_SECRET)))
		*d = (struct disk){0};
	if (is(w, n, IS(LOG_MISSING) | IS(LOG_RETURNS)))
		d->raft = (struct raft_files){0};
	if (is(w, n, IS(CHUNKS_MISSING)))
		d->chunks = 0;
	d->is_store_corrupt = is(w, n, IS(CORRUPT_STORE));
	d->raft.is_corrupt = is(w, n, IS(CORRUPT_LOG) | IS(REMOVED_CORRUPT));
	d->secret = is(w, n, IS(OTHER_SECRET) | IS(EMPTY_OTHER_SECRET));
}

/* Continue the history, stop all machines and put them in their conditions. */
static void prepare(struct world *w, struct raft_files volumes[NODES])
{
	const struct world *older = form_cluster();

	*w = *older;
	w->variant = now.variant;
	for (unsigned i = 0; i < NODES; i++) /* follow the leader of the copy */
		w->nodes[i].leader =
		    w->nodes + (older->nodes[i].leader - older->nodes);
	if (now.variant & TERM_REUSED)
		reelect(w);
	for (EACH_NODE(n, w)) {
		if (!is(w, n, removed))
			continue;
		/* A running member can be removed even if it is one of two. */
		if (n->leader == n) {
			w->favourite = (unsigned)(n + 1 - w->nodes);
			w->favourite +=
			    is(w, w->nodes + w->favourite % NODES, removed);
			reelect(w);
		}
		RUN_MUST(node_remove(w, find_leader(w), n->disk.id));
		node_halt(w, n);
		settle(w);
	}
	raft_write(w, find_leader(w), !(now.variant & UNCONFIRMED));
	for (unsigned i = 0; i < NODES; i++) {
		node_halt(w, &w->nodes[i]);
		volumes[i] = w->nodes[i].disk.raft;
		damage(w, &w->nodes[i], &older->nodes[i].disk);
	}
	w->first_writes = w->committed;
	w->unwitnessed = find_unwitnessed(w);
	find_copies(w);
}

static void replace_machines(struct world *w)
{
	for (unsigned i = 0; i < NODES && find_leader(w); i++) {
		struct node *n = &w->nodes[now.order[i]], *l = find_leader(w);

		if (now.runbook == WIPE_IF_TOLERATED
			? !node_tolerated(w, l)
			: n == l || !node_remove(w, l, n->disk.id))
			continue;
		if (now.runbook == REMOVE_THEN_WIPE) {
			w->has_founder = false; /* the runbook uses --join */
			w->used_ids &= ~(1ULL << n->disk.id);
		}
		node_halt(w, n);
		n->disk = (struct disk){0};
		check_copies(w, 0, "replacing a machine");
		settle(w);
		start(w, n);
	}
}

static void play(struct world *w, unsigned disabled)
{
	struct raft_files volumes[NODES];

	prepare(w, volumes);
	w->disabled = disabled;
	w->favourite = now.favourite;
	w->is_link_slow = now.runbook != NO_RUNBOOK;
	for (unsigned i = 0; i < NODES; i++) {
		start(w, &w->nodes[now.order[i]]);
		if (now.has_writes)
			write_to_leaders(w);
		if (now.has_writes && now.variant & REELECTION) {
			reelect(w);
			write_to_leaders(w);
		}
	}
	for (EACH_NODE(n, w)) { /* repair_check_returned */
		if (!is(w, n, IS(LOG_RETURNS)) || n->state == IN_RAFT ||
		    !is_on(w, GUARD_FILES_RETURN))
			continue;
		n->disk.raft = volumes[n - w->nodes];
		start(w, n);
	}
	if (now.runbook)
		replace_machines(w);
	w->is_link_slow = false;
	w->has_changed = true;
	settle(w);
	if (!now.runbook)
		check_recovery(w);
}

static unsigned take_digit(unsigned *number, unsigned base)
{
	const unsigned digit = *number % base;

	*number /= base;
	return digit;
}

/* Return false if there is no such scenario. */
static bool select_scenario(
    unsigned number, unsigned pass, enum runbook runbook)
{
	uint64_t seed = (number + 1) * 0x9e3779b97f4a7c15ULL;

	now.variant =
	    (unsigned)((run_rand(&seed) >> 32) + 37 * pass) % VARIANTS;
	now.runbook = runbook;
	now.order = orders[take_digit(&number, ORDERS)];
	now.favourite = take_digit(&number, NODES);
	now.has_writes = take_digit(&number, 2);
	now.has_founder = take_digit(&number, 2);
	for (unsigned i = 0; i < NODES; i++)
		now.conditions[i] =
		    (enum condition)take_digit(&number, CONDITIONS);
	if (runbook)
		return count(IS(INTACT) | IS(CHUNKS_MISSING)) == NODES;
	return count(removed) < NODES;
}

static const char *describe(const struct world *w)
{
	static const char *const names[] = {"", "lost write", "lost chunk",
	    "two clusters", "wrong data", "no recovery", "removed member",
	    "unfit voter"};
	static char text[256];

	(void)snprintf(text, sizeof(text),
	    "%s when %s: %s, %s, %s; order %u%u%u, favourite %u, writes %d, "
	    "founder %d, variant %#x, runbook %u",
	    names[w->violation], w->step, condition_names[now.conditions[0]],
	    condition_names[now.conditions[1]],
	    condition_names[now.conditions[2]], now.order[0], now.order[1],
	    now.order[2], now.favourite, now.has_writes, now.has_founder,
	    now.variant, (unsigned)now.runbook);
	return text;
}

/* Describe the first violation in every stride-th scenario that occurs without
 * these guards, or return NULL. If others is set, those guards are disabled as
 * well, and violations that they alone account for are skipped. */
static const char *search(
    unsigned guards, unsigned others, unsigned passes, unsigned stride)
{
	static struct world w, control;

	for (unsigned pass = 0; pass < passes * RUNBOOKS; pass++) {
		for (unsigned i = 0; i < SCENARIOS; i += stride) {
			if (!select_scenario(i, pass / RUNBOOKS,
				(enum runbook)((pass + 1) % RUNBOOKS)))
				continue;
			play(&w, guards | others);
			if (w.violation && guards)
				play(&control, others);
			if (w.violation && !(guards && control.violation))
				return describe(&w);
		}
	}
	return NULL;
}

#if defined(__SANITIZE_ADDRESS__) || defined(__SANITIZE_THREAD__)
#define IS_INSTRUMENTED true
#else
#define IS_INSTRUMENTED (getenv("TEST_WRAPPER") != NULL)
#endif

START_TEST(no_scenario_is_unsafe)
{
	const char *full = getenv("TEST_FULL");
	const char *found =
	    IS_INSTRUMENTED
		? search(0, 0, 1, SAMPLE_STRIDE)
		: search(0, 0, full && *full == '1' ? 8 * PASSES : PASSES, 1);

	ck_assert_msg(!found, "%s", found);
}
END_TEST

START_TEST(every_guard_is_needed)
{
	for (enum guard g = 0; g < GUARDS; g++) {
		/* These stop a node before it joins two histories. Otherwise
		 * the position that it reports would stop it afterwards. */
		const unsigned others =
		    g == GUARD_EPOCH_FOLLOWS || g == GUARD_SNAPSHOT_LOG
			? 1U << GUARD_SAME_POSITION
			: 0;
		const char *found = search(1U << g, others, 1, SAMPLE_STRIDE);

		if (!found && IS_INSTRUMENTED)
			continue;
		found = found ? found : search(1U << g, others, PASSES, 1);
		ck_assert_msg(found, "nothing fails without guard %u", g);
		(void)printf("without guard %u: %s\n", (unsigned)g, found);
		(void)fflush(stdout);
	}
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    no_scenario_is_unsafe,
	    every_guard_is_needed,
	};

	return RUN_TESTS("safety", tests);
}
