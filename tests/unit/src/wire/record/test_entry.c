// SPDX-License-Identifier: Apache-2.0
/* Stored entries, attribute blocks, events, database keys. */
#include <config.h>

#include "wire/record/entry.h"

#include <stdlib.h>
#include <stdio.h>
#include <string.h>

#include "lib/run.h"
#include "base/json_writer.h"
#include "wire/api/event.h"
#include "wire/record/api_key.h"

static struct tally_buf b;

static void on_open(void)
{
	tally_buf_init(&b, 8 << 20);
}

static void on_close(void)
{
	tally_buf_fini(&b);
}

static struct entry sample(void)
{
	static const uint8_t xattrs[] = {6, 2, 0, 'u', 's', 'e', 'r', '.', 'a',
	    '1', '2', 6, 0, 0, 'u', 's', 'e', 'r', '.', 'b'};

	return (struct entry){
	    .kind = TALLY_KIND_FILE,
	    .mode = 04751,
	    .uid = 0x11121314,
	    .gid = 0x21222324,
	    .ino = 0x3132333435363738,
	    .revision = 0x4142434445464748,
	    .create_revision = 0x5152535455565758,
	    .version = 0x36465666768,
	    .generation = 0x61626,
	    .mtime_ns = 0x7172737475767778,
	    .ctime_ns = -2,
	    .expires_at_ms = 0x0192939495969798,
	    .xattrs = tally_bytes(xattrs, sizeof(xattrs)),
	    .value = tally_bytes("a\0value\n", 8),
	};
}

static int decode(struct entry *out)
{
	return entry_decode(tally_buf_bytes(&b), out);
}

START_TEST(a_record_is_as_documented)
{
	struct entry e = sample();

	entry_encode(&e, &b);
	ck_assert_int_eq(b.err, 0);
	ck_assert_uint_eq(b.len, ENTRY_HEAD_LEN + e.xattrs.len + e.value.len);
	run_golden("entry-1.bin", b.p, b.len);
	tally_buf_reset(&b);
	e.kind = TALLY_KIND_FILE;
	e.links = 2;
	entry_encode(&e, &b);
	run_golden("entry-3.bin", b.p, b.len);
	ck_assert_int_eq(entry_decode(tally_buf_bytes(&b), &e), 0);
	ck_assert_uint_eq(e.links, 2);
}
END_TEST

START_TEST(a_record_reads_back)
{
	struct entry e = sample(), d;

	entry_encode(&e, &b);
	ck_assert_int_eq(decode(&d), 0);
	ck_assert_int_eq(d.kind, e.kind);
	ck_assert_uint_eq(d.mode, e.mode);
	ck_assert_uint_eq(d.uid, e.uid);
	ck_assert_uint_eq(d.gid, e.gid);
	ck_assert_uint_eq(d.ino, e.ino);
	ck_assert_uint_eq(d.revision, e.revision);
	ck_assert_uint_eq(d.create_revision, e.create_revision);
	ck_assert_uint_eq(d.generation, e.generation);
	ck_assert_uint_eq(d.version, e.version);
	ck_assert_int_eq(d.mtime_ns, e.mtime_ns);
	ck_assert_int_eq(d.ctime_ns, e.ctime_ns);
	ck_assert_int_eq(d.expires_at_ms, e.expires_at_ms);
	ck_assert(tally_bytes_eq(d.xattrs, e.xattrs));
	ck_assert(tally_bytes_eq(d.value, e.value));
}
END_TEST

START_TEST(a_short_record_is_corrupt)
{
	struct entry e = sample(), d;

	entry_encode(&e, &b);
	for (size_t n = 0; n < ENTRY_HEAD_LEN + e.xattrs.len; n++)
		ck_assert_int_eq(
		    entry_decode(tally_bytes(b.p, n), &d), TALLY_ECORRUPT);
	ck_assert_int_eq(
	    entry_decode(tally_bytes(NULL, 0), &d), TALLY_ECORRUPT);
}
END_TEST

/* Decode with one byte temporarily changed. */
static int decode_with(size_t at, uint8_t byte)
{
	uint8_t was = b.p[at];
	struct entry d;
	int err;

	b.p[at] = byte;
	err = decode(&d);
	b.p[at] = was;
	return err;
}

