// SPDX-License-Identifier: Apache-2.0
/* The published member list, replication lag and commit announcements.
 *
 * Only the Raft thread may read libraft's configuration. Other threads get a
 * copy, which is renewed when the configuration changes and on every tick. It
 * is the latest one, which may not be committed. */
#include <config.h>

#include "daemon/consensus/node_priv.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/mem.h"

/* --- member list */

void node_put_address(const struct msg_member *m, char out[NODE_ADDRESS_LEN])
{
	char replaces[24] = "";

	if (m->replaces)
		(void)snprintf(
		    replaces, sizeof(replaces), "+%" PRIu64, m->replaces);
	(void)snprintf(out, NODE_ADDRESS_LEN, "%" PRIu64 "%s/%s@%s", m->id,
	    replaces, m->name, m->address);
}

/* Parse "ID[+REPLACES][/NAME]@ADDRESS" into a zeroed member. */
static void node_get_address(const char *conf, struct node_member *out)
{
	const char *slash = strchr(conf, '/'), *at = strchr(conf, '@');
	const char *after_id = conf + strspn(conf, "0123456789");

	if (*after_id == '+')
		out->replaces = strtoull(after_id + 1, NULL, 10);
	if (!at)
		return;
	(void)snprintf(out->address, sizeof(out->address), "%s", at + 1);
	if (slash && slash < at)
		(void)snprintf(out->name, sizeof(out->name), "%.*s",
		    (int)(at - slash - 1), slash + 1);
}

void node_stamp_append(void *arg)
{
	struct node *n = arg;
	uint64_t index = raft_last_index(&n->raft);
	int64_t now = tally_clock_mono_ms();
	struct node_stamp *last =
	    &n->stamps[(n->nstamps + NODE_LAG_RING - 1) % NODE_LAG_RING];

	if (n->nstamps && last->ms == now) {
		last->index = index;
		return;
	}
	n->stamps[n->nstamps++ % NODE_LAG_RING] =
	    (struct node_stamp){.index = index, .ms = now};
}

/* Return when index was appended, or the oldest recorded time if it is
 * older. */
static int64_t node_stamp_of(const struct node *n, uint64_t index)
{
	uint64_t have = n->nstamps < NODE_LAG_RING ? n->nstamps : NODE_LAG_RING;
	int64_t ms = tally_clock_mono_ms();

	for (uint64_t i = 1; i <= have; i++) {
		const struct node_stamp *s =
		    &n->stamps[(n->nstamps - i) % NODE_LAG_RING];

		if (s->index < index)
			break;
		ms = s->ms;
	}
	return ms;
}

/* Return the age of the follower's first missing entry. The timestamp is cached
 * while the follower is stalled, since the ring may overwrite it. A new leader
 * sets match to 0, and knows only that its own entries are missing. */
static int64_t node_lag_ms(
    struct node *n, struct node_lag *l, uint64_t id, uint64_t match)
{
	if (match >= raft_last_index(&n->raft) ||
	    (!match && n->lead_term != raft_current_term(&n->raft))) {
		*l = (struct node_lag){.id = id, .match = match};
		return 0;
	}
	if (l->id != id || l->match != match || !l->since_ms)
		*l = (struct node_lag){.id = id,
		    .match = match,
		    .since_ms =
			node_stamp_of(n, match ? match + 1 : n->barrier_index)};
	return tally_clock_mono_ms() - l->since_ms;
}

static void node_fill_member(
    struct node *n, unsigned i, struct node_member *out)
{
	const struct raft_server *s = &n->raft.configuration.servers[i];
	raft_index match = 0;

	*out =
	    (struct node_member){.id = s->id, .role = (enum msg_role)s->role};
	node_get_address(s->address, out);
	out->last_recv_ms = adapter_last_recv_ms(&n->adapter, s->id);
	if (raft_match_index(&n->raft, s->id, &match))
		return;
	out->match_index = match;
	if (s->role != RAFT_SPARE)
		out->lag_ms = node_lag_ms(n, &n->lags[i], s->id, match);
}

static bool node_has_server(const struct raft_configuration *c, uint64_t id)
{
	for (unsigned i = 0; i < c->n; i++)
		if (c->servers[i].id == id)
			return true;
	return false;
}

/* Find the member being removed. Raft changes one member at a time. */
static uint64_t node_find_leaving(const struct node *n)
{
	const struct raft_configuration *c = &n->raft.configuration_committed;

	if (!n->raft.configuration_uncommitted_index)
		return 0;
	for (unsigned i = 0; i < c->n; i++)
		if (!node_has_server(&n->raft.configuration, c->servers[i].id))
			return c->servers[i].id;
	return 0;
}

void node_publish_members(struct node *n)
{
	const struct raft_configuration *c = &n->raft.configuration;
	unsigned count = c->n < MSG_MEMBERS_MAX ? c->n : MSG_MEMBERS_MAX;
	unsigned voters = 0;
	bool is_voter = false;

	atomic_store(&n->leaving, node_find_leaving(n));
	pthread_mutex_lock(&n->members_lock);
	for (unsigned i = 0; i < count; i++) {
		node_fill_member(n, i, &n->members[i]);
		if (n->members[i].role != MSG_ROLE_VOTER)
			continue;
		voters++;
		is_voter |= n->members[i].id == n->opts.id;
	}
	n->nmembers = count;
	pthread_mutex_unlock(&n->members_lock);
	atomic_store(&n->nmembers_view, count);
	atomic_store(&n->voters, voters);
	atomic_store(&n->is_voter, is_voter);
	n->conf_index = n->raft.configuration_uncommitted_index
			    ? n->raft.configuration_uncommitted_index
			    : n->raft.configuration_committed_index;
}

