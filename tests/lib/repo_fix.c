// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/repo_fix.h"

#include <fcntl.h>
#include <inttypes.h>
#include <unistd.h>

#include "object/backend.h"
#include "store/journal.h"

struct repo_fix fix;
struct replica *const one = &fix.replicas[0], *const two = &fix.replicas[1];

static const struct object_backend *directory;

static tally_msec now_ms(void *arg)
{
	(void)arg;
	return fix.now_ms;
}

static void sleep_ms(tally_msec ms, void *arg)
{
	(void)arg;
	fix.now_ms += ms;
}

static int get_chunk(
    const uint8_t *hash, uint8_t *buf, uint32_t *out_len, void *arg)
{
	(void)arg;
	for (size_t i = 0; i < fix.chunk_count; i++) {
		if (memcmp(hash, fix.chunks[i].hash, BLOB_HASH_LEN) != 0)
			continue;
		*out_len = (uint32_t)fix.chunks[i].len;
		memcpy(buf, fix.chunks[i].data, *out_len);
		return 0;
	}
	return TALLY_ECORRUPT;
}

static int counting_put(struct object_store *s, const char *name,
    struct tally_bytes data, bool exclusive, struct tally_errmsg *msg)
{
	fix.uploads++;
	return directory->put(s, name, data, exclusive, msg);
}

static int add_unless_hidden(const char *name, uint64_t size, void *arg)
{
	return strstr(name, fix.hidden)
		   ? 0
		   : object_listing_add(arg, name, size, NULL);
}

static int hiding_list(
    struct object_store *s, struct object_listing *l, struct tally_errmsg *msg)
{
	struct object_store *plain;
	int err;

	if (!fix.hidden)
		return directory->list(s, l, msg);
	OK(object_store_open(fix.location, NULL, &plain, &fix.msg));
	err = object_list(plain, l->prefix, NULL, add_unless_hidden, l, msg);
	object_store_close(plain);
	return err;
}

static void stop(struct replica *r)
{
	retention_free(r->retention);
	journal_writer_free(r->writer);
	repo_close(r->repo);
	r->retention = NULL;
	r->writer = NULL;
	r->repo = NULL;
}

void fix_reconnect(struct replica *r)
{
	static struct object_backend observed;
	struct repo_opts opts = fix.opts;

	opts.node_id = r == one ? 1 : 2;
	opts.run_id = ++r->runs;
	opts.may_record_corruption = true;
	stop(r);
	OK(repo_open(fix.location, &opts, &r->repo, &fix.msg));
	directory = r->repo->objects->backend;
	observed = *directory;
	observed.put = counting_put;
	observed.list = hiding_list;
	r->repo->objects->backend = &observed;
	r->origin = (struct repo_origin){r->f.store, get_chunk, NULL};
	r->writer = journal_writer_new(r->repo, &r->origin);
	r->retention = retention_new(r->repo, &r->origin);
}

void fix_restart(struct replica *r)
{
	stop(r);
	tfsm_reopen(&r->f);
	fix_reconnect(r);
}

void fix_open(void)
{
	static const struct repo_clock clock = {now_ms, sleep_ms, NULL};
	static const uint8_t id[STORE_CLUSTER_ID_LEN] = {0xab};

	fix = (struct repo_fix){.dir = run_tmpdir(),
	    .opts = {.level = 1, .clock = &clock},
	    .limits.base_every_ns = INT64_MAX,
	    .now_ms = 1000000};
	fix.location = tally_format("%s/repo", fix.dir);
	fix.scratch.dir = fix.dir;
	for (struct replica *r = one; r <= two; r++) {
		tfsm_open(&r->f);
		OK(store_set_cluster_id(r->f.store, id));
		r->f.journal_bytes = FIX_JOURNAL_BYTES;
		fix_restart(r);
	}
}

void fix_close(void)
{
	for (struct replica *r = one; r <= two; r++) {
		stop(r);
		tfsm_close(&r->f);
	}
	for (size_t i = 0; i < FIX_CHUNKS_MAX; i++)
		free(fix.chunks[i].data);
	crypt_key_free(fix.opts.key);
	run_rmtree(fix.dir);
	free(fix.location);
	free(fix.dir);
}

