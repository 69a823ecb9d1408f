// SPDX-License-Identifier: Apache-2.0
/* Queries on the replicated state. */
#include <config.h>

#include "lib/fsm.h"
#include "lib/run.h"
#include "lib/trial.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "wire/path.h"

static struct tfsm f;
static struct store_txn *t;
static struct query_scope scope;

static void on_open(void)
{
	trial_open(&f);
}

static void end_read(void)
{
	store_abort(t);
	t = NULL;
}

static void begin_read(void)
{
	end_read();
	ck_assert_int_eq(store_begin_read(f.store, &t), 0);
	ck_assert_int_eq(query_scope(t, TALLY_SPACE_KEYS,
			     tally_bytes_str("default"), &scope),
	    0);
}

static void on_close(void)
{
	end_read();
	tfsm_close(&f);
}

/* A listing as text. Names end in ';', or in "/;" for implicit directories. */
struct page {
	struct tally_buf text;
	char last[TALLY_NAME_MAX + 2]; /* the pagination cursor */
	int most;
	int stop; /* returned by the callback when the page is full */
};

static struct page page_init(int most)
{
	struct page p = {.most = most, .stop = 1};

	tally_buf_init(&p.text, 1 << 20);
	return p;
}

static int on_child(
    struct tally_bytes name, const struct tally_attr *attr, void *arg)
{
	bool implicit = attr->flags & TALLY_ATTR_IMPLICIT;
	struct page *p = arg;

	if (p->most-- == 0)
		return p->stop;
	tally_buf_put(&p->text, name.p, name.len);
	tally_buf_str(&p->text, implicit ? "/;" : ";");
	(void)snprintf(p->last, sizeof(p->last), "%.*s%s", (int)name.len,
	    (const char *)name.p, implicit ? "/" : "");
	return 0;
}

static int on_entry(struct tally_bytes path, const struct entry *e, void *arg)
{
	struct page *p = arg;

	ck_assert_int_ne(e->kind, TALLY_KIND_DIR);
	if (p->most-- == 0)
		return p->stop;
	tally_buf_put(&p->text, path.p, path.len);
	tally_buf_str(&p->text, ";");
	return 0;
}

static const char *page_text(struct page *p)
{
	tally_buf_u8(&p->text, 0);
	ck_assert_int_eq(p->text.err, 0);
	p->text.len--;
	return (const char *)p->text.p;
}

static int do_list(const char *dir, const char *after, struct page *p)
{
	return query_list(t, &scope, tally_bytes_str(dir),
	    tally_bytes_str(after), on_child, p);
}

static int do_prefix(const char *prefix, const char *after, struct page *p)
{
	return query_prefix(t, &scope, tally_bytes_str(prefix),
	    tally_bytes_str(after), on_entry, p);
}

/* The whole listing, and the same in pages of 1, 2, ... entries. */
static void list_is(const char *dir, const char *want)
{
	struct page all = page_init(-1);

	begin_read();
	ck_assert_int_eq(do_list(dir, "", &all), 0);
	ck_assert_str_eq(page_text(&all), want);
	tally_buf_fini(&all.text);
	for (int size = 1; size < 6; size++) {
		struct page p = page_init(size);
		int err = do_list(dir, "", &p);

		while (err) {
			char after[sizeof(p.last)];

			ck_assert_int_eq(err, 1);
			p.most = size;
			memcpy(after, p.last, sizeof(after));
			err = do_list(dir, after, &p);
		}
		ck_assert_str_eq(page_text(&p), want);
		tally_buf_fini(&p.text);
	}
}

static void prefix_is(const char *prefix, const char *after, const char *want)
{
	struct page p = page_init(-1);

	begin_read();
	ck_assert_int_eq(do_prefix(prefix, after, &p), 0);
	ck_assert_str_eq(page_text(&p), want);
	tally_buf_fini(&p.text);
}

static void set_all(const char *const *keys, size_t n)
{
	for (size_t i = 0; i < n; i++)
		ck_assert_int_eq(tfsm_set(&f, keys[i], "v"), 0);
}