START_TEST(invalid_fields_are_corrupt)
{
	struct entry e = sample();

	entry_encode(&e, &b);
	ck_assert_int_eq(decode_with(0, 0), TALLY_ECORRUPT);
	ck_assert_int_eq(decode_with(0, 5), TALLY_EVERSION);
	ck_assert_int_eq(decode_with(0, 3 /* with links */), TALLY_ECORRUPT);
	ck_assert_int_eq(decode_with(1, 0), TALLY_ECORRUPT);
	ck_assert_int_eq(decode_with(1, 8), TALLY_ECORRUPT);
	ck_assert_int_eq(decode_with(3, 0x10), TALLY_ECORRUPT);
	ck_assert_int_eq(decode_with(12, 200), TALLY_ECORRUPT);
	ck_assert_int_eq(decode_with(14, 1), TALLY_ECORRUPT);
	ck_assert_int_eq(decode_with(71, 0x80), TALLY_ECORRUPT);
	/* attributes: empty name, too long, beyond the end, wrong order */
	ck_assert_int_eq(decode_with(72, 0), TALLY_ECORRUPT);
	ck_assert_int_eq(decode_with(72, 200), TALLY_ECORRUPT);
	ck_assert_int_eq(decode_with(73, 3), TALLY_ECORRUPT);
	ck_assert_int_eq(decode_with(72 + 8, 'c'), TALLY_ECORRUPT);
	ck_assert_int_eq(decode_with(72 + 8, 'b'), TALLY_ECORRUPT);
	ck_assert_int_eq(decode_with(72 + 8, 'A'), 0);
}
END_TEST

START_TEST(a_value_beyond_the_hard_limit_is_corrupt)
{
	struct entry e = sample(), d;
	uint8_t *big = calloc(1, TALLY_VALUE_HARD_MAX + 1);

	ck_assert_ptr_nonnull(big);
	e.value = tally_bytes(big, TALLY_VALUE_HARD_MAX);
	entry_encode(&e, &b);
	ck_assert_int_eq(decode(&d), 0);
	tally_buf_reset(&b);
	e.value.len++;
	entry_encode(&e, &b);
	ck_assert_int_eq(decode(&d), TALLY_ECORRUPT);
	free(big);
}
END_TEST

START_TEST(an_attribute_block_is_as_documented)
{
	struct entry e = sample();
	uint8_t raw[TALLY_ATTR_LEN], again[TALLY_ATTR_LEN];
	struct tally_attr a, d;

	entry_attr(&e, &a);
	ck_assert_uint_eq(a.size, e.value.len);
	ck_assert_uint_eq(a.xattr_bytes, e.xattrs.len);
	ck_assert_uint_eq(a.nlink, 1);
	a.flags = TALLY_ATTR_IMPLICIT;
	tally_attr_encode(&a, raw);
	run_golden("attr-1.bin", raw, sizeof(raw));
	ck_assert_int_eq(tally_attr_decode(tally_bytes(raw, 88), &d), 0);
	tally_attr_encode(&d, again);
	ck_assert_mem_eq(raw, again, sizeof(raw));
	ck_assert_uint_eq(d.ino, e.ino);
	ck_assert_int_eq(d.expires_at_ms, e.expires_at_ms);
}
END_TEST

