/* SPDX-License-Identifier: Apache-2.0
 *
 * The attributes of each inode: the last known ones, whether they are still
 * valid, and whether the kernel caches them. They are valid only while their
 * namespace has a change feed, and until they expire. All functions are
 * thread-safe.
 */
#ifndef TALLY_FS_CORE_ATTR_CACHE_H
#define TALLY_FS_CORE_ATTR_CACHE_H

#include "fs/core/inode.h"

/* Store attributes from the response "seen" in n and its siblings, unless newer
 * ones are known. is_own means that they result from a change through n. Those
 * of another generation can make an inode superseded (inode.h). */
void attr_cache_set(struct fs *fs, struct inode *n,
    const struct tally_attr *attr, const struct caller_seen *seen, bool is_own);
/* Bracket a request that replaces the content of n, under the I/O lock. */
void attr_cache_set_replacing(struct inode *n, bool is_replacing);
/* Let n, which is being rebound, take the next generation that is stored. */
void attr_cache_forget_generation(struct inode *n);
/* Get the last known attributes, and with attr_cache_get whether they are
 * valid. */
void attr_cache_last(struct inode *n, struct tally_attr *out);
bool attr_cache_get(struct fs *fs, struct inode *n, struct tally_attr *out);
/* Return true if the feed has shown that the version attr was still n's newest
 * at revision. The feed need not be connected any longer. */
bool attr_cache_was_current(struct fs *fs, struct inode *n,
    const struct tally_attr *attr, uint64_t revision);
/* Replace the last attributes, without making them valid for attr_cache_get. */
void attr_cache_set_local(struct inode *n, const struct tally_attr *attr);
/* The same for all inodes of a removed file. */
void attr_cache_set_removed(
    struct fs *fs, struct inode *n, struct tally_attr attr);
/* Forget all revisions, after a rollback of the store. */
void attr_cache_reset(struct inode *n);

/* A feed that hides names does not report their renames, so an inode may have
 * left its path. Return a reference to n, whose path is given, or to the
 * nearest directory above it whose name has not been verified since such a
 * change. Return NULL if there is none. */
struct inode *attr_cache_find_unverified(
    struct fs *fs, struct inode *n, struct tally_bytes path);
/* Get the path under which the feed reports changes of n, or of name in it.
 * Fails with TALLY_ESTALE if that is not known. */
int attr_cache_address(struct fs *fs, struct inode *n, const char *name,
    struct remote_at *out) TALLY_MUST_CHECK;

/* Record that n or, unless name is NULL, an entry in it had changed by
 * c->seen. is_name means that the name was added or removed. */
void attr_cache_record_change(struct fs *fs, const struct caller *c,
    struct inode *n, const char *name, bool is_name);
/* Record the new mtime of a directory in which this mount changed a name. */
void attr_cache_touch_dir(struct inode *dir, uint64_t revision, int64_t ns);
/* Record that this mount has created dir, with the response "seen". */
void attr_cache_set_empty(struct inode *dir, const struct caller_seen *seen);
/* Return true if this mount created dir, and the feed is current and has
 * reported nothing about name since. This saves a request for each new file.
 * Other missing names are cached only with -o nocto (missing.h). */
bool attr_cache_is_absent(struct fs *fs, struct inode *dir, const char *name);
/* Invalidate what a change of path at revision affects. is_name says that the
 * name was added or removed. The namespace must have a cache. */
void attr_cache_record_path(struct fs *fs, enum inode_space space,
    uint64_t revision, struct tally_bytes path, bool is_name);
/* Wait briefly until the feed has reported every change that this mount has
 * seen. If it does not, everything cached becomes invalid. */
bool attr_cache_catch_up(
    struct fs *fs, const struct caller *c, enum inode_space space);

/* Return true if the kernel may cache attr until the feed recalls it. */
bool attr_cache_lend(
    struct fs *fs, struct inode *n, const struct tally_attr *attr);
/* Have the next change of n recalled whatever its revision. */
void attr_cache_lend_any(struct inode *n);
/* Return true, once, if the kernel caches something older than revision. */
bool attr_cache_recall(struct inode *n, uint64_t revision);

/* Return for how many milliseconds attr may be cached: at most max_ms, and 0 if
 * the entry is about to expire by this host's clock. */
unsigned attr_lifetime_ms(const struct tally_attr *attr, unsigned max_ms);
/* Return a number that changes when an entry's content is replaced. */
uint64_t attr_generation(const struct tally_attr *attr);
bool attr_is_same_version(
    const struct tally_attr *a, const struct tally_attr *b);
/* Convert between entry kinds and the S_IFMT bits; 0 if there is no match. */
uint32_t attr_file_type(enum tally_kind kind);
enum tally_kind attr_kind(uint32_t mode);
/* Convert attr, applying the mount's uid, gid and umask options. */
void attr_to_stat(
    const struct fs *fs, const struct tally_attr *attr, struct stat *out);

/* Return false if the mount's API key has an owner, and n's last known mode
 * does not let that user write. The kernel checks only the calling user, and
 * the daemon's refusal of a deferred change would come too late for a shell. */
bool attr_key_may_write(const struct fs *fs, struct inode *n);
/* Return true if the daemon may deny the mount itself R_OK or X_OK. What the
 * mount has cached from its own changes must then not be served, because the
 * kernel checks no modes for root. */
bool attr_may_be_denied(
    const struct fs *fs, const struct tally_attr *attr, unsigned want);

#endif
