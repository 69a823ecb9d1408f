// SPDX-License-Identifier: Apache-2.0
/*
 * Join requests and the bootstrap decision, before Raft starts.
 *
 * The caller's thread repeats a round of join requests to every known address,
 * while the peer thread responds to other starting nodes and takes invitations.
 * Discovery ends when a leader admits this node or refuses it for good, or when
 * bootstrap_policy.h lets it bootstrap.
 *
 * Two clusters must never arise where one was meant. Any sign of an existing
 * cluster is therefore persisted in DIR/peers and rules out a bootstrap. The
 * decision to bootstrap is made under the lock that also guards the responses,
 * so an invitation is either taken before it or left to identity.c.
 */
#include <config.h>

#include <sodium.h>
#include <uv.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/cluster/cluster_priv.h"
#include "base/hash.h"
#include "daemon/cluster/bootstrap_policy.h"
#include "daemon/cluster/discovery.h"
#include "daemon/cluster/peer_file.h"
#include "daemon/util/alarm.h"
#include "daemon/util/node_id.h"

enum {
	DISCOVERY_RETRY_MS = 250,
	DISCOVERY_LOG_MS = 5000,
	DISCOVERY_LINGER_MS =
	    3000, /* lets other nodes reach the same verdict */
};

struct discovery {
	struct discovery_opts opts;
	struct msg_discover self;
	const char *first; /* lowest address of the join list */
	int64_t start_ms;
	int64_t log_ms;
	int64_t hopeless_ms; /* since when too many voters are corrupt, or 0 */
	struct tally_errmsg reason; /* why the last round failed */
	int err;                    /* of the last call */
	struct tally_buf response;
	bool is_sign_saved;

	pthread_mutex_t lock; /* protects the rest */
	struct bootstrap_facts facts;
	bool is_over;            /* the node was admitted, or bootstraps */
	struct peer_saved known; /* from DIR/peers or an invitation */
	/* The address of a member that has another secret, or "". */
	char stranger[TRANSPORT_ADDRESS_MAX];
};

struct discovery *discovery_new(const struct discovery_opts *opts)
{
	struct discovery *d = tally_new(struct discovery);

	d->opts = *opts;
	d->opts.self.format_min = CMD_VERSION;
	d->opts.self.format_max = cmd_version_max();
	(void)strcpy(d->opts.self.version, PACKAGE_VERSION);
	d->start_ms = tally_clock_mono_ms();
	randombytes_buf(&d->self.instance, sizeof(d->self.instance));
	for (const char *const *a = opts->addresses; a && *a; a++) {
		/* A sum, so that the order does not matter. */
		d->self.list_hash += tally_hash(tally_bytes_str(*a));
		if (!d->first || strcmp(*a, d->first) < 0)
			d->first = *a;
	}
	(void)pthread_mutex_init(&d->lock, NULL);
	tally_buf_init(&d->response, MSG_STATUS_MAX);
	if (opts->corrupt_member)
		d->known = *opts->corrupt_member;
	else
		peer_file_read(opts->data_dir, &d->known);
	d->facts = (struct bootstrap_facts){.was_member = d->known.npeers ||
							  d->known.has_joined ||
							  opts->had_log,
	    .has_sign = d->known.has_sign,
	    .has_join_list = d->first != NULL,
	    .expected = opts->bootstrap_expect};
	d->is_sign_saved = d->known.has_sign;
	if (d->known.npeers) {
		d->opts.self.replaces = d->known.self;
		/* A superseded node's id is that of another cluster. */
		d->opts.self.was_member =
		    d->known.self && !d->known.is_superseded;
		memcpy(d->opts.self.cluster, d->known.cluster, MSG_CLUSTER_LEN);
	}
	return d;
}

void discovery_free(struct discovery *d)
{
	if (!d)
		return;
	(void)pthread_mutex_destroy(&d->lock);
	tally_buf_fini(&d->response);
	free(d);
}

void discovery_on_member_seen(
    struct discovery *d, const char *from, bool has_secret)
{
	pthread_mutex_lock(&d->lock);
	d->facts.has_sign = true;
	if (!has_secret)
		(void)snprintf(d->stranger, sizeof(d->stranger), "%s", from);
	pthread_mutex_unlock(&d->lock);
}