START_TEST(atime_extends_the_block)
{
	struct entry e = sample();
	struct tally_attr a, d;
	struct tally_reader r;
	uint8_t time[8], block[64];
	struct tally_buf x;

	entry_attr(&e, &a);
	ck_assert(!a.has_atime);
	tally_attr_put(&a, &b);
	ck_assert_uint_eq(b.len, TALLY_ATTR_LEN);
	put_le64(time, 5);
	tally_buf_init(&x, sizeof(block));
	ck_assert_int_eq(entry_xattr_set(e.xattrs, ENTRY_ATIME,
			     tally_bytes(time, sizeof(time)), &x),
	    0);
	e.xattrs = tally_buf_bytes(&x);
	entry_attr(&e, &a);
	tally_attr_put(&a, &b);
	ck_assert_uint_eq(b.len, 2 * TALLY_ATTR_LEN + 8);
	run_golden("attr-2.bin", b.p + TALLY_ATTR_LEN, b.len - TALLY_ATTR_LEN);
	r = tally_reader(b.p, b.len);
	ck_assert_int_eq(tally_attr_take(&r, &d), 0);
	ck_assert(!d.has_atime);
	ck_assert_int_eq(tally_attr_take(&r, &d), 0);
	ck_assert(d.has_atime && d.atime_ns == 5);
	ck_assert_uint_eq(d.xattr_bytes, sample().xattrs.len);
	ck_assert_uint_eq(r.left, 0);
	r = tally_reader(b.p + TALLY_ATTR_LEN, TALLY_ATTR_LEN + 7);
	ck_assert_int_eq(tally_attr_take(&r, &d), TALLY_EINVAL);
	tally_buf_fini(&x);
}
END_TEST

START_TEST(a_corrupt_attribute_block_is_refused)
{
	struct entry e = sample();
	uint8_t raw[TALLY_ATTR_LEN];
	struct tally_attr a;

	entry_attr(&e, &a);
	tally_attr_encode(&a, raw);
	for (size_t n = 0; n < sizeof(raw); n++)
		ck_assert_int_eq(
		    tally_attr_decode(tally_bytes(raw, n), &a), TALLY_EINVAL);
	raw[0] = TALLY_ATTR_VERSION + 1;
	ck_assert_int_eq(
	    tally_attr_decode(tally_bytes(raw, 88), &a), TALLY_EVERSION);
	raw[0] = 0;
	ck_assert_int_eq(
	    tally_attr_decode(tally_bytes(raw, 88), &a), TALLY_EINVAL);
	raw[0] = TALLY_ATTR_VERSION;
	raw[1] = TALLY_KIND_BLOCK + 1;
	ck_assert_int_eq(
	    tally_attr_decode(tally_bytes(raw, 88), &a), TALLY_EINVAL);
	raw[1] = 0;
	ck_assert_int_eq(
	    tally_attr_decode(tally_bytes(raw, 88), &a), TALLY_EINVAL);
	raw[1] = 1;
	raw[5] |= 0x10;
	ck_assert_int_eq(
	    tally_attr_decode(tally_bytes(raw, 88), &a), TALLY_EINVAL);
}
END_TEST

START_TEST(attributes_encode_as_json)
{
	struct entry e = sample();
	struct tally_attr a;
	struct json_writer w;

	e.ino = e.revision = e.create_revision = e.version = 7;
	e.mtime_ns = e.expires_at_ms = 8;
	entry_attr(&e, &a);
	a.flags = TALLY_ATTR_IMPLICIT;
	json_begin(&w, &b);
	tally_attr_json(&a, &w);
	json_end(&w);
	tally_buf_u8(&b, 0);
	ck_assert_int_eq(b.err, 0);
	ck_assert_str_eq((char *)b.p,
	    "{\"type\":\"file\",\"ino\":\"7\",\"size\":8,\"mode\":\"4751\","
	    "\"uid\":286397204,\"gid\":555885348,\"nlink\":1,"
	    "\"revision\":7,\"create_revision\":7,\"version\":7,"
	    "\"mtime_ns\":\"8\",\"ctime_ns\":\"-2\",\"expires_at_ms\":8,"
	    "\"implicit\":true}");
	ck_assert_str_eq(tally_kind_name(TALLY_KIND_DIR), "dir");
	ck_assert_str_eq(tally_kind_name(TALLY_KIND_SYMLINK), "symlink");
}
END_TEST

START_TEST(keys_sort_by_space_tenant_and_path)
{
	uint8_t x[ENTRY_KEY_MAX], y[ENTRY_KEY_MAX];
	struct tally_bytes k =
	    entry_key(x, TALLY_SPACE_KEYS, 0x01020304, tally_bytes_str("a/b"));

	ck_assert_uint_eq(k.len, 8);
	ck_assert_mem_eq(k.p, "\1\1\2\3\4a/b", 8);
	ck_assert(tally_bytes_eq(entry_key_path(k), tally_bytes_str("a/b")));
	k = entry_key(y, TALLY_SPACE_KEYS, 255, tally_bytes(NULL, 0));
	ck_assert_uint_eq(k.len, ENTRY_KEY_HEAD_LEN);
	ck_assert_uint_eq(entry_key_path(k).len, 0);
	ck_assert_uint_eq(entry_key_path(tally_bytes(y, 3)).len, 0);
	(void)entry_key(x, TALLY_SPACE_KEYS, 256, tally_bytes(NULL, 0));
	ck_assert_int_lt(memcmp(y, x, ENTRY_KEY_HEAD_LEN), 0);
}
END_TEST

