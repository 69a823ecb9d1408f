// SPDX-License-Identifier: Apache-2.0
/* Splits the input of `tally load` into JSON values. etcdctl prints all keys as
 * one object, and Consul as one array, so those are taken apart as they are
 * read. */
#include <config.h>

#include "cli/tree/dump_reader.h"

#include <errno.h>
#include <inttypes.h>
#include <string.h>

#include "base/text.h"
#include "wire/api/json.h"

int dump_sequence_add(struct dump_sequence *s, const struct dump_record *r,
    struct tally_errmsg *msg)
{
	s->records++;
	if (r->type == DUMP_ERROR)
		return tally_fail(msg, TALLY_EIO,
		    "the dump is incomplete: %.*s", (int)r->value.len,
		    (const char *)r->value.p);
	if (r->type == DUMP_REMOVAL)
		return tally_fail(
		    msg, TALLY_EINVAL, "a removal is not valid in a dump");
	if (r->type == DUMP_DATA) {
		if (!r->value.len || r->value.len > s->blob_left)
			return tally_fail(msg, TALLY_EINVAL,
			    "the data does not match the size of a blob");
		s->blob_left -= r->value.len;
		return 0;
	}
	if (s->blob_left || (r->type == DUMP_HEADER && s->is_open))
		return dump_sequence_end(s, msg);
	if (r->type == DUMP_ENTRY) {
		s->entries++;
		s->blob_left = s->is_base ? 0 : r->size;
		return r->chunks.p && !s->is_base
			   ? tally_fail(msg, TALLY_EINVAL,
				 "\"chunks\" is not valid in a dump")
			   : 0;
	}
	if (r->type == DUMP_END && r->entries != s->entries)
		return tally_fail(msg, TALLY_EINVAL,
		    "the dump should have %" PRIu64 " entries but has %" PRIu64
		    "; if it was edited, remove its first and last lines",
		    r->entries, s->entries);
	s->is_open = r->type == DUMP_HEADER;
	s->entries = 0;
	return 0;
}

int dump_sequence_end(const struct dump_sequence *s, struct tally_errmsg *msg)
{
	if (s->blob_left)
		return tally_fail(msg, TALLY_EINVAL,
		    "the dump is truncated: a blob lacks its last %" PRIu64
		    " bytes",
		    s->blob_left);
	if (s->is_open)
		return tally_fail(msg, TALLY_EINVAL,
		    "the dump is truncated: it has no end record");
	return s->records ? 0
			  : tally_fail(msg, TALLY_EINVAL, "the input is empty");
}

struct reader {
	FILE *in;
	uint64_t line;
	uint64_t first_line; /* of the current value */
	struct tally_buf text;
	struct dump_decoder decoder;
	struct dump_sequence sequence;
	dump_record_fn on_record;
	void *arg;
	struct tally_errmsg *msg;

	/* Keys of etcd or Consul without and with a leading slash, each ended
	 * by NUL. */
	FILE *keys[2];
	uint64_t leases;
};

/* --- JSON values */

/* Skip white space and return the next character without consuming it. */
static int peek(struct reader *r)
{
	int c;

	while ((c = getc_unlocked(r->in)) == ' ' || c == '\t' || c == '\r' ||
	       c == '\n')
		r->line += c == '\n';
	return c == EOF ? EOF : ungetc(c, r->in);
}

static bool accept_char(struct reader *r, int c)
{
	return peek(r) == c && getc_unlocked(r->in) == c;
}

static int syntax_error(struct reader *r)
{
	if (ferror(r->in))
		return tally_fail(r->msg, TALLY_EIO, "%s", strerror(errno));
	return tally_fail(r->msg, TALLY_EINVAL, "%s",
	    feof(r->in) ? "the input is truncated" : "not a valid JSON object");
}

static bool is_closing(int c)
{
	return c == '}' || c == ']';
}

static bool follows_value(int c)
{
	return c == ',' || is_closing(c);
}

