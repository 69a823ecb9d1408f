// SPDX-License-Identifier: Apache-2.0
/* The responses and refusals of reverts and restores. */
#include <config.h>

#include "daemon/recovery/undo_report.h"

#include <inttypes.h>
#include <sys/param.h>

#include "base/text.h"
#include "fsm/effect.h"
#include "wire/api/name.h"

enum { LIST_BYTES_MAX = 16 << 20, SHOWN_PATH_MAX = 200 };

static const struct {
	const char *name, *cause, *remedy;
} conflicts[UNDO_CONFLICTS] = {
    [UNDO_CHANGED_LATER] = {"changed_later", "was changed again later",
	"use --force to overwrite that change"},
    [UNDO_NOT_EMPTY] = {"not_empty", "has entries that would remain",
	"use --force to leave the directory"},
    [UNDO_BLOCKED] = {"blocked", "has a file or a directory in its way",
	"remove that first"},
    [UNDO_LOCKED] = {"locked", "is locked, and would leave its path",
	"wait for the holder (`tally lock list`), or have the job lock a name elsewhere"},
    [UNDO_DENIED] = {"denied", "cannot be changed back: permission denied",
	"you need write access to it and its directory, and can bring back another user's entry only under the name that you removed; "
	"ask its owner or root, or take a copy with `tally cp --at`"},
    [UNDO_UNRETAINED] = {"not_retained",
	"has an expired version that the history does not retain",
	"restore it from a backup"},
    [UNDO_UNRECORDED] = {"excluded",
	"is excluded from the history, and would be lost",
	"stop its writers, run `tally backup create` and restore with --saved ID"},
    [UNDO_DEPENDENT] = {"dependent", "depends on an entry that is skipped",
	"resolve that conflict"},
    [UNDO_EXPOSED] = {"exposed",
	"was in a private directory, which a more open one has replaced",
	"restrict the new directory with chmod or chown"},
};

/* Return what precedes the summary's path in its name. */
static const char *name_prefix(const struct undo_summary *s)
{
	return tally_name_prefix(s->n[UNDO_F_SPACE] == TALLY_SPACE_BLOBS
				     ? TALLY_SPACE_BLOBS
				     : TALLY_SPACE_KEYS,
	    tally_bytes(s->path, s->path_len));
}

/* --- lists */

void undo_list_init(struct undo_list *l)
{
	*l = (struct undo_list){0};
	tally_buf_init(&l->json, 2 * (size_t)LIST_BYTES_MAX);
	json_init(&l->writer, &l->json);
	json_array(&l->writer, NULL);
}

static unsigned item_kind(const struct undo_item *i)
{
	if (i->kind_wanted)
		return i->kind_wanted;
	return i->kind_now ? i->kind_now : TALLY_KIND_FILE;
}

void undo_list_add(
    struct undo_list *l, struct tally_bytes tenant, const struct undo_item *i)
{
	static const char *const actions[] = {[UNDO_KEEP] = "keep",
	    [UNDO_ADD] = "add",
	    [UNDO_CHANGE] = "change",
	    [UNDO_REMOVE] = "remove"};
	const unsigned kind = item_kind(i);
	struct json_writer *w = &l->writer;

	l->is_truncated = l->json.len >= LIST_BYTES_MAX;
	if (l->is_truncated)
		return;
	json_object(w, NULL);
	json_str(w, "op", actions[i->action]);
	json_text(w, "tenant", tenant);
	json_str(w, "space", tally_space_name((enum tally_space)i->key.p[0]));
	json_str(w, "type", tally_kind_name((enum tally_kind)kind));
	if (i->conflict) {
		json_str(w, "reason", conflicts[i->conflict].name);
		json_str(w, "message", conflicts[i->conflict].cause);
	}
	json_bytes(w, "key", entry_key_path(i->key));
	json_end(w);
}

void undo_list_put(
    struct undo_list *l, const char *name, struct json_writer *out)
{
	if (json_finish(&l->writer))
		out->buf->err = l->json.err;
	json_raw(out, name, tally_buf_bytes(&l->json));
}

/* --- refusals */

