// SPDX-License-Identifier: Apache-2.0
/* Each test provokes one defect of the real libraft (doc/dev/LIBRAFT.md) in a
 * single node. The test plays the disk and the other nodes, and decides when
 * each operation completes. */
#include <config.h>

#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/mem.h"
#include "daemon/consensus/workarounds.h"
#include "lib/run.h"

enum {
	SELF = 1,
	PENDING_MAX = 64,
	BLOCKS_MAX = 4096,
	PAYLOAD_LEN = 8,
	REPORTS_CAPACITY = 1, /* a feature bit of libraft */
};

static struct adapter adapter;
static struct raft raft;

/* --- a heap that detects invalid frees and leaks */

static struct {
	void *p;
	size_t len;
	bool is_free;
} blocks[BLOCKS_MAX];
static unsigned nblocks, nlive;

static unsigned heap_find(const void *p)
{
	for (unsigned i = 0; i < nblocks; i++)
		if (blocks[i].p == p && !blocks[i].is_free)
			return i;
	ck_abort_msg("%p is not allocated", p);
}

static void *heap_calloc(void *data, size_t count, size_t size)
{
	(void)data;
	RUN_MUST(nblocks < BLOCKS_MAX);
	nlive++;
	blocks[nblocks].len = count * size;
	blocks[nblocks].is_free = false;
	return blocks[nblocks++].p = calloc(1, count * size + 1);
}

static void *heap_malloc(void *data, size_t size)
{
	return heap_calloc(data, 1, size);
}

/* The memory is retained, so that its address is not reused. */
static void heap_free(void *data, void *p)
{
	(void)data;
	if (!p)
		return;
	blocks[heap_find(p)].is_free = true;
	nlive--;
}

static void *heap_realloc(void *data, void *p, size_t size)
{
	void *larger = heap_malloc(data, size);
	size_t len = p ? blocks[heap_find(p)].len : 0;

	if (p)
		memcpy(larger, p, len < size ? len : size);
	heap_free(data, p);
	return larger;
}

/* --- log entries */

/* roles has a letter for each node from id 1 on: voter, standby, or - for a
 * node that is not a member. */
static struct raft_configuration configuration(const char *roles)
{
	struct raft_configuration c;

	raft_configuration_init(&c);
	for (unsigned i = 0; roles[i]; i++)
		if (roles[i] != '-')
			RUN_MUST(raft_configuration_add(&c, i + 1,
				     (char[]){(char)('1' + i), '\0'},
				     roles[i] == 'v' ? RAFT_VOTER
						     : RAFT_STANDBY) == 0);
	return c;
}

/* Return one batch of entries. log has a word for each: the roles of a
 * configuration, or "." for a command. */
static struct raft_entry *entries(
    const char *log, raft_term term, unsigned *out_n)
{
	enum { ENTRIES_MAX = 16, ENTRY_MAX = 128 };
	char *words = tally_strdup(log), *rest = words, *word;
	struct raft_entry *e =
	    *log ? raft_malloc(ENTRIES_MAX * sizeof(*e)) : NULL;
	uint8_t *batch = *log ? raft_malloc(ENTRIES_MAX * ENTRY_MAX) : NULL;

	for (*out_n = 0; *log && (word = strsep(&rest, " ")); ++*out_n) {
		struct raft_entry *next = &e[*out_n];
		struct raft_configuration c;
		struct raft_buffer buf;

		*next = (struct raft_entry){.term = term,
		    .type = *word == '.' ? RAFT_COMMAND : RAFT_CHANGE,
		    .buf = {batch + *out_n * ENTRY_MAX, PAYLOAD_LEN},
		    .batch = batch};
		if (next->type == RAFT_COMMAND)
			continue;
		c = configuration(word);
		RUN_MUST(raft_configuration_encode(&c, &buf) == 0);
		memcpy(next->buf.base, buf.base, next->buf.len = buf.len);
		raft_free(buf.base);
		raft_configuration_close(&c);
	}
	free(words);
	return e;
}

/* --- the backend */

