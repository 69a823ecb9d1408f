// SPDX-License-Identifier: Apache-2.0
/* Finds what the pins of a timeline need, and what of it is missing.
 *
 * Pins are read before the chunks are listed. A writer stores them in the
 * opposite order, so the chunks of every known pin must be there. */
#include <config.h>

#include "repo/retention/inventory.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/mem.h"
#include "repo/snapshot/layer.h"
#include "repo/snapshot/manifest_priv.h"
#include "repo/journal/segment_priv.h"
#include "repo/restore/resolve.h"
#include "repo/snapshot/snapshot.h"

/* A result besides the errors: only a new listing can decide. */
enum { NEEDS_LISTING = 1 };

struct marking {
	struct repo *repo;
	struct timeline_inventory *inventory;
	const struct timeline_id *id;
	enum chunk_evidence evidence;
	const struct tally_buf *listed;
	struct tally_buf unlisted; /* pinned chunks; the new ones if assuming */
	bool *is_pinned;           /* per listed chunk */
	uint64_t bytes;            /* of those, and of the segments so far */
	struct tally_buf refs, blobs;
	struct tally_errmsg *msg;
};

/* Read a chunk again if it is recorded as corrupt. If it is intact, the read
 * withdraws the record. Corruption is not an error here. */
static int reread(struct marking *k, const struct chunk_ref *ref, bool is_blob,
    struct tally_errmsg *why)
{
	struct tally_errmsg msg = {""};
	struct tally_buf raw = tally_buf(FRAME_RAW_MAX);
	int err;

	if (!k->repo->corrupt.len ||
	    !repo_is_corrupt(k->repo, chunk_ref_name(k->id, ref).s))
		return 0;
	err = is_blob ? chunk_ref_get_blob(k->repo, k->id, ref, &raw, &msg)
		      : chunk_ref_get(k->repo, k->id, ref, &raw, &msg);
	tally_buf_fini(&raw);
	return err && err != TALLY_ECORRUPT
		   ? tally_fail(why, err, "%s", msg.text)
		   : 0;
}

static bool is_assumed(const struct marking *k, const struct chunk_ref *ref)
{
	return k->evidence == CHUNKS_ASSUME &&
	       !chunk_refs_find(&k->inventory->cache.absent, ref);
}

/* Pin a list of chunks, which are those of blobs from index first_blob on.
 * Fails with TALLY_ECORRUPT only after pinning all. */
static int pin(struct marking *k, const struct tally_buf *refs,
    size_t first_blob, struct tally_errmsg *why)
{
	int err = 0;

	for (size_t i = 0; i < chunk_refs_count(refs); i++) {
		const struct chunk_ref *ref = chunk_refs_at(refs, i);
		const struct chunk_ref *found = chunk_refs_find(k->listed, ref);
		bool *flag =
		    found ? &k->is_pinned[found - chunk_refs_at(k->listed, 0)]
			  : NULL;
		int rc = 0;

		if (!found && is_assumed(k, ref)) {
			tally_buf_put(&k->unlisted, ref, sizeof(*ref));
			continue;
		}
		if (!found && k->evidence != CHUNKS_ASSUME)
			tally_buf_put(&k->unlisted, ref, sizeof(*ref));
		if (flag && !*flag) {
			*flag = true;
			k->bytes += found->size;
			if ((rc = reread(k, ref, i >= first_blob, why)))
				return rc;
		}
		/* Each truncated chunk needs a record of its damage. */
		if (!err || (err == TALLY_ECORRUPT && found && found->size &&
				found->size != ref->size))
			rc = chunk_ref_check(
			    k->repo, k->id, k->listed, ref, why);
		err = rc ? rc : err;
		/* It has returned, and so may have many others. */
		if (!err && !found && k->evidence == CHUNKS_ASSUME)
			return NEEDS_LISTING;
	}
	return err;
}

/* A pin is corrupt only if it still exists. Returns TALLY_ENOTFOUND if not. */
static int confirm_corruption(struct marking *k, const char *name, int err,
    const struct tally_errmsg *why)
{
	uint64_t size;

	if (err != TALLY_ECORRUPT)
		return err ? tally_fail(k->msg, err, "%s", why->text) : 0;
	err = object_stat(k->repo->objects, name, &size, k->msg);
	return err ? err : TALLY_ECORRUPT;
}

static void count_corruption(
    struct timeline_inventory *s, const struct tally_errmsg *why)
{
	s->corrupt++;
	s->corruption = *why;
}