static int explain_conflict(
    const struct undo_summary *s, struct tally_errmsg *msg)
{
	const uint64_t which = s->n[UNDO_F_CONFLICT];
	const uint64_t count = s->n[UNDO_F_CONFLICTS];

	if (!which)
		return TALLY_ECOMPARE;
	return tally_fail(msg,
	    which == UNDO_DENIED ? TALLY_EACCES : TALLY_ECOMPARE,
	    "%" PRIu64
	    " conflict%s: %s%.*s %s; %s, or use --skip-conflicts to leave such entries as they are",
	    count, count == 1 ? "" : "s, of which the first", name_prefix(s),
	    s->path_len < SHOWN_PATH_MAX ? s->path_len : SHOWN_PATH_MAX,
	    (const char *)s->path, conflicts[which].cause,
	    conflicts[which].remedy);
}

static int explain_unrecoverable(const struct cmd *cmd,
    const struct undo_summary *s, struct tally_errmsg *msg)
{
	const char *const or_save =
	    cmd->type == CMD_REVERT
		? ""
		: ", or run `tally backup create` and repeat with --saved ID";

	if (s->n[UNDO_F_BY_DISK])
		return tally_fail(msg, TALLY_EFULL,
		    "the disks lack the space to retain what is overwritten (%" PRIu64
		    " bytes), so it would be lost; "
		    "first delete the large entries that --dry-run lists, or free other disk space%s%s",
		    s->n[UNDO_F_NEEDED], or_save,
		    *or_save ? " if backup.dir has space" : "");
	if (!s->n[UNDO_F_LIMIT])
		return tally_fail(msg, TALLY_ETOOBIG,
		    "the history is turned off, so what is overwritten would be lost; "
		    "turn it on (`tally history limits`)%s",
		    or_save);
	if (s->n[UNDO_F_LIMIT] == EFFECT_COMMAND_MAX)
		return tally_fail(msg, TALLY_ETOOBIG,
		    "what is overwritten would not fit in the history in one step, and would be lost; "
		    "narrow the scope%s",
		    or_save);
	/* A plan may use seven eighths of the limit. */
	return tally_fail(msg, TALLY_ETOOBIG,
	    "these changes would not fit in the history beside what it must retain, so something would be lost; "
	    "narrow the scope, or run `tally history limits --bytes %" PRIu64
	    "M`%s",
	    ((s->n[UNDO_F_NEEDED] / 7 * 8) >> 20) + 2, or_save);
}

int undo_explain_empty(
    const struct cmd *cmd, const char *source, struct tally_errmsg *msg)
{
	const struct cmd_undo *u = &cmd->undo;
	const int len = (int)MIN(cmd->key.len, SHOWN_PATH_MAX);
	const char *path = len ? (const char *)cmd->key.p : "";
	const char *other = u->omits_keys ? "keys" : "blobs";

	if (!u->omits_keys && !u->omits_blobs)
		return tally_fail(msg, TALLY_ENOTFOUND,
		    "tenant \"%.*s\" has no keys or blobs%s%.*s, either now or in %s",
		    (int)cmd->tenant.len, (const char *)cmd->tenant.p,
		    len ? " at or below " : "", len, path, source);
	return tally_fail(msg, TALLY_ENOTFOUND,
	    "there is nothing at or below /%s/%.*s, either now or in %s; for %s, write /%s/%.*s",
	    u->omits_keys ? "blobs" : "keys", len, path, source, other, other,
	    len, path);
}

static int explain_no_match(const struct cmd *cmd, struct tally_errmsg *msg)
{
	if (cmd->type == CMD_REVERT)
		return tally_fail(msg, TALLY_ENOTFOUND,
		    "no change that you may see matches the selection; `tally history` lists the changes");
	return undo_explain_empty(cmd, "the history", msg);
}