void fix_use_key(const char *secret, const char *old_secret)
{
	char *path = tally_format("%s/key", fix.dir);

	crypt_key_free(fix.opts.key);
	fix.opts.key = NULL;
	if (secret) {
		OK(tally_file_put(fix.dir, "key", tally_bytes_str(secret)));
		OK(crypt_key_load(path, NULL, &fix.opts.key, &fix.msg));
	}
	if (old_secret) {
		OK(tally_file_put(fix.dir, "key", tally_bytes_str(old_secret)));
		OK(crypt_key_add_old(fix.opts.key, path, &fix.msg));
	}
	free(path);
	fix_restart(one);
	fix_restart(two);
}

/* --- objects */

const char *fix_path(const char *name)
{
	static struct tally_path path;

	OK(tally_file_join(fix.location, name, &path, &fix.msg));
	return path.s;
}

void fix_overwrite(const char *name, struct tally_bytes data)
{
	int fd;

	OK(tally_file_open(
	    NULL, fix_path(name), O_WRONLY | O_CREAT, &fd, &fix.msg));
	OK(tally_file_write(fd, data));
	OK(ftruncate(fd, (off_t)data.len));
	OK(close(fd));
}

void fix_flip(const char *name)
{
	struct tally_buf data;

	tally_buf_init(&data, SIZE_MAX);
	OK(tally_file_get(fix_path(name), &data, &fix.msg));
	data.p[data.len - 1] ^= 1;
	fix_overwrite(name, tally_buf_bytes(&data));
	tally_buf_fini(&data);
}

struct counting {
	const char *part;
	size_t count;
	uint64_t bytes;
};

static int on_object(const char *name, uint64_t size, void *arg)
{
	struct counting *c = arg;

	if (strstr(name, c->part)) {
		c->count++;
		c->bytes += size;
	}
	return 0;
}

size_t fix_count(const char *part, uint64_t *out_bytes)
{
	struct counting c = {.part = part};

	OK(object_list(one->repo->objects, "", NULL, on_object, &c, &fix.msg));
	if (out_bytes)
		*out_bytes = c.bytes;
	return c.count;
}

/* --- writing */

void fix_set(struct replica *r, const char *key, const char *value)
{
	OK(tfsm_set(&r->f, key, value));
	tfsm_sleep_ms(&r->f, 10);
}

const uint8_t *fix_add_chunk(struct tally_bytes data)
{
	struct fix_chunk *c = &fix.chunks[fix.chunk_count++];

	RUN_MUST(fix.chunk_count <= FIX_CHUNKS_MAX);
	free(c->data);
	c->data = tally_memdup(data.p, data.len);
	c->len = data.len;
	chunk_hash(data, c->hash);
	return c->hash;
}

void fix_set_blob(const char *key, struct tally_bytes data)
{
	struct cmd op = tfsm_op(CMD_SET, key);
	struct tally_buf list;

	tally_buf_init(&list, 4096);
	blob_list_encode(
	    &(struct blob_list){data.len, 1, fix_add_chunk(data)}, &list);
	op.space = TALLY_SPACE_BLOBS;
	op.value = tally_buf_bytes(&list);
	OK(tfsm_run(&one->f, &op));
	tally_buf_fini(&list);
}

static struct timeline_id own_timeline(void)
{
	struct timeline_id t;

	OK(repo_own_timeline(
	    one->repo, store_cluster_id(one->f.store), &t, &fix.msg));
	return t;
}

struct repo_name fix_chunk_name(const char *text)
{
	const struct timeline_id t = own_timeline();
	uint8_t hash[BLOB_HASH_LEN];
	struct chunk_ref ref;

	chunk_hash(tally_bytes_str(text), hash);
	OK(chunk_ref_init(one->repo, &t, hash, &ref, &fix.msg));
	return chunk_ref_name(&t, &ref);
}

