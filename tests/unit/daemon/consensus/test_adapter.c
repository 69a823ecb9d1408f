// SPDX-License-Identifier: Apache-2.0
/* Tests of the raft_io adapter in isolation from libraft and the network. */
#include <config.h>

#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "lib/run.h"
#include "daemon/consensus/adapter.h"

enum { TERM = 3, PREV = 7, PEER = 2, GOT_MAX = 16, ENTRY_LEN = 8 };

/* Messages delivered to libraft or sent on its behalf. */
static struct {
	uint64_t prev, prev_term, commit;
	unsigned n;
	enum raft_entry_type types[GOT_MAX];
	char text[GOT_MAX][ENTRY_LEN];
} got[GOT_MAX];
static unsigned ngot;

static struct adapter adapter;
static struct raft raft;
static struct raft_io_send *sent[GOT_MAX];
static raft_io_send_cb sent_cb;
static unsigned nsent, nlost;
static bool may;
static uint64_t requested;

static void take(const struct raft_message *m)
{
	const struct raft_append_entries *a = &m->append_entries;

	ck_assert_uint_lt(ngot, GOT_MAX);
	got[ngot].prev = a->prev_log_index;
	got[ngot].prev_term = a->prev_log_term;
	got[ngot].commit = a->leader_commit;
	got[ngot].n = a->n_entries;
	for (unsigned i = 0; i < a->n_entries; i++) {
		got[ngot].types[i] = a->entries[i].type;
		memcpy(got[ngot].text[i], a->entries[i].buf.base, ENTRY_LEN);
	}
	ngot++;
}

/* Free the message, as libraft does when it retains nothing. */
static void on_recv(struct raft_io *io, struct raft_message *m)
{
	(void)io;
	take(m);
	if (m->append_entries.n_entries) {
		raft_free(m->append_entries.entries[0].batch);
		raft_free(m->append_entries.entries);
	}
}

static int on_send(struct raft_io *io, struct raft_io_send *req,
    const struct raft_message *m, raft_io_send_cb cb)
{
	(void)io;
	ck_assert_str_eq(m->server_address, "peer");
	take(m);
	sent[nsent++] = req;
	sent_cb = cb;
	return 0;
}

static void on_step(void *arg)
{
	(void)arg;
}

static raft_time now;

static raft_time on_time(struct raft_io *io)
{
	(void)io;
	return now;
}

static int on_random(struct raft_io *io, int min, int max)
{
	(void)io;
	(void)max;
	return min;
}

static bool is_vote_free;

static void on_recv_vote(struct raft_io *io, struct raft_message *m)
{
	(void)io;
	is_vote_free = m->request_vote.disrupt_leader;
}

static uint64_t reported;

static void on_announce(uint64_t commit_index, void *arg)
{
	(void)arg;
	reported = commit_index;
}

static bool can_accept(uint64_t from_id, uint64_t need, void *arg)
{
	(void)arg;
	ck_assert_uint_eq(from_id, PEER);
	requested = need;
	return may;
}

static void on_lost(struct raft_io_send *req, int status)
{
	(void)req;
	nlost += status == RAFT_NOCONNECTION;
}

static void open_adapter(void)
{
	memset(&adapter, 0, sizeof(adapter));
	raft = (struct raft){0};
	adapter.io.send = on_send;
	adapter.io.time = on_time;
	adapter.io.random = on_random;
	adapter.recv = on_recv;
	adapter.on_step = on_step;
	adapter.can_accept = can_accept;
	adapter.on_announce = on_announce;
	adapter_wrap(&adapter, &raft);
	ngot = nsent = nlost = 0;
	now = 1;
	may = true;
}

static void close_adapter(void)
{
	for (unsigned i = 0; i < nsent; i++)
		sent_cb(sent[i], 0);
}

/* A message with an entry of each type in types; C is a configuration. */
static struct raft_message message(const char *types)
{
	unsigned n = (unsigned)strlen(types);
	struct raft_message m = {.type = RAFT_APPEND_ENTRIES,
	    .server_id = PEER,
	    .server_address = "somewhere"};
	struct raft_entry *e = raft_malloc(n * sizeof(*e));
	char *batch = raft_malloc((size_t)n * ENTRY_LEN);

