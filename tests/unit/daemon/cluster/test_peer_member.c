// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/cluster/peer.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"
#include "lib/peers.h"
#include "lib/run.h"
#include "daemon/metrics/metrics.h"
#include "daemon/cluster/peer_priv.h"

/* Membership, joining, and what is known of the members. */

static void on_open(void)
{
	metrics_init(0);
}

/* --- membership */

struct told {
	_Atomic bool is_done;
	int err;
	char text[MSG_TEXT_MAX + 1];
};

static void on_told(int err, const char *text, void *arg)
{
	struct told *t = arg;

	t->err = err;
	(void)snprintf(t->text, sizeof(t->text), "%s", text);
	atomic_store(&t->is_done, true);
}

static struct told change(int i, const struct msg_member *m)
{
	struct told t = {.is_done = false};

	peer_member(peers[i].peer, m, on_told, &t);
	PEERS_UNTIL(atomic_load(&t.is_done));
	return t;
}

START_TEST(a_change_is_made_at_the_leader)
{
	const struct msg_member m = {.verb = MSG_REMOVE, .id = 7};
	struct told t;

	peers_open(2, -1);
	peers_meet(2);
	for (int i = 0; i < 2; i++) {
		t = change(i, &m);
		ck_assert_int_eq(t.err, 0);
		ck_assert_str_eq(t.text, "done");
		ck_assert_uint_eq(peers[0].node.nchanges, (unsigned)i + 1);
		ck_assert_int_eq(peers_change(0).verb, MSG_REMOVE);
		ck_assert_uint_eq(peers_change(0).id, 7);
	}
	PEERS_SET(0, change_err, TALLY_EMEMBER);
	PEERS_SET(0, change_text, "because");
	t = change(1, &m);
	ck_assert_int_eq(t.err, TALLY_EMEMBER);
	ck_assert_str_eq(t.text, "because");
	ck_assert_uint_eq(peers[1].node.nchanges, 0);
}
END_TEST

START_TEST(without_a_leader_nothing_is_changed)
{
	const struct msg_member m = {.verb = MSG_REMOVE, .id = 7};
	struct told t;

	peers_open(2, -1);
	peers_meet(2);
	peers_cut(0);
	PEERS_UNTIL(metrics_get(METRIC_LINK_CONNECTIONS) == 0);
	t = change(1, &m);
	ck_assert_int_eq(t.err, TALLY_ENOQUORUM);
	PEERS_SET(1, view.leader_id, 0);
	PEERS_UNTIL(strncmp(change(1, &m).text, "no leader", 9) == 0);
}
END_TEST

/* --- joining */

static struct transport *newcomer(uint64_t id, const uint8_t *cluster)
{
	const struct transport_opts lo = {
	    .secret = peers_secret, .cluster = cluster, .id = id};
	struct tally_errmsg msg = {""};
	struct transport *l;

	ck_assert_msg(transport_start(&lo, &l, &msg) == 0, "%s", msg.text);
	return l;
}

static const uint8_t no_cluster[16];

static int join(int at, uint64_t id, bool is_empty, struct msg_joined *out,
    struct tally_errmsg *msg)
{
	struct transport *l = newcomer(id, no_cluster);
	char address[32];
	const char *const list[] = {"127.0.0.1:1", address, NULL};
	char *dir = run_tmpdir();
	const struct peer_join_opts jo = {.transport = l,
	    .id = id,
	    .is_empty = is_empty,
	    .advertise = ":999",
	    .data_dir = dir,
	    .addresses = list};
	int err;

	(void)snprintf(address, sizeof(address), "127.0.0.1:%u",
	    transport_port(peers[at].link));
	msg->text[0] = '\0';
	err = peer_join_first(&jo, out, msg);
	ck_assert(!peer_has_joined(dir));
	transport_stop(l);
	transport_free(l);
	run_rmtree(dir);
	free(dir);
	return err;
}