size_t node_members(struct node *n, struct node_member *out, size_t max)
{
	size_t count;

	pthread_mutex_lock(&n->members_lock);
	count = n->nmembers < max ? n->nmembers : max;
	memcpy(out, n->members, count * sizeof(*out));
	pthread_mutex_unlock(&n->members_lock);
	return count;
}

uint64_t node_leaving(struct node *n)
{
	return atomic_load(&n->leaving);
}

bool node_is_followed(struct node *n)
{
	const struct raft_configuration *c = &n->raft.configuration;
	uint64_t last = raft_last_index(&n->raft);

	for (unsigned i = 0; i < c->n && i < MSG_MEMBERS_MAX; i++) {
		const struct node_lag *l = &n->lags[i];
		raft_index match;

		if (c->servers[i].role == RAFT_SPARE ||
		    l->id != c->servers[i].id ||
		    raft_match_index(&n->raft, l->id, &match))
			continue;
		if (match > l->match && match + NODE_TRAILING_MIN < last)
			return true;
	}
	return false;
}

/* --- commit announcements
 *
 * libraft sends the commit index only with the next entry or heartbeat, so the
 * leader announces it separately. It does so at once if a client of the
 * follower is waiting for it. Otherwise it waits NODE_ANNOUNCE_MS, within which
 * a busy cluster sends the next entry anyway. */

bool node_is_reachable(struct node *n, uint64_t id)
{
	int64_t last = adapter_last_recv_ms(&n->adapter, id);

	return last && tally_clock_mono_ms() - last <=
			   2 * (int64_t)n->opts.election_timeout_ms;
}

/* Send the commit index to the followers that await it, or to all that lack it.
 * Returns true if another follower still lacks it. */
static bool node_send_commit(struct node *n, bool to_all)
{
	const struct raft_configuration *c = &n->raft.configuration;
	uint64_t commit = raft_commit_index(&n->raft);
	bool is_any = false;

	if (n->lead != LEAD_READY || !node_is_in_lead_term(n))
		return false;
	for (unsigned i = 0; i < c->n; i++) {
		uint64_t id = c->servers[i].id;
		const struct adapter_peer *p;
		raft_index index;

		if (id == n->opts.id || c->servers[i].role == RAFT_SPARE ||
		    raft_match_index(&n->raft, id, &index))
			continue;
		/* A follower accepts only an index that its log has. */
		if (index > commit)
			index = commit;
		/* Only entries from the barrier onward are known to be of this
		 * term. */
		if (index < n->barrier_index ||
		    index <= adapter_sent_commit(&n->adapter, id) ||
		    !node_is_reachable(n, id))
			continue;
		p = adapter_peer(&n->adapter, id);
		if (to_all || (p && p->awaited > p->sent_commit))
			adapter_announce_commit(&n->adapter, id, index);
		else
			is_any = true;
	}
	return is_any;
}

static void on_announce(uv_timer_t *h)
{
	struct node *n = h->data;

	/* The next entry will carry the commit index. */
	if (n->pipeline.entries &&
	    tally_clock_mono_ms() - n->submit_ms < NODE_ANNOUNCE_MS)
		(void)uv_timer_start(h, on_announce, NODE_ANNOUNCE_MS, 0);
	else
		(void)node_send_commit(n, true);
}

void node_announce_commit(struct node *n)
{
	if (node_send_commit(n, false) &&
	    !uv_is_active((uv_handle_t *)&n->announce_timer))
		(void)uv_timer_start(
		    &n->announce_timer, on_announce, NODE_ANNOUNCE_MS, 0);
}

void node_set_awaited(struct node *n, uint64_t id, uint64_t index)
{
	struct adapter_peer *p = adapter_peer(&n->adapter, id);

	if (p && index > p->awaited)
		p->awaited = index;
}

struct announce_task {
	struct node_task task;
	uint64_t id;
	uint64_t index;
};

static void run_announce(struct node *n, struct node_task *task)
{
	struct announce_task *t = list_of(task, struct announce_task, task);

	node_set_awaited(n, t->id, t->index);
	free(t);
}

void node_announce_now(struct node *n, uint64_t id, uint64_t index)
{
	struct announce_task *t = tally_new(struct announce_task);

	*t = (struct announce_task){
	    .task.run = run_announce, .id = id, .index = index};
	node_post(n, &t->task);
}

void node_member_tick(struct node *n)
{
	node_publish_members(n);
	node_check_op(n);
	node_retry_op(n);
}

void node_member_init(struct node *n)
{
	(void)pthread_mutex_init(&n->members_lock, NULL);
	(void)uv_timer_init(&n->loop, &n->leave_timer);
	n->leave_timer.data = n;
}