/* A node that was given a cluster to join follows no other invitation. */
static bool discovery_takes_invitation(const struct discovery *d)
{
	return !d->is_over && !d->known.npeers &&
	       (!d->facts.has_join_list || d->facts.expected);
}

void discovery_on_request(struct discovery *d, struct transport_req *r)
{
	struct msg_joined cluster;
	struct tally_buf body;

	pthread_mutex_lock(&d->lock);
	if (r->type == MSG_INVITE && discovery_takes_invitation(d) &&
	    !cluster_invite_decode(r, &cluster)) {
		tally_log(TALLY_LOG_INFO,
		    "an existing cluster lists this node's address; joining it",
		    F_STR("from", r->from), F_END);
		peer_saved_init(&d->known, 0, &cluster);
		d->facts.has_sign = true;
	}
	if (r->type == MSG_JOIN && d->opts.corrupt_member) {
		cluster_reply_text(
		    r, TALLY_ECORRUPT, "the node's log is corrupt");
	} else if (r->type != MSG_DISCOVER) {
		cluster_reply_text(
		    r, TALLY_EAGAIN, "the node has not joined a cluster yet");
	} else if (d->is_over || !bootstrap_is_willing(&d->facts)) {
		cluster_reply_text(r, TALLY_EBUSY,
		    "the node is waiting for an existing cluster, or lacks --bootstrap-expect");
	} else {
		tally_buf_init(&body, MSG_STATUS_MAX);
		msg_discover_encode(&d->self, &body);
		cluster_reply(r, &body);
	}
	pthread_mutex_unlock(&d->lock);
}

/* Send a request and wait for d->response. */
static int discovery_call(struct discovery *d, const char *address,
    uint16_t type, struct tally_bytes body)
{
	const struct transport_call call = {.address = address,
	    .is_anonymous = true,
	    .type = type,
	    .body = body,
	    .timeout_ms = CLUSTER_JOIN_CALL_MS};

	d->err = transport_call_wait(d->opts.transport, &call, &d->response);
	pthread_mutex_lock(&d->lock);
	/* Only a member refuses guests. */
	d->facts.has_sign |= d->err == TALLY_EPERM;
	pthread_mutex_unlock(&d->lock);
	return d->err;
}

/* Record the last call's failure as the reason for waiting, and return err. */
static int discovery_explain(struct discovery *d, const char *address, int err)
{
	char text[MSG_TEXT_MAX + 1];

	msg_text(tally_buf_bytes(&d->response), text);
	return tally_fail(&d->reason, err, "%s: %s", address,
	    d->err && *text ? text : tally_err_text(err));
}

/* --- bootstrapping */

/* Count the listed nodes that wait to form this cluster, and find out whether
 * this is the first of them. Returns the reason why it is not. */
static int discovery_poll_peers(struct discovery *d, struct bootstrap_facts *f)
{
	uint64_t instances[MSG_MEMBERS_MAX];

	for (unsigned i = 0; i < d->opts.bootstrap_expect; i++) {
		const char *address = d->opts.addresses[i];
		struct msg_discover m;
		int err = discovery_call(
		    d, address, MSG_DISCOVER, tally_bytes(NULL, 0));

		if (err == TALLY_EPERM)
			return err;
		if (!err)
			err = msg_discover_decode(
			    tally_buf_bytes(&d->response), &m);
		if (err)
			return discovery_explain(d, address, err);
		if (m.list_hash != d->self.list_hash)
			return tally_fail(&d->reason, TALLY_EINVAL,
			    "%s has a different --join list", address);
		for (unsigned k = 0; k < i; k++)
			if (instances[k] == m.instance)
				return tally_fail(&d->reason, TALLY_EINVAL,
				    "%s and %s are the same node",
				    d->opts.addresses[k], address);
		instances[i] = m.instance;
		f->willing++;
		f->is_first |=
		    address == d->first && m.instance == d->self.instance;
	}
	if (d->first && !f->is_first)
		return tally_fail(&d->reason, TALLY_EAGAIN,
		    "%s is about to bootstrap the cluster", d->first);
	return 0;
}