static struct backend {
	raft_time now;
	raft_io_tick_cb tick;
	raft_io_recv_cb recv;
	const char *log; /* to load, in term 1 */
	raft_term term;
	raft_id vote;
	unsigned votes_cleared; /* within a term */
	int term_status, vote_status, append_status, send_status;
	struct raft_io_append *appends[PENDING_MAX];
	unsigned nappends;
	struct raft_io_send *sends[PENDING_MAX]; /* NULL once completed */
	struct raft_message sent[PENDING_MAX];
	unsigned nsent;
	struct raft_io_snapshot_put *put;
	struct raft_io_snapshot_get *get;
	raft_index snapshot_index; /* of the last put */
	unsigned snapshot_members;
} io;

static int io_init(struct raft_io *table, raft_id id, const char *address)
{
	(void)table, (void)id, (void)address;
	return 0;
}

static raft_time io_time(struct raft_io *table)
{
	(void)table;
	return io.now;
}

static int io_random(struct raft_io *table, int min, int max)
{
	(void)table, (void)max;
	return min;
}

static int io_load(struct raft_io *table, raft_term *term, raft_id *vote,
    struct raft_snapshot **snapshot, raft_index *first,
    struct raft_entry *out[], size_t *out_n)
{
	unsigned n;

	(void)table;
	*term = io.term;
	*vote = io.vote;
	*snapshot = NULL;
	*first = 1;
	*out = entries(io.log, 1, &n);
	*out_n = n;
	return 0;
}

static int io_start(struct raft_io *table, unsigned msecs, raft_io_tick_cb tick,
    raft_io_recv_cb recv)
{
	(void)table, (void)msecs;
	io.tick = tick;
	io.recv = recv;
	return 0;
}

static int io_set_term(struct raft_io *table, raft_term term)
{
	(void)table;
	io.votes_cleared += io.vote && term == io.term;
	io.term = term;
	io.vote = 0;
	return io.term_status;
}

static int io_set_vote(struct raft_io *table, raft_id id)
{
	(void)table;
	io.vote = id;
	return io.vote_status;
}

static int io_append(struct raft_io *table, struct raft_io_append *req,
    const struct raft_entry e[], unsigned n, raft_io_append_cb cb)
{
	(void)table, (void)e, (void)n;
	RUN_MUST(io.nappends < PENDING_MAX);
	req->cb = cb;
	io.appends[io.nappends++] = req;
	return io.append_status;
}

static int io_truncate(struct raft_io *table, raft_index index)
{
	(void)table, (void)index;
	return 0;
}

static int io_send(struct raft_io *table, struct raft_io_send *req,
    const struct raft_message *m, raft_io_send_cb cb)
{
	(void)table;
	if (io.send_status)
		return io.send_status;
	RUN_MUST(io.nsent < PENDING_MAX);
	req->cb = cb;
	io.sends[io.nsent] = req;
	io.sent[io.nsent++] = *m;
	return 0;
}

static int io_snapshot_put(struct raft_io *table, unsigned trailing,
    struct raft_io_snapshot_put *req, const struct raft_snapshot *snapshot,
    raft_io_snapshot_put_cb cb)
{
	(void)table, (void)trailing;
	RUN_MUST(!io.put);
	req->cb = cb;
	io.put = req;
	io.snapshot_index = snapshot->index;
	io.snapshot_members = snapshot->configuration.n;
	return 0;
}

static int io_snapshot_get(struct raft_io *table,
    struct raft_io_snapshot_get *req, raft_io_snapshot_get_cb cb)
{
	(void)table;
	RUN_MUST(!io.get);
	req->cb = cb;
	io.get = req;
	return 0;
}

static void finish_appends(int status)
{
	for (unsigned i = 0; i < io.nappends; i++)
		io.appends[i]->cb(io.appends[i], status);
	io.nappends = 0;
}

static void finish_sends(void)
{
	for (unsigned i = 0; i < io.nsent; i++) {
		struct raft_io_send *req = io.sends[i];

		io.sends[i] = NULL;
		if (req)
			req->cb(req, 0);
	}
}