/* Append input to r->text until a value ends, given that depth brackets are
 * already open. The value is only delimited; the caller validates it. */
static int read_value(struct reader *r, size_t depth)
{
	bool in_string = false, is_escaped = false;

	(void)peek(r);
	while (!r->text.err) {
		const int c = getc_unlocked(r->in);

		if (c == EOF)
			break;
		/* A number or literal ends only with what follows it. */
		if (!depth && !in_string && follows_value(c))
			return ungetc(c, r->in) == c ? 0 : syntax_error(r);
		if (in_string && c == '\n')
			return syntax_error(r);
		tally_buf_u8(&r->text, (uint8_t)c);
		r->line += c == '\n';
		if (in_string) {
			in_string = is_escaped || c != '"';
			is_escaped = !is_escaped && c == '\\';
			if (!in_string && !depth)
				return r->text.err;
		} else if (c == '"') {
			in_string = true;
		} else if (c == '{' || c == '[') {
			depth++;
		} else if (is_closing(c) && !--depth) {
			break;
		}
	}
	if (r->text.err)
		return tally_fail(r->msg, r->text.err,
		    "the record exceeds %d MiB", DUMP_RECORD_MAX >> 20);
	return depth || feof(r->in) || ferror(r->in) ? syntax_error(r) : 0;
}

/* Replace r->text with the next value, which must be valid. */
static int read_valid_value(struct reader *r)
{
	struct tally_bytes text;
	int err;

	tally_buf_reset(&r->text);
	err = read_value(r, 0);
	text = tally_buf_bytes(&r->text);
	if (!err && !(text.len && tally_json_take(&text, NULL)))
		err = syntax_error(r);
	return err;
}

static bool text_is(const struct reader *r, const char *text)
{
	return tally_bytes_eq(tally_buf_bytes(&r->text), tally_bytes_str(text));
}

/* --- The keys of other stores, which lose a leading slash */

/* Begin their output, which must not interrupt a dump. */
static int foreign_begin(struct reader *r)
{
	r->sequence.records++;
	return dump_sequence_end(&r->sequence, r->msg);
}

/* Put the key that was just decoded before the message in r->msg. */
static int foreign_refuse(struct reader *r, const char *store)
{
	const struct tally_buf *key = &r->decoder.key;

	tally_fail_prefix(r->msg, "%s key \"%.*s\"", store,
	    (int)(key->len < 100 ? key->len : 100),
	    key->len ? (const char *)key->p : "");
	return TALLY_EINVAL;
}

static int foreign_remember(
    struct reader *r, bool had_slash, struct tally_bytes key)
{
	FILE **f = &r->keys[had_slash];

	if ((!*f && !(*f = tmpfile())) ||
	    fwrite(key.p, 1, key.len, *f) != key.len || putc(0, *f) == EOF)
		return tally_fail(r->msg, TALLY_EIO,
		    "cannot write a temporary file: %s", strerror(errno));
	return 0;
}

static bool foreign_recall(FILE *f, char key[TALLY_PATH_MAX + 1])
{
	for (int i = 0, c; i <= TALLY_PATH_MAX && (c = getc(f)) != EOF; i++)
		if (!(key[i] = (char)c))
			return true;
	return false;
}

/* Fail if both "/a" and "a" exist. Both stores sort their keys, so merging the
 * two lists finds such a pair. */
static int foreign_check_distinct(struct reader *r)
{
	char keys[2][TALLY_PATH_MAX + 1];
	bool has_more = true;

	for (int i = 0; i < 2; i++)
		has_more = has_more && r->keys[i] &&
			   !fseek(r->keys[i], 0, SEEK_SET) &&
			   foreign_recall(r->keys[i], keys[i]);
	while (has_more) {
		const int order = strcmp(keys[0], keys[1]);

		if (!order)
			return tally_fail(r->msg, TALLY_EINVAL,
			    "the keys \"/%s\" and \"%s\" map to the same key; remove one of them",
			    keys[0], keys[0]);
		has_more = foreign_recall(r->keys[order > 0], keys[order > 0]);
	}
	return 0;
}

