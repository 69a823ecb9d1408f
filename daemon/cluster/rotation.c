// SPDX-License-Identifier: Apache-2.0
/* Distributes a new cluster secret, and retires the previous one. */
#include <config.h>

#include "daemon/cluster/rotation.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/log.h"
#include "base/mem.h"
#include "base/thread.h"
#include "daemon/util/alarm.h"

enum {
	RETRY_MS = 250,
	CALL_MS = 2000,
	FAILURES_MAX = 3, /* then a job no longer waits for the member */
};

static_assert(KEYRING_OLD_MAX < (int)TRANSPORT_SECRETS_MAX, "secrets");

/* What is known about another member. */
struct member {
	struct peer_info info;
	struct keyring_stamp stamp; /* its last response */
	unsigned failures;          /* to send it the current state */
	bool is_calling;
	tally_msec retry_ms;
};

struct rotation {
	struct keyring *keyring;
	struct transport *transport;
	struct cluster *cluster;
	pthread_t thread;

	pthread_mutex_t lock; /* released only to wait and to write files */
	pthread_cond_t wake;
	bool has_news; /* signalled since the last pass began */
	bool is_stopping;
	struct keyring_stamp stamp; /* of the keyring */
	struct rotation_keys credential_keys;
	tally_msec since_ms; /* when the current secret was adopted */
	struct transport_req *offers[MSG_MEMBERS_MAX];
	unsigned noffers;
	struct member members[MSG_MEMBERS_MAX];
	unsigned nmembers;
	bool is_leader;
	struct rotation_job *job;
	tally_msec job_due_ms; /* 0 = it has not started */
};

struct rotation_call {
	struct rotation *rotation;
	uint64_t id;
	struct keyring_stamp sent;
};

static void unlock_and_wake(struct rotation *r)
{
	r->has_news = true;
	(void)pthread_cond_signal(&r->wake);
	(void)pthread_mutex_unlock(&r->lock);
}

struct transport_secrets rotation_secrets(const struct keyring *keyring)
{
	const struct keyring_state *s = &keyring->state;

	return (struct transport_secrets){
	    s->key, (const uint8_t *)s->old, s->nold};
}

static void derive_credential_keys(struct rotation *r)
{
	const struct keyring_state *s = &r->keyring->state;
	struct rotation_keys *out = &r->credential_keys;

	*out = (struct rotation_keys){
	    .generation = s->generation, .count = 1U + s->nold};
	for (unsigned i = 0; i < out->count; i++)
		(void)crypto_kdf_derive_from_key(out->keys[i], SECRET_LEN, 1,
		    "tallyusr", i ? s->old[i - 1] : s->key);
}

void rotation_credential_keys(struct rotation *r, struct rotation_keys *out)
{
	(void)pthread_mutex_lock(&r->lock);
	*out = r->credential_keys;
	(void)pthread_mutex_unlock(&r->lock);
}

/* --- Members */

static struct member *find_member(struct rotation *r, uint64_t id)
{
	for (unsigned i = 0; i < r->nmembers; i++)
		if (r->members[i].info.id == id)
			return &r->members[i];
	return NULL;
}

static void refresh_members(
    struct rotation *r, const struct peer_info *infos, size_t n)
{
	struct member members[MSG_MEMBERS_MAX] = {0};
	unsigned count = 0;

	r->is_leader = false;
	for (size_t i = 0; i < n; i++) {
		const struct member *known = find_member(r, infos[i].id);

		if (infos[i].is_self) {
			r->is_leader = infos[i].is_leader;
			continue;
		}
		members[count] = known ? *known : (struct member){0};
		/* A member may have lost its keyring while it was down. */
		if (known && known->info.started != infos[i].started)
			members[count].stamp = (struct keyring_stamp){0};
		members[count++].info = infos[i];
	}
	memcpy(r->members, members, count * sizeof(*members));
	r->nmembers = count;
}

static bool has_secret(const struct rotation *r, const struct member *m)
{
	return memcmp(m->stamp.id, r->stamp.id, KEYRING_ID_LEN) == 0;
}