static void finish_put(void)
{
	struct raft_io_snapshot_put *req = io.put;

	ck_assert_ptr_nonnull(req);
	io.put = NULL;
	req->cb(req, 0);
}

/* As raft_uv does, pass an allocated snapshot even after a failure. */
static void finish_get(int status, raft_index index, raft_term term)
{
	struct raft_snapshot *s = raft_malloc(sizeof(*s));
	struct raft_io_snapshot_get *req = io.get;

	ck_assert_ptr_nonnull(req);
	io.get = NULL;
	if (status == 0) {
		*s = (struct raft_snapshot){.index = index,
		    .term = term,
		    .configuration = configuration("vvv"),
		    .configuration_index = 1,
		    .bufs = raft_malloc(sizeof(*s->bufs)),
		    .n_bufs = 1};
		s->bufs[0].base = raft_malloc(s->bufs[0].len = PAYLOAD_LEN);
	}
	req->cb(req, s, status);
}

static const struct raft_message *last_sent(enum raft_message_type type)
{
	for (unsigned i = io.nsent; i; i--)
		if (io.sent[i - 1].type == type)
			return &io.sent[i - 1];
	ck_abort_msg("no message of type %d was sent", type);
}

/* --- the node */

static int fsm_apply(
    struct raft_fsm *fsm, const struct raft_buffer *buf, void **result)
{
	(void)fsm, (void)buf;
	*result = NULL;
	return 0;
}

static int fsm_snapshot(
    struct raft_fsm *fsm, struct raft_buffer *bufs[], unsigned *n_bufs)
{
	(void)fsm;
	if (!workarounds_may_snapshot(&adapter))
		return RAFT_BUSY;
	*bufs = raft_malloc(sizeof(**bufs));
	(*bufs)->base = raft_malloc((*bufs)->len = PAYLOAD_LEN);
	*n_bufs = 1;
	return 0;
}

static int fsm_restore(struct raft_fsm *fsm, struct raft_buffer *buf)
{
	(void)fsm;
	raft_free(buf->base);
	return 0;
}

static void on_event(void *arg)
{
	(void)arg;
}

static void on_number(uint64_t number, void *arg)
{
	(void)number, (void)arg;
}

static bool can_accept(uint64_t from_id, uint64_t need, void *arg)
{
	(void)from_id, (void)need, (void)arg;
	return true;
}

static void open_node(void)
{
	static struct raft_heap heap = {.malloc = heap_malloc,
	    .free = heap_free,
	    .calloc = heap_calloc,
	    .realloc = heap_realloc};
	static struct raft_fsm fsm = {.version = 2,
	    .apply = fsm_apply,
	    .snapshot = fsm_snapshot,
	    .restore = fsm_restore};

	raft_heap_set(&heap);
	io = (struct backend){.now = 10000, .term = 1};
	adapter = (struct adapter){.dir = "raft",
	    .on_tick = on_event,
	    .on_step = on_event,
	    .on_append = on_event,
	    .on_term = on_number,
	    .on_announce = on_number,
	    .can_accept = can_accept};
	adapter.io = (struct raft_io){.version = 2,
	    .capacity = UINT16_MAX,
	    .init = io_init,
	    .load = io_load,
	    .start = io_start,
	    .set_term = io_set_term,
	    .set_vote = io_set_vote,
	    .send = io_send,
	    .append = io_append,
	    .truncate = io_truncate,
	    .snapshot_put = io_snapshot_put,
	    .snapshot_get = io_snapshot_get,
	    .time = io_time,
	    .random = io_random};
	adapter_wrap(&adapter, &raft);
	ck_assert_int_eq(raft_init(&raft, &adapter.io, &fsm, SELF, "1"), 0);
	raft.tracer = NULL;
	raft_set_snapshot_trailing(&raft, 1);
}

static void close_node(void)
{
	finish_appends(RAFT_CANCELED);
	finish_sends();
	while (nblocks)
		free(blocks[--nblocks].p);
	nlive = 0;
	raft_heap_set_default();
}

static void start(const char *log)
{
	io.log = log;
	ck_assert_int_eq(raft_start(&raft), 0);
}

