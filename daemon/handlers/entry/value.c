// SPDX-License-Identifier: Apache-2.0
/* Values, counters and transactions, in the key and cache namespaces. */
#include <config.h>

#include "daemon/handlers/handlers.h"

#include <sodium.h>

#include "daemon/api/past_read.h"
#include "daemon/metrics/metrics.h"

enum {
	ITERATE_DEFAULT = 100,
	ITERATE_MAX = 10000,
	/* Skipping blocks other clients, so API keys may skip only so many. */
	ITERATE_SKIP_MAX = 100000,
};

/* --- Reads */

int handle_get(struct request *r, const struct get_args *a)
{
	const struct view *v = &r->view;
	struct tally_attr attr;
	struct entry e;
	int err = query_entry(v->txn, &v->scope, a->key, &e);

	if (r->space == TALLY_SPACE_CACHE)
		metrics_add(err ? METRIC_CACHE_MISSES : METRIC_CACHE_HITS, 1);
	if (err == TALLY_ENOTFOUND && request_stat(r, &attr) == 0)
		return TALLY_EISDIR; /* an implicit directory */
	if (err)
		return err;
	if (e.kind != TALLY_KIND_FILE)
		return e.kind == TALLY_KIND_DIR ? TALLY_EISDIR : TALLY_ENOTREG;
	entry_attr(&e, &attr);
	reply_entry_headers(r, &attr);
	if (reply_if_unmodified(r, &attr))
		return 0;
	if (r->headers.accepts_raw)
		return reply_bytes(r, e.value);
	json_bytes(reply_begin(r), "data", e.value);
	return reply_json(r);
}

struct iteration {
	struct request *request;
	size_t prefix_len;
	bool with_values;
	bool has_entries;
	uint64_t skip;
	uint64_t left;
};

static int on_entry(struct tally_bytes path, const struct entry *e, void *arg)
{
	struct iteration *it = arg;
	struct request *r = it->request;
	struct json_writer *out = &r->json;
	const struct view *v = &r->view;
	struct entry whole;
	int err = query_access_listed(
	    v->txn, &v->scope, &r->client.caller, path, it->prefix_len);

	if (!err && it->with_values)
		err = request_access(r, path, QUERY_READ);
	if (err)
		return err == TALLY_EACCES ? 0 : err;
	if (it->skip) {
		it->skip--;
		return 0;
	}
	if (!it->left-- || (it->has_entries && past_read_ends_page(r)))
		return TALLY_EINTR;
	it->has_entries = true;
	if (it->with_values && v->scope.past && !e->is_blob) {
		err = query_entry(v->txn, &v->scope, path, &whole);
		if (err)
			return err == TALLY_ERANGE
				   ? past_read_fail(r, v->txn, &v->scope, path)
				   : err;
		e = &whole;
	}
	if (it->with_values) {
		json_object(out, NULL);
		json_bytes(out, "key", path);
		if (e->is_blob)
			json_u64(out, "size", e->blob_size);
		else
			json_bytes(out, "value", e->value);
		json_u64(out, "revision", e->revision);
		json_end(out);
	} else {
		json_bytes(out, NULL, path);
	}
	return r->out.err;
}

int handle_iterate(struct request *r, const struct iterate_args *a)
{
	struct iteration it = {.request = r,
	    .with_values = a->values,
	    .skip = a->offset,
	    .left = page_size(a->limit, ITERATE_DEFAULT, ITERATE_MAX)};
	struct tally_bytes prefix = r->args.path;
	int err;

	if (prefix.len && prefix.p[prefix.len - 1] == '*')
		prefix.len--;
	if (r->client.has_key && a->offset > ITERATE_SKIP_MAX)
		return request_fail(r, TALLY_EINVAL,
		    "\"offset\" must be at most %d; continue with after=KEY",
		    ITERATE_SKIP_MAX);
	r->view.scope.omits_values = r->view.scope.past || !a->values;
	json_array(reply_begin(r), "data");
	it.prefix_len = prefix.len;
	err = request_check_prefix(r, prefix);
	if (!err)
		err = request_access_prefix(r, prefix);
	if (!err)
		err = query_prefix(r->view.txn, &r->view.scope, prefix,
		    a->after, on_entry, &it);
	if (err && err != TALLY_EINTR && !r->out.err)
		return err;
	return err ? reply_page(r, true) : reply_json(r);
}

