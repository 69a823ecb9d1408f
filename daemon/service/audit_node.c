// SPDX-License-Identifier: Apache-2.0
/* Opens and anchors the audit trail, and records settings and members. */
#include <config.h>

#include "daemon/service/audit_node.h"

#include <pthread.h>

#include "audit/anchor.h"
#include "daemon/util/data_dir.h"

enum {
	/* The trail may use this fraction of min_free_bytes, since the store
	 * can accept writes into its free pages while the disk is that full. */
	RESERVE_DIVISOR = 4,
	SETTING_MAX = 2000, /* bytes of a value that are recorded */
};

struct audit_node {
	struct audit *trail;
	struct tally_buf settings[CONF_FIELDS]; /* as last recorded */
	bool is_connected; /* host_connect has been noticed */
	size_t nmembers;
	struct peer_info members[MSG_MEMBERS_MAX];

	/* How the trail's thread can write the store. The API thread takes the
	 * lock only at startup and shutdown. */
	pthread_mutex_t lock;
	struct apply *apply; /* while that thread runs */
	struct store *store; /* after it has stopped */
	uint64_t node_id;

	pthread_mutex_t anchor_lock; /* never held while waiting */
	struct audit_anchor anchor;  /* the newest */
};

struct audit *audit_node_trail(struct host *h)
{
	const struct audit_node *a = host_state(h, &audit_node_service);

	return a->trail;
}

static void add(
    struct json_writer *line, const char *name, struct tally_bytes value)
{
	value.len = value.len < SETTING_MAX ? value.len : SETTING_MAX;
	json_bytes(line, name, value);
}

/* --- The anchor */

static int store_anchor(struct store *store, void *arg)
{
	struct audit_node *a = arg;
	struct audit_anchor anchor;

	(void)pthread_mutex_lock(&a->anchor_lock);
	anchor = a->anchor;
	(void)pthread_mutex_unlock(&a->anchor_lock);
	return audit_anchor_set(store, a->node_id, &anchor);
}

static int on_anchor(
    const struct audit_anchor *anchor, bool is_urgent, void *arg)
{
	struct audit_node *a = arg;
	int err = 0;

	(void)pthread_mutex_lock(&a->anchor_lock);
	a->anchor = *anchor;
	(void)pthread_mutex_unlock(&a->anchor_lock);
	(void)pthread_mutex_lock(&a->lock);
	if (a->apply && is_urgent)
		err = apply_call(a->apply, store_anchor, a);
	else if (a->apply)
		apply_call_later(a->apply, store_anchor, a);
	else if (a->store)
		err = store_anchor(a->store, a);
	else
		err = TALLY_EAGAIN;
	(void)pthread_mutex_unlock(&a->lock);
	return err;
}

static void set_writer(
    struct audit_node *a, struct apply *apply, struct store *store)
{
	(void)pthread_mutex_lock(&a->lock);
	a->apply = apply;
	a->store = store;
	(void)pthread_mutex_unlock(&a->lock);
}

/* --- Settings */

static void record_settings(struct host *h, struct audit_node *a, bool is_start)
{
	const struct conf *conf = h->opts.conf;

	for (enum conf_id id = 0; a->trail && id < CONF_FIELDS; id++) {
		struct tally_buf was = a->settings[id], *is = &a->settings[id];

		tally_buf_init(is, SIZE_MAX);
		conf_text(conf, id, is);
		if (is_start ? conf->source[id] != CONF_FROM_DEFAULT
			     : !tally_bytes_eq(tally_buf_bytes(&was),
				   tally_buf_bytes(is))) {
			struct json_writer *line =
			    audit_begin(a->trail, "setting");

			add(line, "name", tally_bytes_str(conf_name(id)));
			if (!is_start)
				add(line, "from", tally_buf_bytes(&was));
			add(line, "to", tally_buf_bytes(is));
			audit_end(a->trail);
		}
		tally_buf_fini(&was);
	}
}

void audit_node_settings(struct host *h)
{
	record_settings(h, host_state(h, &audit_node_service), false);
}

/* --- Members */

