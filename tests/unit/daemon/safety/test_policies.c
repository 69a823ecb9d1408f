// SPDX-License-Identifier: Apache-2.0
/* Checks the invariants that each policy's header states, over all facts. */
#include <config.h>

#include "daemon/cluster/admission_policy.h"
#include "daemon/cluster/bootstrap_policy.h"
#include "daemon/cluster/divergence_policy.h"
#include "daemon/service/startup_policy.h"
#include "lib/run.h"

#define IMPLIES(a, b)                                                          \
	RUN_MUST_MSG(!(a) || (b), "facts %u: %s, but not %s", number, #a, #b)

/* Each test draws its facts from the digits of a counter. */
static unsigned number, digits;

static unsigned pick(unsigned choices)
{
	const unsigned digit = digits % choices;

	digits /= choices;
	return digit;
}

static void for_all_facts(void (*check)(void))
{
	for (number = digits = 0; !digits; number++) {
		digits = number;
		check();
	}
}

static void check_inspection(void)
{
	struct inspect_facts f = {0};
	enum inspect_verdict v;
	bool has_lost_log, has_lost_store;

	f.cause = (enum restart_cause)pick(RESTART_ADMITTED + 1);
	f.was_condemned = pick(2);
	f.is_foreign = pick(2);
	f.is_id_known = pick(2);
	f.has_peers = pick(2);
	f.can_repair = pick(2) && f.has_peers;
	f.has_standby = pick(2) && f.has_peers;
	f.has_joined = pick(2);
	f.is_joining = pick(2);
	f.has_join_option = pick(2);
	f.store = (enum inspect_store)pick(INSPECT_STORE_CORRUPT + 1);
	f.applied_index = pick(3) * (f.store != INSPECT_STORE_ABSENT);
	f.has_log_files = pick(2);
	f.had_log = pick(2);
	f.is_log_corrupt = pick(2);
	f.is_log_complete = pick(2) && !f.is_log_corrupt;
	f.last_index = pick(3) * f.has_log_files;
	f.snapshot_index = pick(2) * f.last_index;
	v = inspect_decide(&f).verdict;
	has_lost_log = f.is_log_corrupt || f.was_condemned || !f.is_id_known ||
		       f.cause == RESTART_INVALID ||
		       f.cause == RESTART_OUTDATED ||
		       (f.applied_index && !f.has_log_files);
	has_lost_store = f.store == INSPECT_STORE_CORRUPT ||
			 f.applied_index < f.snapshot_index ||
			 (f.store == INSPECT_STORE_ABSENT && f.last_index);
	IMPLIES(has_lost_log, v >= INSPECT_BAD_LOG);
	IMPLIES(has_lost_store, v >= INSPECT_BAD_STORE);
	IMPLIES(v == INSPECT_BAD_STORE, f.is_log_complete && f.last_index);
	IMPLIES(f.is_foreign, v == INSPECT_REFUSED);
	IMPLIES(f.cause == RESTART_CONFLICT, v >= INSPECT_HELD);
	IMPLIES(v == INSPECT_HELD, f.cause == RESTART_CONFLICT);
	IMPLIES(v == INSPECT_BAD_STORE, f.can_repair || f.has_standby);
	IMPLIES(v == INSPECT_BAD_LOG, f.can_repair);
	IMPLIES(
	    f.had_log && f.store == INSPECT_STORE_ABSENT && v == INSPECT_INTACT,
	    f.has_peers || f.has_join_option);
}

START_TEST(node_that_lost_files_never_runs_on_them)
{
	for_all_facts(check_inspection);
}
END_TEST

static void check_startup(void)
{
	struct startup_facts f = {0};
	enum startup_plan plan;

	f.verdict = (enum inspect_verdict)pick(INSPECT_REFUSED);
	f.has_log_files = pick(2);
	f.has_state = pick(2);
	f.was_in_cluster = pick(2);
	f.has_saved_peers = pick(2);
	f.has_joined = pick(2);
	f.is_founding = pick(2);
	f.is_admitted = pick(2);
	f.has_join_option = pick(2);
	f.has_peer_port = pick(2);
	f.has_fixed_port = pick(2) && f.has_peer_port;
	f.has_cluster_id = pick(2);
	f.can_only_join = pick(2) && f.has_join_option;
	plan = startup_decide(&f);
	IMPLIES(f.has_cluster_id && plan == STARTUP_BOOTSTRAP, f.has_state);
	IMPLIES(f.has_cluster_id && plan == STARTUP_DISCOVER,
	    f.has_saved_peers || f.can_only_join);
	IMPLIES(f.verdict == INSPECT_HELD, plan == STARTUP_HOLD);
	IMPLIES(f.verdict == INSPECT_BAD_STORE || f.verdict == INSPECT_BAD_LOG,
	    plan == STARTUP_REPAIR);
	IMPLIES(plan == STARTUP_RESUME, f.has_log_files);
	IMPLIES(plan == STARTUP_BOOTSTRAP,
	    !f.has_log_files && !f.has_joined && !f.has_saved_peers &&
		!f.has_join_option && (f.has_state || !f.has_fixed_port));
	IMPLIES(plan == STARTUP_DISCOVER, !f.has_state && !f.has_log_files);
	IMPLIES(plan == STARTUP_JOINING, f.was_in_cluster || f.is_admitted);
}

START_TEST(member_never_bootstraps_and_own_data_never_joins)
{
	for_all_facts(check_startup);
}
END_TEST

static void check_bootstrap(void)
{
	struct bootstrap_facts f = {0};
	bool may_form, does;

	f.was_member = pick(2);
	f.has_sign = pick(2);
	f.has_join_list = pick(2);
	f.expected = pick(4);
	f.willing = pick(4);
	f.is_first = pick(2);
	f.listened_ms = BOOTSTRAP_LISTEN_MS - (int64_t)pick(2);
	does = bootstrap_decide(&f);
	may_form = !f.has_join_list ||
		   (f.expected && f.willing == f.expected && f.is_first);
	IMPLIES(f.was_member || f.has_sign, !bootstrap_is_willing(&f));
	IMPLIES(true, does == (may_form && bootstrap_is_willing(&f) &&
				  f.listened_ms == BOOTSTRAP_LISTEN_MS));
	IMPLIES(
	    may_form && !f.was_member && !f.has_sign, bootstrap_is_willing(&f));
}

START_TEST(bootstrap_needs_the_whole_list_and_no_sign)
{
	for_all_facts(check_bootstrap);
}
END_TEST

/* The members have the ids 1 and 2. 3 was removed or replaced, and 4 is new. */
static void check_admission(void)
{
	struct admission_member members[2] = {{.id = 1}, {.id = 2}};
	struct msg_join j = {0};
	struct admission_facts f = {&j, LINEAGE_INCLUDES, members, 2};
	const struct admission_member *self, *old;
	struct admission_decision d;
	bool admits;

	f.relation = (enum lineage_relation)pick(LINEAGE_CONFLICTS + 1);
	j.id = 1 + pick(4);
	j.replaces = pick(4);
	j.was_member = pick(2) && j.replaces;
	j.is_id_configured = pick(2);
	j.is_name_configured = pick(2);
	members[1].replaces = (uint64_t[]){0, 1, 3}[pick(3)];
	for (size_t i = 0; i < 2; i++) {
		members[i].role = (enum msg_role)pick(MSG_ROLE_SPARE + 1);
		members[i].liveness = (enum admission_liveness)pick(3);
		members[i].has_same_name = pick(2);
		members[i].has_same_address = pick(2);
	}
	d = admission_decide(&f);
	admits = d.verdict == ADMISSION_ADMIT;
	self = j.id <= 2 ? &members[j.id - 1] : NULL;
	old = d.predecessor;
	IMPLIES(admits, f.relation == LINEAGE_INCLUDES && d.must_add == !self);
	IMPLIES(
	    f.relation == LINEAGE_CONFLICTS, d.verdict == ADMISSION_CONFLICT);
	IMPLIES(admits && self, self->role == MSG_ROLE_SPARE);
	IMPLIES(admits && old, old->liveness == ADMISSION_DEAD && old != self);
	IMPLIES(admits && j.was_member && !self,
	    old && (old->id == j.replaces || old->replaces == j.replaces));
	IMPLIES(d.verdict == ADMISSION_REMOVED, j.was_member && !self);
}

START_TEST(admission_needs_proof_and_a_dead_predecessor)
{
	for_all_facts(check_admission);
}
END_TEST

static void check_divergence(void)
{
	struct divergence_member m[2] = {0};
	struct divergence_facts f = {m, 2, .is_voter = true};
	const unsigned leader = pick(3); /* 2 = neither */
	unsigned conflicts = 0, differences = 0, agreements = 0;
	enum divergence_verdict v;
	bool must_hold;

	f.is_rehashed = pick(2);
	f.was_diverged = pick(2);
	f.is_ahead_of_majority = pick(2);
	must_hold = f.is_ahead_of_majority;
	for (unsigned i = 0; i < 2; i++) {
		m[i].is_voter = pick(2);
		m[i].is_leader = i == leader;
		m[i].is_ready = pick(2);
		m[i].has_conflict = pick(2);
		m[i].hash = (enum cluster_hash)pick(PEER_HASH_DIFFERS + 1);
		m[i].is_rehashed = pick(2);
		m[i].is_diverged = pick(2);
		conflicts += m[i].has_conflict && m[i].is_voter;
		differences +=
		    m[i].hash == PEER_HASH_DIFFERS && m[i].is_rehashed;
		agreements += m[i].hash == PEER_HASH_AGREES;
		must_hold |= m[i].has_conflict && m[i].is_leader;
	}
	v = divergence_decide(&f).verdict;
	IMPLIES(true, (v == DIVERGENCE_HOLD) == (must_hold || conflicts == 2));
	IMPLIES(m[0].has_conflict || m[1].has_conflict, v != DIVERGENCE_REPAIR);
	IMPLIES(v == DIVERGENCE_REPAIR, f.is_rehashed && differences == 2 &&
					    leader < 2 && m[leader].is_ready);
	IMPLIES(f.is_rehashed && differences == 2 && !m[0].has_conflict &&
		    !m[1].has_conflict,
	    v != DIVERGENCE_SERVE);
	IMPLIES(agreements && v != DIVERGENCE_HOLD, v == DIVERGENCE_SERVE);
}

START_TEST(conflict_holds_and_only_a_majority_repairs)
{
	for_all_facts(check_divergence);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    node_that_lost_files_never_runs_on_them,
	    member_never_bootstraps_and_own_data_never_joins,
	    bootstrap_needs_the_whole_list_and_no_sign,
	    admission_needs_proof_and_a_dead_predecessor,
	    conflict_holds_and_only_a_majority_repairs,
	};

	return RUN_TESTS("policies", tests);
}
