// SPDX-License-Identifier: Apache-2.0
/* Multi-node tests of membership changes and their safety checks. */
#include <config.h>

#include "lib/nodes.h"

#include <stdio.h>
#include <string.h>

#include "daemon/consensus/node_priv.h"
#include "lib/run.h"
#include "lib/test_clock.h"

#ifdef NODES_TCP
#define NODES_NAME "node_change_tcp"
#else
#define NODES_NAME "node_change"
#endif

START_TEST(the_last_voter_stays)
{
	struct msg_member m = nodes_verb(MSG_REMOVE, 1);

	nodes_start(0, false);
	(void)nodes_leader(NODES_MAX);
	nodes_refused(m, TALLY_EMEMBER, "last voter");
	m.force = true;
	nodes_refused(m, TALLY_EMEMBER, "last voter");
	nodes_refused(
	    nodes_assign(1, MSG_ROLE_SPARE), TALLY_EMEMBER, "last voter");
	nodes_refused(
	    nodes_verb(MSG_TRANSFER, 0), TALLY_EMEMBER, "no other voter");
	nodes_refused(
	    nodes_verb(MSG_REMOVE, 7), TALLY_ENOTFOUND, "no member with id 7");
	nodes_refused(nodes_assign(7, MSG_ROLE_VOTER), TALLY_ENOTFOUND, "id 7");
	nodes_refused(nodes_verb(MSG_TRANSFER, 7), TALLY_ENOTFOUND, "id 7");
	nodes_refused(nodes_verb(MSG_TRANSFER, 1), 0, "is already the leader");
	m = nodes_verb(MSG_ADD, 0);
	nodes_refused(m, TALLY_EINVAL, "id and an address");
}
END_TEST

START_TEST(unreachable_node_is_not_promoted)
{
	struct msg_member m = nodes_assign(2, MSG_ROLE_VOTER);

	nodes_start(0, false);
	nodes_refused(nodes_verb(MSG_ADD, 2), 0, "added as spare");
	nodes_refused(nodes_verb(MSG_ADD, 2), 0, "is already a spare");
	ck_assert_int_eq(nodes_role(0, 2), MSG_ROLE_SPARE);
	nodes_refused(m, TALLY_EMEMBER, "make it a standby first");
	nodes_refused(nodes_assign(2, MSG_ROLE_STANDBY), 0, "is now a standby");
	nodes_refused(
	    nodes_assign(2, MSG_ROLE_STANDBY), 0, "is already a standby");
	nodes_refused(m, TALLY_EMEMBER, "cannot be reached");
	nodes_refused(nodes_verb(MSG_ADD, 2), TALLY_EMEMBER, "new id");
	nodes_refused(
	    nodes_verb(MSG_TRANSFER, 2), TALLY_EMEMBER, "only a voter");
	nodes_refused(nodes_verb(MSG_REMOVE, 2), 0, "removed");
	nodes_refused(nodes_verb(MSG_REMOVE, 2), TALLY_ENOTFOUND, "id 2");
	ck_assert_int_eq(nodes_set(0, "a", "1"), 0);
}
END_TEST

START_TEST(a_lost_quorum_is_refused)
{
	unsigned leader, dead, other;

	nodes_start_all(3);
	leader = nodes_leader(NODES_MAX);
	dead = nodes_follower_of(leader);
	other = 3 - leader - dead;
	/* Two remaining voters, one of them dead, would have no quorum. */
	nodes_stop(dead);
	test_clock_hurry(true);
	do {
		(void)nodes_must_change(nodes_verb(MSG_TRANSFER, dead + 1));
	} while (!strstr(nodes_text(), "cannot be reached"));
	leader = nodes_leader(NODES_MAX);
	other = 3 - leader - dead;
	nodes_refused(
	    nodes_verb(MSG_REMOVE, other + 1), TALLY_EMEMBER, "quorum");
	nodes_refused(
	    nodes_assign(other + 1, MSG_ROLE_STANDBY), TALLY_EMEMBER, "quorum");
	/* The leader does not start a transfer either. */
	nodes_refused(
	    nodes_verb(MSG_REMOVE, leader + 1), TALLY_EMEMBER, "quorum");
	nodes_refused(nodes_assign(leader + 1, MSG_ROLE_STANDBY), TALLY_EMEMBER,
	    "quorum");
	ck_assert_uint_eq(nodes_leader(NODES_MAX), leader);
	test_clock_hurry(false);
	/* The dead voter can be removed. */
	nodes_refused(nodes_verb(MSG_REMOVE, dead + 1), 0, "removed");
	nodes_must_set(leader, "a", "1");
	nodes_refused(nodes_verb(MSG_REMOVE, other + 1), 0, "removed");
	nodes_must_set(leader, "b", "1");
}
END_TEST

