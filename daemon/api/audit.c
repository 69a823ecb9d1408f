// SPDX-License-Identifier: Apache-2.0
/*
 * The audit trail of this node: who changed what through it, what only
 * administrators may do, who was refused, and from where API keys are used.
 */
#include <config.h>

#include "daemon/api/api_priv.h"

#include <inttypes.h>
#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "audit/audit.h"
#include "base/log.h"
#include "base/mem.h"
#include "daemon/util/net.h"
#include "wire/text.h"

enum {
	AUDIT_SEEN = 4096, /* pairs of key and address; a power of two */
	AUDIT_BODY_MAX = 1000,
	AUDIT_REFUSED_S = 10, /* lines a second; what is more is counted */
	AUDIT_MS_PER_S = 1000,
	AUDIT_FREE_PART = 4, /* of min_free_bytes is left */
};

struct audit_seen {
	uint64_t pairs[AUDIT_SEEN]; /* hashes; a new one may displace another */
	int64_t second;             /* of the refusals that were told last */
	unsigned told;
	unsigned more; /* were not told */
};

int api_audit_open(struct api *a, struct tally_errmsg *msg)
{
	const struct conf *c = a->opts.conf;
	size_t len = strlen(c->data_dir) + sizeof("/audit");
	char *dir;
	int err;

	a->seen = tally_new(struct audit_seen);
	if (!c->audit.max_bytes)
		return 0;
	dir = tally_alloc(len);
	(void)snprintf(dir, len, "%s/audit", c->data_dir);
	/* it goes on while the node takes writes: those may have room that
	 * deletes have made in the store's file */
	err = audit_open(dir, c->audit.max_bytes,
	    c->min_free_bytes / AUDIT_FREE_PART, &a->audit, msg);
	free(dir);
	if (err)
		return err;
	tally_buf_printf(audit_begin(a->audit, "start"),
	    ",\"node\":\"%" PRIu64 "\",\"version\":\"" PACKAGE_VERSION "\"",
	    a->opts.node_id);
	audit_end(a->audit);
	return 0;
}

/* --- who */

static void audit_who(const struct api_in *in, struct tally_buf *line)
{
	static const uint8_t nowhere[NET_LEN];
	char text[NET_TEXT_MAX];

	if (in->has_key) {
		(void)sodium_bin2hex(
		    text, sizeof(text), in->key_id, sizeof(in->key_id));
		tally_buf_printf(line, ",\"key\":\"%s\"", text);
	} else {
		tally_buf_printf(line, ",\"uid\":%" PRIu32, in->caller.uid);
	}
	if (memcmp(in->address, nowhere, sizeof(nowhere)) != 0) {
		net_text(in->address, text);
		tally_buf_printf(line, ",\"address\":\"%s\"", text);
	}
	if (*in->request_id) {
		tally_buf_str(line, ",\"request_id\":");
		tally_json_string(line, tally_bytes_str(in->request_id));
	}
}

static void audit_member(
    struct tally_buf *line, const char *name, struct tally_bytes value)
{
	if (!value.len)
		return;
	tally_buf_str(line, ",");
	tally_json_member(line, name, value);
}

/* --- changes */

static const char *audit_op_name(enum cmd_type type)
{
	static const char *const names[] = {
	    [CMD_SET] = "set",
	    [CMD_DELETE] = "delete",
	    [CMD_BUMP] = "bump",
	    [CMD_APPEND] = "append",
	    [CMD_WRITE_AT] = "write",
	    [CMD_TRUNCATE] = "truncate",
	    [CMD_MKDIR] = "mkdir",
	    [CMD_RMDIR] = "rmdir",
	    [CMD_RENAME] = "rename",
	    [CMD_SYMLINK] = "symlink",
	    [CMD_SETATTR] = "setattr",
	    [CMD_SETXATTR] = "setxattr",
	    [CMD_CLEAR] = "clear",
	};

	return (size_t)type < sizeof(names) / sizeof(names[0]) ? names[type]
							       : NULL;
}

/* from 0: there was nothing; to 0: there is nothing now. */
static void audit_one(struct api *a, const struct api_in *in,
    enum cmd_type type, struct tally_bytes path, const struct cmd_result *r,
    uint64_t revision)
{
	static const char *const spaces[] = {[TALLY_SPACE_KEYS] = "keys",
	    [TALLY_SPACE_BLOBS] = "blobs",
	    [TALLY_SPACE_AUTH] = "auth"};
	const char *op = audit_op_name(type);
	struct tally_buf *line;

	if (!op)
		return;
	line = audit_begin(a->audit, "change");
	audit_who(in, line);
	tally_buf_printf(
	    line, ",\"op\":\"%s\",\"space\":\"%s\"", op, spaces[in->space]);
	audit_member(line, "tenant", api_bytes(&in->tenant));
	audit_member(line, "path", path);
	if (type == CMD_RENAME)
		audit_member(line, "to_path", api_bytes(&in->name));
	if (r->time_ns)
		tally_buf_printf(line, ",\"from\":%" PRIu64, r->was_revision);
	tally_buf_printf(line, ",\"to\":%" PRIu64,
	    type == CMD_DELETE || type == CMD_RMDIR ? 0 : revision);
	tally_buf_printf(line, ",\"revision\":%" PRIu64, revision);
	audit_end(a->audit);
}

/* Each operation of the branch that was taken; results come in the same order.
 */
