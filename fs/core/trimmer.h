/* SPDX-License-Identifier: Apache-2.0
 *
 * The thread that bounds the memory which a walk over many names takes.
 *
 * The kernel retains every inode until memory is short, and so must the mount.
 * The trimmer therefore prunes those that are neither in the content cache nor
 * recently used. The kernel treats that like a shortage of memory: it ignores
 * working directories, open files and mount points, retains inodes that have
 * inotify watches, and sends FORGET for the rest. Before Linux 6.18 it refuses.
 *
 * Freeing an inode or a listing returns no page to the system. The trimmer does
 * that shortly after many were freed, for the heap and the recovery records.
 *
 * No request waits for the trimmer, and it does not run on an idle mount.
 */
#ifndef TALLY_FS_CORE_TRIMMER_H
#define TALLY_FS_CORE_TRIMMER_H

#include <stddef.h>

#include "fs/core/fs.h"

struct trimmer;

struct trimmer *trimmer_new(struct fs *fs);
void trimmer_free(struct trimmer *t);
/* Start the thread, in a worker that has recovered its inodes; and join it. */
void trimmer_start(struct trimmer *t);
void trimmer_stop(struct trimmer *t);

/* Count a reply that gives the kernel an inode. Any thread. */
void trimmer_count_lookup(struct trimmer *t);
/* Count names that the kernel has forgotten, or whose listing it has closed.
 * Any thread. */
void trimmer_count_freed(struct trimmer *t, size_t names);

#endif