static bool is_nobody_leaving(void *arg)
{
	(void)arg;
	for (unsigned i = 0; i < 3; i++)
		if (node_leaving(nodes.n[i].node))
			return false;
	return true;
}

/* The request arrives before failure detection. */
START_TEST(a_voter_that_died_just_now_does_not_count)
{
	unsigned leader, dead, other;
	int err;

	nodes_start_all(3);
	leader = nodes_leader(NODES_MAX);
	dead = nodes_follower_of(leader);
	other = 3 - leader - dead;
	nodes_must_set(leader, "a", "1");
	nodes_same(1);
	for (unsigned k = 0; k < 2; k++) {
		struct msg_member m =
		    k ? nodes_assign(other + 1, MSG_ROLE_STANDBY)
		      : nodes_verb(MSG_REMOVE, other + 1);

		nodes_cut(dead, true);
		test_clock_hurry(true);
		err = nodes_change(leader, m);
		test_clock_hurry(false);
		ck_assert_msg(
		    err == TALLY_EMEMBER && strstr(nodes_text(), "quorum"),
		    "%d: %s", err, nodes_text());
		nodes_must_set(leader, "b", "1");
		nodes_cut(dead, false);
		nodes_same(2 + k);
	}
}
END_TEST

START_TEST(removal_waits_for_commit)
{
	unsigned leader, first, second;
	struct msg_member m;

	nodes_start_all(3);
	leader = nodes_leader(NODES_MAX);
	first = nodes_follower_of(leader);
	second = 3 - leader - first;
	nodes_cut(first, true);
	nodes_cut(second, true);
	m = nodes_verb(MSG_REMOVE, first + 1);
	m.force = true;
	test_clock_hurry(true);
	ck_assert_int_eq(nodes_change(leader, m), TALLY_EUNKNOWN);
	test_clock_hurry(false);
	ck_assert_uint_eq(node_leaving(nodes.n[leader].node), first + 1);
	ck_assert_uint_eq(node_leaving(nodes.n[first].node), 0);
	nodes_cut(second, false);
	nodes_must_set(second, "a", "1");
	nodes_wait(is_nobody_leaving, NULL, "end of a removal");
}
END_TEST

START_TEST(failed_transfer_times_out)
{
	unsigned leader;

	nodes_start_all(3);
	leader = nodes_leader(NODES_MAX);
	for (unsigned i = 0; i < 3; i++)
		if (i != leader)
			nodes_cut(i, true);
	test_clock_hurry(true);
	ck_assert_int_eq(
	    nodes_change(leader, nodes_verb(MSG_TRANSFER, 0)), TALLY_EAGAIN);
	test_clock_hurry(false);
	for (unsigned i = 0; i < 3; i++)
		nodes_cut(i, false);
	nodes_must_set(leader, "a", "1");
}
END_TEST

/* Neither the old nor the new leader has to wait for a slightly slower
 * voter. */
START_TEST(leader_transfers_before_removal)
{
	unsigned leader;
	int err;

	nodes_start_all(3);
	leader = nodes_leader(NODES_MAX);
	err = nodes_change(leader, nodes_verb(MSG_REMOVE, leader + 1));
	ck_assert_msg(err == TALLY_EBUSY &&
			  strstr(nodes_text(), "transferring leadership"),
	    "%d: %s", err, nodes_text());
	nodes_wait(nodes_is_follower, &nodes.n[leader], "follower");
	(void)nodes_leader(leader);
	nodes_refused(nodes_verb(MSG_REMOVE, leader + 1), 0, "removed");
	nodes_must_set(nodes_leader(leader), "a", "1");
}
END_TEST