START_TEST(a_new_node_is_added_as_a_spare)
{
	static struct msg_joined j;
	struct tally_errmsg msg;

	peers_open(2, -1);
	peers_meet(2);
	for (int at = 0; at < 2; at++) { /* the second one asks the first */
		ck_assert_int_eq(join(at, 9, true, &j, &msg), 0);
		ck_assert_mem_eq(j.cluster, peers_cluster, 16);
		ck_assert_uint_eq(j.leader_id, 1);
		ck_assert_uint_eq(j.npeers, 2);
		ck_assert_int_eq(peers_change(0).verb, MSG_ADD);
		ck_assert_uint_eq(peers_change(0).id, 9);
		ck_assert_str_eq(peers_change(0).address, "127.0.0.1:999");
	}
	ck_assert_uint_eq(peers[1].node.nchanges, 0);
}
END_TEST

START_TEST(a_wiped_member_is_refused)
{
	static struct msg_joined j;
	struct tally_errmsg msg;

	peers_open(3, -1);
	peers_meet(3);
	peers_cut(2);
	ck_assert_int_eq(join(1, 3, true, &j, &msg), TALLY_EMEMBER);
	ck_assert_ptr_nonnull(strstr(msg.text,
	    "node 3 is a member already and its log is gone: remove it (tally "
	    "member remove 3), clear the data directory and join under a new "
	    "id"));
	/* with its log, or as a spare, it is known */
	ck_assert_int_eq(join(1, 3, false, &j, &msg), 0);
	PEERS_SET(0, members[2].role, MSG_ROLE_SPARE);
	ck_assert_int_eq(join(1, 3, true, &j, &msg), 0);
	ck_assert_uint_eq(peers[0].node.nchanges, 0);
}
END_TEST

START_TEST(a_refused_addition_is_told)
{
	static struct msg_joined j;
	struct tally_errmsg msg;

	peers_open(2, -1);
	peers_meet(2);
	PEERS_SET(0, change_err, TALLY_EMEMBER);
	PEERS_SET(0, change_text, "another change is under way");
	ck_assert_int_eq(join(1, 9, true, &j, &msg), TALLY_EMEMBER);
	ck_assert_ptr_nonnull(strstr(msg.text, "another change is under way"));
}
END_TEST

START_TEST(a_node_that_is_too_old_is_told_so)
{
	struct msg_join m = {.id = 9, .format_max = 0, .version = "0.0.1"};
	struct transport *l;
	struct peers_answer a;
	struct tally_buf b;

	peers_open(1, -1);
	l = newcomer(9, no_cluster);
	tally_buf_init(&b, 1024);
	msg_join_encode(&m, &b);
	a = peers_ask(l, 0, MSG_JOIN, &b);
	ck_assert_int_eq(a.err, TALLY_EVERSION);
	ck_assert_ptr_nonnull(strstr(a.text, "install a newer version"));
	transport_stop(l);
	transport_free(l);
}
END_TEST

START_TEST(a_guest_may_only_join)
{
	struct transport *l;
	struct tally_buf b;

	peers_open(1, -1);
	l = newcomer(9, no_cluster);
	tally_buf_init(&b, 1024);
	msg_term_encode(1, &b);
	ck_assert_int_eq(peers_ask(l, 0, MSG_TERM, &b).err, TALLY_EPERM);
	transport_stop(l);
	transport_free(l);
}
END_TEST

static bool is_joining(int i)
{
	struct peer_self self;

	peer_self(peers[i].peer, &self);
	return self.is_joining;
}

static void set_role(int i, enum msg_role role)
{
	for (int k = 0; k < 3; k++) {
		PEERS_SET(k, members[i].role, role);
	}
}

static bool has_asked(enum msg_role role)
{
	struct node *n = &peers[0].node;
	bool has;

	pthread_mutex_lock(&n->lock);
	has = n->change.verb == MSG_ASSIGN && n->change.id == 3 &&
	      n->change.role == role;
	pthread_mutex_unlock(&n->lock);
	return has;
}