	m.append_entries = (struct raft_append_entries){.term = TERM,
	    .prev_log_index = PREV,
	    .prev_log_term = TERM - 1,
	    .leader_commit = PREV + n,
	    .entries = e,
	    .n_entries = n};
	for (unsigned i = 0; i < n; i++) {
		char *p = batch + (size_t)i * ENTRY_LEN;

		memset(p, 'a' + (int)i, ENTRY_LEN);
		e[i] = (struct raft_entry){.term = TERM,
		    .type = types[i] == 'C' ? RAFT_CHANGE : RAFT_COMMAND,
		    .buf = {p, ENTRY_LEN},
		    .batch = batch};
	}
	return m;
}

static void recv_types(const char *types)
{
	struct raft_message m = message(types);

	adapter_recv(&adapter.io, &m);
}

static void piece_is(unsigned i, uint64_t prev, const char *text)
{
	unsigned n = (unsigned)strlen(text);

	ck_assert_uint_lt(i, ngot);
	ck_assert_uint_eq(got[i].prev, prev);
	ck_assert_uint_eq(got[i].prev_term, prev == PREV ? TERM - 1 : TERM);
	ck_assert_uint_eq(got[i].n, n);
	for (unsigned k = 0; k < n; k++)
		ck_assert_int_eq(got[i].text[k][0], text[k]);
}

START_TEST(plain_entries_pass_through)
{
	recv_types("ooo");
	ck_assert_uint_eq(ngot, 1);
	piece_is(0, PREV, "abc");
}
END_TEST

START_TEST(configuration_starts_a_message)
{
	recv_types("ooCoC");
	ck_assert_uint_eq(ngot, 3);
	piece_is(0, PREV, "ab");
	piece_is(1, PREV + 2, "cd");
	piece_is(2, PREV + 4, "e");
	for (unsigned i = 0; i < ngot; i++)
		ck_assert_uint_eq(got[i].commit, PREV + 5);
}
END_TEST

/* A larger write would extend its segment, and so could fail on a full disk. */
START_TEST(a_message_is_split_to_fit_into_a_segment)
{
	enum { LEN = ADAPTER_APPEND_MAX / 2 };
	struct raft_message m = message("ooooo");
	struct raft_entry *e = m.append_entries.entries;
	char *batch = raft_malloc((size_t)5 * LEN);

	raft_free(e->batch);
	for (size_t i = 0; i < 5; i++) {
		e[i].buf = (struct raft_buffer){batch + i * LEN, LEN};
		e[i].batch = batch;
		memset(e[i].buf.base, 'a' + (int)i, LEN);
	}
	adapter_recv(&adapter.io, &m);
	ck_assert_uint_eq(ngot, 3);
	piece_is(0, PREV, "ab");
	piece_is(1, PREV + 2, "cd");
	piece_is(2, PREV + 4, "e");
}
END_TEST

/* The previous configuration must be committed first. */
START_TEST(commit_index_precedes_configuration)
{
	recv_types("Co");
	ck_assert_uint_eq(ngot, 2);
	piece_is(0, PREV, "");
	piece_is(1, PREV, "ab");
}
END_TEST

START_TEST(entries_wait_for_store)
{
	may = false;
	recv_types("oCo");
	ck_assert_uint_eq(ngot, 0);
	ck_assert_uint_eq(requested, 1);
	ck_assert_int_gt(adapter_last_recv_ms(&adapter, PEER), 0);
}
END_TEST

START_TEST(heartbeats_are_ignored_while_entries_are_dropped)
{
	struct raft_message heartbeat = {
	    .type = RAFT_APPEND_ENTRIES, .server_id = PEER};

	may = false;
	adapter_recv(&adapter.io, &heartbeat);
	ck_assert_uint_eq(ngot, 1);
	recv_types("o");
	adapter_recv(&adapter.io, &heartbeat);
	ck_assert_uint_eq(ngot, 1);
	may = true;
	adapter_recv(&adapter.io, &heartbeat);
	ck_assert_uint_eq(ngot, 2);
}
END_TEST

static struct raft_message snapshot(uint64_t index)
{
	struct raft_message m = {.type = RAFT_INSTALL_SNAPSHOT,
	    .server_id = PEER,
	    .server_address = "somewhere"};

	m.install_snapshot.last_index = index;
	raft_configuration_init(&m.install_snapshot.conf);
	m.install_snapshot.data.base = raft_malloc(ENTRY_LEN);
	return m;
}

START_TEST(snapshot_waits_for_store)
{
	struct raft_message m = snapshot(100);

	may = false;
	adapter_recv(&adapter.io, &m);
	ck_assert_uint_eq(requested, 100);
	ck_assert_uint_eq(ngot, 0);
	/* Nor while a local snapshot is in progress. */
	may = true;
	raft.legacy.snapshot_taking = true;
	m = snapshot(100);
	adapter_recv(&adapter.io, &m);
	ck_assert_uint_eq(ngot, 0);
	raft.legacy.snapshot_taking = false;
	m = snapshot(100);
	adapter_recv(&adapter.io, &m);
	ck_assert_uint_eq(ngot, 1);
	raft_free(m.install_snapshot.data.base);
}
END_TEST