static int set(const char *name, const char *value)
{
	struct tally_bytes old;
	uint8_t *copy;
	size_t len;
	int err;

	copy = tally_buf_take(&b, &len);
	old = tally_bytes(copy, len);
	err = entry_xattr_set(old, tally_bytes_str(name),
	    value ? tally_bytes_str(value) : tally_bytes(NULL, 0), &b);
	if (err) {
		ck_assert_uint_eq(b.len, 0); /* untouched */
		tally_buf_put(&b, copy, len);
	}
	free(copy);
	return err;
}

START_TEST(xattrs_stay_in_order)
{
	static const char *const names[] = {"m", "z", "a", "mm", "M", "l"};
	struct tally_bytes name, value, before = {(const uint8_t *)"", 0};
	size_t pos = 0;
	int n = 0;

	for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++)
		ck_assert_int_eq(set(names[i], names[i]), 0);
	ck_assert_int_eq(set("m", "new"), 0);
	while (entry_xattr_next(tally_buf_bytes(&b), &pos, &name, &value)) {
		size_t least = name.len < before.len ? name.len : before.len;
		int c = memcmp(before.p, name.p, least);

		ck_assert(c < 0 || (c == 0 && before.len < name.len));
		before = name;
		n++;
	}
	ck_assert_int_eq(n, 6);
	ck_assert_int_eq(
	    entry_xattr_get(tally_buf_bytes(&b), tally_bytes_str("m"), &value),
	    0);
	ck_assert(tally_bytes_eq(value, tally_bytes_str("new")));
	ck_assert_int_eq(
	    entry_xattr_get(tally_buf_bytes(&b), tally_bytes_str("n"), &value),
	    TALLY_ENODATA);
}
END_TEST

START_TEST(xattrs_are_removed)
{
	ck_assert_int_eq(set("a", NULL), TALLY_ENODATA);
	ck_assert_int_eq(set("a", "1"), 0);
	ck_assert_int_eq(set("b", "2"), 0);
	ck_assert_int_eq(set("c", NULL), TALLY_ENODATA);
	ck_assert_int_eq(set("a", NULL), 0);
	ck_assert_uint_eq(b.len, 5);
	ck_assert_int_eq(set("b", NULL), 0);
	ck_assert_uint_eq(b.len, 0);
}
END_TEST

START_TEST(xattrs_are_appended)
{
	struct tally_bytes none = {(const uint8_t *)"", 0};
	struct tally_buf out;
	uint8_t *p;

	tally_buf_init(&out, 1 << 20);
	p = tally_buf_reserve(&out, TALLY_XATTRS_MAX);
	ck_assert_ptr_nonnull(p);
	memset(p, 'p', TALLY_XATTRS_MAX);
	out.len = TALLY_XATTRS_MAX;
	ck_assert_int_eq(entry_xattr_set(none, tally_bytes_str("a"),
			     tally_bytes_str("1"), &out),
	    0);
	ck_assert_uint_eq(out.len, TALLY_XATTRS_MAX + 5);
	ck_assert_int_eq(out.p[TALLY_XATTRS_MAX - 1], 'p');
	ck_assert_int_eq(entry_xattr_set(none, tally_bytes_str("a"),
			     tally_bytes(NULL, 0), &out),
	    TALLY_ENODATA);
	ck_assert_uint_eq(out.len, TALLY_XATTRS_MAX + 5);
	tally_buf_fini(&out);
}
END_TEST