START_TEST(a_list_names_each_child_once)
{
	static const char *const keys[] = {"d/a-b", "d/a/b", "d/a/c/d", "d/a0",
	    "d/a/b-", "d-", "d0", "d/z/1", "d/z-"};

	set_all(keys, sizeof(keys) / sizeof(keys[0]));
	list_is("d", "a/;a-b;a0;z/;z-;");
	list_is("", "d/;d-;d0;");
	list_is("d/a", "b;b-;c/;");
	ck_assert_int_eq(tfsm_do(&f, CMD_MKDIR, "d/a"), 0);
	list_is("d", "a;a-b;a0;z/;z-;");
	ck_assert_int_eq(tfsm_do(&f, CMD_MKDIR, "d/empty"), 0);
	list_is("d", "a;a-b;a0;empty;z/;z-;");
	list_is("d/empty", "");
}
END_TEST

START_TEST(a_list_needs_a_directory)
{
	struct page p = page_init(-1);

	ck_assert_int_eq(tfsm_set(&f, "v", "1"), 0);
	begin_read();
	ck_assert_int_eq(do_list("v", "", &p), TALLY_ENOTDIR);
	ck_assert_int_eq(do_list("none", "", &p), TALLY_ENOTFOUND);
	ck_assert_int_eq(do_list("v/x", "", &p), TALLY_ENOTFOUND);
	tally_buf_fini(&p.text);
}
END_TEST

START_TEST(an_empty_root_lists_nothing)
{
	struct cmd op = tfsm_op(CMD_SETATTR, "");

	list_is("", "");
	op.setattr.mask = CMD_M_MODE;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	list_is("", "");
	ck_assert_int_eq(tfsm_set(&f, "\x01", "v"), 0);
	list_is("", "\x01;");
}
END_TEST

/* The longest names at the longest paths. */
START_TEST(a_list_takes_the_longest_names)
{
	char key[TALLY_PATH_MAX + 1], dir[TALLY_PATH_MAX + 1];
	char want[2 * TALLY_PATH_MAX];
	struct page p = page_init(-1);

	memset(key, 'x', sizeof(key));
	key[TALLY_PATH_MAX - TALLY_NAME_MAX - 1] = '/';
	key[TALLY_PATH_MAX] = '\0';
	ck_assert_int_eq(tfsm_set(&f, key, "v"), 0);
	(void)snprintf(
	    dir, sizeof(dir), "%.*s", TALLY_PATH_MAX - TALLY_NAME_MAX - 1, key);
	(void)snprintf(
	    want, sizeof(want), "%s;", key + TALLY_PATH_MAX - TALLY_NAME_MAX);
	list_is(dir, want);
	/* An implicit directory of the longest name, with a child. */
	key[TALLY_PATH_MAX - TALLY_NAME_MAX - 1] = 'x';
	key[TALLY_NAME_MAX] = '/';
	ck_assert_int_eq(tfsm_set(&f, key, "v"), 0);
	(void)snprintf(
	    want, sizeof(want), "%s/;%.*s/;", dir, TALLY_NAME_MAX, key);
	list_is("", want);
	/* Continue after it. */
	(void)snprintf(dir, sizeof(dir), "%.*s/", TALLY_NAME_MAX, key);
	ck_assert_int_eq(do_list("", dir, &p), 0);
	ck_assert_str_eq(page_text(&p), "");
	tally_buf_fini(&p.text);
}
END_TEST

START_TEST(list_resumes_after_any_name)
{
	static const char *const keys[] = {
	    "d/a/1", "d/b", "d/b-x", "d/c/1", "d/d"};
	static const struct {
		const char *after;
		const char *want;
	} table[] = {{"", "a/;b;b-x;c/;d;"}, {"A", "a/;b;b-x;c/;d;"},
	    {"a", "b;b-x;c/;d;"}, {"a/", "b;b-x;c/;d;"}, {"a0", "b;b-x;c/;d;"},
	    {"b", "b-x;c/;d;"}, {"b/", "b-x;c/;d;"}, {"b-", "b-x;c/;d;"},
	    {"d", ""}, {"d/", ""}, {"\xff", ""}};

	set_all(keys, sizeof(keys) / sizeof(keys[0]));
	begin_read();
	for (size_t i = 0; i < sizeof(table) / sizeof(table[0]); i++) {
		struct page p = page_init(-1);

		ck_assert_int_eq(do_list("d", table[i].after, &p), 0);
		ck_assert_str_eq(page_text(&p), table[i].want);
		tally_buf_fini(&p.text);
	}
}
END_TEST

