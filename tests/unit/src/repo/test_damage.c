// SPDX-License-Identifier: Apache-2.0
/* Tests of objects that are missing or damaged, or that pass their checksum but
 * are inconsistent. */
#include <config.h>

#include "lib/repo_history.h"

#include "repo/snapshot/layer.h"
#include "repo/snapshot/manifest_priv.h"
#include "repo/journal/segment_priv.h"
#include "repo/tar/tar.h"

static struct tally_buf raw;

static void set_up(void)
{
	memory_open();
	tally_buf_init(&raw, SIZE_MAX);
}

static void tear_down(void)
{
	tally_buf_fini(&raw);
	memory_close();
}

static struct object *object(struct repo_name name)
{
	struct object *o = table_find(&memory.objects, name.s);

	RUN_MUST_MSG(o, "%s is missing", name.s);
	return o;
}

/* Store raw under a name, with a valid checksum. */
static void forge(const struct timeline_id *t, struct repo_name name)
{
	OK(repo_put(one->repo, t, name.s, tally_buf_bytes(&raw), &fix.msg));
}

/* --- each object */

enum damage { MISSING, TRUNCATED, SWAPPED, DAMAGES };

static void inflict(enum damage damage, size_t i)
{
	struct object *o = &memory.objects.items[i];
	const struct object *other = &memory.objects.items[i ? i - 1 : 1];

	if (damage == MISSING)
		table_drop(&memory.objects, o);
	else if (damage == TRUNCATED)
		o->len--;
	else
		table_put(&memory.objects, o->name,
		    tally_bytes(other->data, other->len));
}

/* Return a bit for each promise that holds. The others must be refused. */
static unsigned kept_promises(void)
{
	unsigned kept = 0;

	for (enum promise_name p = 0; p < PROMISES; p++) {
		*fix.msg.text = '\0';
		if (!history_read_promise(p))
			kept |= 1U << p;
		else
			RUN_MUST(*fix.msg.text);
	}
	return kept;
}

START_TEST(maintenance_after_any_damage_loses_nothing_more)
{
	history_write();
	for (size_t i = 0, count = memory.objects.count; i < count; i++) {
		for (enum damage damage = 0; damage < DAMAGES; damage++) {
			unsigned before;

			memory_rewind();
			inflict(damage, i);
			/* An inventory sees only sizes. Readers report the
			 * rest. */
			fix.opts.may_record_corruption = damage == SWAPPED;
			before = kept_promises();
			OK(history_archive());
			fix_keep(one);
			OK(history_read(
			    AT_REVISION(history.now.revision), &history.now));
			OK(history_read(
			    NAMED(fix_delta(one).id), &history.now));
			RUN_MUST_MSG((kept_promises() & before) == before,
			    "damage %d of object %zu", (int)damage, i);
		}
	}
}
END_TEST

START_TEST(forged_pages_and_indexes_never_yield_other_records)
{
	const struct manifest *m = &history.promises[DELTA_BACKUP].backup;
	struct tally_buf chunks, blobs;
	size_t refusals = 0;

	history_write();
	tally_buf_init(&chunks, SIZE_MAX);
	tally_buf_init(&blobs, SIZE_MAX);
	OK(layer_list_chunks(
	    one->repo, &m->timeline, &m->layers[1], &chunks, &blobs, &fix.msg));
	for (size_t i = 0; i < chunk_refs_count(&chunks); i++) {
		const struct repo_name name =
		    chunk_ref_name(&m->timeline, chunk_refs_at(&chunks, i));

		OK(repo_get(one->repo, NULL, name.s, &raw, &fix.msg));
		for (size_t at = 0; at < raw.len; at++) {
			int err;

			raw.p[at] ^= 0x82;
			forge(&m->timeline, name);
			raw.p[at] ^= 0x82;
			err = history_read_promise(DELTA_BACKUP);
			RUN_MUST(!err || err == TALLY_ECORRUPT);
			refusals += err != 0;
		}
		forge(&m->timeline, name);
	}
	ck_assert_uint_gt(refusals, 500);
	tally_buf_fini(&chunks);
	tally_buf_fini(&blobs);
}
END_TEST

