// SPDX-License-Identifier: Apache-2.0
/* Formats the lines of the audit trail. */
#include <config.h>

#include "daemon/api/audit.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdlib.h>
#include <sys/param.h>

#include "audit/audit.h"
#include "base/mem.h"
#include "daemon/api/reply.h"
#include "daemon/api/request_log.h"

enum {
	KEY_USES = 4096, /* remembered pairs of key and address */
	BODY_MAX = 1000,
	REFUSALS_PER_S = 10, /* further ones are only counted */
	/* The trail may use this fraction of min_free_bytes, since the store
	 * can accept writes into its free pages while the disk is that full. */
	RESERVE_DIVISOR = 4,
};

struct auditor {
	struct audit *trail;         /* NULL if disabled */
	uint64_t key_uses[KEY_USES]; /* hashes; a collision evicts */
	int64_t second;
	unsigned refusals;   /* within that second */
	unsigned suppressed; /* since the last recorded refusal */
};

static struct auditor *auditor(const struct request *r)
{
	return host_state(r->host, &audit_service);
}

static void add_nonempty(
    struct tally_buf *line, const char *name, struct tally_bytes value)
{
	if (value.len)
		json_add(line, name, value);
}

/* Begin a line with the identity of the client. */
static struct tally_buf *begin_line(const struct request *r, const char *event)
{
	struct tally_buf *line = audit_begin(auditor(r)->trail, event);
	const struct client *c = &r->client;
	char address[NET_TEXT_MAX];
	struct key_name name;

	if (c->has_key)
		json_add(line, "key", key_name(c->key, &name));
	if (!c->has_key || (c->is_trusted && r->headers.caller.p))
		tally_buf_printf(line, ",\"uid\":%" PRIu32,
		    c->is_trusted ? c->caller.uid
				  : http_req_peer(r->http)->uid);
	if (c->names_caller && !c->is_trusted)
		tally_buf_printf(
		    line, ",\"claimed_uid\":%" PRIu32, c->caller.uid);
	if (!sodium_is_zero(c->address, NET_LEN)) {
		net_text(c->address, address);
		json_add(line, "address", tally_bytes_str(address));
	}
	add_nonempty(line, "request_id", tally_bytes_str(r->id));
	return line;
}

/* --- Changes */

static bool is_audited(const struct request *r, const struct cmd *cmd)
{
	if (!auditor(r)->trail || cmd->type == CMD_SLOTS)
		return false;
	return cmd->space == TALLY_SPACE_AUTH ||
	       (r->host->opts.conf->audit.changes &&
		   (cmd->space == TALLY_SPACE_KEYS ||
		       cmd->space == TALLY_SPACE_BLOBS));
}

void audit_summarize(struct request *r, const struct cmd *cmd, struct cmd *out)
{
	*out = (struct cmd){.type = cmd->type, .space = cmd->space};
	if (!is_audited(r, cmd))
		return;
	out->at = cmd->at;
	out->at2 = cmd->at2;
	out->tenant = arena_copy(&r->arena, cmd->tenant);
	out->key = arena_copy(&r->arena, cmd->key);
	out->key2 = arena_copy(&r->arena, cmd->key2);
	if (cmd->type == CMD_TXN)
		out->value = arena_copy(&r->arena, cmd->value);
}

/* Record cmd, which is top or one step of it. In "from" and "to", revision 0
 * means that the entry did not exist. */
static void record_change(const struct request *r, const struct cmd *top,
    const struct cmd *cmd, const struct cmd_result *result, uint64_t revision)
{
	static const char *const spaces[] = {[TALLY_SPACE_KEYS] = "keys",
	    [TALLY_SPACE_BLOBS] = "blobs",
	    [TALLY_SPACE_AUTH] = "auth"};
	struct tally_bytes path = cmd->key, to = cmd->key2;
	struct tally_buf *line;

	if (!result->changed ||
	    !(cmd_has(cmd->type, CMD_T_IN_TXN) || cmd->type == CMD_CLEAR))
		return;
	if (cmd->at || cmd->at2) { /* the result has the resolved paths */
		to = tally_buf_bytes(&result->data);
		path = tally_bytes_cut(&to, '\0');
	}
	line = begin_line(r, "change");
	tally_buf_printf(line, ",\"op\":\"%s\",\"space\":\"%s\"",
	    cmd_name(cmd->type), spaces[top->space]);
	add_nonempty(line, "tenant", top->tenant);
	add_nonempty(line, "path", path);
	if (cmd->type == CMD_RENAME)
		add_nonempty(line, "to_path", to);
	if (result->time_ns)
		tally_buf_printf(
		    line, ",\"from\":%" PRIu64, result->was_revision);
	tally_buf_printf(line, ",\"to\":%" PRIu64 ",\"revision\":%" PRIu64,
	    cmd->type == CMD_DELETE || cmd->type == CMD_RMDIR ? 0 : revision,
	    revision);
	audit_end(auditor(r)->trail);
}

