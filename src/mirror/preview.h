/* SPDX-License-Identifier: Apache-2.0
 *
 * Runs a command that sees the target as it would be after a switch. Needs a
 * process with one thread.
 */
#ifndef TALLY_MIRROR_PREVIEW_H
#define TALLY_MIRROR_PREVIEW_H

#include "mirror/layout.h"

struct preview_command {
	/* Called in a child process. Returns 0, or a TALLY_E* code with msg. */
	int (*run)(void *arg, struct tally_errmsg *msg);
	/* Called in this process, often. If it returns true, the child gets
	 * SIGTERM. */
	bool (*interrupted)(void *arg);
	void *arg;
};

/* Call command->run in a private mount namespace, in which c's plan has been
 * carried out, and return its result. What it writes to the target is
 * discarded. Fails with TALLY_ENOTSUP, without calling it, if this host or user
 * cannot provide that view. */
int preview_run(struct layout *l, struct layout_candidate *c,
    const struct preview_command *command,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
