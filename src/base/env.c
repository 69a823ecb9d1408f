// SPDX-License-Identifier: Apache-2.0
/* The standard streams, the umask, and the TALLY_* environment variables. */
#include <config.h>

#include "base/env.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/log.h"

/* The programs often share an environment, so each accepts all of these. */
static const char *const env_known[] = {
    "TALLY_CA",
    "TALLY_FENCE",
    "TALLY_KEY",
    "TALLY_LOCK",
    "TALLY_LOCK_CA",
    "TALLY_LOCK_FENCE",
    "TALLY_LOCK_KEY",
    "TALLY_LOCK_SOURCE",
    "TALLY_LOCK_TENANT",
    "TALLY_MIRROR_STATE",
    "TALLY_STAGED",
    "TALLY_TENANT",
    "TALLY_URL",
#define X(id, ...) "TALLY_" #id,
#include "base/conf_table.h"
#undef X
};

static bool env_is_known(const char *name)
{
	for (size_t i = 0; i < sizeof(env_known) / sizeof(*env_known); i++)
		if (strcmp(name, env_known[i]) == 0)
			return true;
	return false;
}

void tally_env_warn_unknown(const char *program)
{
	static const char text[] = "ignoring unknown environment variable";
	char name[128];

	for (char **var = environ; *var; var++) {
		if (strncmp(*var, "TALLY_", strlen("TALLY_")) != 0)
			continue;
		(void)snprintf(
		    name, sizeof(name), "%.*s", (int)strcspn(*var, "="), *var);
		if (env_is_known(name))
			continue;
		if (program)
			(void)fprintf(stderr, "%s: warning: %s %s\n", program,
			    text, name);
		else
			tally_log(
			    TALLY_LOG_WARN, text, F_STR("name", name), F_END);
	}
}

void tally_env_reserve_streams(void)
{
	/* open returns the lowest free number. */
	for (int fd = STDIN_FILENO; fd <= STDERR_FILENO; fd++) {
		if (fcntl(fd, F_GETFD) < 0 && open("/", O_PATH | O_CLOEXEC) < 0)
			return;
	}
}

bool tally_env_umask(pid_t thread, mode_t *out)
{
	static const char label[] = "\nUmask:";
	char path[32] = "/proc/self/status", text[256] = "";
	const char *line = NULL;
	int fd;

	if (thread)
		(void)snprintf(
		    path, sizeof(path), "/proc/%d/status", (int)thread);
	fd = open(path, O_RDONLY | O_CLOEXEC);
	if (fd < 0)
		return false;
	if (read(fd, text, sizeof(text) - 1) > 0)
		line = strstr(text, label);
	(void)close(fd);
	if (line)
		*out = (mode_t)strtoul(line + strlen(label), NULL, 8);
	return line != NULL;
}