/* Record the steps of the branch that was taken. */
static void record_txn(const struct request *r, const struct cmd *top,
    const struct cmd_result *result)
{
	struct tally_reader results =
	    tally_reader(result->data.p, result->data.len);
	struct cmd_result one;
	struct cmd_txn txn;
	struct cmd step;
	int err = cmd_txn_decode(top->value, &txn);

	if (err)
		return;
	for (uint32_t n = txn.ncompare + (result->succeeded ? 0 : txn.nthen);
	     !err && n; n--)
		err = cmd_txn_next(&txn.ops, &step);
	cmd_result_init(&one);
	while (!err && results.left && !cmd_result_decode(&results, &one) &&
	       !cmd_txn_next(&txn.ops, &step))
		record_change(r, top, &step, &one, result->revision);
	cmd_result_fini(&one);
}

void audit_change(struct request *r, const struct cmd *summary,
    const struct cmd_result *result)
{
	if (!summary->tenant.len || !result->changed)
		return;
	if (summary->type == CMD_TXN)
		record_txn(r, summary, result);
	else
		record_change(r, summary, summary, result, result->revision);
}

/* --- Requests */

static struct tally_buf *begin_request_line(
    const struct request *r, const char *event)
{
	struct tally_buf *line = begin_line(r, event);
	const struct tally_bytes path = http_req_path(r->http);

	json_add(line, "method",
	    tally_bytes_str(http_method_name(http_req_method(r->http))));
	json_add(line, "route", tally_bytes(path.p, MIN(path.len, BODY_MAX)));
	return line;
}

/* Add the query or the body, unless it could contain a secret: an API key, or
 * the value of a secret setting, whose name might be escaped. */
static void add_arguments(const struct request *r, struct tally_buf *line,
    const char *name, struct tally_bytes text)
{
	const struct op_schema *schema = r->op->schema();

	for (size_t i = 0; i < schema->count; i++)
		if (schema->args[i].flags & ARG_SECRET)
			return;
	if (text.len && !memmem(text.p, text.len, "secret", 6) &&
	    !memchr(text.p, '\\', text.len) && !memchr(text.p, '%', text.len))
		json_add(
		    line, name, tally_bytes(text.p, MIN(text.len, BODY_MAX)));
}

static void record_key_use(struct request *r)
{
	static const uint8_t hash_key[crypto_shorthash_KEYBYTES];
	uint8_t pair[APIKEY_ID_LEN + NET_LEN], digest[crypto_shorthash_BYTES];
	struct auditor *a = auditor(r);
	uint64_t hash;

	memcpy(pair, r->client.key.bytes, APIKEY_ID_LEN);
	memcpy(pair + APIKEY_ID_LEN, r->client.address, NET_LEN);
	(void)crypto_shorthash(digest, pair, sizeof(pair), hash_key);
	hash = get_le64(digest) | 1;
	if (a->key_uses[hash / 2 % KEY_USES] == hash)
		return;
	a->key_uses[hash / 2 % KEY_USES] = hash;
	request_log_security(r, TALLY_LOG_INFO, "key_new_address",
	    "API key used from a new address");
	if (a->trail) {
		(void)begin_line(r, "new_address");
		audit_end(a->trail);
	}
}

void audit_request(struct request *r)
{
	const enum http_method method = http_req_method(r->http);
	struct tally_buf *line;

	if (r->client.has_key && !http_req_peer(r->http)->is_unix)
		record_key_use(r);
	if (r->op->role != OP_ADMIN || method == HTTP_M_GET ||
	    method == HTTP_M_HEAD || !auditor(r)->trail)
		return;
	line = begin_request_line(r, "admin");
	add_arguments(r, line, "query", http_req_query(r->http));
	add_arguments(r, line, "body", http_req_body(r->http));
	audit_end(auditor(r)->trail);
}

/* Refusals are rate-limited, so that guessing keys cannot flood the trail. */
void audit_refusal(struct request *r, int err)
{
	const int64_t second = r->start_ns / NS_PER_S;
	struct auditor *a = auditor(r);
	struct tally_buf *line;

	if (second != a->second)
		a->refusals = 0;
	a->second = second;
	if (a->refusals++ >= REFUSALS_PER_S) {
		a->suppressed++;
		return;
	}
	if (a->trail) {
		line = begin_request_line(r, "refused");
		json_add(line, "code", tally_bytes_str(tally_err_name(err)));
		if (a->suppressed)
			tally_buf_printf(line, ",\"more\":%u", a->suppressed);
		audit_end(a->trail);
	}
	a->suppressed = 0;
}

static int on_open(struct host *h, void *state, struct tally_errmsg *msg)
{
	const struct conf *conf = h->opts.conf;
	struct auditor *a = state;
	char *dir;
	int err;

	if (!conf->audit.max_bytes)
		return 0;
	dir = tally_format("%s/audit", conf->data_dir);
	err = audit_open(dir, conf->audit.max_bytes,
	    conf->min_free_bytes / RESERVE_DIVISOR, &a->trail, msg);
	free(dir);
	if (err)
		return err;
	tally_buf_printf(audit_begin(a->trail, "start"),
	    ",\"node\":\"%" PRIu64 "\",\"version\":\"" PACKAGE_VERSION "\"",
	    h->opts.node_id);
	audit_end(a->trail);
	return 0;
}

static void on_close(struct host *h, void *state)
{
	struct auditor *a = state;

	(void)h;
	audit_close(a->trail);
}

const struct service audit_service = {
    .size = sizeof(struct auditor),
    .open = on_open,
    .on = {[SERVICE_CLOSE] = on_close},
};
