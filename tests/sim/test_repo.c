// SPDX-License-Identifier: Apache-2.0
/* Two nodes archive, back up and collect in one faulty object store, and crash.
 *
 * Invariants: what a node's status calls restorable does restore, unless the
 * store has lost an object since that node last checked; what a fresh inventory
 * calls restorable always does; whatever restores is exact; and once the faults
 * end, the archive becomes current and the garbage is collected.
 *
 * $TEST_SIM_SEEDS sets the number of runs, and $TEST_SIM_SEED replays one. */
#include <config.h>

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/file.h"
#include "base/log.h"
#include "base/mem.h"
#include "blob/chunk.h"
#include "lib/fsm.h"
#include "lib/run.h"
#include "repo/retention/retention.h"
#include "repo/restore/resolve.h"
#include "repo/snapshot/snapshot.h"
#include "sim/bucket.h"

enum {
	NODES = 2,
	SEEDS = 12,
	FLAW_SEED = 53, /* which found it last; a search takes a minute */
	FLAW_SEEDS = 60,
	RUN_MS = 150000,
	HEAL_MS = 200000,
	TICK_MS = 100,
	REVISIONS_MAX = 4096,
	/* Few, so that writers often reuse what the collector is deleting. */
	CHUNK_VALUES = 24,
	START_S = 1800000000,
};

struct node {
	uint64_t id, run_id;
	bool is_dead;
	unsigned tasks; /* that have begun in this run */
	struct writer_view writer;
	struct retention_report report;
	tally_msec checked_ms; /* when the check of that report began */
};

static struct {
	struct tfsm f;
	struct repo_origin origin;
	struct repo_limits limits;
	struct crypt_key *key;
	struct node nodes[NODES];
	struct node *leader;
	struct state_hash hashes[REVISIONS_MAX];
	uint64_t revision, head;
	char backup_head[BACKUP_ID_LEN + 1], last_id[BACKUP_ID_LEN + 1];
	bool is_over, is_quiet;
	struct tally_errmsg violation;
} sim;

static struct {
	uint64_t restores, backups, deltas, crashes, holes, merged;
} totals;

static tally_nsec now_ns(void)
{
	return (tally_nsec)START_S * NS_PER_S + bucket_now_ms * NS_PER_MS;
}

static const uint8_t *cluster(void)
{
	return store_cluster_id(sim.f.store);
}

static int get_chunk(
    const uint8_t *hash, uint8_t *buf, uint32_t *out_len, void *arg)
{
	uint8_t actual[BLOB_HASH_LEN];

	(void)arg;
	*out_len = 1;
	for (*buf = 0; *buf < CHUNK_VALUES; ++*buf) {
		chunk_hash(tally_bytes(buf, 1), actual);
		if (memcmp(hash, actual, sizeof(actual)) == 0)
			return 0;
	}
	return TALLY_ECORRUPT;
}

/* --- the nodes */

static struct repo *open_repo(struct task *t, const struct node *n)
{
	return bucket_open(t, (struct repo_opts){.key = sim.key,
				  .may_record_corruption = n != NULL,
				  .node_id = n ? n->id : 0,
				  .run_id = n ? n->run_id : 0});
}

/* Wait until the node runs. Returns NULL at the end of the simulation. */
static struct repo *begin_run(struct task *t, struct node *n)
{
	while (n->is_dead && !sim.is_over)
		task_sleep(t, TICK_MS);
	n->tasks++;
	return sim.is_over ? NULL : open_repo(t, n);
}

static void end_run(struct node *n, struct repo *r)
{
	repo_close(r);
	n->tasks--;
}

static void run_writer(struct task *t, void *arg)
{
	struct node *n = arg;

	for (struct repo *r; (r = begin_run(t, n)); end_run(n, r)) {
		struct journal_writer *w = journal_writer_new(r, &sim.origin);

		for (uint64_t holes = 0; !n->is_dead;) {
			const struct writer_facts facts = {
			    .now_ms = bucket_now_ms,
			    .time_ns = now_ns(),
			    .revision = sim.revision,
			    .is_current = true,
			    .is_leader = sim.leader == n,
			    .head = sim.head};
			struct tally_errmsg msg;
			bool has_more;
			int err;

			if (holes != n->report.holes)
				journal_writer_close(w);
			holes = n->report.holes;
			err = journal_writer_step(w, &facts, &has_more, &msg);
			if (err == TALLY_ESTALE)
				sim.violation = msg;
			n->writer = *journal_writer_view(w);
			task_sleep(t, err ? MS_PER_S : has_more ? 0 : TICK_MS);
		}
		journal_writer_free(w);
	}
}