START_TEST(callback_can_stop_iteration)
{
	struct page p = page_init(0);

	ck_assert_int_eq(tfsm_set(&f, "a", "1"), 0);
	ck_assert_int_eq(tfsm_set(&f, "d/b", "1"), 0);
	begin_read();
	p.stop = TALLY_ENOTFOUND;
	ck_assert_int_eq(do_list("", "", &p), TALLY_ENOTFOUND);
	p.most = 1;
	ck_assert_int_eq(do_list("", "", &p), TALLY_ENOTFOUND);
	p.most = 0;
	ck_assert_int_eq(do_prefix("", "", &p), TALLY_ENOTFOUND);
	tally_buf_fini(&p.text);
}
END_TEST

START_TEST(overlong_paths_are_refused)
{
	char path[TALLY_PATH_MAX + 2];
	struct page p = page_init(-1);
	struct tally_attr a;
	struct entry e;

	memset(path, 'x', sizeof(path));
	path[TALLY_PATH_MAX + 1] = '\0';
	begin_read();
	ck_assert_int_eq(query_entry(t, &scope, tally_bytes_str(path), &e),
	    TALLY_ENAMETOOLONG);
	ck_assert_int_eq(query_stat(t, &scope, tally_bytes_str(path), &a),
	    TALLY_ENAMETOOLONG);
	ck_assert_int_eq(do_list(path, "", &p), TALLY_ENAMETOOLONG);
	ck_assert_int_eq(do_list("", path, &p), TALLY_ENAMETOOLONG);
	ck_assert_int_eq(do_prefix(path, "", &p), TALLY_ENAMETOOLONG);
	ck_assert_int_eq(do_prefix("", path, &p), TALLY_ENAMETOOLONG);
	path[TALLY_PATH_MAX] = '\0';
	ck_assert_int_eq(
	    query_stat(t, &scope, tally_bytes_str(path), &a), TALLY_ENOTFOUND);
	ck_assert_int_eq(do_prefix(path, path, &p), 0);
	tally_buf_fini(&p.text);
}
END_TEST

START_TEST(expired_entries_are_hidden_before_the_sweep)
{
	struct cmd op = tfsm_op(CMD_SET, "a");
	struct page p = page_init(-1);
	struct entry e;

	op.ttl_ms = 1000;
	ck_assert_int_eq(tfsm_run(&f, &op), 0);
	begin_read();
	scope.now_ms = f.r.attr.expires_at_ms - 1;
	ck_assert_int_eq(query_entry(t, &scope, op.key, &e), 0);
	scope.now_ms++;
	ck_assert_int_eq(query_entry(t, &scope, op.key, &e), TALLY_ENOTFOUND);
	ck_assert_int_eq(do_list("", "", &p), 0);
	ck_assert_int_eq(do_prefix("", "", &p), 0);
	ck_assert_str_eq(page_text(&p), "");
	tally_buf_fini(&p.text);
}
END_TEST

START_TEST(prefix_matches_bytes)
{
	static const char *const keys[] = {"a", "ab", "b/1", "b/2", "b-", "c"};

	set_all(keys, sizeof(keys) / sizeof(keys[0]));
	ck_assert_int_eq(tfsm_do(&f, CMD_MKDIR, "b"), 0);
	prefix_is("", "", "a;ab;b-;b/1;b/2;c;");
	prefix_is("a", "", "a;ab;");
	prefix_is("b", "", "b-;b/1;b/2;");
	prefix_is("b/", "", "b/1;b/2;");
	prefix_is("b/1x", "", "");
	prefix_is("zz", "", "");
}
END_TEST