/* --- manifests */

static void forge_manifest(const struct manifest *m, const char *known)
{
	tally_buf_reset(&raw);
	manifest_encode(m, tally_bytes_str(known), &raw);
	forge(&m->timeline, manifest_name(m));
}

static void assert_malformed(const struct manifest *m, const char *known)
{
	forge_manifest(m, known);
	FAILS(fix_resolve(NAMED(m->id)), TALLY_ECORRUPT);
	SAYS("malformed");
}

START_TEST(a_manifest_with_an_invalid_member_is_corrupt)
{
	const struct manifest good = fix_backup(one);
	struct manifest bad[] = {good, good, good, good, good};

	bad[0].layer_count = 0;
	bad[1].created_ns = -1;
	*bad[2].label = 0x7f;
	*bad[3].parent = '2';
	*bad[4].tenant = '/';
	for (size_t i = 0; i < sizeof(bad) / sizeof(*bad); i++)
		assert_malformed(&bad[i], "");
	assert_malformed(&good, "a name without its end");
}
END_TEST

START_TEST(a_manifest_with_a_wrong_size_is_not_exported)
{
	struct manifest m = fix_backup(one);
	struct tar_export *e;

	m.size += 512;
	FAILS(tar_export_open(one->repo, &m, &e, &fix.msg), TALLY_ECORRUPT);
	SAYS("does not match its size");
}
END_TEST

START_TEST(objects_of_a_later_version_are_told_from_corrupt_ones)
{
	struct manifest m;

	fix_set(one, "a", "1");
	m = fix_backup(one);
	object(chunk_ref_name(&m.timeline, m.layers))->data[4]++;
	FAILS(history_read(NEWEST, &m.state), TALLY_ECORRUPT);
	object(manifest_name(&m))->data[4]++;
	FAILS(fix_resolve(NAMED(m.id)), TALLY_EAUTH);
	SAYS("written by a later version");
	fix_keep(one);
	ck_assert_uint_eq(table_count(&memory.objects, "/chunks/"), 2);
}
END_TEST

/* --- chunks */

static struct manifest back_up_a_blob(void)
{
	fix_set_blob("b", tally_bytes_str("a blob"));
	return fix_backup(one);
}

START_TEST(a_blob_chunk_with_other_contents_is_refused)
{
	static const char *const contents[] = {"a blub", ""};
	const struct manifest m = back_up_a_blob();

	for (size_t i = 0; i < 2; i++) {
		tally_buf_reset(&raw);
		tally_buf_str(&raw, contents[i]);
		forge(&m.timeline, fix_chunk_name("a blob"));
		FAILS(history_read(NEWEST, &m.state), TALLY_ECORRUPT);
		SAYS("does not match its hash");
	}
}
END_TEST

START_TEST(an_invalid_compressed_payload_is_corrupt)
{
	static const char text[200];
	const struct timeline_id t = {{1}, {0}};
	struct tally_bytes packed;
	struct tally_buf frame;

	tally_buf_init(&frame, SIZE_MAX);
	OK(frame_compress(
	    one->repo, tally_bytes(text, sizeof(text)), &packed, &fix.msg));
	for (size_t is_cut = 0; is_cut <= 1; is_cut++) {
		struct tally_reader in;

		tally_buf_reset(&frame);
		OK(frame_wrap(one->repo, &t, "name",
		    tally_bytes(packed.p, packed.len - is_cut),
		    sizeof(text) + !is_cut, &frame, &fix.msg));
		in = tally_reader(frame.p, frame.len);
		FAILS(frame_decode(one->repo, &t, "name", &in, &raw, &fix.msg),
		    TALLY_ECORRUPT);
	}
	tally_buf_fini(&frame);
}
END_TEST

