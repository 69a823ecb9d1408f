// SPDX-License-Identifier: Apache-2.0
/*
 * Join requests and the bootstrap decision, before Raft starts.
 */
#include <config.h>

#include <sodium.h>
#include <uv.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/cluster/peer_priv.h"
#include "base/hash.h"
#include "daemon/cluster/discovery.h"
#include "daemon/cluster/peer_file.h"
#include "daemon/util/alarm.h"
#include "daemon/util/node_id.h"

enum {
	DISCOVERY_RETRY_MS = 250,
	DISCOVERY_LISTEN_MS = 1000, /* for invitations, before bootstrapping */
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

	pthread_mutex_t lock; /* protects the rest */
	pthread_cond_t done;
	bool may_bootstrap;
	struct peer_saved known; /* from DIR/peers or an invitation */
	bool is_done; /* the call in progress has set err and response */
	int err;
	struct tally_buf response;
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
	(void)pthread_cond_init(&d->done, NULL);
	tally_buf_init(&d->response, MSG_STATUS_MAX);
	if (opts->corrupt_member)
		d->known = *opts->corrupt_member;
	else
		peer_file_read(opts->data_dir, &d->known);
	d->may_bootstrap = !d->known.npeers && !d->known.has_joined &&
			   (!d->first || opts->bootstrap_expect);
	if (d->known.npeers) {
		d->opts.self.replaces = d->known.self;
		memcpy(d->opts.self.cluster, d->known.cluster, MSG_CLUSTER_LEN);
	}
	return d;
}

void discovery_free(struct discovery *d)
{
	if (!d)
		return;
	(void)pthread_cond_destroy(&d->done);
	(void)pthread_mutex_destroy(&d->lock);
	tally_buf_fini(&d->response);
	free(d);
}

void discovery_on_request(struct discovery *d, struct transport_req *r)
{
	struct msg_joined cluster;
	struct tally_buf body;

	pthread_mutex_lock(&d->lock);
	if (r->type == MSG_INVITE && d->may_bootstrap &&
	    !peer_invite_decode(r, &cluster)) {
		tally_log(TALLY_LOG_INFO,
		    "an existing cluster lists this node's address; joining it",
		    F_STR("from", r->from), F_END);
		peer_saved_init(&d->known, 0, &cluster);
		d->may_bootstrap = false;
	}
	if (r->type == MSG_JOIN && d->opts.corrupt_member) {
		peer_reply_text(r, TALLY_ECORRUPT, "the node's log is corrupt");
	} else if (r->type != MSG_DISCOVER) {
		peer_reply_text(
		    r, TALLY_EAGAIN, "the node has not joined a cluster yet");
	} else if (!d->may_bootstrap) {
		peer_reply_text(r, TALLY_EBUSY,
		    "the node is waiting for an existing cluster, or lacks "
		    "--bootstrap-expect");
	} else {
		tally_buf_init(&body, MSG_STATUS_MAX);
		msg_discover_encode(&d->self, &body);
		peer_reply(r, &body);
	}
	pthread_mutex_unlock(&d->lock);
}

static void on_response(int err, struct tally_bytes body, void *arg)
{
	struct discovery *d = arg;

	pthread_mutex_lock(&d->lock);
	tally_buf_reset(&d->response);
	tally_buf_put(&d->response, body.p, body.len);
	d->err = err;
	d->is_done = true;
	/* Only a member refuses guests. */
	if (err == TALLY_EPERM)
		d->may_bootstrap = false;
	(void)pthread_cond_signal(&d->done);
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
	    .timeout_ms = PEER_JOIN_CALL_MS,
	    .cb = on_response,
	    .arg = d};

	d->is_done = false;
	transport_call(d->opts.transport, &call);
	pthread_mutex_lock(&d->lock);
	while (!d->is_done)
		(void)pthread_cond_wait(&d->done, &d->lock);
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

/* Return 0 if all listed nodes wait to form this cluster and this is the first.
 */
