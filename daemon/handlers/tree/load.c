// SPDX-License-Identifier: Apache-2.0
/* Stores a batch of dump records: as one transaction for `load`, and as the
 * items of a tree for `apply` (fsm/undo/fsm_tree.c). */
#include <config.h>

#include "daemon/handlers/blob/blob.h"

#include <inttypes.h>
#include <sodium.h>
#include <sys/stat.h>

#include "daemon/handlers/history/undo.h"
#include "daemon/recovery/undo_report.h"
#include "wire/api/dump.h"

enum { BLOB_LOADS_MAX = 16, PREVIEW_BYTES_MAX = 32 << 20 };

const struct service load_service = {.size = sizeof(unsigned)};

struct load {
	struct transfer transfer; /* used only if there are blobs */
	int (*add)(
	    struct request *r, struct load *l, struct dump_record *record);
	int (*propose)(struct request *r);
	struct tally_buf steps; /* or items */
	struct cmd cmd;         /* the command of an apply */
	uint8_t digest[STAGE_DIGEST_LEN];
	unsigned n_steps;
	unsigned cost; /* sum of dump_load_cost */
	unsigned entries;
	struct blob_list lists[CMD_TXN_MAX];
	unsigned n_lists;
	bool ignored_owners;
	bool is_preview;        /* of an apply; its chunks need not exist */
	uint64_t pending_bytes; /* of a preview; see struct undo_opts */
};

static void add_step(struct load *l, const struct cmd *cmd)
{
	cmd_encode(cmd, &l->steps);
	l->n_steps++;
}

/* Build the value of a blob from the chunks that the client has uploaded. */
static int put_chunk_list(struct request *r, struct load *l,
    const struct dump_record *record, struct tally_buf *out)
{
	const uint64_t size_max = r->host->opts.conf->max_blob_size;
	struct blob_list *list = &l->lists[l->n_lists];

	if (record->size > size_max)
		return request_fail(r, TALLY_ETOOBIG,
		    "the blob exceeds max_blob_size (%" PRIu64 ")", size_max);
	if (record->chunks.len != blob_chunks(record->size) * BLOB_HASH_LEN)
		return request_fail(r, TALLY_EINVAL,
		    "\"chunks\" must have one %d-byte hash for each 4 MiB of \"size\"",
		    BLOB_HASH_LEN);
	/* Otherwise the claim checks the grants. */
	if (!l->is_preview && !transfer_checks_chunks(r) &&
	    chunk_grant_check(r, record->chunks))
		return TALLY_EACCES;
	l->n_lists += !l->is_preview;
	*list = (struct blob_list){.size = record->size,
	    .n = (uint32_t)blob_chunks(record->size),
	    .hashes = arena_copy(&r->arena, record->chunks).p};
	blob_list_encode(list, out);
	return out->err;
}

/* Add the commands that create the entry; cmd has its path, owner and mode. */
static int add_creation(struct request *r, struct load *l,
    const struct dump_record *record, struct cmd cmd)
{
	struct tally_buf list = tally_buf(CMD_ENTRY_MAX);
	int err = 0;

	cmd.value = record->value;
	if (record->xattrs.len) /* add_attributes needs this, and corrects it */
		cmd.mode |= S_IWUSR;
	if (record->kind == TALLY_KIND_FILE) {
		cmd.type = CMD_SET;
		cmd.ttl_ms = record->ttl_ms;
	} else if (record->kind == TALLY_KIND_DIR) {
		cmd.type = CMD_MKDIR;
		cmd.mkdir.may_exist = true;
	} else {
		add_step(l, &(struct cmd){.type = CMD_DELETE,
				.unlink.keeps_parents = true,
				.key = cmd.key});
		cmd.type = CMD_SYMLINK;
		if (record->kind != TALLY_KIND_SYMLINK) {
			cmd.type = CMD_MKNOD;
			cmd.mknod.kind = record->kind;
			cmd.mknod.rdev = record->rdev;
		}
	}
	if (dump_is_blob(record)) {
		err = put_chunk_list(r, l, record, &list);
		cmd.value = tally_buf_bytes(&list);
	}
	add_step(l, &cmd);
	tally_buf_fini(&list);
	return err;
}

static void add_attributes(
    struct load *l, const struct dump_record *record, struct cmd cmd)
{
	struct cmd step = {.type = CMD_SETXATTR, .key = cmd.key};

