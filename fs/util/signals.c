// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/util/signals.h"

#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/env.h"
#include "fs/util/process.h"

#define BIT(signal) (UINT64_C(1) << ((signal)-1))

/* These ask a program to give up even if it handles them. SIGALRM is the usual
 * way to limit the time of a call. */
static const uint64_t requests_to_stop =
    BIT(SIGHUP) | BIT(SIGINT) | BIT(SIGQUIT) | BIT(SIGTERM) | BIT(SIGALRM);
/* All others kill a program that does not handle them. */
static const uint64_t never_fatal = BIT(SIGCHLD) | BIT(SIGURG) | BIT(SIGWINCH) |
				    BIT(SIGCONT) | BIT(SIGSTOP) | BIT(SIGTSTP) |
				    BIT(SIGTTIN) | BIT(SIGTTOU);

/* Return the set in this line of /proc/PID/status if it has this name, or 0. */
static uint64_t parse_set(const char *line, const char *name)
{
	const size_t len = strlen(name);

	return strncmp(line, name, len) ? 0 : strtoull(line + len, NULL, 16);
}

bool signals_are_harmless(pid_t thread)
{
	uint64_t pending = 0, harmless = never_fatal;
	char path[32], line[128];
	bool is_complete;
	FILE *status;

	(void)snprintf(path, sizeof(path), "/proc/%d/status", (int)thread);
	status = process_proc_is_ours() ? fopen(path, "re") : NULL;
	if (!status)
		return false;
	while (fgets(line, sizeof(line), status)) {
		pending |= parse_set(line, "SigPnd:");
		pending |= parse_set(line, "ShdPnd:");
		harmless |= parse_set(line, "SigBlk:");
		harmless |= parse_set(line, "SigIgn:");
		harmless |= parse_set(line, "SigCgt:") & ~requests_to_stop;
	}
	is_complete = !ferror(status);
	(void)fclose(status);
	return is_complete && !(pending & ~harmless);
}

bool signals_get_umask(pid_t thread, mode_t *out)
{
	return thread && process_proc_is_ours() && tally_env_umask(thread, out);
}