START_TEST(verification_records_every_corrupt_chunk)
{
	struct manifest m;

	fix_set_blob("other", tally_bytes_str("another blob"));
	m = back_up_a_blob();
	object(fix_chunk_name("a blob"))->len--;
	object(fix_chunk_name("another blob"))->len--;
	for (int i = 0; i < 2; i++)
		FAILS(snapshot_verify(one->repo, &m, &fix.msg), TALLY_ECORRUPT);
	ck_assert_uint_eq(table_count(&memory.objects, "damaged/"), 2);

	object(fix_chunk_name("a blob"))->len++;
	object(fix_chunk_name("another blob"))->len++;
	OK(snapshot_verify(one->repo, &m, &fix.msg));
	ck_assert_uint_eq(table_count(&memory.objects, "damaged/"), 0);
	ck_assert_uint_eq(table_count(&memory.objects, "/corrupt"), 0);
}
END_TEST

START_TEST(the_journal_writer_replaces_a_corrupt_or_empty_chunk)
{
	struct manifest m;

	fix_base(one);
	fix_set_blob("other", tally_bytes_str("another blob"));
	m = back_up_a_blob();
	object(fix_chunk_name("a blob"))->data[FRAME_HEAD_LEN] ^= 1;
	FAILS(snapshot_verify(one->repo, &m, &fix.msg), TALLY_ECORRUPT);
	object(fix_chunk_name("another blob"))->len = 0;
	fix_flush(one);
	ck_assert_uint_eq(table_count(&memory.objects, "damaged/"), 0);
	OK(fix_verify());
}
END_TEST

START_TEST(a_new_base_does_not_adopt_truncated_chunks)
{
	fix_set_blob("a", tally_bytes_str("a blob"));
	fix_set_blob("b", tally_bytes_str("another blob"));
	fix_base(one);
	fix_flush(one);
	object(fix_chunk_name("a blob"))->len--;
	object(fix_chunk_name("another blob"))->len--;
	ck_assert(fix_keep(one)->is_sound);
	fix_assert_state(NEWEST, tfsm_state(&one->f));
}
END_TEST

START_TEST(a_backup_replaces_a_corrupt_page)
{
	const struct manifest m = back_up_a_blob();

	object(chunk_ref_name(&m.timeline, m.layers))->data[FRAME_HEAD_LEN] ^=
	    1;
	fix_backup(one);
	OK(fix_verify());
}
END_TEST

START_TEST(a_chunk_that_the_location_lost_is_not_blamed_on_the_cluster)
{
	fix_set_blob("lost", tally_bytes_str("lost by the cluster"));
	fix.chunk_count = 0;
	fix_set_blob("b", tally_bytes_str("a blob"));
	for (int is_missing = 0; is_missing <= 1; is_missing++) {
		const struct manifest m = fix_base(one);
		struct object *o = object(fix_chunk_name("a blob"));
		struct recovery_point *p;

		ck_assert_uint_eq(m.lost_chunks, 1);
		OK(fix_point(NEWEST, &p));
		OK(snapshot_check_point(p, &fix.msg));
		o->len--;
		table_drop(&memory.objects, is_missing ? o : NULL);
		FAILS(snapshot_check_point(p, &fix.msg), TALLY_ECORRUPT);
		recovery_close(p);
		table_clear(&memory.objects);
	}
}
END_TEST

/* --- segments */

/* Store a segment that claims the revisions after the store up to last, but has
 * only this one, with the effects in raw. */
static void forge_segment(uint64_t last, uint64_t revision)
{
	const struct timeline_id t = fix_base(one).timeline;
	const struct journal_revision r = {.revision = revision,
	    .key_id = tally_bytes("", 0),
	    .tenant = tally_bytes("", 0),
	    .effects = tally_reader(raw.p, raw.len)};
	struct segment s = {
	    .first = tfsm_state(&one->f).revision + 1, .last = last};
	struct tally_buf frame, body;

	memory_remove("journal/");
	tally_buf_init(&frame, SIZE_MAX);
	tally_buf_init(&body, SIZE_MAX);
	journal_encode_revision_head(&frame, &r);
	tally_buf_put(&frame, raw.p, raw.len);
	OK(segment_add_frame(
	    one->repo, &t, &s, tally_buf_bytes(&frame), &body, &fix.msg));
	OK(segment_create(one->repo, &t, &s, tally_buf_bytes(&body), &fix.msg));
	tally_buf_fini(&frame);
	tally_buf_fini(&body);
}