START_TEST(second_leader_of_a_term_is_ignored)
{
	static const struct {
		raft_id from;
		raft_term term;
		unsigned passed;
	} steps[] = {{PEER, 5, 1}, {PEER + 1, 5, 1}, {PEER + 1, 6, 2}};

	for (size_t i = 0; i < sizeof(steps) / sizeof(*steps); i++) {
		struct raft_message m = {
		    .type = RAFT_APPEND_ENTRIES, .server_id = steps[i].from};

		m.append_entries.term = steps[i].term;
		adapter_recv(&adapter.io, &m);
		ck_assert_uint_eq(ngot, steps[i].passed);
	}
}
END_TEST

START_TEST(send_queue_is_bounded)
{
	static char large[ADAPTER_QUEUE_MAX / 2];
	struct raft_io_send reqs[4];
	struct raft_message m = message("o");

	m.append_entries.entries[0].buf.len = sizeof(large);
	for (unsigned i = 0; i < 4; i++) {
		m.append_entries.prev_log_index++;
		ck_assert_int_eq(
		    adapter.io.send(&adapter.io, &reqs[i], &m, on_lost), 0);
	}
	ck_assert_uint_eq(nsent, 2);
	ck_assert_uint_eq(nlost, 2);
	/* The limit is per peer. */
	m.server_id = PEER + 1;
	ck_assert_int_eq(
	    adapter.io.send(&adapter.io, &reqs[0], &m, on_lost), 0);
	ck_assert_uint_eq(nsent, 3);
	/* Completing the first write frees space. */
	m.server_id = PEER;
	sent_cb(sent[0], 0);
	sent[0] = sent[--nsent];
	ck_assert_int_eq(
	    adapter.io.send(&adapter.io, &reqs[1], &m, on_lost), 0);
	ck_assert_uint_eq(nlost, 2);
	close_adapter();
	raft_free(m.append_entries.entries[0].batch);
	raft_free(m.append_entries.entries);
}
END_TEST

/* Send entries as the leader of term, and complete the write with status. */
static void send_types(const char *types, raft_term term, int status)
{
	struct raft_message m = message(types);
	struct raft_io_send req;

	m.append_entries.term = term;
	ck_assert_int_eq(adapter.io.send(&adapter.io, &req, &m, on_lost), 0);
	sent_cb(sent[--nsent], status);
	raft_free(m.append_entries.entries[0].batch);
	raft_free(m.append_entries.entries);
}

static void on_recv_result(struct raft_io *io, struct raft_message *m)
{
	(void)io;
	(void)m;
}

static void recv_result(raft_index rejected)
{
	struct raft_message m = {
	    .type = RAFT_APPEND_ENTRIES_RESULT, .server_id = PEER};

	m.append_entries_result = (struct raft_append_entries_result){
	    .term = TERM, .rejected = rejected, .last_log_index = PREV};
	adapter.recv = on_recv_result;
	adapter_recv(&adapter.io, &m);
}

START_TEST(an_entry_is_sent_once)
{
	send_types("oo", TERM, 0);
	send_types("oo", TERM, 0);
	recv_result(0);
	send_types("ooo", TERM, 0);
	send_types("o", TERM, 0);
	piece_is(0, PREV, "ab");
	piece_is(1, PREV + 2, "");
	piece_is(2, PREV + 2, "c");
	piece_is(3, PREV + 1, "");
}
END_TEST

START_TEST(entries_are_repeated_after_a_rejection)
{
	send_types("oo", TERM, 0);
	recv_result(PREV + 2);
	send_types("oo", TERM, 0);
	piece_is(1, PREV, "ab");
}
END_TEST

START_TEST(entries_are_repeated_after_a_failed_send)
{
	send_types("oo", TERM, RAFT_IOERR);
	send_types("oo", TERM, 0);
	piece_is(1, PREV, "ab");
}
END_TEST

START_TEST(entries_are_repeated_in_a_new_term)
{
	send_types("oo", TERM, 0);
	send_types("oo", TERM + 1, 0);
	piece_is(1, PREV, "ab");
}
END_TEST