START_TEST(a_spare_becomes_a_voter_when_it_is_near)
{
	peers_open(3, 2);
	peers_apply(2, 0);
	PEERS_UNTIL(has_asked(MSG_ROLE_STANDBY));
	ck_assert(is_joining(2));
	peers_commit(0, 5000);
	set_role(2, MSG_ROLE_STANDBY);
	peers_apply(2, 100); /* far behind */
	for (unsigned i = 0; i < 4; i++) {
		int64_t start = tally_clock_mono_ms();

		PEERS_UNTIL(tally_clock_mono_ms() - start > PEER_STATUS_MS);
		ck_assert(!has_asked(MSG_ROLE_VOTER));
	}
	peers_apply(2, 4990);
	PEERS_UNTIL(has_asked(MSG_ROLE_VOTER));
	ck_assert(is_joining(2));
	set_role(2, MSG_ROLE_VOTER);
	PEERS_UNTIL(!is_joining(2));
	PEERS_UNTIL(peer_has_joined(peers[2].dir));
	/* for ever: operators may have their reasons */
	set_role(2, MSG_ROLE_STANDBY);
	ck_assert(!is_joining(2));
}
END_TEST

static bool has_asked_in(uint64_t id)
{
	struct msg_member m = peers_change(0);

	return m.verb == MSG_ADD && m.id == id;
}

START_TEST(a_spare_that_was_taken_out_asks_again)
{
	struct peer_self self;

	peers_open_removed(3);
	PEERS_UNTIL(has_asked_in(3));
	peer_self(peers[2].peer, &self);
	ck_assert(self.is_joining && !self.is_removed);
	/* it is in again; and then it was more than a spare */
	PEERS_SET(0, members[2].role, MSG_ROLE_SPARE);
	PEERS_SET(0, nmembers, 3);
	PEERS_UNTIL(has_asked(MSG_ROLE_STANDBY));
	PEERS_SET(0, members[2].role, MSG_ROLE_STANDBY);
	PEERS_UNTIL(has_asked(MSG_ROLE_VOTER));
	PEERS_SET(0, nmembers, 2);
	PEERS_UNTIL((peer_self(peers[2].peer, &self), self.is_removed));
	ck_assert(!has_asked_in(3));
}
END_TEST

/* It was never taken in, but must not come back without its log or secret as if
 * it had nothing to do with the others. */
START_TEST(who_began_a_cluster_notes_it)
{
	char path[4096];

	peers_open(2, -1);
	(void)snprintf(path, sizeof(path), "%s/peers", peers[0].dir);
	PEERS_SET(0, view.voters, 1);
	PEERS_SET(0, view.is_voter, true);
	PEERS_UNTIL(access(path, F_OK) == 0);
	ck_assert(!peer_has_joined(peers[0].dir));
	PEERS_SET(0, view.voters, 2);
	PEERS_UNTIL(peer_has_joined(peers[0].dir));
}
END_TEST

/* --- what is told of the members */

static struct peer_info info_of(int of, int at)
{
	static struct peer_info all[MSG_MEMBERS_MAX];
	size_t n = peer_members(peers[at].peer, all, MSG_MEMBERS_MAX);

	RUN_MUST((size_t)of < n);
	return all[of];
}