START_TEST(a_segment_must_hold_the_revisions_that_it_claims)
{
	forge_segment(1, 1);
	FAILS(fix_resolve(NEWEST), 1);
	forge_segment(2, 1);
	FAILS(fix_resolve(NEWEST), TALLY_ECORRUPT);
	SAYS("invalid revision");
	forge_segment(1, 2);
	FAILS(fix_resolve(NEWEST), TALLY_ECORRUPT);
	SAYS("invalid revision");
	forge_segment(0, 1);
	FAILS(fix_resolve(NEWEST), TALLY_ERANGE);
	forge_segment(UINT64_MAX, 1);
	FAILS(fix_resolve(NEWEST), TALLY_ERANGE);
}
END_TEST

/* The journal lists only the chunks that the previous version lacks. */
START_TEST(verification_finds_a_chunk_that_the_writer_has_overlooked)
{
	static const uint8_t hash[BLOB_HASH_LEN] = {1};
	const struct tally_bytes key = tally_bytes("\3\0\0\0\1a", 6);
	struct tally_buf list, record;

	tally_buf_init(&list, SIZE_MAX);
	tally_buf_init(&record, SIZE_MAX);
	blob_list_encode(&(struct blob_list){1, 1, hash}, &list);
	entry_encode(&(struct entry){.kind = TALLY_KIND_FILE,
			 .is_blob = true,
			 .value = tally_buf_bytes(&list)},
	    &record);
	journal_encode_put(&raw, STORE_ENTRY, key, tally_buf_bytes(&record),
	    tally_buf_bytes(&record));
	forge_segment(1, 1);
	FAILS(fix_verify(), TALLY_ECORRUPT);
	SAYS("revisions 0 to 1");
	/* An earlier version counts too. */
	journal_encode_delete(&raw, STORE_ENTRY, key);
	forge_segment(1, 1);
	FAILS(fix_verify(), TALLY_ECORRUPT);
	tally_buf_fini(&list);
	tally_buf_fini(&record);
}
END_TEST

START_TEST(verification_finds_a_chunk_that_a_layer_does_not_list)
{
	struct manifest m;

	fix_set_blob("a", tally_bytes_str("unlisted"));
	fix.chunk_count = 0;
	m = fix_base(one);
	OK(snapshot_check_state(one->repo, &m, &fix.msg));
	m.lost_chunks = 0;
	FAILS(snapshot_check_state(one->repo, &m, &fix.msg), TALLY_ECORRUPT);
	SAYS("lacks 1 chunks");
}
END_TEST

START_TEST(an_invalid_effect_ends_a_replay)
{
	static const uint8_t hash[BLOB_HASH_LEN];

	tally_buf_u8(&raw, 0xff);
	forge_segment(1, 1);
	FAILS(fix_resolve(NEWEST), TALLY_ECORRUPT);
	SAYS("cannot replay revision 1");

	tally_buf_reset(&raw);
	journal_encode_chunk(
	    &raw, &(struct journal_effect){.kind = JOURNAL_EXTEND,
		      .key = tally_bytes(hash, sizeof(hash)),
		      .head = tally_bytes(hash, sizeof(hash)),
		      .prefix = 1});
	forge_segment(1, 1);
	FAILS(fix_resolve(NEWEST), TALLY_ECORRUPT);
	SAYS("cannot replay revision 1");
}
END_TEST

START_TEST(a_patch_for_another_record_ends_a_replay)
{
	const struct tally_bytes key = tally_bytes("\1\0\0\0\1a", 6);
	static const uint8_t record[400];

	journal_encode_put(&raw, STORE_ENTRY, key, tally_bytes(record, 400),
	    tally_bytes(record, 399));
	ck_assert_uint_lt(raw.len, 399);
	forge_segment(1, 1);
	FAILS(fix_resolve(NEWEST), TALLY_ECORRUPT);
	SAYS("cannot replay the archive");
}
END_TEST