/* A node that lags may still regard a removed node as a member. */
static bool needs_state(const struct rotation *r, const struct member *m)
{
	const struct keyring_state *s = &r->keyring->state;
	bool is_recipient = !s->is_emergency;

	for (unsigned i = 0; i < s->nrecipients; i++)
		is_recipient |= s->recipients[i] == m->info.id;
	return is_recipient && keyring_is_newer(&r->stamp, &m->stamp);
}

static void member_name(const struct member *m, char out[MSG_NAME_MAX + 1])
{
	if (*m->info.name)
		memcpy(out, m->info.name, MSG_NAME_MAX + 1);
	else
		(void)snprintf(out, MSG_NAME_MAX + 1, "%" PRIu64, m->info.id);
}

/* --- Changing the state */

static int adopt(
    struct rotation *r, const struct keyring_state *s, struct tally_errmsg *msg)
{
	const struct keyring_stamp stamp = keyring_stamp(s);
	struct transport_secrets secrets;
	int err;

	(void)pthread_mutex_unlock(&r->lock);
	err = keyring_update(r->keyring, s, msg);
	(void)pthread_mutex_lock(&r->lock);
	if (err)
		return err;
	derive_credential_keys(r);
	secrets = rotation_secrets(r->keyring);
	transport_set_secrets(r->transport, &secrets, s->is_emergency);
	if (memcmp(stamp.id, r->stamp.id, KEYRING_ID_LEN) != 0) {
		r->since_ms = tally_clock_mono_ms();
		tally_log_security(TALLY_LOG_INFO, "secret_rotated",
		    "cluster secret rotated",
		    F_STR("mode", s->is_emergency ? "emergency" : "normal"),
		    F_END);
	}
	if (stamp.is_complete && !r->stamp.is_complete)
		tally_log_security(TALLY_LOG_INFO, "secret_retired",
		    "the previous cluster secret is no longer accepted", F_END);
	r->stamp = stamp;
	for (unsigned i = 0; i < r->nmembers; i++) {
		r->members[i].failures = 0;
		r->members[i].retry_ms = 0;
	}
	return 0;
}

static void take_offer(struct rotation *r, struct transport_req *req)
{
	struct tally_errmsg msg = {"malformed keyring state"};
	struct keyring_stamp stamp;
	struct keyring_state state;
	struct tally_buf response = tally_buf(KEYRING_BYTES_MAX);
	int err = keyring_state_decode(req->body, &state);

	if (!err) {
		stamp = keyring_stamp(&state);
		if (keyring_is_newer(&stamp, &r->stamp))
			err = adopt(r, &state, &msg);
	}
	sodium_memzero(&state, sizeof(state));
	keyring_stamp_encode(&r->stamp, &response);
	transport_reply(req, err,
	    err ? tally_bytes_str(msg.text) : tally_buf_bytes(&response));
	tally_buf_fini(&response);
}

static bool may_retire(const struct rotation *r)
{
	unsigned missing = 0, voters = 1, ready = 1;

	for (unsigned i = 0; i < r->nmembers; i++) {
		const struct member *m = &r->members[i];

		missing += !has_secret(r, m);
		voters += m->info.role == MSG_ROLE_VOTER;
		ready += m->info.role == MSG_ROLE_VOTER && has_secret(r, m);
	}
	return !missing ||
	       (r->keyring->state.is_emergency && ready > voters / 2 &&
		   tally_clock_mono_ms() - r->since_ms >= ROTATION_GRACE_MS);
}

/* Only the leader is certain to know all members. A failure is retried. */
static void retire(struct rotation *r)
{
	struct keyring_state state;
	struct tally_errmsg msg;

	if (r->stamp.is_complete || !r->is_leader || !may_retire(r))
		return;
	state = r->keyring->state;
	state.nold = 0;
	sodium_memzero(state.old, sizeof(state.old));
	if (adopt(r, &state, &msg))
		alarm_raise(ALARM_SECRET_ROTATION, "%s", msg.text);
	sodium_memzero(&state, sizeof(state));
}

static void update_alarm(const struct rotation *r)
{
	char name[MSG_NAME_MAX + 1];

	if (r->stamp.is_complete || !r->is_leader) {
		alarm_clear(ALARM_SECRET_ROTATION);
		return;
	}
	for (unsigned i = 0; i < r->nmembers; i++) {
		if (has_secret(r, &r->members[i]) ||
		    r->members[i].failures < FAILURES_MAX)
			continue;
		member_name(&r->members[i], name);
		alarm_raise(ALARM_SECRET_ROTATION,
		    "the previous secret is still accepted, because member %s has not stored the new one",
		    name);
		return;
	}
}

