/* SPDX-License-Identifier: Apache-2.0
 *
 * Checks of the configuration against this host, shared by startup and
 * --check-config.
 */
#ifndef TALLY_DAEMON_SERVICE_PREFLIGHT_H
#define TALLY_DAEMON_SERVICE_PREFLIGHT_H

#include "daemon/conf/conf.h"

/* Check that the directories, socket and TCP addresses are usable, without
 * creating anything. Addresses with a listener are accepted if allow_in_use.
 * Blocks on the disk and on DNS. */
int preflight_check(const struct conf *c, bool allow_in_use,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Likewise for backup.dir and archive.dir. Startup omits this, because a volume
 * that is missing or hangs must not prevent the node from serving. */
int preflight_check_backups(
    const struct conf *c, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Call guard_path for the files and directories that the daemon writes. */
int preflight_guard(
    const struct conf *c, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
