/* SPDX-License-Identifier: Apache-2.0
 *
 * The mount option nosymfollow, which libfuse 3.14 and its fusermount3 lack.
 */
#ifndef TALLY_FS_NOSYMFOLLOW_H
#define TALLY_FS_NOSYMFOLLOW_H

/* Keep the kernel from following symbolic links in the mount at path. If it
 * is_new, and so not yet in use, this also covers its copies in other mount
 * namespaces. Sends no request to the mount. Needs CAP_SYS_ADMIN and Linux
 * 5.14; returns false after printing a message. */
bool nosymfollow_apply(const char *path, bool is_new);

#endif