static void pass(
    struct node *n, struct retention_worker *k, tally_msec *out_wait_ms)
{
	struct retention_facts facts = {
	    /* Only a new listing must notice a lost chunk. */
	    .reason = bucket_loss_ms ? PASS_REQUESTED : PASS_CHANGED,
	    /* Let nodes that rely on old listings work beside the others. */
	    .is_bucket = n != sim.nodes,
	    .revision = sim.revision,
	    .now_ms = bucket_now_ms,
	    .time = {now_ns(), true, 0},
	    .limits = sim.limits,
	    .is_leader = sim.leader == n,
	    .has_archive = true,
	    .writer = n->writer};
	struct tally_errmsg msg;

	memcpy(facts.head, sim.backup_head, sizeof(facts.head));
	*out_wait_ms = MS_PER_S;
	if (retention_check(k, &facts, &msg))
		return;
	n->report = *retention_report(k);
	n->checked_ms = facts.now_ms;
	(void)!retention_act(k, &facts, out_wait_ms, &msg);
	n->report = *retention_report(k);
}

static void run_retention(struct task *t, void *arg)
{
	struct node *n = arg;

	for (struct repo *r; (r = begin_run(t, n)); end_run(n, r)) {
		struct retention_worker *k = retention_new(r, &sim.origin);
		tally_msec wait_ms = 0;

		for (; !n->is_dead; wait_ms -= TICK_MS) {
			if (wait_ms <= 0 ||
			    n->report.generation != n->writer.generation)
				pass(n, k, &wait_ms);
			wait_ms = MIN(wait_ms, 10 * MS_PER_S);
			task_sleep(t, TICK_MS);
		}
		totals.holes += n->report.holes + n->writer.holes;
		retention_free(k);
	}
}

static void back_up(struct repo *r)
{
	struct snapshot_order order = {.origin = sim.origin,
	    .time_ns = now_ns(),
	    .layers_max = bucket_rand(5)};
	struct catalog c = {NULL, 0};
	struct tally_errmsg msg;
	struct manifest m;

	backup_id_next(sim.last_id, order.time_ns, 0, 0, order.id);
	memcpy(sim.last_id, order.id, sizeof(order.id));
	if (!snapshot_take(r, &c, &order, &m, &msg)) {
		totals.backups++;
		totals.deltas += m.layer_count > 1;
		if (strcmp(m.id, sim.backup_head) > 0)
			memcpy(sim.backup_head, m.id, sizeof(m.id));
	}
	catalog_fini(&c);
}

static void run_backups(struct task *t, void *arg)
{
	struct node *n = arg;

	for (struct repo *r; (r = begin_run(t, n)); end_run(n, r))
		for (; !n->is_dead; task_sleep(t, TICK_MS))
			if (!sim.is_quiet && !bucket_rand(60))
				back_up(r);
}

/* --- the invariants */

static int ignore_chunk(const uint8_t *hash, struct tally_bytes data, void *arg)
{
	(void)hash;
	(void)data;
	(void)arg;
	return 0;
}

struct reading {
	struct state_hash hash;
	struct tally_buf hashes;
};

static int on_record(enum store_db db, struct tally_bytes key,
    struct tally_bytes value, void *arg)
{
	struct reading *r = arg;

	state_hash_add(&r->hash, db, key, value);
	recovery_record_chunks(db, key, value, &r->hashes);
	return 0;
}

static int restore(
    struct repo_site *site, struct repo_query q, struct tally_errmsg *msg)
{
	struct reading r = {.hash = {{0}}};
	struct recovery_result result = {.chunks = 0};
	struct recovery_point *p = NULL;
	struct repo_choice choice;
	int err = repo_resolve(site, 1, &q, &choice, msg);