	for (size_t at = 0; entry_xattr_next(
		 record->xattrs, &at, &step.xattr.name, &step.xattr.value);)
		add_step(l, &step);
	cmd.type = CMD_SETATTR;
	/* A directory that inherits its group must pass it on. */
	cmd.setattr.keeps_setgid =
	    record->kind == TALLY_KIND_DIR && !(record->has & DUMP_HAS_GID);
	cmd.setattr.mtime_ns = record->mtime_ns;
	cmd.setattr.atime_ns = record->atime_ns;
	if (record->has & DUMP_HAS_MODE && record->kind != TALLY_KIND_SYMLINK)
		cmd.setattr.mask |= CMD_M_MODE;
	if (record->has & DUMP_HAS_UID)
		cmd.setattr.mask |= CMD_M_UID;
	if (record->has & DUMP_HAS_GID)
		cmd.setattr.mask |= CMD_M_GID;
	if (record->has & DUMP_HAS_MTIME)
		cmd.setattr.mask |= CMD_M_MTIME;
	if (record->has & DUMP_HAS_ATIME)
		cmd.setattr.mask |= CMD_M_ATIME;
	if (cmd.setattr.mask)
		add_step(l, &cmd);
}

/* An API key for "app/" may create the directory "app", but not change it. */
static bool is_top_of_key(
    const struct request *r, const struct dump_record *record)
{
	const struct tally_bytes prefix = r->client.caller.prefix;

	return record->kind == TALLY_KIND_DIR &&
	       prefix.len == record->key.len + 1 &&
	       tally_bytes_eq(tally_path_trim(prefix), record->key);
}

static int check_record(struct request *r, const struct dump_record *record)
{
	const size_t value_max = r->host->opts.conf->max_value_size;

	if (record->type != DUMP_ENTRY || record->space != r->space)
		return request_fail(r, TALLY_EINVAL,
		    "every record must be an entry of the request's \"space\"");
	/* A retry must produce the same commands, so no clock is read here. */
	if (record->expires_at_ms)
		return request_fail(r, TALLY_EINVAL,
		    "give \"ttl_ms\" instead of \"expires_at_ms\"");
	if (record->kind == TALLY_KIND_FILE && record->value.len > value_max)
		return request_fail(r, TALLY_ETOOBIG,
		    "the value exceeds max_value_size (%zu); store it as a blob",
		    value_max);
	if (tally_kind_is_device(record->kind) &&
	    r->client.caller.flags &
		(CMD_CALLER_UNPRIVILEGED | CMD_CALLER_OWNS_STORE))
		return request_fail(
		    r, TALLY_EPERM, "only root may create a device node");
	return is_top_of_key(r, record) ? 0
					: request_check_prefix(r, record->key);
}

static int add_record(
    struct request *r, struct load *l, struct dump_record *record)
{
	const struct client *c = &r->client;
	struct cmd cmd = {.key = record->key,
	    .max_size = r->host->opts.conf->max_value_size,
	    .mode = propose_default_mode(r, record->kind)};
	int err = check_record(r, record);

	if (err)
		return err;
	l->cost += dump_load_cost(record);
	if (l->cost > CMD_TXN_MAX)
		return request_fail(r, TALLY_ETOOBIG,
		    "too many entries or extended attributes for one transaction of %d steps",
		    CMD_TXN_MAX);
	if (c->caller.flags & CMD_CALLER_UNPRIVILEGED) {
		l->ignored_owners |=
		    (record->has & DUMP_HAS_UID && record->uid != c->uid) ||
		    (record->has & DUMP_HAS_GID && record->gid != c->gid);
		record->has &= ~(unsigned)DUMP_HAS_OWNER;
	}
	/* Only an administrator may restore the set-ID bits of files. */
	if (record->kind == TALLY_KIND_FILE &&
	    (!c->is_trusted || c->caller.flags & CMD_CALLER_UNPRIVILEGED))
		record->mode &= 01777;
	cmd.uid = record->has & DUMP_HAS_UID ? (uint32_t)record->uid : c->uid;
	cmd.gid = record->has & DUMP_HAS_GID ? (uint32_t)record->gid : c->gid;
	if (record->has & DUMP_HAS_MODE)
		cmd.mode = (uint32_t)record->mode;
	if (is_top_of_key(r, record)) {
		cmd.type = CMD_MKDIR;
		add_step(l, &cmd);
	} else {
		err = record->key.len ? add_creation(r, l, record, cmd) : 0;
		add_attributes(l, record, cmd);
	}
	l->entries++;
	return err ? err : l->steps.err;
}