/* --- Writes */

/* Require the entry to have this value. A long one is replaced by its hash. */
static void expect_value(
    struct request *r, struct cmd *cmd, struct tally_bytes value)
{
	uint8_t *hash;

	if (value.len <= CMD_OLD_INLINE) {
		cmd->flags |= CMD_F_OLD_VALUE;
		cmd->old = value;
		return;
	}
	hash = arena_alloc(&r->arena, CMD_HASH_LEN);
	(void)crypto_generichash(
	    hash, CMD_HASH_LEN, value.p, value.len, NULL, 0);
	cmd->flags |= CMD_F_OLD_HASH;
	cmd->old = tally_bytes(hash, CMD_HASH_LEN);
}

static struct cmd set_command(const struct request *r, struct tally_bytes value,
    uint64_t ttl_s, uint32_t flags)
{
	return (struct cmd){.type = CMD_SET,
	    .flags = flags,
	    .value = value,
	    .mode = propose_default_mode(r, TALLY_KIND_FILE),
	    .ttl_ms = ttl_to_ms(ttl_s)};
}

int handle_set(struct request *r, const struct set_args *a)
{
	struct cmd cmd = set_command(r, a->value, a->ttl, 0);

	return propose_on_target(r, &cmd, reply_revision);
}

int handle_setnx(struct request *r, const struct setnx_args *a)
{
	struct cmd cmd = set_command(r, a->value, a->ttl, CMD_F_CREATE_ONLY);

	return propose_on_target(r, &cmd, reply_revision);
}

int handle_delete(struct request *r, const struct delete_args *a)
{
	struct cmd cmd = {.type = CMD_DELETE};

	(void)a;
	return propose_on_target(r, &cmd, reply_revision);
}

int handle_cas(struct request *r, const struct cas_args *a)
{
	struct cmd cmd = set_command(r, a->new_value, a->ttl, CMD_F_MUST_EXIST);

	if (a->has_old_value && a->ignore_newline)
		cmd.flags |= CMD_F_IGNORE_NEWLINE;
	if (a->has_old_value)
		expect_value(r, &cmd, a->old_value);
	else if (propose_expect_revision(r, &cmd, a->revision))
		return TALLY_EINVAL;
	return propose_on_target(r, &cmd, reply_revision);
}

int handle_cad(struct request *r, const struct cad_args *a)
{
	struct cmd cmd = {.type = CMD_DELETE,
	    .flags = a->ignore_newline ? CMD_F_IGNORE_NEWLINE : 0};

	if (a->has_old_value)
		expect_value(r, &cmd, a->old_value);
	else if (propose_expect_revision(r, &cmd, a->revision))
		return TALLY_EINVAL;
	return propose_on_target(r, &cmd, reply_revision);
}

static int on_bumped(struct request *r, const struct cmd_result *result)
{
	json_i64_str(reply_begin(r), "data", result->number);
	return reply_revision(r, result);
}

int handle_bump(struct request *r, const struct bump_args *a)
{
	struct cmd cmd = {.type = CMD_BUMP,
	    .bump.increment = a->value,
	    .mode = propose_default_mode(r, TALLY_KIND_FILE),
	    .ttl_ms = ttl_to_ms(a->ttl)};

	return propose_on_target(r, &cmd, on_bumped);
}

/* --- Transactions */

/* The choices of "op" in SCHEMA(txn_step). */
enum step { STEP_SET, STEP_SETNX, STEP_BUMP, STEP_DELETE, STEP_GET };

static int add_command(struct request *r, struct cmd *cmd,
    struct tally_bytes key, struct tally_buf *out)
{
	propose_set_target(r, cmd);
	cmd->key = key;
	/* strict_perm concerns only the entries that receive a value. */
	if (!cmd_has(cmd->type, CMD_T_CREATES))
		cmd->flags &= ~(uint32_t)CMD_F_SAME_MODE;
	cmd_encode(cmd, out);
	return request_check_prefix(r, key);
}

static int add_compare(
    struct request *r, const struct txn_compare_args *c, struct tally_buf *out)
{
	struct cmd cmd = {.type = CMD_COMPARE,
	    .revision = c->revision,
	    .version = c->version};