START_TEST(xattrs_can_reach_their_limit)
{
	char *big = calloc(1, TALLY_XATTRS_MAX + 2);

	ck_assert_ptr_nonnull(big);
	memset(big, 'x', TALLY_XATTRS_MAX - 4);
	ck_assert_int_eq(set("a", big), 0);
	ck_assert_uint_eq(b.len, TALLY_XATTRS_MAX - 4 + 4);
	ck_assert_int_eq(set("b", ""), TALLY_ETOOBIG);
	big[TALLY_XATTRS_MAX - 4] = 'x';
	ck_assert_int_eq(set("a", big), TALLY_ETOOBIG);
	ck_assert_int_eq(set("a", "small"), 0);
	ck_assert_int_eq(set("b", ""), 0);
	memset(big, 'n', TALLY_XATTR_NAME_MAX + 1);
	big[TALLY_XATTR_NAME_MAX + 1] = '\0';
	ck_assert_int_eq(set(big, "1"), TALLY_ETOOBIG);
	free(big);
}
END_TEST

static struct tally_event event(void)
{
	return (struct tally_event){.kind = TALLY_EVENT_RENAME,
	    .revision = 0x1112131415161718,
	    .version = 0x2122232425262728,
	    .ino = 0x3132333435363738,
	    .path = tally_bytes_str("to"),
	    .from = tally_bytes_str("a/from")};
}

START_TEST(an_event_is_as_documented)
{
	struct tally_event e = event(), d;
	size_t len;

	tally_event_encode(&e, &b);
	run_golden("event-1.bin", b.p, b.len);
	tally_buf_u8(&b, TALLY_EVENT_VERSION); /* of the next one */
	ck_assert_int_eq(tally_event_decode(tally_buf_bytes(&b), &d, &len), 0);
	ck_assert_uint_eq(len, b.len - 1);
	ck_assert_int_eq(d.kind, e.kind);
	ck_assert_uint_eq(d.revision, e.revision);
	ck_assert_uint_eq(d.version, e.version);
	ck_assert_uint_eq(d.ino, e.ino);
	ck_assert(tally_bytes_eq(d.path, e.path));
	ck_assert(tally_bytes_eq(d.from, e.from));
}
END_TEST

START_TEST(partial_event_is_not_consumed)
{
	struct tally_event e = event(), d;
	size_t len;

	tally_event_encode(&e, &b);
	for (size_t n = 0; n < b.len; n++) {
		len = 1;
		ck_assert_int_eq(
		    tally_event_decode(tally_bytes(b.p, n), &d, &len), 0);
		ck_assert_uint_eq(len, 0);
	}
}
END_TEST

START_TEST(a_corrupt_event_is_refused)
{
	static const struct {
		size_t at;
		uint8_t byte;
		int err;
	} cases[] = {
	    {0, 0, TALLY_EINVAL},
	    {0, 2, TALLY_EVERSION},
	    {1, 10, TALLY_EINVAL},
	    {1, 254, TALLY_EINVAL},
	    {3, 2, TALLY_EINVAL}, /* over 480 bytes */
	    {5, 2, TALLY_EINVAL},
	    {6, 1, TALLY_EINVAL},
	};

	for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
		struct tally_event e = event(), d;
		size_t len;

		tally_buf_reset(&b);
		tally_event_encode(&e, &b);
		b.p[cases[i].at] = cases[i].byte;
		ck_assert_int_eq(
		    tally_event_decode(tally_buf_bytes(&b), &d, &len),
		    cases[i].err);
	}
}
END_TEST

START_TEST(a_key_from_an_old_backup_is_readable)
{
	struct apikey_record k = {.role = APIKEY_READWRITE,
	    .tenant = tally_bytes_str("default"),
	    .prefix = tally_bytes_str("app/"),
	    .name = tally_bytes_str("ci")};
	struct apikey_record d;

	memset(k.hash, 7, sizeof(k.hash));
	tally_buf_reset(&b);
	apikey_record_encode(&k, &b);
	b.p[0] = 1; /* without a parent and addresses */
	b.len -= APIKEY_ID_LEN + 2;
	run_golden("key-1.bin", b.p, b.len);
	ck_assert_int_eq(apikey_record_decode(tally_buf_bytes(&b), &d), 0);
	ck_assert(d.role == k.role && tally_bytes_eq(d.tenant, k.tenant) &&
		  tally_bytes_eq(d.prefix, k.prefix) &&
		  tally_bytes_eq(d.name, k.name));
	ck_assert_mem_eq(d.hash, k.hash, sizeof(k.hash));
	for (size_t n = 0; n < b.len; n++)
		ck_assert_int_ne(
		    apikey_record_decode(tally_bytes(b.p, n), &d), 0);
	b.p[0] = APIKEY_VERSION_RIGHTS + 1;
	ck_assert_int_eq(
	    apikey_record_decode(tally_buf_bytes(&b), &d), TALLY_EVERSION);
}
END_TEST