static int on_stored(struct request *r, const struct cmd_result *result)
{
	const struct load *l = r->context;

	json_u64(reply_begin(r), "revision", result->revision);
	json_u64(&r->json, "entries", l->entries);
	json_bool(&r->json, "ignored_owners", l->ignored_owners);
	return reply_json(r);
}

static int propose_steps(struct request *r)
{
	const struct load *l = r->context;
	struct cmd cmd = {.type = CMD_TXN};
	struct tally_buf txn = tally_buf(CMD_ENTRY_MAX);
	int err;

	cmd_txn_begin(&txn, 0, l->n_steps, 0);
	tally_buf_put(&txn, l->steps.p, l->steps.len);
	cmd.txn.steps = tally_buf_bytes(&txn);
	err = txn.err ? txn.err : propose(r, &cmd, on_stored);
	tally_buf_fini(&txn);
	return err;
}

/* Runs on a worker. */
static int run_ensure_quorum(struct blob *b, struct transfer *t)
{
	const struct load *l = list_of(t, struct load, transfer);
	int err = 0;

	for (unsigned i = 0; !err && i < l->n_lists; i++) {
		err = blob_ensure_quorum(b, &l->lists[i]);
		if (!err)
			err = transfer_check_lengths(b, t, &l->lists[i]);
	}
	return err;
}

static int on_quorum(struct transfer *t)
{
	return transfer_end(
	    t, list_of(t, struct load, transfer)->propose(t->request));
}

/* Check that the tenant has the chunks, and put them on a majority. */
static int secure_chunks(struct request *r, struct load *l)
{
	struct cmd_chunks chunks = {.must_be_indexed = true};
	struct tally_buf items = tally_buf(CMD_ENTRY_MAX / 4 * 3);
	int err;

	if (!transfer_checks_chunks(r)) {
		transfer_submit(
		    &l->transfer, BLOB_WRITES, run_ensure_quorum, on_quorum);
		return 0;
	}
	for (unsigned i = 0; i < l->n_lists; i++) {
		transfer_put_chunks(
		    l->transfer.request, &l->lists[i], true, &items);
		chunks.blob_size += l->lists[i].size;
	}
	chunks.items = tally_buf_bytes(&items);
	err = items.err ? items.err
			: transfer_claim(&l->transfer, chunks,
			      run_ensure_quorum, on_quorum);
	tally_buf_fini(&items);
	return err ? transfer_end(&l->transfer, err) : 0;
}

static void on_transfer_end(struct transfer *t)
{
	(void)t; /* the steps are freed with the request */
}

static void on_free(struct request *r)
{
	struct load *l = r->context;

	tally_buf_fini(&l->steps);
}

static int submit(struct request *r, struct load *l, struct tally_bytes rest)
{
	struct dump_decoder decoder;
	struct dump_record record;
	int err = 0;

	tally_buf_init(
	    &l->steps, l->is_preview ? PREVIEW_BYTES_MAX : CMD_ENTRY_MAX);
	r->context = l;
	r->on_free = on_free;
	dump_decoder_init(&decoder);
	while (!err && rest.len) {
		err = dump_decode(
		    &decoder, tally_bytes_cut(&rest, '\n'), &record, &r->msg);
		err = err ? TALLY_EINVAL : l->add(r, l, &record);
	}
	dump_decoder_fini(&decoder);
	if (err || !l->n_lists)
		return err ? err : l->propose(r);
	err = transfer_begin(&l->transfer, r, &load_service, SHARE_LOADS,
	    BLOB_LOADS_MAX, on_transfer_end);
	if (err)
		return err;
	l->transfer.names_chunks = true;
	return secure_chunks(r, l);
}

int handle_load(struct request *r, const struct load_args *a)
{
	struct load *l = arena_alloc(&r->arena, sizeof(*l));

	l->add = add_record;
	l->propose = propose_steps;
	return a->records.len
		   ? submit(r, l, a->records)
		   : request_fail(r, TALLY_EINVAL, "the body has no records");
}

/* --- apply */