int undo_explain(const struct cmd *cmd, const struct undo_summary *s,
    struct tally_errmsg *msg)
{
	switch ((enum undo_problem)s->n[UNDO_F_PROBLEM]) {
	case UNDO_OUT_OF_RANGE:
		return tally_fail(msg, TALLY_ERANGE,
		    "the history no longer covers the selection; see `tally history status`");
	case UNDO_IN_GAP:
		return tally_fail(msg, TALLY_ERANGE,
		    "the history of this path was purged or is excluded; "
		    "use a later point, or restore it from a backup");
	case UNDO_PARTLY_IN_GAP:
		return tally_fail(msg, TALLY_ECOMPARE,
		    "the history of some paths in the scope was purged or is excluded (--dry-run lists them); "
		    "add --skip-conflicts to leave those as they are, or restore from a backup");
	case UNDO_NO_MATCH:
		return explain_no_match(cmd, msg);
	case UNDO_FOREIGN:
		return tally_fail(msg, TALLY_ENOTFOUND,
		    "one of the listed revisions has no recorded change of tenant \"%.*s\"; "
		    "leave it out, or use --all-tenants if it is another tenant's",
		    (int)cmd->tenant.len, (const char *)cmd->tenant.p);
	case UNDO_HIDDEN:
		return tally_fail(msg, TALLY_EACCES,
		    "permission denied: "
		    "the selection has also changed entries that you may not read or list; "
		    "name their path, ask their owner or root, or revert the rest with a path and --skip-conflicts");
	case UNDO_TOO_LARGE:
		return tally_fail(msg, TALLY_ETOOBIG,
		    "the selection exceeds the limits (%d changes; 192 MiB in one step); "
		    "narrow it by tenant, path or time, or restore offline",
		    UNDO_CHANGES_MAX);
	case UNDO_HAS_CONFLICTS:
		return explain_conflict(s, msg);
	case UNDO_OVER_QUOTA:
		return tally_fail(msg, TALLY_EQUOTA,
		    "quota exceeded: the tenant would use %" PRIu64
		    " of %" PRIu64
		    " bytes or entries, if only temporarily; reduce the usage, or raise that limit with `tally limits`",
		    s->n[UNDO_F_NEEDED], s->n[UNDO_F_LIMIT]);
	case UNDO_UNRECOVERABLE:
		return explain_unrecoverable(cmd, s, msg);
	case UNDO_NEWER_THAN_BACKUP:
		return tally_fail(msg, TALLY_ECOMPARE,
		    "it would overwrite a write that is newer than the --saved backup, "
		    "and the history could not retain it; "
		    "stop the writers, and take another backup");
	case UNDO_STORE_FULL:
		return tally_fail(msg, TALLY_EFULL,
		    "store full: the result would exceed max_store_bytes (%" PRIu64
		    "); delete entries, or raise it on every node",
		    s->n[UNDO_F_LIMIT]);
	case UNDO_DISK_FULL:
		return tally_fail(msg, TALLY_EFULL,
		    "disk full: the result would leave the leader or too many voters less than min_free_bytes; "
		    "free disk space as `tally status` advises");
	case UNDO_UNSTORED:
		return tally_fail(msg, TALLY_ECOMPARE,
		    "the selection has come to include another blob in the meantime; run the command again");
	case UNDO_UNSTAGED:
		return tally_fail(msg, TALLY_ECOMPARE,
		    "another restore was started in the meantime, or this one has stalled for 15 minutes");
	case UNDO_OK:
	case UNDO_INVALID:
	case UNDO_OUTDATED:
	case UNDO_STAGING_FULL:
	case UNDO_PROBLEMS:
		break;
	}
	return tally_fail(msg, TALLY_EINVAL, "the selection is invalid");
}

static int explain_tree_conflict(
    const struct undo_summary *s, struct tally_errmsg *msg)
{
	const uint64_t which = s->n[UNDO_F_CONFLICT];
	const bool is_denied = which == UNDO_DENIED;

	return tally_fail(msg, is_denied ? TALLY_EACCES : TALLY_ECOMPARE,
	    "%s%.*s %s; %s", name_prefix(s),
	    s->path_len < SHOWN_PATH_MAX ? s->path_len : SHOWN_PATH_MAX,
	    (const char *)s->path,
	    is_denied ? "cannot be changed: permission denied"
		      : conflicts[which].cause,
	    conflicts[which].remedy);
}

int undo_explain_tree(const struct undo_summary *s, struct tally_errmsg *msg)
{
	switch (s->n[UNDO_F_PROBLEM]) {
	case UNDO_OUTDATED:
		return tally_fail(msg, TALLY_ECOMPARE,
		    "the prefix has changed since it was compared; review the differences again");
	case UNDO_UNSTAGED:
		return tally_fail(msg, TALLY_ECOMPARE,
		    "the staged records have expired or are incomplete; start again");
	case UNDO_STAGING_FULL:
		return tally_fail(msg, TALLY_EQUOTA,
		    "too many other directories are being applied, or this one far exceeds the quota; "
		    "try again once they have ended, or expired after 15 minutes");
	case UNDO_TOO_LARGE:
		return tally_fail(msg, TALLY_ETOOBIG,
		    "the directory is too large for one revision (%d entries, 1 GiB of keys, or %d MiB of changed ones); "
		    "apply its subdirectories one by one, or use blobs",
		    UNDO_CHANGES_MAX, UNDO_TREE_BYTES_MAX >> 20);
	case UNDO_INVALID:
		return tally_fail(msg, TALLY_EINVAL,
		    "the records must be in ascending order of their keys");
	case UNDO_HAS_CONFLICTS:
		return explain_tree_conflict(s, msg);
	default:
		return undo_explain(
		    &(struct cmd){.type = CMD_TREE_COMMIT}, s, msg);
	}
}