static int inventory_segment(struct marking *k, struct segment *s)
{
	const struct repo_name name = segment_name(k->id, s->level, s->first);
	struct tally_errmsg why = {""};
	int err = pin(k, &s->chunks, 0, &why);

	k->bytes += s->size;
	k->inventory->bytes += s->size;
	if (!err && s->is_corrupt)
		err = tally_fail(&why, TALLY_ECORRUPT, "%s %s", name.s,
		    s->is_cold ? OBJECT_IS_COLD : "is corrupt");
	/* It will need its chunks once it is thawed. */
	k->inventory->has_opaque_pin |= s->is_cold;
	if (err == NEEDS_LISTING)
		return err;
	err = confirm_corruption(k, name.s, err, &why);
	s->is_corrupt = err != 0;
	if (err == TALLY_ECORRUPT)
		count_corruption(k->inventory, &why);
	return err == TALLY_ECORRUPT || err == TALLY_ENOTFOUND ? 0 : err;
}

/* Returns TALLY_ENOTFOUND if the manifest has been deleted. */
static int inventory_manifest(struct marking *k, struct manifest *m)
{
	struct layer_cache *layers = &k->inventory->cache.layers;
	struct tally_errmsg why = m->error;
	bool is_opaque = !m->is_trusted;
	int err = is_opaque ? TALLY_ECORRUPT : 0;
	size_t first_blob;

	tally_buf_reset(&k->refs);
	tally_buf_reset(&k->blobs);
	if (!err)
		err = layer_cache_list(
		    layers, k->repo, m, &k->refs, &k->blobs, &why);
	first_blob = chunk_refs_count(&k->refs);
	tally_buf_put(&k->refs, k->blobs.p, k->blobs.len);
	if (!err)
		err = repo_buf_error(&k->refs, &why);
	is_opaque |= err != 0;
	if (!err)
		err = pin(k, &k->refs, first_blob, &why);
	if (!err)
		layer_cache_settle(layers, m);
	else /* corrupt backups tend to lack the same chunks */
		chunk_refs_sort(&k->unlisted);
	/* The author of that verdict may have seen a later listing. */
	if (!err && m->status == BACKUP_CORRUPT && m->is_error_of_object &&
	    k->evidence != CHUNKS_LIST)
		return NEEDS_LISTING;
	err = confirm_corruption(k, manifest_name(m).s, err, &why);
	if (err && err != TALLY_ECORRUPT)
		return err;
	k->inventory->has_opaque_pin |= is_opaque;
	if (err && m->is_base)
		count_corruption(k->inventory, &why);
	if (m->is_trusted &&
	    (m->status == BACKUP_COMPLETE || m->is_error_of_object)) {
		m->status = err ? BACKUP_CORRUPT : BACKUP_COMPLETE;
		m->error = err ? why : (struct tally_errmsg){""};
		m->is_error_of_object = true;
	}
	return 0;
}

/* Report whether m may pin chunks of the timeline. */
static bool may_pin(const struct manifest *m, const struct timeline_id *id)
{
	return !m->is_file &&
	       (timeline_id_eq(&m->timeline, id) ||
		   (!m->is_trusted && timeline_id_eq(&m->timeline,
					  &(struct timeline_id){{0}, {0}})));
}

/* Scan the bases or the backups, from the newest to the oldest. Each base
 * comes after the segments that follow it. Retention of the archive cannot free
 * what the backups pin, nor its newest intact base and the journal after it. */
static int inventory_pins(struct marking *k, struct catalog *c, bool is_base)
{
	struct timeline_inventory *s = k->inventory;
	size_t segments = is_base ? s->timeline.count : 0;
	bool has_base = false;
	int err = 0;

	for (size_t i = c->count; !err && i-- > 0;) {
		struct manifest *m = &c->items[i];

		if (m->is_base != is_base || !may_pin(m, k->id))
			continue;
		while (!err && segments && m->is_trusted &&
		       s->timeline.segments[segments - 1].reach >
			   m->state.revision)
			err = inventory_segment(
			    k, &s->timeline.segments[--segments]);
		if (!err)
			err = inventory_manifest(k, m);
		if (!has_base)
			k->bytes = 0;
		has_base |= !err && timeline_has_base(&s->timeline, m);
		m->archive_bytes = k->bytes;
		if (err == TALLY_ENOTFOUND) {
			catalog_drop(c, i);
			err = 0;
		}
	}
	while (!err && segments)
		err = inventory_segment(k, &s->timeline.segments[--segments]);
	return err;
}

/* Add refs to a set. */
static int add_all(struct tally_buf *set, const struct tally_buf *refs,
    struct tally_errmsg *msg)
{
	if (refs->len) {
		tally_buf_put(set, refs->p, refs->len);
		chunk_refs_sort(set);
	}
	return repo_buf_error(refs->err ? refs : set, msg);
}