	if (c->has_value)
		expect_value(r, &cmd, c->value);
	else if (c->has_exists && c->exists)
		cmd.flags = CMD_F_MUST_EXIST;
	else if (c->has_exists)
		cmd.compare.must_be_missing = true;
	else
		cmd.flags =
		    c->has_revision ? CMD_F_OLD_REVISION : CMD_F_OLD_VERSION;
	return add_command(r, &cmd, c->key, out);
}

static int add_step(
    struct request *r, const struct txn_step_args *s, struct tally_buf *out)
{
	struct cmd cmd = set_command(
	    r, s->value, s->ttl, s->op == STEP_SETNX ? CMD_F_CREATE_ONLY : 0);

	if (s->op == STEP_DELETE || s->op == STEP_GET) {
		if (s->has_value || s->has_ttl)
			return request_reject(r, s->has_value ? "value" : "ttl",
			    "set, setnx and bump");
		cmd.type = s->op == STEP_GET ? CMD_GET : CMD_DELETE;
	} else if (!s->has_value) {
		return request_fail(
		    r, TALLY_EINVAL, "argument \"value\" is missing");
	} else if (s->op == STEP_BUMP) {
		cmd.type = CMD_BUMP;
		if (!args_parse_i64(s->value, &cmd.bump.increment))
			return request_fail(r, TALLY_EINVAL,
			    "\"value\" must be a signed 64-bit integer");
	}
	return add_command(r, &cmd, s->key, out);
}

static int add_branch(struct request *r, const char *name, struct op_list steps,
    struct tally_buf *out)
{
	const struct txn_step_args *step = steps.items;
	int err = 0;

	for (size_t i = 0; !err && i < steps.count; i++) {
		err = add_step(r, &step[i], out);
		if (err)
			tally_fail_prefix(
			    &r->msg, "%s, element %zu", name, i + 1);
	}
	return err;
}

static void put_step_result(
    struct json_writer *out, const struct cmd_result *one)
{
	json_object(out, NULL);
	if (one->err) {
		json_str(out, "error", tally_err_text(one->err));
		json_str(out, "code", tally_err_name(one->err));
	} else {
		if (one->has_number)
			json_i64_str(out, "data", one->number);
		else if (one->has_attr && !one->changed) /* a get */
			json_bytes(out, "data", tally_buf_bytes(&one->data));
		json_u64(out, "revision",
		    one->has_attr ? one->attr.revision : one->revision);
		json_u64(out, "version", one->has_attr ? one->attr.version : 0);
	}
	json_end(out);
}

static int on_txn_done(struct request *r, const struct cmd_result *result)
{
	struct tally_reader in = tally_reader(result->data.p, result->data.len);
	int err = 0;

	json_bool(reply_begin(r), "succeeded", result->succeeded);
	json_u64(&r->json, "revision", result->revision);
	json_array(&r->json, "results");
	while (!err && in.left) {
		struct cmd_result one;

		cmd_result_init(&one);
		err = cmd_result_decode(&in, &one);
		if (!err)
			put_step_result(&r->json, &one);
		cmd_result_fini(&one);
	}
	return err ? err : reply_json(r);
}

int handle_txn(struct request *r, const struct txn_args *a)
{
	const struct txn_compare_args *compare = a->compare.items;
	struct cmd cmd = {.type = CMD_TXN, .txn.has_else = a->has_otherwise};
	struct tally_buf ops = tally_buf(CMD_ENTRY_MAX);
	int err = 0;

	cmd_txn_begin(&ops, (uint32_t)a->compare.count, (uint32_t)a->then.count,
	    (uint32_t)a->otherwise.count);
	for (size_t i = 0; !err && i < a->compare.count; i++)
		err = add_compare(r, &compare[i], &ops);
	if (!err)
		err = add_branch(r, "then", a->then, &ops);
	if (!err)
		err = add_branch(r, "else", a->otherwise, &ops);
	cmd.txn.steps = tally_buf_bytes(&ops);
	if (!err)
		err = ops.err ? ops.err : propose(r, &cmd, on_txn_done);
	tally_buf_fini(&ops);
	return err;
}