static void tick(unsigned ms)
{
	io.now += ms;
	io.tick(&adapter.io);
}

/* Let libraft try a snapshot, and return true if it has begun to write one. */
static bool try_snapshot(void)
{
	raft_set_snapshot_threshold(&raft, 1);
	tick(0);
	raft_set_snapshot_threshold(&raft, UINT32_MAX);
	return io.put;
}

static void compact(void)
{
	ck_assert(try_snapshot());
	finish_put();
}

/* --- the other nodes */

static void deliver(raft_id from, struct raft_message m)
{
	m.server_id = from;
	m.server_address = "1";
	io.recv(&adapter.io, &m);
}

/* Node 2 leads term, and sends the entries of log after one of term 1. */
static void recv_entries(
    raft_term term, raft_index prev, const char *log, raft_index commit)
{
	struct raft_message m = {.type = RAFT_APPEND_ENTRIES,
	    .append_entries = {.term = term,
		.prev_log_index = prev,
		.prev_log_term = prev ? 1 : 0,
		.leader_commit = commit}};

	m.append_entries.entries =
	    entries(log, term, &m.append_entries.n_entries);
	deliver(2, m);
}

static void recv_snapshot(raft_index index)
{
	deliver(2, (struct raft_message){.type = RAFT_INSTALL_SNAPSHOT,
		       .install_snapshot = {.term = 1,
			   .last_index = index,
			   .last_term = 1,
			   .conf = configuration("vvv"),
			   .conf_index = 1,
			   .data = {raft_malloc(PAYLOAD_LEN), PAYLOAD_LEN}}});
}

/* Node 2, whose log is long enough, requests a vote. Returns the response. */
static const struct raft_request_vote_result *request_vote(
    raft_term term, bool is_pre_vote)
{
	deliver(2, (struct raft_message){.type = RAFT_REQUEST_VOTE,
		       .request_vote = {.term = term,
			   .candidate_id = 2,
			   .last_log_index = 100,
			   .last_log_term = 1,
			   .pre_vote = is_pre_vote}});
	return &last_sent(RAFT_REQUEST_VOTE_RESULT)->request_vote_result;
}

/* A follower's log ends at last. rejected is 0 if it accepted the message. */
static void respond(raft_id from, raft_index rejected, raft_index last)
{
	deliver(from,
	    (struct raft_message){.type = RAFT_APPEND_ENTRIES_RESULT,
		.append_entries_result = {.term = raft_current_term(&raft),
		    .rejected = rejected,
		    .last_log_index = last}});
}

/* Win term 2 with the vote of node 2. libraft then appends a barrier. */
static void start_as_leader(const char *log)
{
	start(log);
	tick(2 * raft.election_timeout);
	deliver(2, (struct raft_message){.type = RAFT_REQUEST_VOTE_RESULT,
		       .request_vote_result = {.version = 2,
			   .term = 2,
			   .vote_granted = true,
			   .features = REPORTS_CAPACITY,
			   .capacity = adapter.io.capacity}});
	ck_assert_int_eq(raft_state(&raft), RAFT_LEADER);
	finish_appends(0);
}

/* The leader has compacted its log up to index 4, and loads that snapshot for
 * node 3. */
static void start_loading_snapshot(void)
{
	start_as_leader("vvv . .");
	respond(2, 0, 4);
	compact();
	respond(3, 3, 0);
	ck_assert_ptr_nonnull(io.get);
}

static void must_end_process(void (*step)(void))
{
	int status = 0;
	pid_t pid = fork();

	if (pid == 0) {
		(void)close(STDERR_FILENO);
		step();
		_exit(0);
	}
	ck_assert_int_eq(waitpid(pid, &status, 0), pid);
	ck_assert(WIFSIGNALED(status) && WTERMSIG(status) == SIGABRT);
}

/* --- disk errors */

static void vote(void)
{
	(void)request_vote(2, false);
}

START_TEST(failed_term_write_ends_the_process)
{
	start("vvv");
	io.term_status = RAFT_IOERR;
	must_end_process(vote);
}
END_TEST

