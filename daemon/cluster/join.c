// SPDX-License-Identifier: Apache-2.0
/* The joining node's side of a join. The leader first admits it as a spare. It
 * then requests the standby role, which starts replication, and the voter role
 * once it has caught up. The leader's status reports the current role, so every
 * step can be repeated or performed by an operator.
 *
 * A node removed while it was down, before it finished joining, requests
 * admission again. A node removed while running stays out. */
#include <config.h>

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/snapshot/snapshot.h"
#include "daemon/cluster/peer_file.h"
#include "daemon/cluster/peer_priv.h"

enum {
	JOIN_LOG_MS = 5000,
	JOIN_PROGRESS_MS = 2000,
	JOIN_BODY_MAX = 1024,
	JOIN_FILE_MAX = 64 << 10,
};

/* --- admission, before Raft starts */

struct join_try {
	pthread_mutex_t lock;
	pthread_cond_t cond;
	bool is_done;
	int err;
	struct msg_joined *out;
	char text[MSG_TEXT_MAX + 1];
};

static void on_joined(int err, struct tally_bytes body, void *arg)
{
	struct join_try *t = arg;

	pthread_mutex_lock(&t->lock);
	t->err = err ? err : msg_joined_decode(body, t->out);
	if (err)
		msg_text(body, t->text);
	if (t->err && !*t->text)
		(void)snprintf(
		    t->text, sizeof(t->text), "%s", tally_err_text(t->err));
	t->is_done = true;
	(void)pthread_cond_signal(&t->cond);
	pthread_mutex_unlock(&t->lock);
}

static void join_call(const struct peer_join_opts *o, const char *address,
    const struct tally_buf *body, struct join_try *t)
{
	struct transport_call call = {
	    .address = address,
	    .type = MSG_JOIN,
	    .body = tally_buf_bytes(body),
	    .timeout_ms = PEER_JOIN_CALL_MS,
	    .cb = on_joined,
	    .arg = t,
	};

	t->is_done = false;
	t->text[0] = '\0';
	transport_call(o->transport, &call);
	pthread_mutex_lock(&t->lock);
	while (!t->is_done)
		(void)pthread_cond_wait(&t->cond, &t->lock);
	pthread_mutex_unlock(&t->lock);
}

static void join_save(
    const struct peer_join_opts *o, const struct msg_joined *m)
{
	struct tally_buf text;
	int err;

	for (uint32_t i = 0; i < m->npeers; i++) {
		const char *address = m->peers[i].address;

		if (m->peers[i].id != o->id && strchr(address, ':') &&
		    *address != ':')
			transport_set_address(
			    o->transport, m->peers[i].id, address);
	}
	tally_buf_init(&text, JOIN_FILE_MAX);
	peer_file_joined(m, &text);
	err = text.err ? text.err
		       : peer_file_write(o->data_dir, tally_buf_bytes(&text));
	tally_buf_fini(&text);
	if (err)
		tally_log(TALLY_LOG_WARN, "cannot write the list of peers",
		    F_STR("dir", o->data_dir), F_ERR(err), F_END);
}

/* Return true if a retry cannot succeed without operator action. */
static bool join_is_refusal(int err)
{
	return err == TALLY_EMEMBER || err == TALLY_EVERSION ||
	       err == TALLY_EPERM;
}

static void join_log(const char *address, const char *text, int64_t *last_ms)
{
	int64_t now = tally_clock_mono_ms();

	if (*last_ms && now - *last_ms < JOIN_LOG_MS)
		return;
	*last_ms = now;
	tally_log(TALLY_LOG_WARN, "waiting to join a cluster",
	    F_STR("address", address), F_STR("reason", text), F_END);
}

static void join_body(
    uint64_t id, bool is_empty, const char *advertise, struct tally_buf *body)
{
	struct msg_join j = {.id = id,
	    .is_empty = is_empty,
	    .format_min = CMD_VERSION,
	    .format_max = CMD_VERSION};

	(void)snprintf(j.address, sizeof(j.address), "%s", advertise);
	(void)snprintf(j.version, sizeof(j.version), "%s", PACKAGE_VERSION);
	tally_buf_init(body, JOIN_BODY_MAX);
	msg_join_encode(&j, body);
}

