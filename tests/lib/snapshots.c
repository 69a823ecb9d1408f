// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/snapshots.h"

#include <dirent.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#ifndef SNAPSHOT_TCP
#include "lib/fake_transport.h"
#endif
#include "lib/run.h"
#include "daemon/metrics/metrics.h"
#include "lib/test_clock.h"

struct member copies_members[COPIES_NODES];
struct member *const copies_leader = &copies_members[COPIES_LEADER];
struct member *const copies_follower = &copies_members[COPIES_FOLLOWER];

static pthread_mutex_t watch = PTHREAD_MUTEX_INITIALIZER;
static pthread_t served_by; /* Runs on the peer thread. */

void node_pin(struct node *n, unsigned ms)
{
	ck_assert_uint_eq(ms, SNAPSHOT_PIN_MS);
	atomic_fetch_add(&n->pins, 1);
}

void node_set_applied(struct node *n, uint64_t index)
{
	atomic_store(&n->applied, index);
}

pthread_t copies_served_by(void)
{
	pthread_t by;

	pthread_mutex_lock(&watch);
	by = served_by;
	pthread_mutex_unlock(&watch);
	return by;
}

static void on_request(struct transport_req *r, void *arg)
{
	struct member *m = arg;

	pthread_mutex_lock(&watch);
	served_by = pthread_self();
	pthread_mutex_unlock(&watch);
	if (atomic_load(&m->is_up))
		snapshot_on_request(m->copy, r);
	else
		transport_reply(r, TALLY_EAGAIN, tally_bytes(NULL, 0));
}

#ifdef SNAPSHOT_TCP
static const uint8_t secret[32] = {1};

void copies_link(unsigned id)
{
	struct member *m = &copies_members[id];
	char listen[64];
	struct transport_opts opts = {
	    .secrets.current = secret,
	    .cluster = store_cluster_id(copies_leader->f.store),
	    .id = id,
	    .listen = listen,
	    .on_request = on_request,
	    .arg = m,
	};
	struct tally_errmsg msg;

	(void)snprintf(listen, sizeof(listen), "127.0.0.1:%u", m->port);
	ck_assert_msg(
	    transport_start(&opts, &m->link, &msg) == 0, "%s", msg.text);
	m->port = transport_port(m->link);
	for (unsigned i = 1; i < COPIES_NODES; i++) {
		if (i == id || !copies_members[i].link)
			continue;
		(void)snprintf(listen, sizeof(listen), "127.0.0.1:%u", m->port);
		transport_set_address(copies_members[i].link, id, listen);
		(void)snprintf(listen, sizeof(listen), "127.0.0.1:%u",
		    copies_members[i].port);
		transport_set_address(m->link, i, listen);
	}
}
#else
void copies_link(unsigned id)
{
	copies_members[id].link =
	    fake_transport_new(id, on_request, &copies_members[id]);
}
#endif

void copies_start(unsigned id)
{
	struct member *m = &copies_members[id];
	struct snapshot_opts opts = {
	    .node = &m->node,
	    .apply = m->f.apply,
	    .store = m->f.store,
	    .data_dir = m->f.dir,
	    .min_free_bytes = m->min_free_bytes,
	    .keep_ms = m->keep_ms,
	    .full_ms = m->full_ms,
	    .on_full = m->on_full,
	};
	struct tally_errmsg msg;

	copies_link(id);
	opts.transport = m->link;
	ck_assert_msg(
	    snapshot_start(&opts, &m->copy, &msg) == 0, "%s", msg.text);
	atomic_store(&m->is_up, true);
}

void copies_stop(unsigned id)
{
	struct member *m = &copies_members[id];

	if (!m->link)
		return;
	transport_stop(m->link);
	atomic_store(&m->is_up, false);
	snapshot_free(m->copy);
	transport_free(m->link);
	m->link = NULL;
}

void copies_open(void)
{
	test_clock_start();
	metrics_init(0);
	memset(copies_members, 0, sizeof(copies_members));
	applier_open(&copies_leader->f, NULL);
	applier_open(
	    &copies_follower->f, store_cluster_id(copies_leader->f.store));
	copies_leader->f.value_bytes = copies_follower->f.value_bytes = 20000;
	copies_start(COPIES_LEADER);
	copies_start(COPIES_FOLLOWER);
}

void copies_close(void)
{
#ifndef SNAPSHOT_TCP
	fake_transport_on_answer(NULL);
#endif
	for (unsigned i = 0; i < COPIES_NODES; i++) {
		copies_stop(i);
		if (copies_members[i].f.dir)
			applier_close(&copies_members[i].f);
	}
}

void copies_fill(struct member *m, uint64_t first, uint64_t last)
{
	applier_push(&m->f, first, last, false);
	applier_flush(&m->f, last);
}

void copies_nap(void)
{
	struct timespec t = {.tv_nsec = 2000000};

	(void)nanosleep(&t, NULL);
}

unsigned copies_files(const struct member *m, const char *sub)
{
	char path[4096];
	struct dirent *e;
	unsigned n = 0;
	DIR *d;

	(void)snprintf(path, sizeof(path), "%s/%s", m->f.dir, sub);
	d = opendir(path);
	while (d && (e = readdir(d)) != NULL)
		n += e->d_name[0] != '.';
	if (d)
		(void)closedir(d);
	return n;
}

bool copies_is_idle(void)
{
	unsigned percent;

	return !snapshot_is_fetching(copies_follower->copy, &percent);
}