START_TEST(failed_vote_write_ends_the_process)
{
	start("vvv");
	io.vote_status = RAFT_IOERR;
	must_end_process(vote);
}
END_TEST

static void append_and_fail(void)
{
	recv_entries(1, 1, ".", 1);
	finish_appends(io.append_status ? 0 : RAFT_IOERR);
}

START_TEST(failed_append_ends_the_process)
{
	start("vvv");
	must_end_process(append_and_fail);
	io.append_status = RAFT_IOERR;
	must_end_process(append_and_fail);
}
END_TEST

/* --- terms and votes */

START_TEST(sole_voter_starts_a_new_term)
{
	start("vs .");
	ck_assert_int_eq(raft_state(&raft), RAFT_LEADER);
	ck_assert_uint_eq(raft_current_term(&raft), 2);
	ck_assert_uint_eq(io.term, 2);
}
END_TEST

START_TEST(repeated_vote_stays_on_disk)
{
	start("vvv");
	ck_assert(request_vote(2, false)->vote_granted);
	ck_assert(request_vote(2, false)->vote_granted);
	ck_assert_uint_eq(io.vote, 2);
	ck_assert_uint_eq(io.votes_cleared, 0);
}
END_TEST

START_TEST(pre_vote_rejection_has_the_real_term)
{
	const struct raft_request_vote_result *r;

	io.term = 7;
	start("vvv");
	r = request_vote(2, true);
	ck_assert(!r->vote_granted);
	ck_assert_uint_eq(r->term, 7);
}
END_TEST

START_TEST(late_pre_vote_result_leaves_the_term_alone)
{
	raft_term term;

	start("vvv");
	term = raft_current_term(&raft);
	deliver(2, (struct raft_message){.type = RAFT_REQUEST_VOTE_RESULT,
		       .request_vote_result = {
			   .version = 2, .term = term + 1, .pre_vote = true}});
	ck_assert_uint_eq(raft_current_term(&raft), term);
}
END_TEST

START_TEST(node_unaware_of_its_promotion_votes)
{
	start("svv");
	ck_assert(request_vote(2, false)->vote_granted);
	ck_assert_int_eq(raft.configuration.servers[0].role, RAFT_STANDBY);
}
END_TEST

START_TEST(follower_votes_after_the_minimum_timeout)
{
	start("vvv");
	recv_entries(1, 1, "", 1);
	tick(raft.election_timeout - 1);
	ck_assert(!request_vote(2, true)->vote_granted);
	tick(1);
	ck_assert_int_eq(raft_state(&raft), RAFT_FOLLOWER);
	ck_assert(request_vote(2, true)->vote_granted);
}
END_TEST

START_TEST(leader_ignores_a_second_leader)
{
	start_as_leader("vvv .");
	recv_entries(2, 2, ". .", 4);
	ck_assert_uint_eq(raft_last_index(&raft), 3);
	ck_assert_uint_eq(raft_commit_index(&raft), 1);
}
END_TEST

/* The target ignores a TimeoutNow until it has stored the whole log. */
START_TEST(transfer_follows_the_last_acknowledgement)
{
	static struct raft_transfer transfer;
	unsigned before;

	start_as_leader("vvv . .");
	ck_assert_int_eq(raft_transfer(&raft, &transfer, 2, NULL), 0);
	respond(2, 0, 3);
	before = io.nsent;
	respond(2, 0, 4);
	ck_assert(last_sent(RAFT_TIMEOUT_NOW) >= &io.sent[before]);
}
END_TEST

/* --- entries */

START_TEST(loaded_entries_are_freed_once)
{
	start_as_leader("vvv . .");
	respond(2, 3, 1); /* one message references entries 2 and 3 */
	respond(3, 3, 2); /* and another only entry 3 */
	respond(2, 0, 4);
	compact();
	finish_sends();
}
END_TEST

START_TEST(compacted_entries_are_skipped)
{
	start("vvv . . .");
	recv_entries(1, 4, "", 4);
	compact();
	recv_entries(1, 0, "vvv .", 4);
	ck_assert_uint_eq(raft_last_index(&raft), 4);
	recv_entries(1, 0, "vvv . . . .", 4);
	ck_assert_uint_eq(raft_last_index(&raft), 5);
}
END_TEST