START_TEST(members_are_described)
{
	struct peer_info i;

	peers_open(3, -1);
	peers_meet(3);
	i = info_of(0, 0);
	ck_assert(i.is_self && i.is_leader && i.state == PEER_HEALTHY);
	ck_assert_int_eq(i.last_contact_ms, 0);
	i = info_of(1, 0);
	ck_assert(!i.is_self && !i.is_leader && i.role == MSG_ROLE_VOTER);
	ck_assert_int_eq(i.state, PEER_HEALTHY);
	ck_assert_str_eq(i.version, PACKAGE_VERSION);
	ck_assert_uint_eq(i.lag_entries, 0);
	ck_assert_int_ge(i.last_contact_ms, 0);
	/* each node shows the leader's figures */
	peers_commit(0, 20000);
	PEERS_SET(0, members[2].lag_ms, 5000);
	for (int at = 0; at < 3; at++) {
		PEERS_UNTIL(info_of(2, at).state == PEER_LAGGING);
		PEERS_UNTIL(info_of(2, at).lag_ms == 5000);
		PEERS_UNTIL(info_of(2, at).lag_entries == 20000 - 10);
	}
	peers_cut(2);
	for (int at = 0; at < 2; at++)
		PEERS_UNTIL(info_of(2, at).state == PEER_UNREACHABLE);
}
END_TEST

/* It was the last one that was heard to lead. */
START_TEST(who_is_not_heard_is_not_shown_to_lead)
{
	peers_open(2, -1);
	peers_meet(2);
	PEERS_SET(1, view.leader_id, 0); /* as a spare: raft says nothing */
	PEERS_UNTIL(info_of(0, 1).is_leader);
	peers_cut(0);
	PEERS_UNTIL(!info_of(0, 1).is_leader);
}
END_TEST

START_TEST(members_have_metrics)
{
	struct tally_buf b;

	peers_open(2, -1);
	peers_meet(2);
	tally_buf_init(&b, 1 << 20);
	peer_metrics(peers[0].peer, &b);
	tally_buf_u8(&b, 0);
	ck_assert_int_eq(b.err, 0);
	ck_assert_ptr_nonnull(
	    strstr((char *)b.p, "tally_peer_match_index{id=\"2\"} 10\n"));
	ck_assert_ptr_nonnull(
	    strstr((char *)b.p, "tally_peer_up{id=\"2\"} 1\n"));
	ck_assert_ptr_nonnull(
	    strstr((char *)b.p, "# TYPE tally_staleness_seconds gauge\n"));
	tally_buf_fini(&b);
}
END_TEST

/* What a node says of itself is better than what was configured. */
START_TEST(addresses_are_learned)
{
	char right[64];

	peers_open(2, -1);
	(void)snprintf(right, sizeof(right), "127.0.0.1:%u",
	    transport_port(peers[1].link));
	peers_meet(2);
	PEERS_UNTIL(strcmp(info_of(1, 0).address, right) == 0);
	pthread_mutex_lock(&peers[0].node.lock);
	(void)snprintf(peers[0].node.members[1].address, 32, "local");
	pthread_mutex_unlock(&peers[0].node.lock);
	ck_assert_str_eq(info_of(1, 0).address, right);
	peers_meet(2);
}
END_TEST

START_TEST(who_has_moved_is_found_by_contacts)
{
	peers_open_lost(3);
	peers_meet(3);
	for (int i = 0; i < 3; i++)
		for (int k = 0; k < 3; k++)
			ck_assert_str_ne(info_of(i, k).address, "127.0.0.1:1");
}
END_TEST

START_TEST(who_has_moved_is_found_by_others)
{
	peers_open_chain(4);
	peers_meet(4);
}
END_TEST

/* Says that side 2 is there, and what of it comes back. */
static struct msg_status tell_place(
    uint64_t id, const char *own, uint64_t stamp, const char *address)
{
	static struct msg_status m;
	struct tally_buf b;
	struct peers_answer a;

	m = (struct msg_status){.id = id, .stamp = 1, .nplaces = 1};
	m.places[0] = (struct msg_place){.id = 3, .stamp = stamp};
	(void)snprintf(m.address, sizeof(m.address), "%s", own);
	(void)snprintf(m.places[0].address, MSG_ADDRESS_MAX, "%s", address);
	tally_buf_init(&b, MSG_STATUS_MAX);
	msg_status_encode(&m, &b);
	a = peers_ask(peers[id - 1].link, 1, MSG_STATUS, &b);
	ck_assert_int_eq(a.err, 0);
	ck_assert_int_eq(msg_status_decode(tally_bytes(a.bytes, a.len), &m), 0);
	return m;
}