	tally_buf_init(&r.hashes, SIZE_MAX);
	if (!err)
		err = repo_point_open(site->repo, &choice,
		    &(struct repo_scratch){sim.f.dir, 0}, &p, msg);
	if (!err)
		err = p->scan(p, on_record, &r, msg);
	if (!err)
		err = recovery_each_chunk(
		    p, &r.hashes, ignore_chunk, NULL, &result, msg);
	if (!err &&
	    (!state_hash_eq(&r.hash, &sim.hashes[p->state.revision]) ||
		(q.kind == REPO_REVISION && p->state.revision != q.revision)))
		tally_fail(&sim.violation, 0,
		    "revision %" PRIu64 " was restored wrongly",
		    p->state.revision);
	totals.restores += !err;
	tally_buf_fini(&r.hashes);
	recovery_close(p);
	return err;
}

static void require(
    struct repo_site *site, struct repo_query q, const char *claimant)
{
	struct tally_errmsg msg = {""};

	if (restore(site, q, &msg))
		tally_fail(&sim.violation, 0,
		    "at %" PRId64 " ms, %s claims %s (revision %" PRIu64
		    "), but: %s",
		    bucket_now_ms, claimant, q.name ? q.name : "the archive",
		    q.revision, msg.text);
}

static void check_node(struct repo_site *site,
    const struct timeline_inventory *s, const struct node *n)
{
	const struct manifest *newest =
	    catalog_newest(&site->catalog, cluster(), "");

	if (n->is_dead || n->checked_ms <= bucket_loss_ms)
		return;
	/* Another node may have let either expire in favour
	 * of a newer state. */
	if (retention_vouches_for(&n->report, &n->writer) &&
	    (!s->range_count || n->writer.archived >= s->ranges[0].first))
		require(site,
		    (struct repo_query){
			.kind = REPO_REVISION, .revision = n->writer.archived},
		    "a node");
	if (n->report.has_backup &&
	    (!newest || strcmp(newest->id, n->report.backup.id) <= 0))
		require(site,
		    (struct repo_query){
			.kind = REPO_NAME, .name = n->report.backup.id},
		    "a node");
}

/* Returns the number of unpinned chunks. */
static size_t check(void)
{
	struct repo_site site = {
	    .name = "the bucket", .repo = open_repo(NULL, NULL)};
	struct timeline_inventory s = {.range_count = 0};
	struct tally_errmsg msg;
	size_t garbage;

	RUN_MUST(
	    !repo_own_timeline(site.repo, cluster(), &s.timeline.id, &msg));
	RUN_MUST(!catalog_load(site.repo, &site.catalog, &msg) &&
		 !inventory_run(site.repo, &site.catalog, &s, &msg));
	if (!bucket_loss_ms && s.corrupt && !bucket_faults.stall)
		tally_fail(&sim.violation, 0,
		    "at %" PRId64 " ms, the collector has caused damage: %s",
		    bucket_now_ms, s.corruption.text);
	for (size_t i = 0; i < NODES; i++)
		check_node(&site, &s, &sim.nodes[i]);
	if (s.range_count) {
		const struct timeline_range *r =
		    &s.ranges[bucket_rand((unsigned)s.range_count)];

		require(&site,
		    (struct repo_query){.kind = REPO_REVISION,
			.revision =
			    r->first +
			    bucket_rand((unsigned)(r->last - r->first + 1))},
		    "an inventory");
	}
	if (site.catalog.count) {
		const struct manifest m =
		    site.catalog
			.items[bucket_rand((unsigned)site.catalog.count)];

		if (!m.is_base && m.status == BACKUP_COMPLETE)
			require(&site,
			    (struct repo_query){
				.kind = REPO_NAME, .name = m.id},
			    "an inventory");
	}
	garbage = s.has_opaque_pin ? 0 : s.unpinned.len;
	inventory_fini(&s);
	catalog_fini(&site.catalog);
	repo_close(site.repo);
	return garbage;
}

/* --- the workload and the faults */