START_TEST(commit_index_does_not_decrease)
{
	start("vvv . . .");
	recv_entries(1, 4, "", 4);
	recv_entries(1, 1, ".", 5);
	ck_assert_uint_eq(raft_commit_index(&raft), 4);
}
END_TEST

static void replace_entry(void)
{
	recv_entries(2, 1, ".", 2);
}

START_TEST(conflict_with_a_committed_entry_ends_the_process)
{
	start("vvv .");
	recv_entries(1, 2, "", 2);
	must_end_process(replace_entry);
}
END_TEST

/* The leader of term 4 has entry 2 of term 2. */
static void recv_truncated_entry(void)
{
	struct raft_message m = {.type = RAFT_APPEND_ENTRIES,
	    .append_entries = {
		.term = 4, .prev_log_index = 1, .prev_log_term = 1}};

	m.append_entries.entries = entries(".", 2, &m.append_entries.n_entries);
	deliver(3, m);
}

START_TEST(entry_that_is_not_stored_ends_the_process)
{
	start("vvv");
	recv_entries(2, 1, ".", 1);
	recv_entries(3, 1, ".", 1);
	must_end_process(recv_truncated_entry);
	/* It is stored once its first write has ended. */
	finish_appends(0);
	recv_truncated_entry();
	ck_assert_uint_eq(io.nappends, 1);
}
END_TEST

START_TEST(failed_response_does_not_abandon_the_step)
{
	start("vvv .");
	io.send_status = RAFT_IOERR;
	recv_entries(1, 1, ".", 2);
	ck_assert_uint_eq(raft_last_applied(&raft), 2);
}
END_TEST

/* --- configurations */

START_TEST(configuration_after_a_command_is_committed)
{
	start("vvv");
	recv_entries(1, 1, ". vvvs", 1);
	recv_entries(1, 3, "", 3);
	ck_assert_uint_eq(raft.configuration_committed.n, 4);
}
END_TEST

START_TEST(rollback_returns_to_the_previous_configuration)
{
	start("vvv");
	recv_entries(1, 1, "vvvs", 1);
	recv_entries(1, 2, "vvvss", 2);
	recv_entries(2, 2, ".", 2);
	ck_assert_uint_eq(raft.configuration.n, 4);
}
END_TEST

START_TEST(snapshot_has_the_committed_configuration)
{
	start("vvv vvvs vvvss");
	raft_set_snapshot_threshold(&raft, 2);
	recv_entries(1, 3, "", 3);
	ck_assert_uint_eq(io.snapshot_index, 3);
	ck_assert_uint_eq(io.snapshot_members, 5);
}
END_TEST

/* --- snapshots */

START_TEST(snapshot_is_not_installed_while_one_is_taken)
{
	start("vvv .");
	recv_entries(1, 2, "", 2);
	ck_assert(try_snapshot());
	recv_snapshot(9);
	finish_put();
	recv_snapshot(9);
	finish_put();
	ck_assert_uint_eq(raft_last_applied(&raft), 9);
}
END_TEST

START_TEST(repeated_snapshot_does_not_leak)
{
	unsigned before;

	start("vvv");
	recv_snapshot(9);
	before = nlive;
	recv_snapshot(9);
	ck_assert_uint_eq(nlive, before);
}
END_TEST

START_TEST(newer_snapshot_is_sent_with_its_own_term)
{
	const struct raft_install_snapshot *p;

	start_as_leader("vvv . .");
	raft.commit_index = raft.last_applied = 3; /* learned in term 1 */
	compact();
	respond(2, 0, 4);
	ck_assert(try_snapshot());
	respond(3, 3, 0);
	finish_put();
	finish_get(0, 4, 2);
	p = &last_sent(RAFT_INSTALL_SNAPSHOT)->install_snapshot;
	ck_assert_uint_eq(p->last_index, 4);
	ck_assert_uint_eq(p->last_term, 2);
}
END_TEST

