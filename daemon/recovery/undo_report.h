/* SPDX-License-Identifier: Apache-2.0
 *
 * Describes the plan or the result of a revert or restore (fsm/undo/undo.h) to
 * the client. Any thread.
 */
#ifndef TALLY_DAEMON_RECOVERY_UNDO_REPORT_H
#define TALLY_DAEMON_RECOVERY_UNDO_REPORT_H

#include "base/json_writer.h"
#include "fsm/undo/undo.h"

/* Entries that one command can change without a noticeable pause. */
enum { UNDO_LARGE_CHANGE = 10000 };

/* One array in a response, which is cut at 16 MiB. It must not be moved. */
struct undo_list {
	struct tally_buf json; /* the owner frees it */
	struct json_writer writer;
	bool is_truncated;
};

void undo_list_init(struct undo_list *l);
/* Add the item of that tenant. Only its key, action,
 * kinds and conflict count. */
void undo_list_add(
    struct undo_list *l, struct tally_bytes tenant, const struct undo_item *i);
/* Complete the list, and add it as a member to the open object. */
void undo_list_put(
    struct undo_list *l, const char *name, struct json_writer *out);

/* Explain the problem in the summary of cmd, and return its error code. */
int undo_explain(const struct cmd *cmd, const struct undo_summary *s,
    struct tally_errmsg *msg);
/* Report that neither the store nor source, such as the name of a backup, has
 * an entry in the scope of a restore. Returns TALLY_ENOTFOUND. */
int undo_explain_empty(
    const struct cmd *cmd, const char *source, struct tally_errmsg *msg);
/* Like undo_explain, for the commands of an apply. */
int undo_explain_tree(const struct undo_summary *s, struct tally_errmsg *msg);
/* Put the warning about the result of undo_find_irreversible in msg. */
void undo_explain_irreversible(
    const struct undo_item *i, struct tally_errmsg *msg);

/* Append the counts to an object that has begun. Unless revision is 0, add it
 * and the command that undoes it; saved is the backup that cmd names,
 * or NULL. */
void undo_put_result(const struct cmd *cmd, const struct undo_summary *s,
    uint64_t revision, const char *saved, struct json_writer *out);
/* Append that command to text, or nothing if there is none. */
void undo_format(const struct cmd *cmd, const struct undo_summary *s,
    uint64_t revision, const char *saved, struct tally_buf *text);
/* Add a warning to a preview if one step changes too many entries or bytes. */
void undo_put_pause(uint64_t entries, uint64_t bytes, struct json_writer *out);
/* Fail with TALLY_EPRECOND if a finished revert has left entries that the
 * client did not ask to skip. revision is 0 if it has changed nothing. */
int undo_check_skipped(const struct cmd *cmd, const struct undo_summary *s,
    uint64_t revision, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Describe a restore that has left lost_chunks unreadable, with the command
 * that undoes it. out is unchanged if there are none. */
void undo_explain_incomplete(const struct cmd *cmd,
    const struct undo_summary *s, uint64_t revision, const char *saved,
    uint64_t lost_chunks, struct tally_errmsg *out);

#endif