static int list_chunks(
    struct repo *r, struct timeline_inventory *s, struct tally_errmsg *msg)
{
	tally_buf_fini(&s->cache.present);
	tally_buf_fini(&s->cache.absent);
	tally_buf_init(&s->cache.absent, SIZE_MAX);
	s->cache.has_listing = false;
	return chunk_refs_list(r, &s->timeline.id, &s->cache.present, msg);
}

static void clear_findings(struct timeline_inventory *s)
{
	free(s->ranges);
	tally_buf_fini(&s->unpinned);
	*s = (struct timeline_inventory){.timeline = s->timeline,
	    .unpinned = tally_buf(SIZE_MAX),
	    .cache = s->cache};
}

/* Compare the pins with the chunks. May return NEEDS_LISTING. */
static int mark(struct repo *r, struct catalog *c, struct timeline_inventory *s,
    enum chunk_evidence evidence, struct tally_errmsg *msg)
{
	struct inventory_cache *cache = &s->cache;
	struct marking k = {.repo = r,
	    .inventory = s,
	    .id = &s->timeline.id,
	    .evidence = evidence,
	    .listed = &cache->present,
	    .unlisted = tally_buf(SIZE_MAX),
	    .refs = tally_buf(SIZE_MAX),
	    .blobs = tally_buf(SIZE_MAX),
	    .msg = msg};
	int err = evidence == CHUNKS_LIST ? list_chunks(r, s, msg) : 0;

	clear_findings(s);
	layer_cache_begin(&cache->layers, c);
	k.is_pinned = tally_alloc(chunk_refs_count(k.listed) + 1);
	if (!err)
		err = inventory_pins(&k, c, false);
	if (!err)
		err = inventory_pins(&k, c, true);
	for (size_t i = 0; !err && i < chunk_refs_count(k.listed); i++) {
		const struct chunk_ref *ref = chunk_refs_at(k.listed, i);

		s->bytes += ref->size;
		if (!k.is_pinned[i])
			tally_buf_put(&s->unpinned, ref, sizeof(*ref));
	}
	if (!err)
		err = add_all(evidence == CHUNKS_ASSUME ? &cache->present
							: &cache->absent,
		    &k.unlisted, msg);
	cache->has_listing = !err;
	free(k.is_pinned);
	tally_buf_fini(&k.unlisted);
	tally_buf_fini(&k.refs);
	tally_buf_fini(&k.blobs);
	return err;
}

int inventory_update(struct repo *r, struct catalog *c,
    struct timeline_inventory *s, enum chunk_evidence evidence,
    struct tally_errmsg *msg)
{
	const size_t known = s->cache.present.len;
	int err = timeline_load(r, c, &s->timeline, msg);

	clear_findings(s);
	if (!s->cache.has_listing)
		evidence = CHUNKS_LIST;
	if (!err)
		err = mark(r, c, s, evidence, msg);
	/* Count the chunks that have just been assumed. */
	if (!err && evidence == CHUNKS_ASSUME && s->cache.present.len != known)
		err = mark(r, c, s, evidence, msg);
	if (err == NEEDS_LISTING)
		err = mark(r, c, s, CHUNKS_LIST, msg);
	if (!err)
		s->range_count = timeline_ranges(&s->timeline, c, &s->ranges);
	return err;
}

int inventory_run(struct repo *r, struct catalog *c,
    struct timeline_inventory *s, struct tally_errmsg *msg)
{
	return inventory_update(r, c, s, CHUNKS_LIST, msg);
}

void inventory_forget_unpinned(struct timeline_inventory *s)
{
	struct tally_buf *present = &s->cache.present;
	size_t n = 0;

	for (size_t i = 0; i < chunk_refs_count(present); i++)
		if (!chunk_refs_find(&s->unpinned, chunk_refs_at(present, i)))
			*chunk_refs_at(present, n++) =
			    *chunk_refs_at(present, i);
	present->len = n * sizeof(struct chunk_ref);
	tally_buf_reset(&s->unpinned);
}

void inventory_fini(struct timeline_inventory *s)
{
	timeline_fini(&s->timeline);
	layer_cache_fini(&s->cache.layers);
	tally_buf_fini(&s->cache.present);
	tally_buf_fini(&s->cache.absent);
	free(s->ranges);
	tally_buf_fini(&s->unpinned);
	*s = (struct timeline_inventory){.timeline = s->timeline};
}