START_TEST(no_snapshot_is_taken_while_one_is_loaded)
{
	static struct raft_barrier barrier;

	start_loading_snapshot();
	ck_assert_int_eq(raft_barrier(&raft, &barrier, NULL), 0);
	finish_appends(0);
	respond(2, 0, 5);
	ck_assert(!try_snapshot());
	finish_get(0, 4, 2);
	ck_assert(try_snapshot());
}
END_TEST

START_TEST(failed_snapshot_load_is_retried)
{
	unsigned before;

	start_loading_snapshot();
	before = nlive;
	finish_get(RAFT_IOERR, 0, 0);
	ck_assert_uint_eq(nlive, before - 1); /* libraft's request */
	for (unsigned ms = 0; !io.get; ms += raft.heartbeat_timeout) {
		ck_assert_uint_le(ms, raft.install_snapshot_timeout);
		respond(2, 0, 4);
		respond(3, 4, 0);
		tick(raft.heartbeat_timeout);
	}
	finish_get(0, 4, 2);
	(void)last_sent(RAFT_INSTALL_SNAPSHOT);
}
END_TEST

/* --- a full disk */

static void on_barrier(struct raft_barrier *req, int status)
{
	(void)req, (void)status;
}

/* Both voters report that they have no space. */
START_TEST(leader_elected_on_full_disks_fails_its_requests)
{
	static struct raft_barrier barrier;

	adapter.io.capacity = 0;
	start_as_leader("vvv .");
	ck_assert_int_eq(
	    raft_barrier(&raft, &barrier, on_barrier), RAFT_NOSPACE);
	ck_assert_int_eq(workarounds_barrier(&raft, &barrier, on_barrier), 0);
	recv_entries(3, 2, "", 1);
	ck_assert_int_eq(barrier.status, RAFT_LEADERSHIPLOST);
}
END_TEST

/* --- connections */

START_TEST(removed_node_is_not_dialed)
{
	struct raft_uv_connect req;
	uv_loop_t loop;

	start("vv");
	ck_assert_int_eq(uv_loop_init(&loop), 0);
	/* Dialing through this transport would crash. */
	ck_assert_int_eq(
	    adapter_net_init(&adapter, &loop, (struct transport *)1), 0);
	ck_assert_int_eq(
	    adapter.network.connect(&adapter.network, &req, 3, "peer", NULL),
	    RAFT_NOCONNECTION);
	uv_close((uv_handle_t *)&adapter.wake, NULL);
	(void)uv_run(&loop, UV_RUN_DEFAULT);
	ck_assert_int_eq(uv_loop_close(&loop), 0);
}
END_TEST

int main(void)
{
	const TTest *const tests[] = {
	    failed_term_write_ends_the_process,
	    failed_vote_write_ends_the_process,
	    failed_append_ends_the_process,
	    sole_voter_starts_a_new_term,
	    repeated_vote_stays_on_disk,
	    pre_vote_rejection_has_the_real_term,
	    late_pre_vote_result_leaves_the_term_alone,
	    node_unaware_of_its_promotion_votes,
	    follower_votes_after_the_minimum_timeout,
	    leader_ignores_a_second_leader,
	    transfer_follows_the_last_acknowledgement,
	    loaded_entries_are_freed_once,
	    compacted_entries_are_skipped,
	    commit_index_does_not_decrease,
	    conflict_with_a_committed_entry_ends_the_process,
	    entry_that_is_not_stored_ends_the_process,
	    failed_response_does_not_abandon_the_step,
	    configuration_after_a_command_is_committed,
	    rollback_returns_to_the_previous_configuration,
	    snapshot_has_the_committed_configuration,
	    snapshot_is_not_installed_while_one_is_taken,
	    repeated_snapshot_does_not_leak,
	    newer_snapshot_is_sent_with_its_own_term,
	    no_snapshot_is_taken_while_one_is_loaded,
	    failed_snapshot_load_is_retried,
	    leader_elected_on_full_disks_fails_its_requests,
	    removed_node_is_not_dialed,
	};

	return RUN_TESTS_WITHIN("workarounds", open_node, close_node, tests);
}