/* Read the chunk that a forged append to another one claims to yield. */
static int read_appended(const uint8_t *hash, const uint8_t *previous)
{
	static uint8_t buf[BLOB_CHUNK];
	struct recovery_point *p;
	uint32_t len;
	int err;

	tally_buf_reset(&raw);
	journal_encode_chunk(
	    &raw, &(struct journal_effect){.kind = JOURNAL_EXTEND,
		      .key = tally_bytes(hash, BLOB_HASH_LEN),
		      .head = tally_bytes(previous, BLOB_HASH_LEN),
		      .prefix = 6,
		      .data = tally_bytes(buf, 1000)});
	forge_segment(2, 2);
	OK(fix_point(NEWEST, &p));
	err = p->get_chunk(p, hash, buf, &len, &fix.msg);
	recovery_close(p);
	return err;
}

START_TEST(forged_appends_to_a_blob_are_refused)
{
	static const uint8_t hash[BLOB_HASH_LEN] = {1};

	fix_set_blob("b", tally_bytes_str("a blob"));
	FAILS(read_appended(hash, fix.chunks[0].hash), TALLY_ECORRUPT);
	SAYS("do not match its hash");
	FAILS(read_appended(hash, hash), TALLY_ECORRUPT); /* a cycle */
	SAYS("cannot rebuild");
}
END_TEST

START_TEST(a_segment_that_disappears_during_a_walk_is_reported)
{
	struct timeline t = {.id = fix_base(one).timeline};

	fix_set(one, "a", "1");
	fix_flush(one);
	OK(timeline_load(one->repo, NULL, &t, &fix.msg));
	memory_remove("journal/");
	FAILS(timeline_walk(one->repo, &t, 1, 1, NULL, NULL, &fix.msg),
	    TALLY_ECORRUPT);
	SAYS("revision 1 is missing");
	timeline_fini(&t);
}
END_TEST

START_TEST(an_archive_that_cannot_reach_its_end_fails_verification)
{
	const struct timeline_id t = fix_base(one).timeline;

	fix_backup(one);
	for (int i = 0; i < 2; i++) {
		fix_set(one, "a", "1");
		fix_flush(one);
	}
	memory_remove(segment_name(&t, 0, 1).s);
	FAILS(fix_verify(), TALLY_ECORRUPT);
	SAYS("revision 1 is missing");
	memory_remove(MANIFEST_BASES);
	FAILS(fix_verify(), TALLY_ECORRUPT);
	SAYS("no base snapshot");
}
END_TEST

/* --- records of corruption */

static size_t records(void)
{
	return table_count(&memory.objects, "damaged/");
}

/* Flip the last bit of an object, which an inventory does not notice. */
static void flip(struct repo_name name)
{
	struct object *o = object(name);

	o->data[o->len - 1] ^= 1;
}

/* Archive a base with a blob, and a segment. Returns the base. */
static struct manifest archive_a_blob(void)
{
	struct manifest base;

	fix_set_blob("b", tally_bytes_str("a blob"));
	base = fix_base(one);
	fix_flush(one);
	fix_set(one, "a", "1");
	fix_flush(one);
	return base;
}

/* Let one restore receive a garbled copy of an object that is intact. */
static void assert_recovers_from_garbled_read(struct repo_name name)
{
	const struct store_state state = tfsm_state(&one->f);

	fix.opts.may_record_corruption = true;
	flip(name);
	FAILS(history_read(NEWEST, &state), TALLY_ECORRUPT);
	flip(name);
	ck_assert_uint_eq(records(), 1);

	fix.opts.may_record_corruption = false; /* as in an offline restore */
	OK(history_read(NEWEST, &state));
	OK(fix_verify());
	ck_assert_uint_eq(records(), 1);

	ck_assert_uint_eq(fix_keep(one)->holes, 0);
	ck_assert_uint_eq(records(), 0);
}

START_TEST(an_intact_segment_is_usable_after_a_garbled_read)
{
	const struct manifest base = archive_a_blob();

	assert_recovers_from_garbled_read(
	    segment_name(&base.timeline, 0, base.state.revision + 1));
}
END_TEST

START_TEST(an_intact_chunk_of_a_base_is_usable_after_a_garbled_read)
{
	archive_a_blob();
	assert_recovers_from_garbled_read(fix_chunk_name("a blob"));
}
END_TEST

