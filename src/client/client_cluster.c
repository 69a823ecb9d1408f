// SPDX-License-Identifier: Apache-2.0
/*
 * Pinning of the cluster id, and detection of rollbacks. The server's half is
 * daemon/service/routing.c, and doc/API.md specifies the headers.
 *
 * The client pins the cluster of its first successful response and names it in
 * every request, so nodes of other clusters refuse the request. It moves to
 * another cluster when a majority of its sources belong to it, as they do after
 * a restore or `tally recover`. Exactly half suffices for a descendant of the
 * pinned cluster, such as a standby that has taken over. Descent has one
 * direction, so two halves cannot take turns. A move counts as a rollback.
 *
 * It also pins the tenant of its first API key, so that a wrong key in the key
 * file cannot move it to the data of another tenant.
 */
#include <config.h>

#include "client/client_priv.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>

uint64_t tally_rollbacks(const struct tally *t)
{
	return atomic_load(&t->rollbacks);
}

void tally_cluster_id(const struct tally *t, char out[TALLY_CLUSTER_ID_MAX])
{
	tally_shared_lock();
	(void)snprintf(out, TALLY_CLUSTER_ID_MAX, "%s", t->cluster);
	tally_shared_unlock();
}

void tally_tenant_name(const struct tally *t, char *out, size_t size)
{
	const char *name = t->tenant;

	tally_shared_lock();
	/* Requests never name the default, so the API key decides. */
	if (strcmp(name, "default") == 0 && *t->key_tenant)
		name = t->key_tenant;
	(void)snprintf(out, size, "%s", name);
	tally_shared_unlock();
}

/* Return the highest revision that the process s->instance has reported. */
static uint64_t source_revision(
    const struct tally *t, const struct tally_source *s)
{
	/* A single source also reported the revisions noted from streams. */
	return t->n_sources == 1 && !s->is_restarting
		   ? MAX(tally_seen_revision(t), s->revision)
		   : s->revision;
}

void tally_observe_reported(struct tally *t, const struct tally_response *a,
    uint64_t rollbacks, uint64_t revision)
{
	tally_shared_lock();
	for (unsigned i = 0; i < t->n_sources; i++) {
		struct tally_source *s = &t->sources[i];

		if (s->text == a->source && !s->is_restarting &&
		    rollbacks == tally_rollbacks(t))
			s->revision = MAX(s->revision, revision);
	}
	tally_shared_unlock();
}

void tally_cluster_put_headers(struct tally *t, const struct tally_source *s,
    struct tally_buf *head, struct tally_epoch *epoch)
{
	tally_shared_lock();
	epoch->changes = s->changes;
	if (*t->cluster)
		tally_buf_printf(head, "X-Tally-Cluster: %s\r\n", t->cluster);
	if (*t->key_tenant && t->key_file)
		tally_buf_printf(
		    head, "X-Tally-Key-Tenant: %s\r\n", t->key_tenant);
	if (*s->instance)
		tally_buf_printf(head, "X-Tally-Seen: %s %" PRIu64 "\r\n",
		    s->instance, source_revision(t, s));
	tally_shared_unlock();
}

/* A node names no instance until it has caught up after a restart. Until then,
 * its revisions must not be attributed to the previous process. */
static void source_observe(
    struct tally *t, struct tally_source *s, const struct tally_parse *ps)
{
	bool is_restarting = !*ps->instance;

	s->revision = source_revision(t, s);
	s->changes +=
	    is_restarting != s->is_restarting ||
	    (!is_restarting && strcmp(s->instance, ps->instance) != 0);
	s->is_restarting = is_restarting;
	if (is_restarting)
		return;
	memcpy(s->instance, ps->instance, sizeof(s->instance));
	if (ps->a->revision > s->revision)
		s->revision = ps->a->revision;
}

/* Report whether the other cluster that sent ps replaces the pinned one. */
static bool cluster_is_replaced(
    const struct tally *t, const struct tally_parse *ps)
{
	unsigned n = 0;

	for (unsigned i = 0; i < t->n_sources; i++)
		n += strcmp(t->sources[i].cluster, ps->cluster) == 0;
	return 2 * n + ps->is_descendant > t->n_sources;
}

/* Forget all revisions, and pin cluster. */
static void cluster_roll_back(struct tally *t, const char *cluster)
{
	for (unsigned i = 0; i < t->n_sources; i++) {
		t->sources[i].instance[0] = '\0';
		t->sources[i].revision = 0;
	}
	memcpy(t->cluster, cluster, sizeof(t->cluster));
	atomic_store(&t->seen, 0);
	atomic_fetch_add(&t->rollbacks, 1);
}

static void cluster_observe(struct tally *t, struct tally_source *s,
    const struct tally_parse *ps, const struct tally_epoch *epoch)
{
	bool is_foreign =
	    *t->cluster && *ps->cluster && strcmp(t->cluster, ps->cluster) != 0;
	uint64_t revision = ps->a->revision;

	memcpy(s->cluster, ps->cluster, sizeof(s->cluster));
	if (ps->is_rollback || (is_foreign && cluster_is_replaced(t, ps))) {
		cluster_roll_back(t, ps->cluster);
		return;
	}
	/* A node that is unavailable may not even know its cluster yet. */
	if (is_foreign || (!*t->cluster && ps->a->status == 503))
		return;
	if (*ps->cluster)
		memcpy(t->cluster, ps->cluster, sizeof(t->cluster));
	if (epoch->changes == s->changes) /* otherwise it may be outdated */
		source_observe(t, s, ps);
	tally_raise(&t->seen, revision);
}

void tally_cluster_observe(struct tally *t, struct tally_source *s,
    const struct tally_parse *ps, const struct tally_epoch *epoch)
{
	tally_shared_lock();
	if (!*t->key_tenant)
		memcpy(t->key_tenant, ps->key_tenant, sizeof(t->key_tenant));
	if (epoch->rollbacks == tally_rollbacks(t))
		cluster_observe(t, s, ps, epoch);
	tally_shared_unlock();
}
