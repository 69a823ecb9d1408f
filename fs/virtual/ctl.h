/* SPDX-License-Identifier: Apache-2.0
 *
 * Control files. Each command written runs one API operation before write(2)
 * returns, with the rights of the user who opened the file; lines starting with
 * '#' are comments. Responses can be read from the same descriptor. Each user's
 * recent responses and last error are retained.
 * All functions are thread-safe. */
#ifndef TALLY_FS_VIRTUAL_CTL_H
#define TALLY_FS_VIRTUAL_CTL_H

#include "base/buf.h"
#include "base/bytes.h"
#include "fs/util/caller.h"
#include "fs/core/fs.h"
#include "fs/util/tree.h"

enum {
	CTL_LINE_EXTRA = 65536,   /* line limit, in addition to one value */
	CTL_HISTORY = 16,         /* responses retained per user and file */
	CTL_HISTORY_MAX = 4096,   /* bytes per retained response */
	CTL_USERS_MAX = 64,       /* users with a history (LRU) */
	CTL_UNREAD_MAX = 4 << 20, /* bytes of unread responses per session */
};

struct ctl;
struct ctl_session; /* state of one open control file */

struct ctl *ctl_new(void);
void ctl_free(struct ctl *ctl);

/* Start a session. If readable, responses are queued for
 * ctl_read. */
struct ctl_session *ctl_session_new(const struct tree_row *row, bool readable);
void ctl_session_free(struct ctl_session *s);
/* Run the commands in body; ctl.c gives the framing rules. *out_done receives
 * the number of bytes consumed. It is short if a command other than the first
 * failed; every later write then returns that error. */
int ctl_write(struct fs *fs, struct caller *c, struct ctl_session *s,
    struct tally_bytes body, size_t *out_done) TALLY_MUST_CHECK;
/* Move up to len bytes of unread responses to out. */
void ctl_read(struct ctl_session *s, size_t len, struct tally_buf *out);
/* Return true if a new session would misread the next write, because a fragment
 * is held or a batch has failed. */
bool ctl_is_midway(struct ctl_session *s);
/* Report a close by the writer. Runs nothing, and returns TALLY_EINVAL if a
 * fragment is held. */
int ctl_flush(
    struct fs *fs, struct caller *c, struct ctl_session *s) TALLY_MUST_CHECK;

/* Append the file's usage and uid's recent responses. Every line is a comment,
 * so writing the text back runs nothing. */
void ctl_usage(struct fs *fs, const struct tree_row *row, uint32_t uid,
    struct tally_buf *out);
void ctl_last_error(struct fs *fs, uint32_t uid, struct tally_buf *out);
/* Return when a control file or ctl/last_error last changed for uid. */
tally_nsec ctl_mtime(struct fs *fs, const struct tree_row *row, uint32_t uid);
/* Record the caller's error for ctl/last_error. name may be NULL. */
void ctl_record_error(struct fs *fs, const struct caller *c, const char *what,
    const char *name, int err);

#endif
