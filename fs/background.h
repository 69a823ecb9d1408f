/* SPDX-License-Identifier: Apache-2.0
 *
 * What a mount in the background needs in addition to fuse_daemonize(): it
 * releases its caller's descriptors, and logs to syslog.
 */
#ifndef TALLY_FS_BACKGROUND_H
#define TALLY_FS_BACKGROUND_H

/* Release the inherited descriptors other than the standard streams, which may
 * hold the caller's locks and pipes. They are those without FD_CLOEXEC.
 *
 * Call after reading the files that the options name, which may be /dev/fd/N,
 * and before mounting, because libfuse does not always set that flag, and may
 * leave a fusermount3 running. */
void background_release_descriptors(void);

/* Send the messages of this process and its future children, including those of
 * libfuse, to syslog. Call before other threads start. */
void background_use_syslog(void);

#endif