/* --- etcd (RangeResponse in etcd's rpc.proto) */

/* Decode a base64 member of the pair in r->text. Absent means empty. */
static int etcd_member(
    struct reader *r, const char *name, struct tally_buf *out)
{
	struct tally_buf *text = r->decoder.scratch;
	int err;

	tally_buf_reset(text);
	tally_buf_reset(out);
	err = tally_json_find(tally_buf_bytes(&r->text), name, text);
	if (err == TALLY_ENOTFOUND)
		return 0;
	if (err || *text->p != '"' ||
	    tally_base64_decode(tally_bytes(text->p + 1, text->len - 2), out))
		return tally_fail(r->msg, TALLY_EINVAL,
		    "an element of \"kvs\" has no valid base64 \"%s\"", name);
	return 0;
}

static int etcd_pair(struct reader *r)
{
	struct dump_decoder *d = &r->decoder;
	struct dump_record record = {
	    .space = TALLY_SPACE_KEYS, .kind = TALLY_KIND_FILE};
	bool has_slash;
	int err = read_valid_value(r);

	if (!err)
		err = etcd_member(r, "key", &d->key);
	if (!err)
		err = etcd_member(r, "value", &d->value);
	if (err)
		return err;
	has_slash = d->key.len && *d->key.p == '/';
	record.key = has_slash ? tally_bytes(d->key.p + 1, d->key.len - 1)
			       : tally_buf_bytes(&d->key);
	record.value = tally_buf_bytes(&d->value);
	if (dump_check_key(record.key, r->msg))
		return foreign_refuse(r, "etcd");
	r->leases +=
	    !tally_json_find(tally_buf_bytes(&r->text), "lease", d->scratch);
	err = foreign_remember(r, has_slash, record.key);
	return err ? err : r->on_record(&record, r->arg);
}

static int etcd_pairs(struct reader *r)
{
	int err;

	if (!accept_char(r, '['))
		return syntax_error(r);
	if (accept_char(r, ']'))
		return 0;
	do
		err = etcd_pair(r);
	while (!err && accept_char(r, ','));
	return err || accept_char(r, ']') ? err : syntax_error(r);
}

/* Read the rest of a response, whose first member's name is in r->text. */
static int etcd_response(struct reader *r)
{
	int err = foreign_begin(r);

	while (!err) {
		const bool is_more = text_is(r, "\"more\"");

		if (!accept_char(r, ':'))
			return syntax_error(r);
		err =
		    text_is(r, "\"kvs\"") ? etcd_pairs(r) : read_valid_value(r);
		if (!err && is_more && *r->text.p == 't')
			return tally_fail(r->msg, TALLY_EINVAL,
			    "etcd returned only some of the keys; run etcdctl without --limit");
		if (err || accept_char(r, '}'))
			break;
		err = accept_char(r, ',') && peek(r) == '"'
			  ? read_valid_value(r)
			  : syntax_error(r);
	}
	return err;
}

/* --- Consul: [{"key": TEXT, "flags": NUMBER, "value": BASE64}, ...] */

#define CONSUL_FLAGS_XATTR "user.consul.flags"

/* The JSON text of the members of one element. */
struct consul_pair {
	struct tally_bytes key, flags, value;
};

/* Consul sorts its keys, so an earlier key that is a prefix of the next one is
 * also a prefix of the previous one. */
struct consul_order {
	uint8_t previous[TALLY_PATH_MAX + 2]; /* with a slash at each end */
	size_t len;
	bool ends_key[TALLY_PATH_MAX +
		      2]; /* an earlier key ends with this byte */
};

/* All three members are required: in some other array of keys and values, text
 * would be mistaken for base64. */
