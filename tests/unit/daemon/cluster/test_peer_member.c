// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/cluster/cluster.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"
#include "lib/peers.h"
#include "lib/run.h"
#include "daemon/metrics/metrics.h"
#include "daemon/cluster/cluster_priv.h"
#include "daemon/cluster/discovery.h"
#include "daemon/cluster/peer_file.h"
#include "lib/test_clock.h"

/* Membership changes, joining and member status. */

static void on_open(void)
{
	metrics_init(0);
}

/* --- membership */

struct outcome {
	_Atomic bool is_done;
	int err;
	char text[MSG_TEXT_MAX + 1];
};

static void on_told(int err, const char *text, void *arg)
{
	struct outcome *t = arg;

	t->err = err;
	(void)snprintf(t->text, sizeof(t->text), "%s", text);
	atomic_store(&t->is_done, true);
}

static struct outcome change(int i, const struct msg_member *m)
{
	struct outcome t = {.is_done = false};

	cluster_change_member(peers[i].cluster, m, on_told, &t);
	PEERS_UNTIL(atomic_load(&t.is_done));
	return t;
}

START_TEST(a_change_is_made_at_the_leader)
{
	const struct msg_member m = {.verb = MSG_REMOVE, .id = 7};
	struct outcome t;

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
	struct outcome t;

	peers_open(2, -1);
	peers_meet(2);
	peers_cut(0);
	PEERS_UNTIL(metrics_get(METRIC_LINK_CONNECTIONS) == 0);
	t = change(1, &m);
	ck_assert_int_eq(t.err, TALLY_ENOQUORUM);
	PEERS_SET(1, view.leader_id, 0);
	test_clock_hurry(true);
	PEERS_UNTIL(strncmp(change(1, &m).text, "no leader", 9) == 0);
}
END_TEST

/* --- joining */

static struct transport *newcomer(uint64_t id, const uint8_t *cluster)
{
	const struct transport_opts lo = {
	    .secrets.current = peers_secret, .cluster = cluster, .id = id};
	struct tally_errmsg msg = {""};
	struct transport *l;

	ck_assert_msg(transport_start(&lo, &l, &msg) == 0, "%s", msg.text);
	return l;
}

static const uint8_t no_cluster[16];

static bool has_joined(const char *dir)
{
	struct peer_saved saved;

	peer_file_read(dir, &saved);
	return saved.has_joined;
}

static uint64_t joined_id; /* of the last join */

static int join(
    int at, uint64_t id, struct msg_joined *out, struct tally_errmsg *msg)
{
	struct transport *l = newcomer(id, no_cluster);
	char address[32];
	const char *const list[] = {"127.0.0.1:1", address, NULL};
	char *dir = run_tmpdir();
	struct discovery_result result = {0};
	struct discovery *d;
	const struct discovery_opts jo = {.transport = l,
	    .self = {.id = id, .address = ":999"},
	    .data_dir = dir,
	    .addresses = list};
	int err;

	(void)snprintf(address, sizeof(address), "127.0.0.1:%u",
	    transport_port(peers[at].link));
	msg->text[0] = '\0';
	d = discovery_new(&jo);
	err = discovery_run(d, &result, msg);
	discovery_free(d);
	*out = result.joined;
	joined_id = result.id;
	ck_assert(!has_joined(dir));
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
	for (int at = 0; at < 2;
	     at++) { /* the follower forwards to the leader */
		ck_assert_int_eq(join(at, 9, &j, &msg), 0);
		ck_assert_mem_eq(j.cluster, peers_cluster, 16);
		ck_assert_uint_eq(j.leader_id, 1);
		ck_assert_uint_eq(j.npeers, 2);
		ck_assert_int_eq(peers_change(0).verb, MSG_ADD);
		ck_assert_uint_eq(peers_change(0).id, 9);
		run_assert_text(peers_change(0).address, "127.0.0.1:999");
	}
	ck_assert_uint_eq(peers[1].node.nchanges, 0);
}
END_TEST

