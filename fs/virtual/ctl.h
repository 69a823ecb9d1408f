/* SPDX-License-Identifier: Apache-2.0
 *
 * Command files: each line that is written runs as one command of the HTTP
 * API, before the write returns. Answers are read
 * back from the same descriptor; the last ones of each user, and the text of
 * its last failure, are kept.
 */
#ifndef TALLY_FS_VIRTUAL_CTL_H
#define TALLY_FS_VIRTUAL_CTL_H

#include "base/buf.h"
#include "base/bytes.h"
#include "fs/util/caller.h"
#include "fs/core/fs.h"
#include "fs/util/tree.h"

enum {
	CTL_LINE_EXTRA = 65536, /* a line holds a value and this much more */
	CTL_KEPT = 16,          /* answers of a user and a command */
	CTL_KEPT_MAX = 4096,    /* bytes of one of them */
	CTL_USERS_MAX = 64,     /* users remembered; the oldest is forgotten */
	CTL_UNREAD_MAX = 4 << 20, /* bytes of answers that nobody reads */
};

struct ctl;
struct ctl_session; /* of one open command file */

struct ctl *ctl_new(void);
void ctl_free(struct ctl *ctl);

/* readable: answers are kept until they are read. */
struct ctl_session *ctl_session_new(
    struct fs *fs, const struct tree_row *row, int32_t pid, bool readable);
void ctl_session_free(struct ctl_session *s);
/* Run the complete lines in body. *out_done is how much of it was taken: less
 * than all if a later line failed, so that the next write meets its error. */
int ctl_write(struct fs *fs, struct caller *c, struct ctl_session *s,
    struct tally_bytes body, size_t *out_done) TALLY_MUST_CHECK;
/* Answers so far that were not read yet, at most len bytes. */
void ctl_read(struct ctl_session *s, size_t len, struct tally_buf *out);
/* Is there the beginning of a line? */
bool ctl_began(struct ctl_session *s);
/* A line without its end runs when the process that opened it closes it. */
int ctl_flush(
    struct fs *fs, struct caller *c, struct ctl_session *s) TALLY_MUST_CHECK;
/* ... or with the last handle. */
void ctl_release(struct fs *fs, struct caller *c, struct ctl_session *s);

/* How a command is used, and the last answers that uid got. */
void ctl_usage(struct fs *fs, const struct tree_row *row, uint32_t uid,
    struct tally_buf *out);
void ctl_last_error(struct fs *fs, uint32_t uid, struct tally_buf *out);
/* Remember a failure of uid for ctl/last_error; name may be NULL. */
void ctl_note(struct fs *fs, const struct caller *c, const char *what,
    const char *name, int err);

#endif