/* Addresses appear in every member's files, messages and logs. */
START_TEST(addresses_are_checked)
{
	static const char *const bad[] = {"", "host", ":1", "host:", "a b:1",
	    "a\"b:1", "a\\b:1", "a\nb:1", "a\x7f:1", "\xc3\xa4:1"};

	nodes_start(0, false);
	ck_assert_uint_eq(nodes_leader(NODES_MAX), 0);
	for (size_t i = 0; i < sizeof(bad) / sizeof(*bad); i++) {
		struct msg_member m = {.verb = MSG_ADD, .id = 2};

		(void)snprintf(m.address, sizeof(m.address), "%s", bad[i]);
		ck_assert_msg(nodes_change(0, m) == TALLY_EINVAL, "%s", bad[i]);
	}
	ck_assert_int_eq(nodes_change(0, nodes_verb(MSG_ADD, 2)), 0);
}
END_TEST

START_TEST(changes_come_one_at_a_time)
{
	unsigned leader;
	struct msg_member m = nodes_verb(MSG_ADD, 5);

	nodes_start_all(2);
	leader = nodes_leader(NODES_MAX);
	/* a follower changes nothing */
	ck_assert_int_eq(nodes_change(1 - leader, m), TALLY_ENOQUORUM);
	ck_assert(strstr(nodes_text(), "is not the leader"));
}
END_TEST

/* Read by LeakSanitizer. libraft leaks the entry of a change that
 * it refuses. */
const char *__lsan_default_suppressions(void);
const char *__lsan_default_suppressions(void)
{
	return "leak:configurationEncode";
}

/* Make libraft refuse entries, as it does when a majority has a full disk. */
static void refuse_entries(struct node *n)
{
	raft_set_capacity_threshold(&n->raft, UINT16_MAX);
}

static void must_have_no_change(struct node *n)
{
	ck_assert_ptr_null(n->raft.legacy.change);
}

START_TEST(refused_change_is_forgotten)
{
	nodes_start_all(2);
	nodes_refused(nodes_verb(MSG_ADD, 5), 0, "added as spare");
	nodes_call(0, refuse_entries);
	ck_assert_int_eq(
	    nodes_change(0, nodes_assign(5, MSG_ROLE_STANDBY)), TALLY_EBUSY);
	nodes_call(0, must_have_no_change);
}
END_TEST

/* A spare must catch up first, so its entry is refused only later. */
START_TEST(dropped_promotion_is_reported)
{
	struct msg_member m = nodes_assign(3, MSG_ROLE_VOTER);

	nodes_start_all(3);
	/* libraft answers each late acknowledgement, even of a spare, with the
	 * newer entries, so only a cut makes sure that the spare lacks one. */
	nodes_cut(2, true);
	nodes_refused(nodes_assign(3, MSG_ROLE_SPARE), 0, "is now a spare");
	nodes_must_set(0, "a", "1");
	nodes_cut(2, false);
	nodes_call(0, refuse_entries);
	m.force = true;
	ck_assert_int_eq(nodes_change(0, m), TALLY_EFULL);
	nodes_call(0, must_have_no_change);
}
END_TEST

START_TEST(new_leader_is_ready_without_log_space)
{
	nodes_start_all(2);
	nodes_call(1, refuse_entries);
	nodes_refused(nodes_verb(MSG_TRANSFER, 2), 0, "node 2 leads");
	ck_assert_uint_eq(nodes_leader(0), 1);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {the_last_voter_stays,
	    unreachable_node_is_not_promoted, a_lost_quorum_is_refused,
	    a_voter_that_died_just_now_does_not_count, removal_waits_for_commit,
	    failed_transfer_times_out, leader_transfers_before_removal,
	    addresses_are_checked, changes_come_one_at_a_time,
	    refused_change_is_forgotten, dropped_promotion_is_reported,
	    new_leader_is_ready_without_log_space};

	return RUN_TESTS_WITHIN(NODES_NAME, nodes_open, nodes_close, tests);
}