static void audit_txn(struct api *a, const struct api_in *in,
    struct tally_bytes op, const struct cmd_result *r)
{
	struct tally_reader all = tally_reader(op.p, op.len);
	struct tally_reader results = tally_reader(r->data.p, r->data.len);
	struct cmd_result one;
	struct cmd_txn t;
	struct cmd c;
	uint32_t skip;

	if (cmd_decode(&all, &c) || cmd_txn_decode(c.value, &t))
		return;
	skip = t.ncompare + (r->succeeded ? 0 : t.nthen);
	for (uint32_t i = 0; i < skip; i++)
		if (cmd_decode(&t.ops, &c))
			return;
	cmd_result_init(&one);
	while (results.left && cmd_result_decode(&results, &one) == 0 &&
	       cmd_decode(&t.ops, &c) == 0)
		if (one.changed)
			audit_one(a, in, c.type, c.key, &one, r->revision);
	cmd_result_fini(&one);
}

void api_audit_change(struct api *a, const struct api_in *in,
    enum cmd_type type, struct tally_bytes op, const struct cmd_result *r)
{
	if (!a->audit || !r->changed || in->space == TALLY_SPACE_CACHE ||
	    in->space == TALLY_SPACE_EVENTS ||
	    (in->space != TALLY_SPACE_AUTH && !a->opts.conf->audit.changes))
		return;
	if (type == CMD_TXN)
		audit_txn(a, in, op, r);
	else if (in->at && r->data.len)
		audit_one(a, in, type,
		    tally_bytes(r->data.p,
			strnlen((const char *)r->data.p, r->data.len)),
		    r, r->revision);
	else
		audit_one(a, in, type, api_bytes(&in->path), r, r->revision);
}

/* --- administrators, and who is none */

static void audit_request(struct api *a, const char *event,
    const struct api_in *in, struct tally_bytes body, int err, unsigned more)
{
	struct tally_buf *line = audit_begin(a->audit, event);

	audit_who(in, line);
	tally_buf_printf(line, ",\"method\":\"%s\",\"route\":\"%s\"",
	    http_method_name(in->method), in->route->path);
	audit_member(line, "name", api_bytes(&in->tail));
	audit_member(line, "body", body);
	if (err)
		tally_buf_printf(line, ",\"code\":\"%s\"", tally_err_name(err));
	if (more)
		tally_buf_printf(line, ",\"more\":%u", more);
	audit_end(a->audit);
}

/* Names a secret, or could: by an escape. */
static bool audit_may_hide(struct tally_bytes body)
{
	return body.len && (memmem(body.p, body.len, "secret", 6) ||
			       memchr(body.p, '\\', body.len));
}

/* What is asked of a node, as far as it has no API keys in it; all others have
 * changes to show. */
void api_audit_admin(
    struct api *a, const struct api_in *in, struct tally_bytes body)
{
	if (in->route->class != API_C_OTHER || in->route->waits ||
	    audit_may_hide(body))
		body.len = 0;
	if (body.len > AUDIT_BODY_MAX)
		body.len = AUDIT_BODY_MAX;
	if (a->audit && in->method != HTTP_M_GET && in->method != HTTP_M_HEAD)
		audit_request(a, "admin", in, body, 0, 0);
}

/* Somebody may try a million keys: that must neither fill the trail nor push
 * out of it what it is for. */
void api_audit_refused(struct api *a, const struct api_in *in, int err)
{
	struct audit_seen *s = a->seen;
	int64_t second = in->since_ms / AUDIT_MS_PER_S;
	const char *name = strrchr(in->route->path, '/');
	char address[NET_TEXT_MAX], text[64];

	if (second != s->second)
		s->told = 0;
	s->second = second;
	if (s->told++ >= AUDIT_REFUSED_S) {
		s->more++;
		return;
	}
	net_text(in->address, address);
	(void)snprintf(text, sizeof(text), "%s during %s",
	    err == TALLY_EAUTH ? "Token validation failed" : "Access refused",
	    name ? name + 1 : in->route->path);
	tally_log(TALLY_LOG_WARN, text, F_STR("remote_addr", address),
	    F_STR("request_id", in->request_id), F_U64("more", s->more), F_END);
	if (a->audit)
		audit_request(
		    a, "refused", in, tally_bytes(NULL, 0), err, s->more);
	s->more = 0;
}

void api_audit_key(struct api *a, const struct api_in *in)
{
	uint8_t hash[crypto_shorthash_BYTES];
	static const uint8_t plain[crypto_shorthash_KEYBYTES];
	uint8_t pair[APIKEY_ID_LEN + NET_LEN];
	char address[NET_TEXT_MAX], id[2 * APIKEY_ID_LEN + 1];
	uint64_t h;

	memcpy(pair, in->key_id, APIKEY_ID_LEN);
	memcpy(pair + APIKEY_ID_LEN, in->address, NET_LEN);
	(void)crypto_shorthash(hash, pair, sizeof(pair), plain);
	h = get_le64(hash) | 1;
	if (a->seen->pairs[h / 2 % AUDIT_SEEN] == h)
		return;
	a->seen->pairs[h / 2 % AUDIT_SEEN] = h;
	net_text(in->address, address);
	(void)sodium_bin2hex(id, sizeof(id), in->key_id, sizeof(in->key_id));
	tally_log(TALLY_LOG_INFO, "API key used from a new address",
	    F_STR("key", id), F_STR("remote_addr", address), F_END);
	if (a->audit) {
		audit_who(in, audit_begin(a->audit, "new_address"));
		audit_end(a->audit);
	}
}