START_TEST(nonvoter_gets_only_committed_changes)
{
	struct raft_server server = {.id = PEER, .role = RAFT_STANDBY};
	struct raft_message m = message("oo");
	struct raft_io_send req;

	raft.configuration = (struct raft_configuration){&server, 1};
	raft.configuration_uncommitted_index = PREV + 2;
	ck_assert_int_eq(adapter.io.send(&adapter.io, &req, &m, on_lost), 0);
	ck_assert_uint_eq(nlost, 1);
	/* Earlier entries are sent. */
	raft.configuration_uncommitted_index = PREV + 3;
	ck_assert_int_eq(adapter.io.send(&adapter.io, &req, &m, on_lost), 0);
	/* A voter receives all entries. */
	raft.configuration_uncommitted_index = PREV + 2;
	server.role = RAFT_VOTER;
	m.append_entries.term++; /* so that they count as not yet sent */
	ck_assert_int_eq(adapter.io.send(&adapter.io, &req, &m, on_lost), 0);
	server.role = RAFT_STANDBY;
	raft.configuration_uncommitted_index = 0;
	m.append_entries.term++;
	ck_assert_int_eq(adapter.io.send(&adapter.io, &req, &m, on_lost), 0);
	ck_assert_uint_eq(nsent, 3);
	ck_assert_uint_eq(nlost, 1);
	raft.configuration = (struct raft_configuration){0};
	close_adapter();
	raft_free(m.append_entries.entries[0].batch);
	raft_free(m.append_entries.entries);
}
END_TEST

START_TEST(sent_state_is_tracked_per_peer)
{
	struct raft_message m = message("oo");
	struct raft_io_send req;

	raft.state = RAFT_LEADER;
	raft.current_term = TERM;
	raft.commit_index = PREV + 1;
	m.append_entries.leader_commit = PREV + 1;
	ck_assert_uint_eq(adapter_sent_commit(&adapter, PEER), 0);
	ck_assert_int_eq(adapter.io.send(&adapter.io, &req, &m, on_lost), 0);
	ck_assert_uint_eq(adapter_sent_commit(&adapter, PEER), PREV + 1);
	raft.commit_index = PREV + 2;
	adapter_announce_commit(&adapter, PEER, PREV + 2);
	ck_assert_uint_eq(adapter_sent_commit(&adapter, PEER), PREV + 2);
	ck_assert_uint_eq(ngot, 2);
	ck_assert_uint_eq(got[1].prev, PREV + 2);
	ck_assert_uint_eq(got[1].prev_term, TERM);
	ck_assert_uint_eq(got[1].n, 0);
	ck_assert_uint_eq(reported, PREV + 2);
	adapter_reset_sent_commit(&adapter);
	ck_assert_uint_eq(adapter_sent_commit(&adapter, PEER), 0);
	close_adapter();
	raft_free(m.append_entries.entries[0].batch);
	raft_free(m.append_entries.entries);
}
END_TEST

static bool may_vote(enum raft_state state, raft_time at)
{
	struct raft_message m = {.type = RAFT_REQUEST_VOTE, .server_id = PEER};

	raft.state = (unsigned short)state;
	now = at;
	adapter_recv(&adapter.io, &m);
	return is_vote_free;
}

START_TEST(silent_leader_does_not_block_votes)
{
	raft.election_timeout = 100;
	adapter.leader_seen = 1000;
	adapter.recv = on_recv_vote;
	ck_assert(!may_vote(RAFT_FOLLOWER, 1099));
	ck_assert(may_vote(RAFT_FOLLOWER, 1100));
	ck_assert(!may_vote(RAFT_LEADER, 1100));
}
END_TEST

/* --- libraft trace messages */

static void trace(const char *text)
{
	struct raft_tracer t = {.impl = &adapter, .version = 2};
	struct raft_tracer_info i = {.version = 1};

	i.diagnostic.message = text;
	adapter_emit(&t, RAFT_TRACER_DIAGNOSTIC, &i);
}

static unsigned nvotes;

static void on_vote(struct raft_io_send *req, int status)
{
	(void)req;
	nvotes += status == RAFT_IOERR;
}