START_TEST(a_wiped_member_never_keeps_its_id)
{
	static struct msg_joined j;
	struct tally_errmsg msg;

	peers_open(3, -1);
	peers_meet(3);
	ck_assert_int_eq(join(1, 3, &j, &msg), TALLY_EMEMBER);
	ck_assert_ptr_nonnull(
	    strstr(msg.text, "is running and has the same id"));
	peers_cut(2);
	/* A known id is accepted if the node is a spare. */
	PEERS_SET(0, members[2].role, MSG_ROLE_SPARE);
	ck_assert_int_eq(join(1, 3, &j, &msg), 0);
	ck_assert_uint_eq(peers[0].node.nchanges, 0);
	/* The node is added under another id, and then the dead voter is
	 * removed. */
	PEERS_SET(0, members[2].role, MSG_ROLE_VOTER);
	ck_assert_int_eq(join(1, 3, &j, &msg), 0);
	ck_assert_uint_eq(peers[0].node.nchanges, 2);
	ck_assert_int_eq(peers_change(0).verb, MSG_REMOVE);
	ck_assert_uint_eq(peers_change(0).id, 3);
	ck_assert_uint_ne(joined_id, 3);
}
END_TEST

START_TEST(rejected_join_is_reported)
{
	static struct msg_joined j;
	struct tally_errmsg msg;

	peers_open(2, -1);
	peers_meet(2);
	PEERS_SET(0, change_err, TALLY_EMEMBER);
	PEERS_SET(0, change_text, "another change is under way");
	ck_assert_int_eq(join(1, 9, &j, &msg), TALLY_EMEMBER);
	ck_assert_ptr_nonnull(strstr(msg.text, "another change is under way"));
}
END_TEST

static void expect_version_refused(uint32_t format, const char *advice)
{
	struct msg_join m = {.id = 9,
	    .format_min = format,
	    .format_max = format,
	    .version = "0.0.1"};
	struct transport *l;
	struct peers_answer a;
	struct tally_buf b;

	peers_open(1, -1);
	l = newcomer(9, no_cluster);
	tally_buf_init(&b, 1024);
	msg_join_encode(&m, &b);
	a = peers_ask(l, 0, MSG_JOIN, &b);
	ck_assert_int_eq(a.err, TALLY_EVERSION);
	ck_assert_ptr_nonnull(strstr(a.text, advice));
	transport_stop(l);
	transport_free(l);
}

START_TEST(old_version_is_rejected)
{
	expect_version_refused(CMD_VERSION - 1, "install a newer version");
}
END_TEST

START_TEST(a_version_that_has_dropped_the_format_is_rejected)
{
	expect_version_refused(CMD_VERSION + 1, "upgrade the cluster first");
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
	const struct cluster_self self = cluster_self(peers[i].cluster);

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

static struct peer_info info_of(int of, int at)
{
	static struct peer_info all[MSG_MEMBERS_MAX];
	size_t n = cluster_members(peers[at].cluster, all);

	RUN_MUST((size_t)of < n);
	return all[of];
}

START_TEST(caught_up_spare_is_promoted)
{
	peers_open(3, 2);
	peers_apply(2, 0);
	PEERS_UNTIL(has_asked(MSG_ROLE_STANDBY));
	ck_assert(is_joining(2));
	peers_commit(0, 5000);
	set_role(2, MSG_ROLE_STANDBY);
	PEERS_UNTIL(info_of(2, 2).lag_entries >= 5000 - 10);
	peers_apply(2, 100); /* far behind */
	for (unsigned i = 0; i < 4; i++) {
		int64_t start = tally_clock_mono_ms();

		PEERS_UNTIL(tally_clock_mono_ms() - start > CLUSTER_STATUS_MS);
		ck_assert(!has_asked(MSG_ROLE_VOTER));
	}
	peers_apply(2, 4990);
	PEERS_UNTIL(has_asked(MSG_ROLE_VOTER));
	ck_assert(is_joining(2));
	set_role(2, MSG_ROLE_VOTER);
	PEERS_UNTIL(!is_joining(2));
	PEERS_UNTIL(has_joined(peers[2].dir));
	/* A later demotion by the operator is not undone. */
	set_role(2, MSG_ROLE_STANDBY);
	ck_assert(!is_joining(2));
}
END_TEST

START_TEST(removed_spare_stays_out)
{
	struct peer_saved saved;

	peers_open_removed(3);
	PEERS_UNTIL((peer_file_read(peers[2].dir, &saved), saved.is_removed));
	ck_assert_uint_eq(peers[0].node.nchanges, 0);
}
END_TEST

/* The bootstrap node never joins, but must still be recognized as a member if
 * it loses its log or secret. */
START_TEST(bootstrap_node_records_membership)
{
	char path[4096];

	peers_open(2, -1);
	(void)snprintf(path, sizeof(path), "%s/peers", peers[0].dir);
	PEERS_SET(0, view.voters, 1);
	PEERS_SET(0, view.is_voter, true);
	PEERS_UNTIL(access(path, F_OK) == 0);
	ck_assert(!has_joined(peers[0].dir));
	PEERS_SET(0, view.voters, 2);
	PEERS_UNTIL(has_joined(peers[0].dir));
}
END_TEST

/* --- member status */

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
	test_clock_hurry(true);
	for (int at = 0; at < 2; at++)
		PEERS_UNTIL(info_of(2, at).state == PEER_UNREACHABLE);
}
END_TEST