static void record_member(
    struct audit_node *a, const char *action, const struct peer_info *m)
{
	struct json_writer *line = audit_begin(a->trail, "member");

	json_str(line, "action", action);
	json_u64_str(line, "node", m->id);
	json_str(line, "role", msg_role_name(m->role));
	add(line, "name", tally_bytes_str(m->name));
	add(line, "address", tally_bytes_str(m->address));
	audit_end(a->trail);
}

/* Every node records every change, however it was requested. */
static void record_members(struct host *h, struct audit_node *a)
{
	struct peer_info members[MSG_MEMBERS_MAX];
	const size_t n = host_members(h, members);

	for (size_t i = 0; i < n; i++) {
		const struct peer_info *was =
		    peer_info_find(a->members, a->nmembers, members[i].id);

		if (!was)
			record_member(a, a->is_connected ? "join" : "present",
			    &members[i]);
		else if (was->role != members[i].role)
			record_member(a, "role", &members[i]);
	}
	for (size_t i = 0; i < a->nmembers; i++)
		if (!peer_info_find(members, n, a->members[i].id))
			record_member(a, "remove", &a->members[i]);
	memcpy(a->members, members, n * sizeof(*members));
	a->nmembers = n;
}

/* --- Life cycle */

static void on_second(struct host *h, void *state)
{
	struct audit_node *a = state;

	if (!a->is_connected && !http_server_draining(h->http)) {
		/* Admission may have changed the id. */
		a->node_id = node_view(h->parts.node).id;
		set_writer(a, h->parts.apply, NULL);
	}
	if (a->trail && h->parts.cluster)
		record_members(h, a);
	a->is_connected = true;
}

/* The first pass of the event loop need not wait for the first second. */
static void on_idle(struct host *h, void *state)
{
	const struct audit_node *a = state;

	if (!a->is_connected)
		on_second(h, state);
}

static void on_cancel(struct host *h, void *state)
{
	(void)h;
	set_writer(state, NULL, NULL);
}

static int on_open(struct host *h, void *state, struct tally_errmsg *msg)
{
	const struct conf *conf = h->opts.conf;
	struct audit_node *a = state;
	const struct tally_path dir = data_dir_path(conf->data_dir, "audit");
	struct audit_opts opts = {.dir = dir.s,
	    .max_bytes = conf->audit.max_bytes,
	    .min_free_bytes = conf->min_free_bytes / RESERVE_DIVISOR,
	    .on_anchor = on_anchor,
	    .arg = a};
	struct json_writer *line;
	int err;

	(void)pthread_mutex_init(&a->lock, NULL);
	(void)pthread_mutex_init(&a->anchor_lock, NULL);
	if (!conf->audit.max_bytes)
		return 0;
	err = audit_anchor_get(h->opts.store, h->opts.node_id, &opts.anchor);
	if (err)
		return tally_fail(msg, err,
		    "cannot read the anchor of the audit trail: %s",
		    tally_err_text(err));
	err = audit_open(&opts, &a->trail, msg);
	if (err)
		return err;
	audit_report_crash(a->trail);
	line = audit_begin(a->trail, "start");
	json_u64_str(line, "node", h->opts.node_id);
	json_str(line, "version", PACKAGE_VERSION);
	audit_end(a->trail);
	record_settings(h, a, true);
	return 0;
}

static void on_close(struct host *h, void *state)
{
	struct audit_node *a = state;

	set_writer(a, NULL, a->node_id ? h->opts.store : NULL);
	if (a->trail) {
		(void)audit_begin(a->trail, "stop");
		audit_end(a->trail);
	}
	audit_close(a->trail);
	for (int i = 0; i < CONF_FIELDS; i++)
		tally_buf_fini(&a->settings[i]);
	(void)pthread_mutex_destroy(&a->lock);
	(void)pthread_mutex_destroy(&a->anchor_lock);
}

const struct service audit_node_service = {
    .size = sizeof(struct audit_node),
    .open = on_open,
    .on = {[SERVICE_SECOND] = on_second,
	[SERVICE_IDLE] = on_idle,
	[SERVICE_CANCEL] = on_cancel,
	[SERVICE_CLOSE] = on_close},
};