/* --- Sending the state */

static void on_response(int err, struct tally_bytes body, void *arg)
{
	struct rotation_call *call = arg;
	struct rotation *r = call->rotation;
	struct keyring_stamp stamp = {0};
	struct member *m;

	(void)pthread_mutex_lock(&r->lock);
	m = find_member(r, call->id);
	if (!err)
		err = keyring_stamp_decode(body, &stamp);
	if (m)
		m->is_calling = false;
	if (m && !err)
		m->stamp = stamp;
	if (m && !keyring_is_newer(&r->stamp, &call->sent)) {
		m->failures += err != 0;
		m->retry_ms = tally_clock_mono_ms() + RETRY_MS;
	}
	unlock_and_wake(r);
	free(call);
}

static void send_state(struct rotation *r, struct member *m)
{
	struct rotation_call *call = tally_new(struct rotation_call);
	struct tally_buf body = tally_buf(KEYRING_BYTES_MAX);

	*call = (struct rotation_call){r, m->info.id, r->stamp};
	m->is_calling = true;
	keyring_state_encode(&r->keyring->state, &body);
	/* The callback cannot run here: the transport outlives this thread. */
	transport_call(r->transport,
	    &(struct transport_call){.id = m->info.id,
		.type = MSG_SECRET,
		.body = tally_bytes(body.p, body.err ? 0 : body.len),
		.timeout_ms = CALL_MS,
		.cb = on_response,
		.arg = call});
	keyring_buf_fini(&body);
}

/* --- Jobs */

static int start_job(
    struct rotation *r, const struct peer_info *infos, size_t n)
{
	const struct keyring_state *was = &r->keyring->state;
	struct tally_errmsg *msg = &r->job->msg;
	struct keyring_state *s = &r->job->state;

	if (memcmp(s->key, was->key, SECRET_LEN) == 0)
		return tally_fail(msg, TALLY_EINVAL,
		    "this secret is already in use; choose a new one");
	if (!s->is_emergency &&
	    (was->nold == KEYRING_OLD_MAX || (was->nold && was->is_emergency)))
		return tally_fail(msg, TALLY_EMEMBER,
		    "an earlier rotation is incomplete: "
		    "start or remove the members that are down, or use an emergency rotation");
	s->generation = MAX(
	    was->generation + 1, (uint64_t)(tally_clock_real_ns() / NS_PER_MS));
	s->nold = (uint8_t)MIN(was->nold + 1, KEYRING_OLD_MAX);
	memcpy(s->old[0], was->key, SECRET_LEN);
	memcpy(s->old[1], was->old, (s->nold - 1U) * SECRET_LEN);
	for (size_t i = 0; s->is_emergency && i < n; i++)
		s->recipients[s->nrecipients++] = infos[i].id;
	r->job_due_ms = tally_clock_mono_ms() + ROTATION_WAIT_MS;
	return adopt(r, s, msg);
}

static void end_job(struct rotation *r, int err)
{
	struct rotation_job *job = r->job;

	r->job = NULL;
	r->job_due_ms = 0;
	sodium_memzero(&job->state, sizeof(job->state));
	job->err = err;
	job->on_done(job);
}

static void check_job(struct rotation *r)
{
	const bool is_late = tally_clock_mono_ms() >= r->job_due_ms;
	struct rotation_job *job = r->job;
	bool is_settled = true;

	job->nmissing = 0;
	job->is_complete = r->stamp.is_complete;
	for (unsigned i = 0; i < r->nmembers; i++) {
		const struct member *m = &r->members[i];

		if (!has_secret(r, m))
			member_name(m, job->missing[job->nmissing++]);
		if (needs_state(r, m) && m->failures < FAILURES_MAX)
			is_settled = false;
		if (!has_secret(r, m) && keyring_is_newer(&m->stamp, &r->stamp))
			is_settled =
			    false; /* its rotation will supersede ours */
	}
	if (!job->is_complete && (job->state.is_emergency || !job->nmissing))
		is_settled = false;
	if (memcmp(job->state.key, r->keyring->state.key, SECRET_LEN) != 0)
		end_job(r,
		    tally_fail(&job->msg, TALLY_EMEMBER,
			"a rotation on another node has superseded this one"));
	else if (is_late && job->state.is_emergency && !job->is_complete)
		end_job(r,
		    tally_fail(&job->msg, TALLY_EUNKNOWN,
			"the previous secret is still accepted, because the leader or a majority has not stored the new one; "
			"the rotation continues"));
	else if (is_late || is_settled)
		end_job(r, 0);
}