static void set_blob(const char *key)
{
	const uint8_t value = (uint8_t)bucket_rand(CHUNK_VALUES);
	struct cmd op = tfsm_op(CMD_SET, key);
	uint8_t hash[BLOB_HASH_LEN];
	struct tally_buf list;

	chunk_hash(tally_bytes(&value, 1), hash);
	tally_buf_init(&list, 4096);
	blob_list_encode(&(struct blob_list){1, 1, hash}, &list);
	op.space = TALLY_SPACE_BLOBS;
	op.value = tally_buf_bytes(&list);
	(void)tfsm_run(&sim.f, &op);
	tally_buf_fini(&list);
}

static void write_something(void)
{
	const unsigned kind = bucket_rand(8);
	char key[32], other[32];

	(void)snprintf(key, sizeof(key), "d%u/k%u", bucket_rand(2),
	    bucket_rand(kind < 2 ? 2 : 6));
	(void)snprintf(other, sizeof(other), "d%u", bucket_rand(1000));
	sim.f.now_ns = MAX(sim.f.now_ns, now_ns());
	if (kind < 2)
		set_blob(key);
	else if (kind == 2)
		(void)tfsm_do(&sim.f, CMD_DELETE, key);
	else if (kind == 3 && !bucket_rand(10))
		(void)tfsm_rename(&sim.f, "d0", other);
	else
		(void)tfsm_set(&sim.f, key, other);
	sim.revision = tfsm_state(&sim.f).revision;
	RUN_MUST(sim.revision < REVISIONS_MAX);
	sim.hashes[sim.revision] = tfsm_state(&sim.f).hash;
}

static void supervise(bool may_crash)
{
	for (struct node *n = sim.nodes; n < sim.nodes + NODES; n++) {
		if (n->is_dead && !n->tasks && !bucket_rand(20))
			*n =
			    (struct node){.id = n->id, .run_id = n->run_id + 1};
		if (!n->is_dead && may_crash && !bucket_rand(400)) {
			n->is_dead = true;
			totals.crashes++;
		}
		if (!n->is_dead && sim.leader->is_dead)
			sim.leader = n;
		if (!n->is_dead &&
		    retention_vouches_for(&n->report, &n->writer)) {
			sim.head = n->writer.archived;
			store_journal_release(sim.f.store, sim.head);
		}
	}
}

static void disturb(bool loses)
{
	if (!bucket_rand(bucket_faults.is_full ? 60 : 900))
		bucket_faults.is_full = !bucket_faults.is_full;
	if (!bucket_rand(700)) /* the spool overflows */
		store_journal_release(sim.f.store, sim.revision + 1);
	if (loses && !bucket_rand(300))
		bucket_lose_any();
	if (loses && !bucket_rand(600))
		bucket_lose_newest(1 + bucket_rand(12));
}

static bool has_converged(void)
{
	for (const struct node *n = sim.nodes; n < sim.nodes + NODES; n++)
		if (n->is_dead ||
		    !retention_vouches_for(&n->report, &n->writer) ||
		    n->writer.archived != sim.revision ||
		    n->checked_ms <= bucket_loss_ms)
			return false;
	return !check();
}

static void heal(void)
{
	const tally_msec until_ms = bucket_now_ms + HEAL_MS;
	struct repo *r = open_repo(NULL, NULL);

	bucket_faults = (struct bucket_faults){.stall = bucket_faults.stall};
	sim.is_quiet = true;
	/* A lost backup stops the collection until there is a newer one. */
	while (bucket_count("/lock-x") && bucket_now_ms < until_ms)
		(void)tasks_run(MS_PER_S), supervise(false);
	back_up(r);
	repo_close(r);
	while (!*sim.violation.text && !has_converged()) {
		(void)tasks_run(MS_PER_S);
		supervise(false);
		if (bucket_now_ms > until_ms + HEAL_MS)
			tally_fail(
			    &sim.violation, 0, "the archive does not converge");
	}
}