size_t inventory_timelines(const struct catalog *c, struct timeline_id **out)
{
	size_t n = 0;

	*out = tally_alloc((c->count + 1) * sizeof(**out));
	for (size_t i = 0; i < c->count; i++) {
		const struct manifest *m = &c->items[i];
		size_t j = 0;

		while (j < n && !timeline_id_eq(&(*out)[j], &m->timeline))
			j++;
		if (j == n && m->is_trusted && !m->is_file)
			(*out)[n++] = m->timeline;
	}
	return n;
}

/* --- verifying the archive */

/* Verify the records of the bases, and list their blob chunks. */
static int verify_bases(struct repo *r, const struct catalog *c,
    const struct timeline *t, struct tally_buf *blobs, struct tally_errmsg *msg)
{
	struct tally_buf records = tally_buf(SIZE_MAX);
	int err = 0;

	for (size_t i = 0; !err && i < c->count; i++) {
		const struct manifest *m = &c->items[i];

		if (!timeline_has_base(t, m))
			continue;
		err = snapshot_check_state(r, m, msg);
		if (!err)
			err = layer_list_chunks(
			    r, &t->id, &m->layers[0], &records, blobs, msg);
		chunk_refs_sort(blobs);
	}
	tally_buf_fini(&records);
	return err;
}

/* Of two bases at one revision, a restore takes the later in the catalog. */
static bool is_later_base(const struct manifest *a, const struct manifest *b)
{
	if (a->state.revision != b->state.revision)
		return a->state.revision > b->state.revision;
	return a > b;
}

/* Return the last revision of a range that a restore takes from this base. */
static uint64_t last_of_base(const struct catalog *c, const struct timeline *t,
    const struct timeline_range *range, const struct manifest *base)
{
	uint64_t last = range->last;

	for (const struct manifest *m = c->items; m < c->items + c->count; m++)
		if (timeline_has_base(t, m) && m->state.revision < last &&
		    is_later_base(m, base))
			last = m->state.revision;
	return last;
}

static int verify_range(struct repo *r, const struct catalog *c,
    struct timeline *t, const struct timeline_range *range,
    const struct tally_buf *verified, const struct repo_scratch *scratch,
    struct tally_errmsg *msg)
{
	struct repo_choice choice = {.revision_max = UINT64_MAX};
	int err = 0;

	for (const struct manifest *m = c->items;
	     !err && m < c->items + c->count; m++) {
		if (!timeline_has_base(t, m) ||
		    m->state.revision < range->first)
			continue;
		choice.manifest = *m;
		choice.revision = last_of_base(c, t, range, m);
		if (choice.revision > m->state.revision)
			err = replay_verify(
			    r, t, &choice, verified, scratch, msg);
	}
	return err;
}

int inventory_verify_archive(struct repo *r, struct catalog *c,
    struct timeline_inventory *s, const struct repo_scratch *scratch,
    struct archive_totals *totals, struct tally_errmsg *msg)
{
	struct timeline *t = &s->timeline;
	const uint64_t end = timeline_end(t, c);
	struct tally_buf blobs = tally_buf(SIZE_MAX);
	struct tally_buf raw = tally_buf(FRAME_RAW_MAX);
	int err;

	if (s->corrupt)
		return tally_fail(
		    msg, TALLY_ECORRUPT, "%s", s->corruption.text);
	if (!s->range_count)
		return tally_fail(msg, TALLY_ECORRUPT,
		    "the archive has no base snapshot, so nothing can be restored");
	if (s->ranges[s->range_count - 1].last < end)
		return tally_fail(msg, TALLY_ECORRUPT,
		    "the archive reaches revision %" PRIu64
		    ", but revision %" PRIu64 " is missing",
		    end, s->ranges[s->range_count - 1].last + 1);
	for (size_t i = 0; i < t->count; i++)
		tally_buf_put(
		    &blobs, t->segments[i].chunks.p, t->segments[i].chunks.len);
	err = verify_bases(r, c, t, &blobs, msg);
	for (size_t i = 0; !err && i < chunk_refs_count(&blobs);
	     i++, totals->chunks++)
		err = chunk_ref_get_blob(
		    r, &t->id, chunk_refs_at(&blobs, i), &raw, msg);
	for (const struct timeline_range *range = s->ranges;
	     !err && range < s->ranges + s->range_count; range++) {
		totals->bases += range->bases;
		totals->segments += range->segments;
		totals->gaps += range != s->ranges;
		totals->revisions += range->last - range->first;
		err = verify_range(r, c, t, range, &blobs, scratch, msg);
	}
	tally_buf_fini(&blobs);
	tally_buf_fini(&raw);
	return err;
}