static int join_until(const struct peer_join_opts *o,
    const struct tally_buf *body, struct join_try *t, struct tally_errmsg *msg)
{
	const struct timespec pause = {
	    .tv_nsec = (long)PEER_JOIN_MS * NS_PER_MS};
	int64_t last_ms = 0;

	for (;;) {
		for (const char *const *a = o->addresses; *a; a++) {
			join_call(o, *a, body, t);
			if (!t->err)
				return 0;
			if (join_is_refusal(t->err))
				return tally_fail(msg, t->err,
				    "cannot join the cluster at %s: %s", *a,
				    t->text);
			join_log(*a, t->text, &last_ms);
		}
		(void)nanosleep(&pause, NULL);
	}
}

int peer_join_first(const struct peer_join_opts *o, struct msg_joined *out,
    struct tally_errmsg *msg)
{
	struct join_try t = {.out = out};
	struct tally_buf body;
	int err;

	if (!o->addresses || !o->addresses[0])
		return tally_fail(msg, TALLY_EINVAL, "no address to join");
	if (strlen(o->advertise) > MSG_ADDRESS_MAX)
		return tally_fail(msg, TALLY_EINVAL,
		    "advertise is longer than %d bytes", MSG_ADDRESS_MAX);
	(void)pthread_mutex_init(&t.lock, NULL);
	(void)pthread_cond_init(&t.cond, NULL);
	join_body(o->id, o->is_empty, o->advertise, &body);
	err = body.err ? tally_fail(msg, body.err, "out of memory")
		       : join_until(o, &body, &t, msg);
	tally_buf_fini(&body);
	(void)pthread_cond_destroy(&t.cond);
	(void)pthread_mutex_destroy(&t.lock);
	if (!err)
		join_save(o, out);
	return err;
}

bool peer_has_joined(const char *data_dir)
{
	struct peer_saved *saved = tally_new(struct peer_saved);
	bool has_joined;

	peer_file_read(data_dir, saved);
	has_joined = saved->has_joined;
	free(saved);
	return has_joined;
}

/* --- from spare to voter */

static void join_move(struct peer *p, enum peer_join to)
{
	static const char *const names[PEER_JOIN_STATES] = {
	    "voter", "spare", "standby"};

	if (p->join == to)
		return;

	tally_log(TALLY_LOG_INFO, "joining", F_STR("from", names[p->join]),
	    F_STR("to", names[to]), F_END);
	pthread_mutex_lock(&p->lock);
	p->join = to;
	p->has_joined = p->has_joined || to == PEER_JOIN_OFF;
	p->was_admitted = true;
	pthread_mutex_unlock(&p->lock);
	p->role_request_ms = 0;
	peer_on_state(p);
}

static void on_role(int err, const char *text, void *arg)
{
	int64_t now = tally_clock_mono_ms();
	struct peer *p = arg;

	p->is_role_pending = false;
	if (!err || (p->role_log_ms && now - p->role_log_ms < JOIN_LOG_MS))
		return;
	p->role_log_ms = now;
	tally_log(TALLY_LOG_INFO, "role change deferred",
	    F_STR("reason", *text ? text : tally_err_text(err)), F_END);
}

static void join_request_role(
    struct peer *p, enum msg_role role, int64_t now_ms)
{
	const struct msg_member m = {
	    .verb = MSG_ASSIGN, .role = role, .id = p->opts.id};

	if (p->is_role_pending || now_ms - p->role_request_ms < PEER_JOIN_MS)
		return;
	p->is_role_pending = true;
	p->role_request_ms = now_ms;
	peer_member(p, &m, on_role, p);
}

/* --- readmission */

bool peer_join_may_retry(const struct peer *p)
{
	return p->join != PEER_JOIN_OFF && !p->was_admitted;
}

static void on_readmitted(int err, struct tally_bytes body, void *arg)
{
	char text[MSG_TEXT_MAX + 1];
	struct peer *p = arg;

	p->is_join_pending = false;
	if (!err || p->is_stopped)
		return; /* the leader's next status confirms it */
	msg_text(body, text);
	tally_log(TALLY_LOG_WARN, "readmission failed; retrying",
	    F_STR("reason", *text ? text : tally_err_text(err)), F_END);
}