static int consul_split(struct reader *r, struct consul_pair *out)
{
	struct tally_json_iter it = {.rest = tally_buf_bytes(&r->text)};
	size_t members = 0;

	for (; *r->text.p == '{' && tally_json_next(&it); members++) {
		if (tally_bytes_eq(it.name, tally_bytes_str("\"key\"")))
			out->key = it.value;
		else if (tally_bytes_eq(it.name, tally_bytes_str("\"flags\"")))
			out->flags = it.value;
		else if (tally_bytes_eq(it.name, tally_bytes_str("\"value\"")))
			out->value = it.value;
	}
	if (members == 3 && out->key.p && out->flags.p && out->value.p)
		return 0;
	(void)tally_fail(r->msg, TALLY_EINVAL,
	    "an array must be the output of `consul kv export`, "
	    "with exactly \"key\", \"flags\" and \"value\" in each element; "
	    "for an array of dump records, use `jq -c '.[]' FILE | tally load`");
	return TALLY_EINVAL;
}

static int consul_value(struct reader *r, struct tally_bytes text)
{
	struct dump_decoder *d = &r->decoder;

	tally_buf_reset(&d->value);
	if (tally_bytes_eq(text, tally_bytes_str("null")))
		return 0;
	if (*text.p != '"' ||
	    tally_base64_decode(
		tally_bytes(text.p + 1, text.len - 2), &d->value))
		return tally_fail(r->msg, TALLY_EINVAL, "the value is %s",
		    d->value.err ? "too long" : "not valid base64");
	return 0;
}

static int consul_flags(struct reader *r, struct tally_bytes text)
{
	int err;

	tally_buf_reset(&r->decoder.xattrs);
	for (size_t i = 0; i < text.len; i++)
		if (text.p[i] < '0' || text.p[i] > '9')
			return tally_fail(r->msg, TALLY_EINVAL,
			    "the flags are not an unsigned integer");
	if (tally_bytes_eq(text, tally_bytes_str("0")))
		return 0;
	err = entry_xattr_set(tally_bytes(NULL, 0),
	    tally_bytes_str(CONSUL_FLAGS_XATTR), text, &r->decoder.xattrs);
	if (err)
		return tally_fail(r->msg, err, "cannot store the flags: %s",
		    tally_err_text(err));
	return 0;
}

/* Refuse the decoded key, which is valid, if it cannot exist together with an
 * earlier one. A file is thus refused before any of it is stored. */
static int consul_check_order(struct reader *r, struct consul_order *o)
{
	const struct tally_bytes key = tally_buf_bytes(&r->decoder.key);
	size_t n = 0;

	while (n < key.len && n < o->len && key.p[n] == o->previous[n]) {
		if (!o->ends_key[n++])
			continue;
		if (n == key.len)
			return tally_fail(r->msg, TALLY_EINVAL,
			    "it occurs twice, as happens if names are not UTF-8; rename one of them");
		if (key.p[n] == '/')
			return tally_fail(r->msg, TALLY_EINVAL,
			    "a key cannot also be a directory; rename or remove \"%.*s\"",
			    (int)n, (const char *)key.p);
	}
	for (; n < key.len; n++) {
		o->previous[n] = key.p[n];
		o->ends_key[n] = false;
	}
	o->len = key.len;
	o->ends_key[key.len - 1] = true;
	return 0;
}

/* Convert p to a record, whose strings are in r->decoder. */
static int consul_decode(
    struct reader *r, const struct consul_pair *p, struct dump_record *out)
{
	struct dump_decoder *d = &r->decoder;
	int err;

	tally_buf_reset(&d->key);
	if (*p->key.p != '"' || !tally_json_unquote(p->key, &d->key) ||
	    d->key.err)
		return tally_fail(r->msg, TALLY_EINVAL,
		    "the name is not a valid path; rename or remove it");
	if ((err = consul_value(r, p->value)) ||
	    (err = consul_flags(r, p->flags)))
		return err;
	*out = (struct dump_record){.space = TALLY_SPACE_KEYS,
	    .kind = TALLY_KIND_FILE,
	    .key = tally_buf_bytes(&d->key),
	    .value = tally_buf_bytes(&d->value),
	    .xattrs = tally_buf_bytes(&d->xattrs)};
	if (out->key.len && *out->key.p == '/')
		out->key = tally_bytes(out->key.p + 1, out->key.len - 1);
	if (out->key.len && out->key.p[out->key.len - 1] == '/') {
		out->kind = TALLY_KIND_DIR;
		out->key.len--;
	}
	if (out->kind == TALLY_KIND_DIR && out->value.len)
		return tally_fail(r->msg, TALLY_EINVAL,
		    "a directory cannot have a value; move that to a key without a final slash");
	return dump_check_key(out->key, r->msg);
}