/* The silent node was the last known leader. */
START_TEST(silent_node_is_not_shown_as_leader)
{
	peers_open(2, -1);
	peers_meet(2);
	PEERS_SET(1, view.leader_id, 0); /* a spare gets no Raft traffic */
	PEERS_UNTIL(info_of(0, 1).is_leader);
	peers_cut(0);
	test_clock_hurry(true);
	PEERS_UNTIL(!info_of(0, 1).is_leader);
}
END_TEST

START_TEST(members_report_their_progress)
{
	peers_open(2, -1);
	peers_meet(2);
	ck_assert_uint_eq(info_of(0, 1).match_index, 10);
	ck_assert_int_ne(info_of(0, 1).state, PEER_UNREACHABLE);
}
END_TEST

/* A node's advertised address overrides the configured one. */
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
	run_assert_text(info_of(1, 0).address, right);
	peers_meet(2);
	/* It advertises only its port, but its own entry has the host too. */
	run_assert_text(info_of(1, 1).address, right);
}
END_TEST

START_TEST(moved_node_is_found_by_contacts)
{
	peers_open_lost(3);
	test_clock_hurry(true);
	peers_meet(3);
	for (int i = 0; i < 3; i++)
		for (int k = 0; k < 3; k++)
			ck_assert(strcmp(info_of(i, k).address, "127.0.0.1:1"));
}
END_TEST

START_TEST(moved_node_is_found_by_gossip)
{
	peers_open_chain(4);
	test_clock_hurry(true);
	peers_meet(4);
}
END_TEST