START_TEST(hearsay_counts_if_it_is_newer_and_needed)
{
	char was[MSG_ADDRESS_MAX + 1];
	int64_t now;

	peers_open(3, -1);
	peers_meet(3);
	PEERS_UNTIL(strcmp(info_of(2, 0).address, info_of(2, 1).address) == 0);
	memcpy(was, info_of(2, 0).address, sizeof(was));
	(void)tell_place(2, ":1", UINT64_MAX - 1, "127.0.0.1:2");
	ck_assert_str_eq(info_of(2, 0).address, was); /* it is heard */
	peers_cut(2);
	now = tally_clock_mono_ms();
	PEERS_UNTIL(info_of(2, 0).state == PEER_UNREACHABLE &&
		    tally_clock_mono_ms() - now > PEER_LOST_MS);
	(void)tell_place(2, ":1", 1, "127.0.0.1:2");
	ck_assert_str_eq(info_of(2, 0).address, was); /* older */
	(void)tell_place(2, ":1", UINT64_MAX - 1, "127.0.0.1:2");
	ck_assert_str_eq(info_of(2, 0).address, "127.0.0.1:2");
}
END_TEST

START_TEST(nobody_elsewhere_is_told_of_127_0_0_1)
{
	struct msg_status m;

	peers_open(3, -1);
	peers_meet(3);
	PEERS_UNTIL(tell_place(2, "127.0.0.1:1", 0, "").nplaces == 1);
	m = tell_place(2, "127.0.0.1:1", 0, "");
	ck_assert_uint_eq(m.places[0].id, 3);
	ck_assert_str_eq(m.places[0].address, info_of(2, 0).address);
	ck_assert_uint_gt(m.places[0].stamp, 0);
	m = tell_place(2, "192.0.2.1:1", 0, "");
	ck_assert_uint_eq(m.nplaces, 0);
}
END_TEST

static struct peer_self self_of(int i)
{
	struct peer_self self;

	peer_self(peers[i].peer, &self);
	return self;
}

START_TEST(who_differs_from_most_is_out)
{
	peers_open(3, -1);
	for (int i = 0; i < 3; i++)
		peers_hash(i, 256, 1);
	peers_meet(3);
	for (int i = 0; i < 3; i++)
		peers_hash(i, 512, i == 0 ? 66 : 2);
	PEERS_UNTIL(self_of(0).is_diverged);
	PEERS_UNTIL(self_of(1).hash_mismatch);
	PEERS_UNTIL(self_of(2).hash_mismatch);
	ck_assert(!self_of(1).is_diverged && !self_of(2).is_diverged);
	/* nobody shall get its state */
	PEERS_UNTIL(atomic_load(&peers[0].copy.is_refused));
	ck_assert(!atomic_load(&peers[1].copy.is_refused));
	PEERS_UNTIL(info_of(0, 1).state == PEER_DIVERGED);
	ck_assert_uint_gt(metrics_get(METRIC_HASH_MISMATCHES), 0);
	/* it led: somebody else must */
	PEERS_UNTIL(peers_change(0).verb == MSG_TRANSFER);
	peers_send(1, 0, 3, CMD_SET);
	PEERS_UNTIL(peers[1].node.nagain == 3);
	/* repaired */
	for (int i = 0; i < 3; i++)
		peers_hash(i, 768, 3);
	PEERS_UNTIL(!self_of(0).is_diverged && !self_of(1).hash_mismatch);
	PEERS_UNTIL(!atomic_load(&peers[0].copy.is_refused));
}
END_TEST