/* --- The thread */

static void run_pass(struct rotation *r)
{
	const struct rotation_job *job = r->job;
	struct peer_info infos[MSG_MEMBERS_MAX];
	size_t n;
	int err;

	(void)pthread_mutex_unlock(&r->lock);
	n = cluster_members(r->cluster, infos);
	(void)pthread_mutex_lock(&r->lock);
	refresh_members(r, infos, n);
	while (r->noffers)
		take_offer(r, r->offers[--r->noffers]);
	err = job && !r->job_due_ms ? start_job(r, infos, n) : 0;
	if (err)
		end_job(r, err);
	if (!r->stamp.generation)
		return;
	retire(r);
	update_alarm(r);
	for (struct member *m = r->members; m < r->members + r->nmembers; m++)
		if (needs_state(r, m) && !m->is_calling &&
		    tally_clock_mono_ms() >= m->retry_ms)
			send_state(r, m);
	if (r->job_due_ms)
		check_job(r);
}

static void *rotation_main(void *arg)
{
	struct rotation *r = arg;

	(void)pthread_mutex_lock(&r->lock);
	while (!r->is_stopping) {
		r->has_news = false;
		run_pass(r);
		if (r->has_news)
			continue;
		if (r->stamp.generation)
			(void)tally_cond_wait_ms(&r->wake, &r->lock, RETRY_MS);
		else
			(void)pthread_cond_wait(&r->wake, &r->lock);
	}
	while (r->noffers)
		take_offer(r, r->offers[--r->noffers]);
	(void)pthread_mutex_unlock(&r->lock);
	return NULL;
}

void rotation_on_request(struct rotation *r, struct transport_req *req)
{
	bool is_taken;

	(void)pthread_mutex_lock(&r->lock);
	is_taken =
	    !req->is_guest && !r->is_stopping && r->noffers < MSG_MEMBERS_MAX;
	if (is_taken)
		r->offers[r->noffers++] = req;
	unlock_and_wake(r);
	if (!is_taken)
		transport_reply(req, TALLY_EAGAIN,
		    tally_bytes_str("cannot take a secret now"));
}

bool rotation_submit(struct rotation *r, struct rotation_job *job)
{
	bool is_free;

	(void)pthread_mutex_lock(&r->lock);
	is_free = !r->job;
	if (is_free)
		r->job = job;
	unlock_and_wake(r);
	return is_free;
}

int rotation_start(struct keyring *keyring, struct transport *transport,
    struct cluster *cluster, struct rotation **out)
{
	struct rotation *r = tally_new(struct rotation);
	int err;

	r->keyring = keyring;
	r->transport = transport;
	r->cluster = cluster;
	r->stamp = keyring_stamp(&keyring->state);
	derive_credential_keys(r);
	r->since_ms = tally_clock_mono_ms();
	(void)pthread_mutex_init(&r->lock, NULL);
	tally_cond_init(&r->wake);
	err = tally_thread_start(&r->thread, "rotation", rotation_main, r);
	if (err)
		rotation_free(r);
	else
		*out = r;
	return err;
}

void rotation_stop(struct rotation *r)
{
	if (!r)
		return;
	(void)pthread_mutex_lock(&r->lock);
	r->is_stopping = true;
	unlock_and_wake(r);
	(void)pthread_join(r->thread, NULL);
}

void rotation_free(struct rotation *r)
{
	if (!r)
		return;
	(void)pthread_cond_destroy(&r->wake);
	(void)pthread_mutex_destroy(&r->lock);
	sodium_memzero(&r->credential_keys, sizeof(r->credential_keys));
	free(r);
}