START_TEST(the_record_of_a_corrupt_segment_remains)
{
	const struct manifest base = archive_a_blob();

	flip(segment_name(&base.timeline, 0, base.state.revision + 1));
	FAILS(history_verify(), TALLY_ECORRUPT);
	ck_assert_uint_eq(fix_keep(one)->holes, 1);
	ck_assert_uint_eq(records(), 1);
}
END_TEST

START_TEST(the_record_of_a_blob_chunk_with_other_contents_remains)
{
	const struct manifest m = back_up_a_blob();

	tally_buf_str(&raw, "a blub");
	forge(&m.timeline, fix_chunk_name("a blob"));
	FAILS(history_verify(), TALLY_ECORRUPT);
	ck_assert(!fix_keep(one)->has_backup);
}
END_TEST

/* --- other objects */

START_TEST(objects_of_other_programs_are_ignored_and_retained)
{
	static const char *const names[] = {"2026.txt",
	    "2026-not-a-backup-at-all/manifest", "bases/notes",
	    "bases/cluster-xyz/", "bases/@/short", "damaged/notes",
	    "@/chunks/notes", "@/lock-notes", "@/journal/notes",
	    "@/journal/9/0000000000000001", "@/journal/0/0000000000000000",
	    "@/journal/0/1", "@-notes/notes", "@-0000000000000000/notes"};
	const size_t count = sizeof(names) / sizeof(*names);
	struct repo_name dir;
	uint64_t bytes;
	size_t left = 0;

	history_write();
	dir = repo_name(&history.expired.timeline, "%s", "");
	*strchr(dir.s, '/') = '\0';
	for (size_t i = 0; i < count; i++) {
		const char *at = strchr(names[i], '@');
		char *name = at ? tally_format("%.*s%s%s", (int)(at - names[i]),
				      names[i], dir.s, at + 1)
				: tally_strdup(names[i]);

		table_put(&memory.objects, name, tally_bytes_str("foreign"));
		free(name);
	}
	OK(history_archive());
	ck_assert_str_eq(fix_keep(one)->corrupt.text, "");
	ck_assert_uint_eq(kept_promises(), (1U << PROMISES) - 1);
	for (size_t i = 0; i < memory.objects.count; i++)
		left += strcmp(memory.objects.items[i].data, "foreign") == 0;
	ck_assert_uint_eq(left, count);
	OK(repo_purge_cluster(one->repo, history.expired.timeline.cluster,
	    false, &bytes, &fix.msg));
	ck_assert_uint_eq(memory.objects.count, 8); /* outside its directory */
}
END_TEST

int main(void)
{
	const TTest *tests[] = {maintenance_after_any_damage_loses_nothing_more,
	    forged_pages_and_indexes_never_yield_other_records,
	    a_manifest_with_an_invalid_member_is_corrupt,
	    a_manifest_with_a_wrong_size_is_not_exported,
	    objects_of_a_later_version_are_told_from_corrupt_ones,
	    a_blob_chunk_with_other_contents_is_refused,
	    an_invalid_compressed_payload_is_corrupt,
	    verification_records_every_corrupt_chunk,
	    the_journal_writer_replaces_a_corrupt_or_empty_chunk,
	    a_new_base_does_not_adopt_truncated_chunks,
	    a_backup_replaces_a_corrupt_page,
	    a_chunk_that_the_location_lost_is_not_blamed_on_the_cluster,
	    a_segment_must_hold_the_revisions_that_it_claims,
	    verification_finds_a_chunk_that_the_writer_has_overlooked,
	    verification_finds_a_chunk_that_a_layer_does_not_list,
	    an_invalid_effect_ends_a_replay,
	    a_patch_for_another_record_ends_a_replay,
	    forged_appends_to_a_blob_are_refused,
	    a_segment_that_disappears_during_a_walk_is_reported,
	    an_archive_that_cannot_reach_its_end_fails_verification,
	    an_intact_segment_is_usable_after_a_garbled_read,
	    an_intact_chunk_of_a_base_is_usable_after_a_garbled_read,
	    the_record_of_a_corrupt_segment_remains,
	    the_record_of_a_blob_chunk_with_other_contents_remains,
	    objects_of_other_programs_are_ignored_and_retained};

	return RUN_TESTS_WITHIN("repo_damage", set_up, tear_down, tests);
}
