// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "cli/cli.h"

#include <string.h>

static void help_options(FILE *out, uint32_t ids)
{
	for (unsigned id = 0; id < CLI_OPTS; id++) {
		const struct cli_opt *o = &cli_opts[id];
		char name[48];

		if (!(ids & CLI_BIT(id)))
			continue;
		(void)snprintf(name, sizeof(name), "--%s%s%s", o->name,
		    o->arg ? " " : "", o->arg ? o->arg : "");
		if (o->letter)
			(void)fprintf(
			    out, "  -%c, %-19s %s\n", o->letter, name, o->text);
		else
			(void)fprintf(out, "      %-19s %s\n", name, o->text);
	}
}

/* All commands, or those whose first word is group. */
static void help_list(FILE *out, const char *group)
{
	size_t n = group ? strlen(group) : 0;

	for (unsigned i = 0; i < cli_n_cmds; i++) {
		const struct cli_cmd *cmd = &cli_cmds[i];
		char name[48];

		if (group &&
		    (strncmp(cmd->name, group, n) != 0 || cmd->name[n] != ' '))
			continue;
		(void)snprintf(
		    name, sizeof(name), "%s %s", cmd->name, cmd->args);
		(void)fprintf(out, "  %-23s %s\n", name, cmd->text);
	}
}

static void help_one(FILE *out, const struct cli_cmd *cmd)
{
	(void)fprintf(out, "tally %s%s%s%s\n%s\n", cmd->name,
	    cmd->opts ? " [OPTIONS]" : "", *cmd->args ? " " : "", cmd->args,
	    cmd->text);
	if (cmd->more)
		(void)fprintf(out, "\n%s\n", cmd->more);
	if (!cmd->opts)
		return;
	(void)fputs("\nOptions:\n", out);
	help_options(out, cmd->opts);
}

void cli_print_help(FILE *out, const struct cli *c)
{
	if (c->cmd) {
		help_one(out, c->cmd);
		return;
	}
	(void)fprintf(out, "tally [OPTIONS] %s ...\n\nCommands:\n",
	    c->help_of ? c->help_of : "COMMAND");
	help_list(out, c->help_of);
	if (c->help_of)
		return;
	(void)fputs("\nOptions:\n", out);
	help_options(out, CLI_BIT(CLI_TTL) - 1);
	(void)fputs(
	    "\n\"tally help COMMAND\" tells more. \"--\" ends options; "
	    "a value may begin with \"-\".\n"
	    "Exit status: 0 done, 1 refused (not found, compare failed, "
	    "exists, ...), 2 usage,\n"
	    "3 cannot reach the daemon or no quorum, 4 outcome "
	    "unknown.\n",
	    out);
}