START_TEST(prefix_scan_resumes_after_any_key)
{
	static const char *const keys[] = {"a", "ab", "b/1", "b/2", "c"};

	set_all(keys, sizeof(keys) / sizeof(keys[0]));
	prefix_is("", "ab", "b/1;b/2;c;");
	prefix_is("", "aa", "ab;b/1;b/2;c;");
	prefix_is("b", "b/1", "b/2;");
	prefix_is("b", "b/2", "");
	prefix_is("b", "c", "");
	/* The cursor may sort before the prefix. */
	prefix_is("b", "a", "b/1;b/2;");
	prefix_is("b/", "b", "b/1;b/2;");
}
END_TEST

/* Compute the expected listing from sorted keys. */
static void list_by_keys(const char *const *keys, size_t n, struct page *out)
{
	const char *last = "";
	size_t last_len = 0;

	for (size_t i = 0; i < n; i++) {
		size_t len = strcspn(keys[i], "/");
		bool dir = keys[i][len] == '/';

		if (dir && len == last_len && memcmp(last, keys[i], len) == 0)
			continue;
		tally_buf_put(&out->text, keys[i], len);
		tally_buf_str(&out->text, dir ? "/;" : ";");
		last = keys[i];
		last_len = dir ? len : 0;
	}
}

static int key_cmp(const void *a, const void *b)
{
	const char *x = *(const char *const *)a, *y = *(const char *const *)b;

	return tally_bytes_cmp(
	    tally_bytes(x, strcspn(x, "/")), tally_bytes(y, strcspn(y, "/")));
}

START_RANDOM_TEST(lists_of_random_trees_are_right, 1)
{
	static const char *const names[] = {"a", "a-", "a!", "a0", "a\xff"};
	uint64_t seed = trial_seed(&f);

	for (int round = 0; round < 50; round++) {
		static char text[12][32];
		const char *keys[12];
		struct page want = page_init(-1);
		size_t n = 0;

		for (int i = 0; i < 12; i++) {
			(void)snprintf(text[n], sizeof(text[n]), "%s/%s",
			    names[run_rand(&seed) % 5],
			    names[run_rand(&seed) % 5]);
			if (run_rand(&seed) % 2)
				*strchr(text[n], '/') = '\0';
			keys[n] = text[n];
			if (tfsm_set(&f, keys[n], "v") == 0 &&
			    f.r.attr.version == 1)
				n++;
		}
		qsort(keys, n, sizeof(keys[0]), key_cmp);
		list_by_keys(keys, n, &want);
		list_is("", page_text(&want));
		tally_buf_fini(&want.text);
		for (size_t i = 0; i < n; i++)
			ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, keys[i]), 0);
	}
}
END_TEST

START_TEST(a_corrupt_tenant_or_usage_record_is_refused)
{
	struct tally_bytes name = tally_bytes_str("default");
	struct query_limits l;
	struct store_txn *w;
	uint8_t key[4];

	ck_assert_int_eq(tfsm_set(&f, "a", "1"), 0);
	ck_assert_int_eq(store_begin_write(f.store, &w), 0);
	put_be32(key, 1);
	ck_assert_int_eq(store_put(w, STORE_USAGE, tally_bytes(key, 4),
			     tally_bytes("x", 1), tally_bytes(NULL, 0)),
	    0);
	ck_assert_int_eq(query_limits(w, name, &l), TALLY_ECORRUPT);
	ck_assert_int_eq(store_put(w, STORE_TENANT, name, tally_bytes("\1", 1),
			     tally_bytes(NULL, 0)),
	    0);
	ck_assert_int_eq(query_limits(w, name, &l), TALLY_ECORRUPT);
	ck_assert_int_eq(
	    query_scope(w, TALLY_SPACE_KEYS, name, &scope), TALLY_ECORRUPT);
	store_abort(w);
	begin_read();
	ck_assert_int_eq(
	    query_limits(t, tally_bytes_str("no/name"), &l), TALLY_EINVAL);
}
END_TEST