static bool discovery_should_bootstrap(struct discovery *d)
{
	struct bootstrap_facts f;
	bool should;

	pthread_mutex_lock(&d->lock);
	f = d->facts;
	pthread_mutex_unlock(&d->lock);
	if (!bootstrap_is_willing(&f))
		return false;
	(void)discovery_poll_peers(d, &f);
	f.listened_ms = tally_clock_mono_ms() - d->start_ms;
	pthread_mutex_lock(&d->lock);
	f.has_sign = d->facts.has_sign; /* one may have arrived meanwhile */
	should = d->is_over = bootstrap_decide(&f);
	pthread_mutex_unlock(&d->lock);
	return should;
}

/* Make a sign outlast this process, and explain why the node still waits. */
static void discovery_record_sign(struct discovery *d)
{
	const struct peer_saved saved = {.has_sign = true};
	struct tally_errmsg why;
	bool is_new;

	pthread_mutex_lock(&d->lock);
	is_new = d->facts.has_sign && !d->facts.was_member && !d->is_sign_saved;
	if (*d->stranger && !d->known.npeers)
		(void)tally_fail(&d->reason, TALLY_EAUTH,
		    "a member at %s has another secret; "
		    "copy DATA_DIR/secret from there or, for a new cluster, stop it and empty this data directory",
		    d->stranger);
	else if (!*d->reason.text && !bootstrap_is_willing(&d->facts))
		(void)tally_fail(&d->reason, TALLY_EAGAIN,
		    "this node's address or files belong to a cluster; "
		    "start its members or use --join, or empty the data directory for a new cluster");
	pthread_mutex_unlock(&d->lock);
	if (is_new)
		d->is_sign_saved =
		    peer_file_save(d->opts.data_dir, &saved, &why) == 0;
}

/* --- joining */

static void discovery_renew_id(struct discovery *d)
{
	struct msg_join *self = &d->opts.self;

	self->replaces = self->id;
	self->is_id_configured = false;
	self->id = node_id_next(d->opts.data_dir, self->id);
	tally_log(TALLY_LOG_INFO,
	    "this node has lost its log and rejoins under a new id",
	    F_U64("old_id", self->replaces), F_U64("node_id", self->id), F_END);
}

/* Request admission at address. Returns TALLY_EAGAIN if a retry may succeed. */
static int discovery_join_at(struct discovery *d, const char *address,
    struct msg_joined *out, struct tally_errmsg *msg)
{
	struct tally_buf body = tally_buf(MSG_STATUS_MAX);
	int err;

	d->opts.self.uptime_ms =
	    (uint64_t)(tally_clock_mono_ms() - d->start_ms);
	msg_join_encode(&d->opts.self, &body);
	err = discovery_call(d, address, MSG_JOIN, tally_buf_bytes(&body));
	tally_buf_fini(&body);
	if (!err)
		err = msg_joined_decode(tally_buf_bytes(&d->response), out);
	if (!err)
		return 0;
	/* A member's response explains more than a failed connection. */
	if (err != TALLY_EAGAIN || !*d->reason.text)
		(void)discovery_explain(d, address, err);
	if (err == TALLY_EMEMBER || err == TALLY_EVERSION ||
	    err == TALLY_EINVAL || err == TALLY_EPRECOND)
		return tally_fail(
		    msg, err, "cannot join the cluster at %s", d->reason.text);
	if (err == TALLY_EEXIST)
		discovery_renew_id(d);
	return TALLY_EAGAIN;
}

/* Invite a member's address as a running member would (identity.c), in case a
 * wiped node has bootstrapped there. */
static void discovery_invite(struct discovery *d, const struct msg_peer *to)
{
	struct transport_call call = {.address = to->address,
	    .is_anonymous = true,
	    .type = MSG_INVITE,
	    .timeout_ms = PEER_CALL_MS};
	const struct peer_saved *known = &d->known;
	struct msg_joined *cluster;
	struct tally_buf body = tally_buf(MSG_STATUS_MAX);

	if (!d->opts.self.was_member || known->is_removed ||
	    to->role == MSG_ROLE_SPARE || known->npeers == MSG_MEMBERS_MAX)
		return;
	cluster = tally_new(struct msg_joined);
	memcpy(cluster->cluster, known->cluster, MSG_CLUSTER_LEN);
	memcpy(cluster->peers, known->peers, sizeof(cluster->peers));
	cluster->peers[known->npeers].id = known->self;
	memcpy(cluster->peers[known->npeers].address, d->opts.self.address,
	    sizeof(d->opts.self.address));
	cluster->npeers = known->npeers + 1;
	msg_joined_encode(cluster, &body);
	call.body = tally_buf_bytes(&body);
	(void)!transport_call_wait(d->opts.transport, &call, &d->response);
	tally_buf_fini(&body);
	free(cluster);
}

