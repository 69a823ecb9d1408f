// SPDX-License-Identifier: Apache-2.0
/* Finds a cluster's unencrypted copies, and deletes their archive. */
#include <config.h>

#include "repo/retention/plaintext.h"

#include "repo/snapshot/manifest_priv.h"

static bool is_base_of(const struct manifest *m, const struct plaintext *p)
{
	return m->is_base && timeline_id_eq(&m->timeline, &p->id);
}

static void count_manifests(const struct catalog *c, struct plaintext *p)
{
	p->backups = p->bases = 0;
	p->has_manifests = false;
	for (size_t i = 0; i < c->count; i++) {
		const struct manifest *m = &c->items[i];

		if (timeline_is_sealed(&m->timeline) ||
		    memcmp(m->timeline.cluster, p->id.cluster,
			STORE_CLUSTER_ID_LEN) != 0)
			continue;
		p->backups += !m->is_base;
		p->bases += m->is_base;
		p->has_manifests |=
		    !m->is_file && timeline_id_eq(&m->timeline, &p->id);
	}
}

static int on_remaining(const char *, uint64_t, void *)
{
	return TALLY_EEXIST;
}

int plaintext_scan(struct repo *r, const struct catalog *c,
    const struct timeline_id *own, enum chunk_evidence evidence,
    struct plaintext *p, struct tally_errmsg *msg)
{
	const bool had_objects = p->has_manifests || p->has_remains;
	const bool may_list = evidence != CHUNKS_ASSUME;
	int err;

	if (!timeline_is_sealed(own))
		return 0;
	p->id = repo_plain_timeline(r, own->cluster);
	count_manifests(c, p);
	if (p->has_manifests) {
		p->has_remains = false;
		return may_list && p->bases
			   ? timeline_peek_end(r, &p->id, &p->journal_end, msg)
			   : 0;
	}
	if (!may_list && !had_objects)
		return 0;
	err = object_list(r->objects, repo_name(&p->id, "%s", "").s, nullptr,
	    on_remaining, nullptr, msg);
	/* After a failure, the next scan must list them again. */
	p->has_remains = err != 0;
	return err == TALLY_EEXIST ? 0 : err;
}

bool plaintext_archive_is_expired(const struct plaintext *p,
    const struct catalog *c, const struct manifest *oldest)
{
	bool has_base = false;

	/* A node without the key, or a copy of the cluster, may have
	 * continued it. */
	if (!p->has_manifests || p->journal_end > oldest->state.revision)
		return false;
	for (const struct manifest *m = c->items; m != c->items + c->count;
	     m++) {
		if (!is_base_of(m, p))
			continue;
		if (m > oldest)
			return false;
		has_base = true;
	}
	return has_base;
}

struct deletion {
	struct repo *repo;
	const struct timeline_id *id;
	struct tally_errmsg *msg;
};

static int on_segment(const char *name, uint64_t, void *arg)
{
	const struct deletion *d = arg;

	return repo_delete(d->repo, d->id, name, d->msg);
}

/* The bases go last, because they show that there is something to delete. */
int plaintext_delete_archive(struct repo *r, const struct catalog *c,
    const struct plaintext *p, struct tally_errmsg *msg)
{
	int err = object_list(r->objects, repo_name(&p->id, "journal/").s,
	    nullptr, on_segment, &(struct deletion){r, &p->id, msg}, msg);

	for (size_t i = 0; !err && i < c->count; i++)
		if (is_base_of(&c->items[i], p))
			err = manifest_delete(r, &c->items[i], msg);
	return err;
}