/* --- changes */

/* The first record of revision 2, read in t. */
static void second_change(struct tally_bytes *key, struct tally_bytes *value)
{
	static const uint8_t first[12] = {[7] = 2};
	struct store_iter *it;

	ck_assert_int_eq(store_iter_open(t, STORE_CHANGE, &it), 0);
	ck_assert_int_eq(
	    store_iter_seek(it, tally_bytes(first, sizeof(first)), key, value),
	    0);
	store_iter_close(it);
}

START_TEST(a_change_record_is_as_documented)
{
	struct tally_bytes key, value;
	struct fsm_change c;

	f.now_ns = 0x0102030405060708;
	ck_assert_int_eq(tfsm_set(&f, "from", "v"), 0);
	ck_assert_int_eq(tfsm_rename(&f, "from", "to/here"), 0);
	begin_read();
	second_change(&key, &value);
	run_golden("change-1.bin", value.p, value.len);
	ck_assert_mem_eq(key.p, "\0\0\0\0\0\0\0\2\0\0\0\0", 12);
	ck_assert_int_eq(fsm_change_decode(key, value, &c), 0);
	ck_assert_int_eq(c.kind, FSM_CHANGE_RENAME);
	ck_assert_uint_eq(c.revision, 2);
	ck_assert_uint_eq(c.number, 0);
	ck_assert_uint_eq(c.space, TALLY_SPACE_KEYS);
	ck_assert_uint_eq(c.tenant, 1);
	ck_assert_uint_eq(c.ino, 16);
	ck_assert_uint_eq(c.version, 2);
	ck_assert_int_eq(c.time_ns, 0x0102030405060708 + TFSM_TICK_NS);
	ck_assert(tally_bytes_eq(c.path, tally_bytes_str("to/here")));
	ck_assert(tally_bytes_eq(c.from, tally_bytes_str("from")));
}
END_TEST

START_TEST(a_removal_records_the_modes)
{
	struct cmd dir = tfsm_op(CMD_MKDIR, "d"),
		   file = tfsm_op(CMD_SET, "d/f");
	struct tally_bytes value;
	struct fsm_change c;

	dir.mode = 0750;
	dir.gid = file.uid = 7;
	file.mode = 0640;
	ck_assert_int_eq(tfsm_run(&f, &dir), 0);
	ck_assert_int_eq(tfsm_run(&f, &file), 0);
	ck_assert_int_eq(tfsm_do(&f, CMD_DELETE, "d/f"), 0);
	begin_read();
	ck_assert_int_eq(query_removal(t, &scope, 17, &c), 0);
	ck_assert_int_eq(
	    store_get(t, STORE_CHANGE,
		tally_bytes("\0\0\0\0\0\0\0\3\0\0\0\0", 12), &value),
	    0);
	run_golden("change-removal-1.bin", value.p, value.len);
	/* A later tenant with the same ID. */
	scope.created = c.revision + 1;
	ck_assert_int_eq(query_removal(t, &scope, 17, &c), TALLY_ENOTFOUND);
}
END_TEST

START_TEST(a_corrupt_change_record_is_refused)
{
	struct tally_bytes key, value;
	struct fsm_change c;
	uint8_t raw[256];
	size_t n;

	ck_assert_int_eq(tfsm_set(&f, "from", "v"), 0);
	ck_assert_int_eq(tfsm_rename(&f, "from", "to"), 0);
	begin_read();
	second_change(&key, &value);
	n = value.len;
	memcpy(raw, value.p, n);
	for (size_t len = 0; len < n; len++)
		ck_assert_int_eq(
		    fsm_change_decode(key, tally_bytes(raw, len), &c),
		    TALLY_ECORRUPT);
	ck_assert_int_eq(fsm_change_decode(key, tally_bytes(raw, n + 1), &c),
	    TALLY_ECORRUPT);
	ck_assert_int_eq(
	    fsm_change_decode(tally_bytes(key.p, 11), tally_bytes(raw, n), &c),
	    TALLY_ECORRUPT);
	raw[1] = 0;
	ck_assert_int_eq(
	    fsm_change_decode(key, tally_bytes(raw, n), &c), TALLY_ECORRUPT);
	raw[1] = FSM_CHANGE_ATTR + 1;
	ck_assert_int_eq(
	    fsm_change_decode(key, tally_bytes(raw, n), &c), TALLY_ECORRUPT);
	raw[0]++;
	ck_assert_int_eq(
	    fsm_change_decode(key, tally_bytes(raw, n), &c), TALLY_EVERSION);
	raw[0] = 0;
	ck_assert_int_eq(
	    fsm_change_decode(key, tally_bytes(raw, n), &c), TALLY_ECORRUPT);
}
END_TEST