int fix_try_take(
    struct replica *r, struct snapshot_order order, struct manifest *out)
{
	struct catalog c = {NULL, 0};
	int err;

	order.origin = r->origin;
	order.time_ns = r->f.now_ns;
	backup_id_next(fix.last_id, order.time_ns, 0, 0, order.id);
	memcpy(fix.last_id, order.id, sizeof(order.id));
	err = snapshot_take(r->repo, &c, &order, out, &fix.msg);
	catalog_fini(&c);
	tfsm_sleep_ms(&r->f, 1);
	return err;
}

struct manifest fix_take(struct replica *r, struct snapshot_order order)
{
	struct manifest m;

	OK(fix_try_take(r, order, &m));
	return m;
}

struct manifest fix_backup(struct replica *r)
{
	return fix_take(r, (struct snapshot_order){.layers_max = 1});
}

struct manifest fix_delta(struct replica *r)
{
	return fix_take(r, (struct snapshot_order){.layers_max = SIZE_MAX});
}

struct manifest fix_base(struct replica *r)
{
	return fix_take(r, (struct snapshot_order){.is_base = true});
}

int fix_try_flush(struct replica *r)
{
	const struct writer_facts facts = {.now_ms = fix.now_ms,
	    .time_ns = r->f.now_ns,
	    .revision = tfsm_state(&r->f).revision,
	    .is_current = r->is_current,
	    .barrier_ms = r->is_current ? fix.now_ms : 0,
	    .is_alone = true,
	    .is_urgent = true};
	bool has_more;
	int err, steps = 0;

	do {
		RUN_MUST(steps++ < 100);
		err =
		    journal_writer_step(r->writer, &facts, &has_more, &fix.msg);
	} while (
	    !err && journal_writer_view(r->writer)->archived < facts.revision);
	if (!err)
		store_journal_release(r->f.store, facts.revision);
	return err;
}

void fix_flush(struct replica *r)
{
	OK(fix_try_flush(r));
}

int fix_try_keep(struct replica *r)
{
	tally_msec wait_ms = 0;
	int err = 0;

	for (int passes = 0; !err && !wait_ms; passes++) {
		const struct writer_view *view = journal_writer_view(r->writer);
		const struct retention_facts facts = {.now_ms = fix.now_ms,
		    .time = {r->f.now_ns, true, 0},
		    .limits = fix.limits,
		    .is_leader = true,
		    .has_archive = view->role != WRITER_CLOSED,
		    .writer = *view};

		RUN_MUST(passes < 10);
		err = retention_check(r->retention, &facts, &fix.msg);
		if (!err)
			err = retention_act(
			    r->retention, &facts, &wait_ms, &fix.msg);
	}
	return err;
}

const struct retention_report *fix_keep(struct replica *r)
{
	OK(fix_try_keep(r));
	return retention_report(r->retention);
}

/* --- reading */

int fix_point(struct repo_query query, struct recovery_point **out)
{
	return repo_source_point(
	    fix.location, &fix.opts, &query, &fix.scratch, out, &fix.msg);
}

int64_t fix_resolve(struct repo_query query)
{
	struct recovery_point *p;
	int64_t result = fix_point(query, &p);

	if (result)
		return result;
	result = (int64_t)p->state.revision;
	recovery_close(p);
	return result;
}

static int materialize(struct repo_query query, const char *dir,
    struct recovery_opts opts, struct recovery_result *out)
{
	struct recovery_point *p;
	int err = fix_point(query, &p);

	if (err)
		return err;
	opts.on_chunk = recovery_discard_chunk;
	err = recovery_materialize(p, dir, &opts, out, &fix.msg);
	recovery_close(p);
	return err;
}

int fix_restore(struct repo_query query, struct recovery_opts opts,
    struct recovery_result *out)
{
	char *dir = run_tmpdir();
	const int err = materialize(query, dir, opts, out);

	run_rmtree(dir);
	free(dir);
	return err;
}