static void join_request_again(
    struct peer *p, const struct node_view *v, int64_t now_ms)
{
	const struct peer_request request = {.id = p->leader.id,
	    .type = MSG_JOIN,
	    .timeout_ms = PEER_JOIN_CALL_MS,
	    .cb = on_readmitted,
	    .arg = p};
	struct tally_buf body;

	if (p->is_join_pending ||
	    (p->join_request_ms &&
		now_ms - p->join_request_ms < PEER_JOIN_CALL_MS))
		return;
	tally_log(TALLY_LOG_INFO,
	    "this node was removed before it finished joining; requesting "
	    "readmission",
	    F_U64("leader_id", p->leader.id), F_END);
	p->is_join_pending = true;
	p->join_request_ms = now_ms;
	join_body(p->opts.id, v->last_index == 0, p->advertise, &body);
	peer_call(p, &request, &body);
}

/* --- promotion */

/* Log progress periodically and record whether the lag is shrinking. */
static void join_progress(
    struct peer *p, uint64_t executed, uint64_t commit, int64_t now_ms)
{
	unsigned percent = 0;
	bool is_copying = p->opts.snapshot &&
			  snapshot_is_fetching(p->opts.snapshot, &percent);

	if (now_ms - p->progress_ms < JOIN_PROGRESS_MS)
		return;
	/* Promoting a node that makes no progress would only delay writes. */
	p->falls_behind = !is_copying && p->lag && executed > p->had &&
			  commit - executed >= p->lag;
	p->had = executed;
	p->lag = is_copying ? 0 : commit - executed;
	p->progress_ms = now_ms;
	if (!is_copying)
		percent = (unsigned)(executed / (commit / 100 + 1));
	tally_log(TALLY_LOG_INFO,
	    is_copying ? "fetching a snapshot" : "catching up",
	    F_U64("percent", percent), F_U64("index", executed),
	    F_U64("commit_index", commit), F_END);
}

static void join_catch_up(struct peer *p, int64_t now_ms)
{
	uint64_t executed = apply_executed(p->opts.apply);
	uint64_t commit = p->leader.commit_index;
	bool is_near = executed + PEER_JOIN_NEAR >= commit;

	if (!is_near)
		join_progress(p, executed, commit, now_ms);
	/* The leader throttles writes during a promotion, so a node that cannot
	 * catch up unaided requests it early. */
	if (executed && (is_near || p->falls_behind))
		join_request_role(p, MSG_ROLE_VOTER, now_ms);
}

static void join_done(struct peer *p, uint64_t leader_id)
{
	join_move(p, PEER_JOIN_OFF);
	tally_log(TALLY_LOG_INFO, "joined the cluster",
	    F_U64("node_id", p->opts.id), F_U64("leader_id", leader_id), F_END);
}

/* The first node counts as joined once the cluster has a second voter. */
static void join_track_founder(struct peer *p, const struct node_view *v)
{
	if (p->has_joined || !v->is_voter || v->voters < 2)
		return;
	pthread_mutex_lock(&p->lock);
	p->has_joined = true; /* for DIR/peers */
	pthread_mutex_unlock(&p->lock);
}

void peer_join_tick(struct peer *p, int64_t now_ms)
{
	struct node_view v;

	node_view(p->opts.node, &v);
	if (p->join == PEER_JOIN_OFF) {
		join_track_founder(p, &v);
		return;
	}
	if (v.is_leader) {
		join_done(p, v.id);
		return;
	}
	if (!p->leader.id || now_ms - p->leader_ms >= PEER_LOST_MS)
		return;
	if (!p->leader.has_you) {
		if (peer_join_may_retry(p))
			join_request_again(p, &v, now_ms);
		return;
	}
	switch (p->leader.your_role) {
	case MSG_ROLE_SPARE:
		join_move(p, PEER_JOIN_SPARE);
		join_request_role(p, MSG_ROLE_STANDBY, now_ms);
		break;
	case MSG_ROLE_STANDBY:
		join_move(p, PEER_JOIN_STANDBY);
		join_catch_up(p, now_ms);
		break;
	case MSG_ROLE_VOTER:
		join_done(p, p->leader.id);
		break;
	}
}