static int on_change(const struct fsm_change *c, void *arg)
{
	struct page *p = arg;

	if (p->most-- == 0)
		return p->stop;
	tally_buf_put(&p->text, c->path.p, c->path.len);
	tally_buf_str(&p->text, ";");
	return 0;
}

START_TEST(changes_come_from_any_revision)
{
	static const char *const keys[] = {"a", "b", "c"};
	struct page p = page_init(1);
	uint64_t oldest;

	ck_assert_str_eq(tfsm_changes(&f, 0), "");
	set_all(keys, 3);
	ck_assert_str_eq(tfsm_changes(&f, 0), "set a;set b;set c;");
	ck_assert_str_eq(tfsm_changes(&f, 2), "set c;");
	ck_assert_str_eq(tfsm_changes(&f, 3), "");
	ck_assert_str_eq(tfsm_changes(&f, 99), "");
	begin_read();
	ck_assert_int_eq(query_changes(t, 1, &oldest, on_change, &p), 1);
	ck_assert_uint_eq(oldest, 1);
	ck_assert_str_eq(page_text(&p), "b;");
	p.most = 0;
	p.stop = TALLY_ENOTFOUND;
	ck_assert_int_eq(
	    query_changes(t, 1, &oldest, on_change, &p), TALLY_ENOTFOUND);
	tally_buf_fini(&p.text);
}
END_TEST

START_TEST(trimmed_changes_are_out_of_range)
{
	static const char *const keys[] = {"a", "b", "c"};
	struct store_txn *w;
	struct tally_bytes key, value;
	struct store_iter *it;
	uint64_t oldest;

	set_all(keys, 3);
	ck_assert_int_eq(store_begin_write(f.store, &w), 0);
	ck_assert_int_eq(store_iter_open(w, STORE_CHANGE, &it), 0);
	for (int i = 0; i < 3; i++) {
		ck_assert_int_eq(
		    query_changes(w, (uint64_t)i, &oldest, on_change,
			&(struct page){.most = 0, .stop = 1}),
		    1);
		ck_assert_int_eq(store_iter_first(it, &key, &value), 0);
		ck_assert_int_eq(store_iter_del(it), 0);
		ck_assert_int_eq(
		    query_changes(w, (uint64_t)i, &oldest, on_change, NULL),
		    TALLY_ERANGE);
		ck_assert_uint_eq(oldest, (uint64_t)i + 2);
	}
	ck_assert_int_eq(query_changes(w, 3, &oldest, on_change, NULL), 0);
	store_iter_close(it);
	store_abort(w);
}
END_TEST

int main(void)
{
	const TTest *tests[] = {a_list_names_each_child_once,
	    a_list_needs_a_directory, an_empty_root_lists_nothing,
	    a_list_takes_the_longest_names, list_resumes_after_any_name,
	    callback_can_stop_iteration, overlong_paths_are_refused,
	    expired_entries_are_hidden_before_the_sweep, prefix_matches_bytes,
	    prefix_scan_resumes_after_any_key, lists_of_random_trees_are_right,
	    a_corrupt_tenant_or_usage_record_is_refused,
	    a_change_record_is_as_documented, a_removal_records_the_modes,
	    a_corrupt_change_record_is_refused, changes_come_from_any_revision,
	    trimmed_changes_are_out_of_range};

	return RUN_TESTS_WITHIN("query", on_open, on_close, tests);
}