static bool can_apply(const struct dump_record *record)
{
	const unsigned owner = record->has & DUMP_HAS_OWNER;

	if (record->kind > TALLY_KIND_SYMLINK)
		return false;
	/* An apply sets only contents, modes and owners. */
	if (record->xattrs.len || record->ttl_ms ||
	    record->has & (DUMP_HAS_MTIME | DUMP_HAS_ATIME))
		return false;
	/* An owner is both a user and a group. */
	if (owner && owner != DUMP_HAS_OWNER)
		return false;
	return record->kind != TALLY_KIND_FILE ||
	       !(record->mode & (S_ISUID | S_ISGID));
}

static int check_item(
    struct request *r, const struct load *l, const struct dump_record *record)
{
	const unsigned owner = record->has & DUMP_HAS_OWNER;

	if (!tally_path_within(record->key, l->cmd.key))
		return request_fail(r, TALLY_EINVAL,
		    "every key must be at or below \"prefix\"");
	if (record->type == DUMP_REMOVAL)
		return 0;
	if (!l->cmd.undo.tree.digest.len)
		return request_fail(
		    r, TALLY_EINVAL, "this step takes only removals");
	if (!can_apply(record))
		return request_fail(r, TALLY_EINVAL,
		    "an entry must be a file, directory or symbolic link, with at most a mode, and both uid and gid; "
		    "a file cannot have set-ID bits");
	if (owner && r->client.caller.flags & CMD_CALLER_UNPRIVILEGED)
		return request_fail(r, TALLY_EPERM,
		    "only root or an API key without an owner may set owners");
	if (dump_is_blob(record) && l->n_lists == CMD_TXN_MAX)
		return request_fail(r, TALLY_ETOOBIG,
		    "a request may have at most %d blobs", CMD_TXN_MAX);
	return check_record(r, record);
}

static int add_item(
    struct request *r, struct load *l, struct dump_record *record)
{
	struct entry e = {.kind = record->kind,
	    .mode = propose_default_mode(r, record->kind),
	    .uid = record->has & DUMP_HAS_UID ? (uint32_t)record->uid
					      : STAGE_NO_OWNER,
	    .gid = (uint32_t)record->gid,
	    .value = record->value,
	    .is_blob = dump_is_blob(record)};
	struct tally_buf list = tally_buf(CMD_ENTRY_MAX);
	struct tally_buf encoded = tally_buf(CMD_ENTRY_MAX);
	int err = check_item(r, l, record);

	if (record->has & DUMP_HAS_MODE)
		e.mode = (uint32_t)record->mode;
	if (e.kind == TALLY_KIND_SYMLINK)
		e.mode = 0777;
	if (!err && e.is_blob) {
		err = put_chunk_list(r, l, record, &list);
		e.value = tally_buf_bytes(&list);
	}
	if (record->type == DUMP_ENTRY) {
		l->cmd.undo.tree.only_removes = false;
		entry_encode(&e, &encoded);
	}
	stage_item_put(&l->steps, record->key, tally_buf_bytes(&encoded));
	if (!err)
		err = encoded.err ? encoded.err : l->steps.err;
	tally_buf_fini(&encoded);
	tally_buf_fini(&list);
	return err;
}

static int on_applied(struct request *r, const struct cmd_result *result)
{
	const struct load *l = r->context;
	struct json_writer *out = reply_begin(r);
	struct undo_summary summary;

	if (l->cmd.type != CMD_TREE_COMMIT)
		return reply_json(r);
	if (undo_summary_decode(tally_buf_bytes(&result->data), &summary))
		return TALLY_EUNKNOWN;
	undo_put_result(&l->cmd, &summary,
	    result->changed ? result->revision : 0, NULL, out);
	return reply_json(r);
}

static int on_refused(struct request *r, const struct cmd_result *result)
{
	struct undo_summary summary;

	return undo_summary_decode(tally_buf_bytes(&result->data), &summary)
		   ? result->err
		   : undo_explain_tree(&summary, &r->msg);
}

static int propose_tree(struct request *r)
{
	struct load *l = r->context;

	l->cmd.undo.tree.items = tally_buf_bytes(&l->steps);
	r->on_mismatch = on_refused;
	return propose(r, &l->cmd, on_applied);
}