void undo_explain_irreversible(
    const struct undo_item *i, struct tally_errmsg *msg)
{
	const struct tally_bytes path = entry_key_path(i->key);

	(void)tally_fail(msg, 0,
	    "you cannot bring back %s%.*s, and perhaps other entries, because of their owners or modes; "
	    "only root on a node can undo all of this, and you can undo the rest with a path and --skip-conflicts",
	    tally_name_prefix((enum tally_space)i->key.p[0], path),
	    (int)MIN(path.len, SHOWN_PATH_MAX), (const char *)path.p);
}

/* --- results */

static void put_tenant(const struct cmd *cmd, struct tally_buf *text)
{
	tally_buf_printf(text, " -t %.*s", (int)cmd->tenant.len,
	    (const char *)cmd->tenant.p);
}

/* root is that of a namespace, or NULL to restore both as a whole. */
static void put_restore(const struct cmd *cmd, const char *saved,
    const char *root, struct tally_buf *text)
{
	tally_buf_printf(
	    text, "tally restore %s --saved \"$(tally backup create)\"", saved);
	if (cmd->tenant.len)
		put_tenant(cmd, text);
	if (root) {
		tally_buf_printf(text, " %s", root);
		tally_shell_word(text, cmd->key);
	}
	tally_buf_str(text, " --yes");
}

static void put_revert(const struct cmd *cmd, const struct undo_summary *s,
    uint64_t revision, struct tally_buf *text)
{
	const uint64_t first = s->n[UNDO_F_FIRST_BATCH];

	tally_buf_str(text, "tally revert ");
	if (first && first < revision)
		tally_buf_printf(text, "%" PRIu64 "-", first);
	tally_buf_printf(text, "%" PRIu64, revision);
	if (!cmd->tenant.len && s->n[UNDO_F_OTHER_TENANTS])
		tally_buf_str(text, " --all-tenants");
	if (cmd->tenant.len && !tally_tenant_is_default(cmd->tenant))
		put_tenant(cmd, text);
	tally_buf_str(text, " --yes");
}

void undo_format(const struct cmd *cmd, const struct undo_summary *s,
    uint64_t revision, const char *saved, struct tally_buf *text)
{
	if (s->n[UNDO_F_IS_RECORDED]) {
		put_revert(cmd, s, revision, text);
	} else if (!saved) {
		return;
	} else if (cmd->undo.omits_keys) {
		put_restore(cmd, saved, "/blobs/", text);
	} else if (cmd->undo.omits_blobs) {
		put_restore(cmd, saved, "/keys/", text);
	} else if (!cmd->key.len) {
		put_restore(cmd, saved, NULL, text);
	} else {
		/* Over HTTP, a path may be in both namespaces. */
		put_restore(cmd, saved, "/keys/", text);
		tally_buf_str(text, "; ");
		put_restore(cmd, saved, "/blobs/", text);
	}
}

static void put_undo(const struct cmd *cmd, const struct undo_summary *s,
    uint64_t revision, const char *saved, struct json_writer *out)
{
	struct tally_buf text = tally_buf(SIZE_MAX);

	undo_format(cmd, s, revision, saved, &text);
	if (text.len)
		json_bytes(out, "undo", tally_buf_bytes(&text));
	tally_buf_fini(&text);
}