/* Gossip an address for side 2 and return the response. */
static struct msg_status gossip_address(
    uint64_t id, const char *own, uint64_t stamp, const char *address)
{
	static struct msg_status m;
	struct tally_buf b;
	struct peers_answer a;

	m = (struct msg_status){
	    .id = id, .stamp = peers[id - 1].cluster->stamp, .nplaces = 1};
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

START_TEST(gossip_applies_if_newer_and_needed)
{
	char was[MSG_ADDRESS_MAX + 1];
	int64_t now;

	peers_open(3, -1);
	peers_meet(3);
	PEERS_UNTIL(strcmp(info_of(2, 0).address, info_of(2, 1).address) == 0);
	memcpy(was, info_of(2, 0).address, sizeof(was));
	(void)gossip_address(2, ":1", UINT64_MAX - 1, "127.0.0.1:2");
	run_assert_text(info_of(2, 0).address, was); /* in direct contact */
	peers_cut(2);
	test_clock_hurry(true);
	now = tally_clock_mono_ms();
	PEERS_UNTIL(info_of(2, 0).state == PEER_UNREACHABLE &&
		    tally_clock_mono_ms() - now > PEER_LOST_MS);
	test_clock_hurry(false);
	(void)gossip_address(2, ":1", 1, "127.0.0.1:2");
	run_assert_text(info_of(2, 0).address, was); /* older */
	(void)gossip_address(2, ":1", UINT64_MAX - 1, "127.0.0.1:2");
	run_assert_text(info_of(2, 0).address, "127.0.0.1:2");
}
END_TEST

static void on_disconnect(void *arg)
{
	struct peer_entry *e = cluster_find_peer(arg, 2);

	if (e)
		e->is_disconnected = true;
}

/* A new address is accepted only when the old one has failed. */
static uint32_t places_after_move(const char *address)
{
	transport_post(peers[0].link, on_disconnect, peers[0].cluster);
	return gossip_address(2, address, 0, "").nplaces;
}

START_TEST(loopback_is_not_gossiped)
{
	struct msg_status m;

	peers_open(3, -1);
	peers_meet(3);
	PEERS_UNTIL(gossip_address(2, "127.0.0.1:1", 0, "").nplaces == 1);
	m = gossip_address(2, "127.0.0.1:1", 0, "");
	ck_assert_uint_eq(m.places[0].id, 3);
	run_assert_text(m.places[0].address, info_of(2, 0).address);
	ck_assert_uint_gt(m.places[0].stamp, 0);
	PEERS_UNTIL(places_after_move("192.0.2.1:1") == 0);
}
END_TEST

static struct cluster_self self_of(int i)
{
	const struct cluster_self self = cluster_self(peers[i].cluster);

	return self;
}

START_TEST(diverged_minority_stops_serving)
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
	/* It must not serve snapshots. */
	PEERS_UNTIL(atomic_load(&peers[0].copy.is_refused));
	ck_assert(!atomic_load(&peers[1].copy.is_refused));
	PEERS_UNTIL(info_of(0, 1).state == PEER_DIVERGED);
	ck_assert_uint_gt(metrics_get(METRIC_HASH_MISMATCHES), 0);
	/* It was the leader and must step down. */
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

START_TEST(leader_wins_two_node_divergence)
{
	peers_open(2, -1);
	for (int i = 0; i < 2; i++)
		peers_hash(i, 256, (uint64_t)i);
	PEERS_UNTIL(self_of(1).is_diverged);
	PEERS_UNTIL(self_of(0).hash_mismatch);
	ck_assert(!self_of(0).is_diverged);
}
END_TEST

START_TEST(leader_breaks_divergence_tie)
{
	int64_t start;

	peers_open(4, -1);
	for (int i = 0; i < 4; i++)
		peers_hash(i, 256, i < 2);
	for (int i = 2; i < 4; i++)
		PEERS_UNTIL(self_of(i).is_diverged);
	for (int i = 0; i < 2; i++)
		PEERS_UNTIL(self_of(i).hash_mismatch);
	/* Becoming leader does not clear the divergence. */
	peers_lead(2, 2, 4);
	start = tally_clock_mono_ms();
	PEERS_UNTIL(peers_change(2).verb == MSG_TRANSFER);
	PEERS_UNTIL(tally_clock_mono_ms() - start > 4 * CLUSTER_STATUS_MS);
	for (int i = 0; i < 4; i++)
		PEERS_UNTIL(self_of(i).is_diverged == (i >= 2));
}
END_TEST

START_TEST(total_divergence_stops_all)
{
	peers_open(3, -1);
	for (int i = 0; i < 3; i++)
		peers_hash(i, 256, (uint64_t)i);
	for (int i = 0; i < 3; i++)
		PEERS_UNTIL(self_of(i).is_diverged);
}
END_TEST

START_TEST(removed_member_is_notified)
{
	peers_open(3, -1);
	peers_meet(3);
	PEERS_SET(0, nmembers, 2);
	PEERS_UNTIL(self_of(2).is_removed);
	ck_assert(!self_of(1).is_removed);
}
END_TEST

static _Atomic int said; /* 0: not yet, 1: known, 2: not known */

/* Simulate a long silence, on the peer thread. */
static void on_age(void *arg)
{
	struct cluster *cl = arg;
	struct peer_entry *e = cluster_find_peer(cl, 3);

	if (e)
		e->seen_ms = e->since_ms -= PEER_FORGET_MS;
	atomic_store(&said, e ? 1 : 2);
}

static bool is_known(int at)
{
	atomic_store(&said, 0);
	RUN_MUST(cluster_post(peers[at].cluster, on_age, peers[at].cluster));
	PEERS_UNTIL(atomic_load(&said));
	return atomic_load(&said) == 1;
}

static void on_call(int err, struct tally_bytes body, void *arg)
{
	struct outcome *t = arg;

	t->err = err;
	msg_text(body, t->text);
	atomic_store(&t->is_done, true);
}

START_TEST(removed_member_is_forgotten)
{
	struct outcome t = {.is_done = false};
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
	/* No further connections are attempted. */
	transport_call(peers[0].link, &c);
	PEERS_UNTIL(atomic_load(&t.is_done));
	ck_assert_int_eq(t.err, TALLY_EAGAIN);
	ck_assert_str_eq(t.text, "its address is not known");
}
END_TEST

/* An uncommitted removal may be rolled back. */
START_TEST(uncommitted_removal_is_not_announced)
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

/* A joining node does not know the members yet, and one may run an older
 * version. */
START_TEST(members_report_their_formats)
{
	peers_open_lost(2);
	test_clock_hurry(true);
	peers_meet(2);
	test_clock_hurry(false);
	peers_lead(0, 2, 2);
	PEERS_UNTIL(info_of(0, 1).format_max == cmd_version_max());
	ck_assert_uint_eq(info_of(0, 0).format_max, cmd_version_max());
	ck_assert_uint_eq(self_of(0).format, CMD_VERSION);
	ck_assert_uint_eq(self_of(1).format, CMD_VERSION);
}
END_TEST

/* A newer node has enabled a newer format. */
START_TEST(a_newer_format_is_noticed)
{
	struct msg_status m = {.id = 2,
	    .format_max = cmd_version_max() + 1,
	    .format = cmd_version_max() + 1};
	struct tally_buf b;

	peers_open(2, -1);
	peers_meet(2);
	ck_assert_uint_le(self_of(0).format, CMD_VERSION);
	tally_buf_init(&b, 4096);
	m.stamp = peers[1].cluster->stamp;
	msg_status_encode(&m, &b);
	ck_assert_int_eq(peers_ask(peers[1].link, 1, MSG_STATUS, &b).err, 0);
	ck_assert_uint_eq(self_of(0).format, cmd_version_max() + 1);
	ck_assert_int_eq(info_of(0, 0).state, PEER_TOO_OLD);
	PEERS_UNTIL(info_of(1, 0).state == PEER_TOO_OLD);
}
END_TEST

START_TEST(corrupt_peer_file_is_ignored)
{
	static const char *const bad[] = {"", "{", "[]", "{\"format\":9}",
	    "{\"format\":1,\"joined\":\"yes\",\"peers\":[1,{\"id\":3}]}"};
	char *dir = run_tmpdir();
	char path[4096];

	(void)snprintf(path, sizeof(path), "%s/peers", dir);
	ck_assert(!has_joined(dir));
	for (size_t i = 0; i < sizeof(bad) / sizeof(*bad); i++) {
		FILE *f = fopen(path, "w");

		ck_assert_ptr_nonnull(f);
		(void)fputs(bad[i], f);
		(void)fclose(f);
		ck_assert(!has_joined(dir));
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
	    a_wiped_member_never_keeps_its_id,
	    rejected_join_is_reported,
	    old_version_is_rejected,
	    a_version_that_has_dropped_the_format_is_rejected,
	    a_guest_may_only_join,
	    caught_up_spare_is_promoted,
	    removed_spare_stays_out,
	    bootstrap_node_records_membership,
	    members_are_described,
	    silent_node_is_not_shown_as_leader,
	    members_report_their_progress,
	    addresses_are_learned,
	    moved_node_is_found_by_contacts,
	    moved_node_is_found_by_gossip,
	    gossip_applies_if_newer_and_needed,
	    loopback_is_not_gossiped,
	    diverged_minority_stops_serving,
	    leader_wins_two_node_divergence,
	    leader_breaks_divergence_tie,
	    total_divergence_stops_all,
	    removed_member_is_notified,
	    removed_member_is_forgotten,
	    uncommitted_removal_is_not_announced,
	    a_newer_format_is_noticed,
	    members_report_their_formats,
	    corrupt_peer_file_is_ignored,
	};

	return RUN_TESTS_WITHIN("peer_member", on_open, peers_close, tests);
}