/* Return true if a corrupt node should give up, because at least half of the
 * other voters are corrupt as well. */
static bool discovery_is_hopeless(
    struct discovery *d, unsigned voters, unsigned corrupt)
{
	int64_t now_ms = tally_clock_mono_ms();

	if (d->opts.corrupt_member && corrupt && 2 * corrupt >= voters &&
	    !d->hopeless_ms)
		d->hopeless_ms = now_ms;
	return d->hopeless_ms && now_ms - d->hopeless_ms >= DISCOVERY_LINGER_MS;
}

/* Try the join list and then the known members. */
static int discovery_join(
    struct discovery *d, struct msg_joined *out, struct tally_errmsg *msg)
{
	int err = TALLY_EAGAIN;
	unsigned voters = 0, corrupt = 0;
	uint32_t npeers;

	pthread_mutex_lock(&d->lock);
	npeers = d->known.npeers; /* set at most once */
	pthread_mutex_unlock(&d->lock);
	*d->reason.text = '\0';
	for (const char *const *a = d->opts.addresses;
	     a && *a && err == TALLY_EAGAIN; a++)
		err = discovery_join_at(d, *a, out, msg);
	for (uint32_t i = 0; i < npeers && err == TALLY_EAGAIN; i++) {
		bool is_voter = d->known.peers[i].role == MSG_ROLE_VOTER;

		err = discovery_join_at(d, d->known.peers[i].address, out, msg);
		if (d->err == TALLY_EBUSY) /* possibly another cluster */
			discovery_invite(d, &d->known.peers[i]);
		voters += is_voter;
		corrupt += is_voter && d->err == TALLY_ECORRUPT;
	}
	if (err == TALLY_EAGAIN && discovery_is_hopeless(d, voters, corrupt))
		return tally_fail(msg, TALLY_ECORRUPT,
		    "so many members have corrupt logs that no majority can admit this node");
	return err;
}

static void discovery_wait(struct discovery *d)
{
	int64_t now_ms = tally_clock_mono_ms();

	discovery_record_sign(d);
	if (*d->reason.text && now_ms - d->log_ms >= DISCOVERY_LOG_MS) {
		d->log_ms = now_ms;
		tally_log(TALLY_LOG_INFO, "waiting to join a cluster",
		    F_STR("reason", d->reason.text), F_END);
	}
	if (now_ms - d->start_ms >= CLUSTER_JOIN_STUCK_MS)
		alarm_raise(ALARM_JOIN_STUCK, "not admitted to a cluster: %s",
		    d->reason.text);
	uv_sleep(DISCOVERY_RETRY_MS);
	if (d->opts.on_wait)
		d->opts.on_wait(d->opts.arg);
}

int discovery_run(
    struct discovery *d, struct discovery_result *out, struct tally_errmsg *msg)
{
	int err;

	out->is_founder = false;
	if (d->opts.self.replaces == d->opts.self.id)
		discovery_renew_id(d);
	while ((err = discovery_join(d, &out->joined, msg)) == TALLY_EAGAIN) {
		out->is_founder = discovery_should_bootstrap(d);
		if (out->is_founder)
			break;
		discovery_wait(d);
	}
	alarm_clear(ALARM_JOIN_STUCK);
	out->id = d->opts.self.id;
	pthread_mutex_lock(&d->lock);
	d->is_over = true;
	pthread_mutex_unlock(&d->lock);
	return out->is_founder ? 0 : err;
}

int discovery_save(const char *data_dir, const struct discovery_result *result,
    struct tally_errmsg *msg)
{
	struct peer_saved saved = {.join_index = result->joined.index};

	peer_saved_init(&saved, result->id, &result->joined);
	return peer_file_save(data_dir, &saved, msg);
}