void fix_assert_state(struct repo_query query, struct store_state state)
{
	char hash[STATE_HASH_HEX_LEN];
	struct recovery_result result;

	OK(fix_restore(query, (struct recovery_opts){0}, &result));
	state_hash_hex(&state.hash, hash);
	ck_assert_uint_eq(result.revision, state.revision);
	ck_assert_uint_eq(result.entries, state.entries);
	ck_assert_str_eq(result.state_hash, hash);
}

void fix_assert_model(struct repo_query query, const struct model_state *s)
{
	static const char *const tenants[] = {"default", "other"};
	char *store_dir = run_tmpdir();
	struct recovery_result result;
	struct store *store;
	struct store_txn *t;
	uint64_t count = 0;

	OK(materialize(query, store_dir, (struct recovery_opts){0}, &result));
	OK(store_open(store_dir, &(struct store_opts){0}, &store, &fix.msg));
	OK(store_begin_read(store, &t));
	for (const struct model_node *n = s->nodes;
	     n < s->nodes + MODEL_NODES_MAX; n++) {
		uint8_t got[TALLY_ATTR_LEN], wanted[TALLY_ATTR_LEN];
		struct query_scope scope;
		struct tally_attr attr;
		struct entry e;

		if (!n->used)
			continue;
		count++;
		OK(query_scope(t, TALLY_SPACE_KEYS,
		    tally_bytes_str(tenants[n->tenant]), &scope));
		OK(query_entry(t, &scope, tally_bytes_str(n->path), &e));
		entry_attr(&e, &attr);
		tally_attr_encode(&attr, got);
		tally_attr_encode(&n->a, wanted);
		RUN_MUST(memcmp(got, wanted, sizeof(got)) == 0);
		RUN_MUST(
		    tally_bytes_eq(e.value, tally_bytes(n->value, n->a.size)));
	}
	RUN_MUST(store_state(t)->entries == count);
	RUN_MUST(store_state(t)->revision == s->revision);
	RUN_MUST(store_state(t)->next_ino == s->next_ino);
	store_abort(t);
	store_close(store);
	run_rmtree(store_dir);
	free(store_dir);
}

static int verify_timeline(
    struct repo *r, struct catalog *c, const struct timeline_id *id)
{
	struct timeline_inventory s = {.timeline.id = *id};
	struct archive_totals totals = {0};
	int err = inventory_run(r, c, &s, &fix.msg);

	if (!err && (s.range_count || s.timeline.count))
		err = inventory_verify_archive(
		    r, c, &s, &fix.scratch, &totals, &fix.msg);
	inventory_fini(&s);
	return err;
}

int fix_verify(void)
{
	struct catalog c = {NULL, 0};
	struct timeline_id *ids;
	struct repo *r;
	size_t count;
	int err = 0;

	OK(repo_open(fix.location, &fix.opts, &r, &fix.msg));
	OK(catalog_load(r, &c, &fix.msg));
	for (size_t i = 0; !err && i < c.count; i++)
		err = snapshot_verify(r, &c.items[i], &fix.msg);
	count = inventory_timelines(&c, &ids);
	for (size_t i = 0; !err && i < count; i++)
		err = verify_timeline(r, &c, &ids[i]);
	free(ids);
	catalog_fini(&c);
	repo_close(r);
	return err;
}

void fix_assert_ranges(const char *expected)
{
	struct timeline_inventory s = {.timeline.id = own_timeline()};
	struct catalog c = {NULL, 0};
	struct tally_buf text;
	struct repo *r;

	OK(repo_open(fix.location, &fix.opts, &r, &fix.msg));
	OK(catalog_load(r, &c, &fix.msg));
	OK(inventory_run(r, &c, &s, &fix.msg));
	tally_buf_init(&text, 4096);
	for (size_t i = 0; i < s.range_count; i++)
		tally_buf_printf(&text, "%" PRIu64 "-%" PRIu64 " ",
		    s.ranges[i].first, s.ranges[i].last);
	tally_buf_u8(&text, 0);
	ck_assert_str_eq((char *)text.p, expected);
	tally_buf_fini(&text);
	inventory_fini(&s);
	catalog_fini(&c);
	repo_close(r);
}
