// SPDX-License-Identifier: Apache-2.0
/* Enumerates the decision about a blocked entry over three members. */
#include <config.h>

#include "daemon/repair/record_policy.h"

#include "lib/run.h"

enum {
	INDEX = 10,
	DIGEST = 7,
	READY = MSG_RECORD_SURVEYED | MSG_RECORD_MAY_RELEASE
};

enum condition {
	ALIKE,      /* blocked at the entry, with the same bad records */
	REPLAYING,  /* the same, but it may have executed the entry before */
	UNSURVEYED, /* the same, as far as it knows yet */
	OTHER_BAD,  /* blocked at the entry, with other bad records */
	BEHIND,
	AHEAD,
	AHEAD_BAD, /* with a record that became bad after the entry */
	AHEAD_DIVERGED,
	RELEASED, /* has executed the entry without the record */
	EMPTY,
	FETCHING,
	DOWN,
	CONDITIONS,
};

static struct record_peer member(enum condition c, uint64_t id)
{
	struct record_peer p = {.id = id, .has_responded = c != DOWN};
	struct msg_record *m = &p.response;

	if (c <= OTHER_BAD || c == AHEAD_BAD || c == RELEASED) {
		m->bad_count = 1;
		m->bad_digest = DIGEST + (c == OTHER_BAD);
	}
	m->blocked_index = c <= OTHER_BAD ? INDEX : 0;
	m->applied_index = c <= BEHIND ? INDEX - 1 : c <= RELEASED ? INDEX : 0;
	m->flags = c == REPLAYING        ? MSG_RECORD_SURVEYED
		   : c == UNSURVEYED     ? MSG_RECORD_MAY_RELEASE
		   : c == AHEAD_DIVERGED ? MSG_RECORD_DIVERGED
		   : c == FETCHING       ? MSG_RECORD_FETCHING
					 : READY;
	if (c == RELEASED) {
		m->decided_index = INDEX;
		m->decided_digest = DIGEST;
	}
	return p;
}

static enum record_action expected(
    enum condition self, enum condition a, enum condition b)
{
	const bool is_same = self == ALIKE || self == REPLAYING;

	if (is_same && (a == RELEASED || b == RELEASED))
		return RECORD_RELEASE;
	if (a == AHEAD || b == AHEAD)
		return RECORD_SNAPSHOT;
	if (self == UNSURVEYED)
		return RECORD_WAIT;
	for (int i = 0; i < 2; i++) {
		const enum condition c = i ? b : a;

		if (c != EMPTY && (is_same ? c > REPLAYING : c != OTHER_BAD))
			return RECORD_WAIT;
	}
	return self == REPLAYING || a == REPLAYING || b == REPLAYING
		   ? RECORD_GIVE_UP
		   : RECORD_RELEASE;
}

START_TEST(release_needs_every_member_with_state)
{
	for (enum condition self = 0; self <= OTHER_BAD; self++)
		for (unsigned i = 0; i < CONDITIONS * CONDITIONS; i++) {
			const enum condition a = i / CONDITIONS,
					     b = i % CONDITIONS;
			const struct record_peer me = member(self, 1),
						 peers[] = {member(a, 2),
						     member(b, 3)};
			const struct record_decision d =
			    record_decide(&me.response, peers, 2);

			RUN_MUST_MSG(d.action == expected(self, a, b),
			    "%d, %d, %d: action %d", self, a, b, d.action);
			if (d.action == RECORD_SNAPSHOT)
				RUN_MUST((d.member == 2 ? a : b) == AHEAD);
		}
}
END_TEST

START_TEST(single_node_repeats_only_its_recorded_release)
{
	struct msg_record self = member(ALIKE, 1).response;

	ck_assert_int_eq(record_decide(&self, NULL, 0).action, RECORD_RELEASE);
	self = member(REPLAYING, 1).response;
	ck_assert_int_eq(record_decide(&self, NULL, 0).action, RECORD_GIVE_UP);
	self.decided_index = INDEX;
	self.decided_digest = DIGEST;
	ck_assert_int_eq(record_decide(&self, NULL, 0).action, RECORD_RELEASE);
	self.bad_digest++;
	ck_assert_int_eq(record_decide(&self, NULL, 0).action, RECORD_GIVE_UP);
}
END_TEST

START_TEST(unreachable_member_may_have_the_record)
{
	struct record_peer peers[] = {member(ALIKE, 2), member(DOWN, 3)};

	peers[0].response.finding = MSG_RECORD_BAD;
	ck_assert(record_is_lost(peers, 1));
	ck_assert(!record_is_lost(peers, 2));
	peers[1].is_spare = true;
	ck_assert(record_is_lost(peers, 2));
}
END_TEST

START_TEST(messages_match_their_golden_file)
{
	struct msg_record m = member(RELEASED, 1).response;
	struct tally_buf b;

	m.finding = MSG_RECORD_INTACT;
	m.hash[0] = 1;
	m.value = tally_bytes_str("value");
	tally_buf_init(&b, 1024);
	msg_record_encode(&m, &b);
	msg_record_query_encode(
	    &(struct msg_record_query){2, tally_bytes_str("key")}, &b);
	run_golden("msg_record-1.bin", b.p, b.len);
	tally_buf_fini(&b);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {release_needs_every_member_with_state,
	    single_node_repeats_only_its_recorded_release,
	    unreachable_member_may_have_the_record,
	    messages_match_their_golden_file};

	return RUN_TESTS("record_policy", tests);
}