START_TEST(of_two_the_leader_goes_on)
{
	peers_open(2, -1);
	for (int i = 0; i < 2; i++)
		peers_hash(i, 256, (uint64_t)i);
	PEERS_UNTIL(self_of(1).is_diverged);
	PEERS_UNTIL(self_of(0).hash_mismatch);
	ck_assert(!self_of(0).is_diverged);
}
END_TEST

START_TEST(of_two_halves_the_leaders_goes_on)
{
	int64_t start;

	peers_open(4, -1);
	for (int i = 0; i < 4; i++)
		peers_hash(i, 256, i < 2);
	for (int i = 2; i < 4; i++)
		PEERS_UNTIL(self_of(i).is_diverged);
	for (int i = 0; i < 2; i++)
		PEERS_UNTIL(self_of(i).hash_mismatch);
	/* it does not become right by leading */
	peers_lead(2, 2, 4);
	start = tally_clock_mono_ms();
	PEERS_UNTIL(peers_change(2).verb == MSG_TRANSFER);
	PEERS_UNTIL(tally_clock_mono_ms() - start > 4 * PEER_STATUS_MS);
	for (int i = 0; i < 4; i++)
		PEERS_UNTIL(self_of(i).is_diverged == (i >= 2));
}
END_TEST

START_TEST(if_all_differ_nobody_serves)
{
	peers_open(3, -1);
	for (int i = 0; i < 3; i++)
		peers_hash(i, 256, (uint64_t)i);
	for (int i = 0; i < 3; i++)
		PEERS_UNTIL(self_of(i).is_diverged);
}
END_TEST

START_TEST(who_is_no_member_any_more_is_told)
{
	peers_open(3, -1);
	peers_meet(3);
	PEERS_SET(0, nmembers, 2);
	PEERS_UNTIL(self_of(2).is_removed);
	ck_assert(!self_of(1).is_removed);
}
END_TEST

static _Atomic int said; /* 0: not yet, 1: known, 2: not known */

/* P: as if it had been silent for long. */
static void on_age(void *arg)
{
	struct peer *p = arg;
	struct peer_entry *e = peer_find(p, 3);

	if (e)
		e->seen_ms = e->since_ms -= PEER_FORGET_MS;
	atomic_store(&said, e ? 1 : 2);
}

static bool is_known(int at)
{
	atomic_store(&said, 0);
	RUN_MUST(peer_post(peers[at].peer, on_age, peers[at].peer));
	PEERS_UNTIL(atomic_load(&said));
	return atomic_load(&said) == 1;
}

static void on_call(int err, struct tally_bytes body, void *arg)
{
	struct told *t = arg;

	t->err = err;
	msg_text(body, t->text);
	atomic_store(&t->is_done, true);
}

START_TEST(who_is_gone_is_forgotten)
{
	struct told t = {.is_done = false};
	const struct transport_call c = {.id = 3,
	    .type = MSG_TERM,
	    .timeout_ms = PEERS_WAIT_MS,
	    .cb = on_call,
	    .arg = &t};

	peers_open(3, -1);
	peers_meet(3);
	peers_cut(2);
	PEERS_SET(0, nmembers, 2);
	PEERS_UNTIL(!is_known(0));
	/* nobody tries to connect there any more */
	transport_call(peers[0].link, &c);
	PEERS_UNTIL(atomic_load(&t.is_done));
	ck_assert_int_eq(t.err, TALLY_EAGAIN);
	ck_assert_str_eq(t.text, "its address is not known");
}
END_TEST

/* A removal that is not committed may be taken back. */
START_TEST(who_may_still_be_a_member_is_not_told)
{
	peers_open(3, -1);
	peers_meet(3);
	PEERS_SET(0, leaving, 3);
	PEERS_SET(0, nmembers, 2);
	peers_commit(0, 11);
	PEERS_UNTIL(info_of(2, 1).lag_entries > 0);
	ck_assert(!self_of(2).is_removed);
	PEERS_SET(0, leaving, 0);
	PEERS_UNTIL(self_of(2).is_removed);
}
END_TEST