static int consul_element(struct reader *r, struct consul_order *order)
{
	struct dump_record record = {0};
	struct consul_pair pair = {0};
	int err;

	(void)peek(r);
	r->first_line = r->line;
	if ((err = read_valid_value(r)) || (err = consul_split(r, &pair)))
		return err;
	if (consul_decode(r, &pair, &record) || consul_check_order(r, order))
		return foreign_refuse(r, "Consul");
	if (record.kind == TALLY_KIND_FILE)
		err = foreign_remember(r, *r->decoder.key.p == '/', record.key);
	return err ? err : r->on_record(&record, r->arg);
}

/* Read the rest of an export, after its opening bracket. */
static int consul_export(struct reader *r)
{
	struct consul_order order = {0};
	int err = foreign_begin(r);

	if (err || accept_char(r, ']'))
		return err;
	do
		err = consul_element(r, &order);
	while (!err && accept_char(r, ','));
	return err || accept_char(r, ']') ? err : syntax_error(r);
}

/* --- Dumps */

bool dump_may_be_next(FILE *in)
{
	const int first = ungetc(getc(in), in);

	return first > 0 && strchr("{[ \t\r\n", first);
}

static int read_object(struct reader *r)
{
	struct dump_record record = {0};
	int err;

	tally_buf_reset(&r->text);
	if (!accept_char(r, '{') || peek(r) != '"')
		return syntax_error(r);
	tally_buf_u8(&r->text, '{');
	err = read_value(r, 0);
	if (!err && text_is(r, "{\"header\""))
		return etcd_response(r);
	if (!err)
		err = read_value(r, 1);
	if (!err)
		err = dump_decode(
		    &r->decoder, tally_buf_bytes(&r->text), &record, r->msg);
	if (err && !r->sequence.records &&
	    strstr(r->msg->text, "unknown member")) {
		const struct tally_errmsg why = *r->msg;

		return tally_fail(
		    r->msg, err, "%s; " DUMP_FLAT_ADVICE, why.text);
	}
	if (!err)
		err = dump_sequence_add(&r->sequence, &record, r->msg);
	if (err || (record.type != DUMP_ENTRY && record.type != DUMP_DATA))
		return err;
	return r->on_record(&record, r->arg);
}

int dump_read(FILE *in, dump_record_fn on_record, void *arg,
    uint64_t *out_leases, struct tally_errmsg *msg)
{
	struct reader r = {.in = in,
	    .line = 1,
	    .on_record = on_record,
	    .arg = arg,
	    .msg = msg};
	int err = 0;

	tally_buf_init(&r.text, DUMP_RECORD_MAX);
	dump_decoder_init(&r.decoder);
	while (!err && peek(&r) != EOF) {
		r.first_line = r.line;
		err =
		    accept_char(&r, '[') ? consul_export(&r) : read_object(&r);
	}
	if (err < 0)
		tally_fail_prefix(msg, "line %" PRIu64, r.first_line);
	if (!err)
		err = ferror(in) ? syntax_error(&r)
				 : dump_sequence_end(&r.sequence, msg);
	if (!err)
		err = foreign_check_distinct(&r);
	for (int i = 0; i < 2; i++)
		if (r.keys[i])
			(void)fclose(r.keys[i]);
	dump_decoder_fini(&r.decoder);
	tally_buf_fini(&r.text);
	*out_leases = r.leases;
	return err;
}