static int preview_tree(struct request *r)
{
	const struct load *l = r->context;
	struct undo *u = arena_alloc(&r->arena, sizeof(*u));

	undo_init(u, r, CMD_TREE_COMMIT);
	u->is_dry_run = true;
	u->pending_bytes = l->pending_bytes;
	u->cmd.space = (uint8_t)r->space;
	u->cmd.fence = r->headers.fence;
	u->cmd.key = l->cmd.key;
	u->cmd.uid = l->cmd.uid;
	u->cmd.gid = l->cmd.gid;
	u->cmd.undo.tree = l->cmd.undo.tree;
	u->cmd.undo.tree.items = tally_buf_bytes(&l->steps);
	return undo_submit(u);
}

/* Derive an ID that no other client can name. */
static uint64_t tree_id(const struct request *r, const char *name)
{
	const struct cmd_caller *caller = &r->client.caller;
	crypto_generichash_state state;
	uint8_t bytes[crypto_generichash_BYTES_MIN];

	put_le32(bytes, caller->uid);
	put_le32(bytes + 4, (uint32_t)caller->key_id.len);
	(void)crypto_generichash_init(&state, NULL, 0, sizeof(bytes));
	(void)crypto_generichash_update(&state, bytes, 8);
	if (caller->key_id.len)
		(void)crypto_generichash_update(
		    &state, caller->key_id.p, caller->key_id.len);
	(void)crypto_generichash_update(
	    &state, (const uint8_t *)name, strlen(name));
	(void)crypto_generichash_final(&state, bytes, sizeof(bytes));
	return get_le64(bytes) | 1;
}

/* Set l->digest. Returns false if the argument is missing or malformed. */
static bool parse_expect(struct load *l, const struct apply_args *a)
{
	size_t len = 0;

	if (!a->has_expect)
		return false;
	if (sodium_hex2bin(l->digest, sizeof(l->digest), a->expect,
		strlen(a->expect), NULL, &len, NULL))
		return false;
	return len == sizeof(l->digest);
}

int handle_apply(struct request *r, const struct apply_args *a)
{
	static const enum cmd_type steps[] = {
	    CMD_TREE_COMMIT, CMD_TREE_STAGE, CMD_TREE_DISCARD, CMD_TREE_COMMIT};
	const bool is_unconditional = a->step == 3; /* remove */
	struct load *l = arena_alloc(&r->arena, sizeof(*l));

	l->add = add_item;
	l->is_preview = a->dry_run;
	l->pending_bytes = a->history_bytes;
	l->propose = a->dry_run ? preview_tree : propose_tree;
	l->cmd = (struct cmd){.type = steps[a->step],
	    .key = arena_copy(&r->arena, tally_path_trim(a->prefix)),
	    .uid = r->client.uid,
	    .gid = r->client.gid,
	    .undo.batch.first = a->first_batch,
	    .undo.tree = {.id = a->has_stage ? tree_id(r, a->stage) : 0,
		.parts = a->parts,
		.only_removes = true,
		.digest = tally_bytes(
		    l->digest, is_unconditional ? 0 : sizeof(l->digest))}};
	if (r->space != TALLY_SPACE_KEYS && r->space != TALLY_SPACE_BLOBS)
		return request_fail(
		    r, TALLY_EINVAL, "only keys and blobs can be applied");
	if (dump_check_key(l->cmd.key, &r->msg))
		return TALLY_EINVAL;
	if (a->has_history_bytes && !a->dry_run)
		return request_reject(r, "history_bytes", "dry_run");
	if (a->has_first_batch && (!is_unconditional || a->dry_run))
		return request_reject(r, "first_batch", "step=remove");
	if (a->dry_run &&
	    (l->cmd.type != CMD_TREE_COMMIT || a->has_stage || a->parts))
		return request_fail(r, TALLY_EINVAL,
		    "a dry run is one request, without \"step\", \"stage\" or \"parts\"");
	if (l->cmd.type != CMD_TREE_COMMIT && !a->has_stage)
		return request_fail(
		    r, TALLY_EINVAL, "this step requires \"stage\"");
	if (is_unconditional && (a->has_expect || a->has_stage || a->parts))
		return request_fail(r, TALLY_EINVAL,
		    "this step takes no \"expect\", \"stage\" or \"parts\"");
	if (l->cmd.type == CMD_TREE_COMMIT && !is_unconditional &&
	    !parse_expect(l, a))
		return request_fail(r, TALLY_EINVAL,
		    "argument \"expect\" must be the digest from the end of a base");
	return submit(r, l, a->records);
}