void undo_explain_incomplete(const struct cmd *cmd,
    const struct undo_summary *s, uint64_t revision, const char *saved,
    uint64_t lost_chunks, struct tally_errmsg *out)
{
	struct tally_buf undo = tally_buf(SIZE_MAX);

	if (!lost_chunks)
		return;
	if (revision)
		undo_format(cmd, s, revision, saved, &undo);
	(void)tally_fail(out, TALLY_ECORRUPT,
	    "%" PRIu64
	    " lost blob chunks cannot be restored from this source, but everything else was restored; "
	    "`tally blob lost` lists the blobs, which an earlier backup may repair%s%.*s",
	    lost_chunks, undo.len ? "; to undo this: " : "", (int)undo.len,
	    undo.len ? (const char *)undo.p : "");
	tally_buf_fini(&undo);
}

int undo_check_skipped(const struct cmd *cmd, const struct undo_summary *s,
    uint64_t revision, struct tally_errmsg *msg)
{
	const uint64_t count = s->n[UNDO_F_CONFLICTS];
	struct tally_errmsg first = {"a preview shows what remains"};
	struct tally_buf undo = tally_buf(SIZE_MAX);

	if (!count || cmd->undo.policy == UNDO_SKIP)
		return 0;
	/* Only a conflict that a batch has found is in the summary. */
	if (s->n[UNDO_F_CONFLICT])
		(void)tally_fail(&first, 0, "%s%s%.*s %s",
		    count == 1 ? "" : "for example, ", name_prefix(s),
		    MIN(s->path_len, SHOWN_PATH_MAX), (const char *)s->path,
		    conflicts[s->n[UNDO_F_CONFLICT]].cause);
	if (revision)
		undo_format(cmd, s, revision, NULL, &undo);
	(void)tally_fail(msg, 0,
	    "not restored: %" PRIu64
	    " entr%s that had a conflict after the revert began (%s); "
	    "%" PRIu64 " others were reverted%s%.*s%s",
	    count, count == 1 ? "y" : "ies", first.text, undo_changes(s),
	    undo.len ? ", and `" : "", (int)undo.len,
	    undo.len ? (const char *)undo.p : "",
	    undo.len ? "` undoes them" : "");
	tally_buf_fini(&undo);
	/* After TALLY_ECOMPARE, a client reports that nothing has changed. */
	return TALLY_EPRECOND;
}

/* Name the first entry that a batch has left alone, which no list has. */
static void put_late_conflict(
    const struct undo_summary *s, struct json_writer *out)
{
	struct tally_errmsg msg;

	(void)tally_fail(&msg, 0,
	    "entries that had a conflict only during the revert were left as they are; "
	    "the first, %s%.*s, %s",
	    name_prefix(s), MIN(s->path_len, SHOWN_PATH_MAX),
	    (const char *)s->path, conflicts[s->n[UNDO_F_CONFLICT]].cause);
	json_text(out, "warning", tally_bytes_str(msg.text));
}

void undo_put_result(const struct cmd *cmd, const struct undo_summary *s,
    uint64_t revision, const char *saved, struct json_writer *out)
{
	json_u64(out, "added", s->n[UNDO_F_ADDED]);
	json_u64(out, "changed", s->n[UNDO_F_CHANGED]);
	json_u64(out, "removed", s->n[UNDO_F_REMOVED]);
	json_u64(out, "expired", s->n[UNDO_F_EXPIRED]);
	json_u64(out, "skipped",
	    cmd->undo.policy == UNDO_SKIP || !s->n[UNDO_F_PROBLEM]
		? s->n[UNDO_F_CONFLICTS]
		: 0);
	if (!revision)
		return;
	if (s->n[UNDO_F_FIRST_BATCH] && s->n[UNDO_F_FIRST_BATCH] < revision)
		json_u64(out, "first_revision", s->n[UNDO_F_FIRST_BATCH]);
	json_u64(out, "revision", revision);
	put_undo(cmd, s, revision, saved, out);
	if (s->n[UNDO_F_FIRST_BATCH] && s->n[UNDO_F_CONFLICT])
		put_late_conflict(s, out);
}

void undo_put_pause(uint64_t entries, uint64_t bytes, struct json_writer *out)
{
	if (entries > UNDO_LARGE_CHANGE)
		json_strf(out, "pause_warning",
		    "%" PRIu64 " entries would change in one step. "
		    "All clients will wait for it, which takes seconds for every 100,000 entries, "
		    "and their locks may expire meanwhile",
		    entries);
	else if (bytes > UNDO_ATOMIC_BYTES)
		json_strf(out, "pause_warning",
		    "%" PRIu64
		    " MiB would be written in one step, for which all clients will wait",
		    bytes >> 20);
}
