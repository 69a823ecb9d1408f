/* SPDX-License-Identifier: Apache-2.0
 *
 * A blob that is being written: the list of its chunks, and the one that is
 * being changed. For blob.c only; one thread at a time.
 */
#ifndef TALLY_FS_BLOB_UPLOAD_H
#define TALLY_FS_BLOB_UPLOAD_H

#include "fs/blob/blob.h"
#include "fs/rpc/remote_blob.h"

/* By pid, of what list says, NULL = of nothing: then it is a change, too. */
struct blob_draft *upload_new(int32_t pid, const struct blob_list *list);
/* How many there are. */
int upload_count(void);
/* Also while another thread works on it: size, and who writes. */
void upload_look(struct blob_draft *d, uint64_t *out_size, int32_t *out_pid);
bool upload_is_changed(const struct blob_draft *d);
/* Keep its chunks from being collected, if it is time for that. */
int upload_remind(
    struct fs *fs, struct caller *c, struct blob_draft *d) TALLY_MUST_CHECK;
int upload_read(struct fs *fs, struct caller *c, struct blob_draft *d,
    uint64_t offset, size_t len, struct tally_buf *out) TALLY_MUST_CHECK;
/* Zeros are put where nothing was. Fails only if nothing of body is there then:
 * *out_done says how much is. */
int upload_write(struct fs *fs, struct caller *c, struct blob_draft *d,
    uint64_t offset, struct tally_bytes body,
    size_t *out_done) TALLY_MUST_CHECK;
int upload_resize(struct fs *fs, struct caller *c, struct blob_draft *d,
    uint64_t size) TALLY_MUST_CHECK;
/* All chunks are stored: size and hashes of m, which live as long as d. */
int upload_finish(struct fs *fs, struct caller *c, struct blob_draft *d,
    struct remote_commit *m) TALLY_MUST_CHECK;

#endif