/* The peer has restarted, so the first write to the old stream fails. */
START_TEST(a_lost_vote_is_sent_again_once)
{
	const enum raft_message_type types[] = {
	    RAFT_REQUEST_VOTE, RAFT_REQUEST_VOTE_RESULT};

	for (unsigned i = 0; i < 2; i++) {
		struct raft_message m = {.type = types[i], .server_id = PEER};
		struct raft_io_send req;

		open_adapter();
		nvotes = 0;
		ck_assert_int_eq(
		    adapter.io.send(&adapter.io, &req, &m, on_vote), 0);
		ck_assert_uint_eq(nsent, 1);
		sent_cb(sent[0], RAFT_IOERR);
		ck_assert_uint_eq(nsent, 2);
		ck_assert_uint_eq(nvotes, 0);
		sent_cb(sent[1], RAFT_IOERR);
		ck_assert_uint_eq(nsent, 2);
		ck_assert_uint_eq(nvotes, 1);

		raft.legacy.closing = true;
		ck_assert_int_eq(
		    adapter.io.send(&adapter.io, &req, &m, on_vote), 0);
		sent_cb(sent[2], RAFT_IOERR);
		raft.legacy.closing = false;
		ck_assert_uint_eq(nsent, 3);
		ck_assert_uint_eq(nvotes, 2);
	}
}
END_TEST

START_TEST(a_failed_write_ends_the_process)
{
	int status = 0;
	pid_t pid = fork();

	adapter.dir = "raft";
	if (pid == 0) {
		(void)close(STDERR_FILENO);
		trace("truncate segment open-1: no");
		_exit(0);
	}
	ck_assert_int_eq(waitpid(pid, &status, 0), pid);
	ck_assert(WIFSIGNALED(status) && WTERMSIG(status) == SIGABRT);
	trace("set uv->append_next_index 7");
}
END_TEST

static char line[] = "set uv->append_next_index 7";
static _Atomic bool is_over;

/* Simulate another thread writing the same libraft trace buffer. */
static void *rewrite(void *arg)
{
	volatile char *p = line;

	while (!atomic_load(&is_over)) {
		*p = '\0';
		*p = 's';
	}
	return arg;
}

START_TEST(torn_trace_is_ignored)
{
	pthread_t other;

	adapter.dir = "raft";
	atomic_store(&is_over, false);
	ck_assert_int_eq(pthread_create(&other, NULL, rewrite, NULL), 0);
	for (unsigned i = 0; i < 300000; i++)
		trace(line);
	atomic_store(&is_over, true);
	ck_assert_int_eq(pthread_join(other, NULL), 0);
}
END_TEST

START_TEST(peer_table_retains_recent_peers)
{
	struct raft_message m = message("o");
	struct raft_io_send req;

	ck_assert_int_eq(adapter.io.send(&adapter.io, &req, &m, on_lost), 0);
	for (uint64_t id = 10; id < 10 + 2 * ADAPTER_PEERS_MAX; id++)
		ck_assert_ptr_nonnull(adapter_peer(&adapter, id));
	ck_assert_uint_gt(adapter_peer(&adapter, PEER)->queued_bytes, 0);
	close_adapter();
	ck_assert_uint_eq(adapter_peer(&adapter, PEER)->queued_bytes, 0);
	raft_free(m.append_entries.entries[0].batch);
	raft_free(m.append_entries.entries);
}
END_TEST

START_TEST(old_stream_data_is_dropped)
{
	struct raft_message old = message("o");
	struct raft_message snap = snapshot(1);
	struct raft_message new = message("oo");

	adapter_peer(&adapter, PEER)->stream = 12;
	old.server_address = snap.server_address = "9";
	new.server_address = "12";
	adapter_recv(&adapter.io, &old);
	adapter_recv(&adapter.io, &snap);
	ck_assert_uint_eq(ngot, 0);
	ck_assert_int_eq(adapter_last_recv_ms(&adapter, PEER), 0);
	adapter_recv(&adapter.io, &new);
	ck_assert_uint_eq(ngot, 1);
	piece_is(0, PREV, "ab");
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    plain_entries_pass_through,
	    configuration_starts_a_message,
	    a_message_is_split_to_fit_into_a_segment,
	    commit_index_precedes_configuration,
	    entries_wait_for_store,
	    heartbeats_are_ignored_while_entries_are_dropped,
	    snapshot_waits_for_store,
	    second_leader_of_a_term_is_ignored,
	    send_queue_is_bounded,
	    an_entry_is_sent_once,
	    entries_are_repeated_after_a_rejection,
	    entries_are_repeated_after_a_failed_send,
	    entries_are_repeated_in_a_new_term,
	    nonvoter_gets_only_committed_changes,
	    sent_state_is_tracked_per_peer,
	    peer_table_retains_recent_peers,
	    old_stream_data_is_dropped,
	    silent_leader_does_not_block_votes,
	    a_lost_vote_is_sent_again_once,
	    a_failed_write_ends_the_process,
	    torn_trace_is_ignored,
	};

	return RUN_TESTS_WITHIN("adapter", open_adapter, NULL, tests);
}