START_TEST(an_alias_is_as_documented)
{
	struct apikey_record d, k = {.role = APIKEY_READONLY,
				    .tenant = tally_bytes_str("default"),
				    .name = tally_bytes_str("alias"),
				    .parent = {1, 2, 3, 4, 5, 6, 7, 8},
				    .allow = tally_bytes_str("10.0.0.0/8,::1")};

	tally_buf_reset(&b);
	apikey_record_encode(&k, &b);
	run_golden("key-2.bin", b.p, b.len);
	ck_assert_int_eq(apikey_record_decode(tally_buf_bytes(&b), &d), 0);
	ck_assert_mem_eq(d.parent, k.parent, sizeof(k.parent));
	ck_assert(tally_bytes_eq(d.allow, k.allow));
	for (size_t n = 0; n < b.len; n++)
		ck_assert_int_ne(
		    apikey_record_decode(tally_bytes(b.p, n), &d), 0);

	k.backs_up = true;
	k.owner_uid = 1000;
	k.owner_gid = 100;
	tally_buf_reset(&b);
	apikey_record_encode(&k, &b);
	run_golden("key-3.bin", b.p, b.len);
	ck_assert_int_eq(apikey_record_decode(tally_buf_bytes(&b), &d), 0);
	ck_assert(d.backs_up && d.owner_uid == 1000 && d.owner_gid == 100);
	for (size_t n = 0; n < b.len; n++)
		ck_assert_int_ne(
		    apikey_record_decode(tally_bytes(b.p, n), &d), 0);
}
END_TEST

START_TEST(the_text_of_a_key_reads_back)
{
	uint8_t raw[APIKEY_RAW_LEN], is[APIKEY_RAW_LEN];
	char text[APIKEY_TEXT_MAX], header[2 * APIKEY_TEXT_MAX];

	for (size_t i = 0; i < sizeof(raw); i++)
		raw[i] = (uint8_t)(i * 37);
	apikey_text(raw, text);
	ck_assert(apikey_parse(tally_bytes_str(text), is));
	ck_assert_mem_eq(raw, is, sizeof(raw));
	(void)snprintf(header, sizeof(header), " BEARER  %s \n", text);
	ck_assert(apikey_parse(tally_bytes_str(header), is));
	for (size_t n = 0; n < strlen(text); n++)
		ck_assert(!apikey_parse(tally_bytes(text, n), is));
	(void)snprintf(header, sizeof(header), "%sA", text);
	ck_assert(!apikey_parse(tally_bytes_str(header), is));
	text[0] = 'T';
	ck_assert(!apikey_parse(tally_bytes_str(text), is));
}
END_TEST

int main(void)
{
	const TTest *tests[] = {a_record_is_as_documented, a_record_reads_back,
	    a_short_record_is_corrupt, invalid_fields_are_corrupt,
	    a_value_beyond_the_hard_limit_is_corrupt,
	    an_attribute_block_is_as_documented, atime_extends_the_block,
	    a_corrupt_attribute_block_is_refused, attributes_encode_as_json,
	    keys_sort_by_space_tenant_and_path, xattrs_stay_in_order,
	    xattrs_are_removed, xattrs_are_appended,
	    xattrs_can_reach_their_limit, an_event_is_as_documented,
	    partial_event_is_not_consumed, a_corrupt_event_is_refused,
	    a_key_from_an_old_backup_is_readable, an_alias_is_as_documented,
	    the_text_of_a_key_reads_back};

	return RUN_TESTS_WITHIN("entry", on_open, on_close, tests);
}