/* A node that joins does not know yet who the members are, and that one of them
 * may be of an older version. */
START_TEST(only_the_leader_says_what_is_written)
{
	int64_t end;

	peers_open_lost(2);
	peers_meet(2);
	end = tally_clock_mono_ms() + 3 * PEER_STATUS_MS;
	PEERS_UNTIL(tally_clock_mono_ms() >= end);
	ck_assert_uint_eq(self_of(0).format, 1);
	ck_assert_uint_eq(self_of(1).format, 1);
	peers_lead(0, 2, 2);
	PEERS_UNTIL(self_of(0).format == CMD_VERSION);
	PEERS_UNTIL(self_of(1).format == CMD_VERSION);
}
END_TEST

/* A node of a later version, which has the newest format written. */
START_TEST(a_newer_format_is_noticed)
{
	struct msg_status m = {
	    .id = 2, .format_max = CMD_VERSION + 1, .format = CMD_VERSION + 1};
	struct tally_buf b;

	peers_open(2, -1);
	peers_meet(2);
	ck_assert_uint_le(self_of(0).format, CMD_VERSION);
	tally_buf_init(&b, 4096);
	msg_status_encode(&m, &b);
	ck_assert_int_eq(peers_ask(peers[1].link, 1, MSG_STATUS, &b).err, 0);
	ck_assert_uint_eq(self_of(0).format, CMD_VERSION + 1);
	ck_assert_int_eq(info_of(0, 0).state, PEER_TOO_OLD);
	PEERS_UNTIL(info_of(1, 0).state == PEER_TOO_OLD);
}
END_TEST

START_TEST(a_damaged_list_of_peers_is_ignored)
{
	static const char *const bad[] = {"", "{", "[]", "{\"format\":9}",
	    "{\"format\":1,\"joined\":\"yes\",\"peers\":[1,{\"id\":3}]}"};
	char *dir = run_tmpdir();
	char path[4096];

	(void)snprintf(path, sizeof(path), "%s/peers", dir);
	ck_assert(!peer_has_joined(dir));
	for (size_t i = 0; i < sizeof(bad) / sizeof(*bad); i++) {
		FILE *f = fopen(path, "w");

		ck_assert_ptr_nonnull(f);
		(void)fputs(bad[i], f);
		(void)fclose(f);
		ck_assert(!peer_has_joined(dir));
	}
	run_rmtree(dir);
	free(dir);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    a_change_is_made_at_the_leader,
	    without_a_leader_nothing_is_changed,
	    a_new_node_is_added_as_a_spare,
	    a_wiped_member_is_refused,
	    a_refused_addition_is_told,
	    a_node_that_is_too_old_is_told_so,
	    a_guest_may_only_join,
	    a_spare_becomes_a_voter_when_it_is_near,
	    a_spare_that_was_taken_out_asks_again,
	    who_began_a_cluster_notes_it,
	    members_are_described,
	    who_is_not_heard_is_not_shown_to_lead,
	    members_have_metrics,
	    addresses_are_learned,
	    who_has_moved_is_found_by_contacts,
	    who_has_moved_is_found_by_others,
	    hearsay_counts_if_it_is_newer_and_needed,
	    nobody_elsewhere_is_told_of_127_0_0_1,
	    who_differs_from_most_is_out,
	    of_two_the_leader_goes_on,
	    of_two_halves_the_leaders_goes_on,
	    if_all_differ_nobody_serves,
	    who_is_no_member_any_more_is_told,
	    who_is_gone_is_forgotten,
	    who_may_still_be_a_member_is_not_told,
	    a_newer_format_is_noticed,
	    only_the_leader_says_what_is_written,
	    a_damaged_list_of_peers_is_ignored,
	};

	return RUN_TESTS_WITHIN("peer_member", on_open, peers_close, tests);
}