static void begin(uint64_t seed)
{
	static const uint8_t id[STORE_CLUSTER_ID_LEN] = {0xab};

	memset(&sim, 0, sizeof(sim));
	bucket_init(seed);
	tfsm_open(&sim.f);
	RUN_MUST(!store_set_cluster_id(sim.f.store, id));
	sim.f.journal_bytes = 64 << 20;
	tfsm_reopen(&sim.f);
	sim.origin =
	    (struct repo_origin){.store = sim.f.store, .get_chunk = get_chunk};
	sim.limits = (struct repo_limits){.keep = 1 + bucket_rand(3),
	    .archive_max_age_ns = (tally_nsec)(2 + bucket_rand(30)) * NS_PER_S,
	    .base_every_ns = (tally_nsec)(bucket_rand(2) ? 3 : 50) * NS_PER_S};
	if (bucket_rand(2)) {
		char *path = tally_format("%s/key", sim.f.dir);

		RUN_MUST(!tally_file_put(sim.f.dir, "key",
		    tally_bytes_str("0123456789abcdef0123456789abcdef")));
		RUN_MUST(!crypt_key_load(path, NULL, &sim.key, NULL));
		free(path);
	}
	sim.leader = sim.nodes;
	for (struct node *n = sim.nodes; n < sim.nodes + NODES; n++) {
		n->id = (uint64_t)(n - sim.nodes) + 1;
		task_start(run_writer, n, &n->is_dead);
		task_start(run_retention, n, &n->is_dead);
		task_start(run_backups, n, &n->is_dead);
	}
}

static void end(void)
{
	sim.is_over = true;
	for (size_t i = 0; i < NODES; i++)
		sim.nodes[i].is_dead = true;
	while (tasks_run(MS_PER_S))
		;
	bucket_fini();
	crypt_key_free(sim.key);
	tfsm_close(&sim.f);
}

/* Returns false after a violation. */
static bool simulate(uint64_t seed, bool hides_locks)
{
	bool loses;

	begin(seed);
	loses = !hides_locks && !bucket_rand(3);
	bucket_faults = (struct bucket_faults){.hides_locks = hides_locks,
	    .error = bucket_rand(2) * 40,
	    .stall = hides_locks ? 0 : bucket_rand(2) * 3,
	    .omission = hides_locks ? 0 : bucket_rand(2) * 300};
	while (bucket_now_ms < RUN_MS && !*sim.violation.text) {
		if (bucket_rand(3) == 0)
			write_something();
		(void)tasks_run(TICK_MS);
		supervise(true);
		disturb(loses);
		totals.merged += bucket_count("/journal/1/") > 0;
		if (!bucket_rand(50))
			(void)check();
	}
	if (!hides_locks)
		heal();
	end();
	return !*sim.violation.text;
}

START_RANDOM_TEST(what_is_called_restorable_restores, 1)
{
	const char *count = getenv("TEST_SIM_SEEDS"),
		   *one = getenv("TEST_SIM_SEED");
	const uint64_t n = count ? strtoull(count, NULL, 10) : one ? 1 : SEEDS;
	const uint64_t first = one ? strtoull(one, NULL, 10) : run_seed() << 20;

	for (uint64_t seed = first; seed < first + n; seed++)
		RUN_MUST_MSG(simulate(seed, false),
		    "%s; TEST_SIM_SEED=%" PRIu64
		    " tests/sim/test_repo replays it",
		    sim.violation.text, seed);
	(void)printf("%" PRIu64 " seeds: %" PRIu64 " restores, %" PRIu64
		     " backups, %" PRIu64 " deltas, %" PRIu64
		     " crashes, %" PRIu64 " holes, %" PRIu64
		     " ticks with merged segments\n",
	    n, totals.restores, totals.backups, totals.deltas, totals.crashes,
	    totals.holes, totals.merged);
	/* Guard against a run that exercised nothing. */
	if (n >= SEEDS)
		RUN_MUST(totals.restores > 30 * n && totals.deltas > n &&
			 totals.crashes > n);
}
END_TEST

START_TEST(a_collector_without_locks_is_found)
{
	uint64_t seed = FLAW_SEED;

	if (getenv("TEST_SIM_SEEDS") || getenv("TEST_SIM_SEED"))
		return; /* a specific run was requested */
	while (seed < FLAW_SEED + FLAW_SEEDS && simulate(seed, true))
		seed++;
	ck_assert_uint_lt(seed, FLAW_SEED + FLAW_SEEDS);
	(void)printf("seed %" PRIu64 ": %s\n", seed, sim.violation.text);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {what_is_called_restorable_restores,
	    a_collector_without_locks_is_found};

	tally_mem_keep();
	tally_log_setup("error", TALLY_LOG_TEXT);
	return RUN_TESTS("repo simulation", tests);
}