static int discovery_survey(struct discovery *d)
{
	uint64_t instances[MSG_MEMBERS_MAX], first = d->self.instance;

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
		if (address == d->first)
			first = m.instance;
	}
	if (first != d->self.instance)
		return tally_fail(&d->reason, TALLY_EAGAIN,
		    "%s is about to bootstrap the cluster", d->first);
	return 0;
}

static bool discovery_should_bootstrap(struct discovery *d)
{
	bool may;

	pthread_mutex_lock(&d->lock);
	may = d->may_bootstrap;
	pthread_mutex_unlock(&d->lock);
	if (!may || discovery_survey(d) ||
	    tally_clock_mono_ms() - d->start_ms < DISCOVERY_LISTEN_MS)
		return false;
	pthread_mutex_lock(&d->lock);
	may = d->may_bootstrap; /* an invitation may have arrived */
	d->may_bootstrap = false;
	pthread_mutex_unlock(&d->lock);
	return may;
}

/* --- joining */

static int discovery_renew_id(struct discovery *d, struct tally_errmsg *msg)
{
	struct msg_join *self = &d->opts.self;
	int err;

	self->replaces = self->id;
	self->is_id_configured = false;
	self->id = node_id_random();
	err = node_id_replace(d->opts.data_dir, self->id, 0, msg);
	if (!err)
		tally_log(TALLY_LOG_INFO,
		    "this node has lost its log and rejoins under a new id",
		    F_U64("old_id", self->replaces), F_U64("node_id", self->id),
		    F_END);
	return err;
}

/* Request admission at address. Returns TALLY_EAGAIN if a retry may succeed. */
static int discovery_join_at(struct discovery *d, const char *address,
    struct msg_joined *out, struct tally_errmsg *msg)
{
	struct tally_buf body;
	int err;

	d->opts.self.uptime_ms =
	    (uint64_t)(tally_clock_mono_ms() - d->start_ms);
	tally_buf_init(&body, MSG_STATUS_MAX);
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
	    err == TALLY_EINVAL)
		return tally_fail(
		    msg, err, "cannot join the cluster at %s", d->reason.text);
	if (err == TALLY_EEXIST && discovery_renew_id(d, msg))
		return TALLY_EIO;
	return TALLY_EAGAIN;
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
		voters += is_voter;
		corrupt += is_voter && d->err == TALLY_ECORRUPT;
	}
	if (err == TALLY_EAGAIN && discovery_is_hopeless(d, voters, corrupt))
		return tally_fail(msg, TALLY_ECORRUPT,
		    "so many members have corrupt logs that no majority can "
		    "admit this node");
	return err;
}

static void discovery_wait(struct discovery *d)
{
	int64_t now_ms = tally_clock_mono_ms();

	if (*d->reason.text && now_ms - d->log_ms >= DISCOVERY_LOG_MS) {
		d->log_ms = now_ms;
		tally_log(TALLY_LOG_INFO, "waiting to join a cluster",
		    F_STR("reason", d->reason.text), F_END);
	}
	if (now_ms - d->start_ms >= PEER_JOIN_STUCK_MS)
		alarm_raise(ALARM_JOIN_STUCK, "not admitted to a cluster: %s",
		    d->reason.text);
	uv_sleep(DISCOVERY_RETRY_MS);
}

int discovery_run(
    struct discovery *d, struct discovery_result *out, struct tally_errmsg *msg)
{
	struct peer_saved saved = {0};
	int err;

	out->is_founder = false;
	if (d->opts.self.replaces == d->opts.self.id &&
	    discovery_renew_id(d, msg))
		return TALLY_EIO;
	while ((err = discovery_join(d, &out->joined, msg)) == TALLY_EAGAIN) {
		out->is_founder = discovery_should_bootstrap(d);
		if (out->is_founder)
			break;
		discovery_wait(d);
	}
	alarm_clear(ALARM_JOIN_STUCK);
	out->id = d->opts.self.id;
	if (err)
		return out->is_founder ? 0 : err;
	pthread_mutex_lock(&d->lock);
	d->may_bootstrap = false;
	pthread_mutex_unlock(&d->lock);
	peer_saved_init(&saved, out->id, &out->joined);
	saved.join_index = out->joined.index;
	return peer_file_save(d->opts.data_dir, &saved, msg);
}
