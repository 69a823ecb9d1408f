// SPDX-License-Identifier: Apache-2.0
/* The help texts. */
#include <config.h>

#include "cli/cli.h"

#include <string.h>

enum { HELP_COLUMN = 26, HELP_LIST_COLUMN = 31 };

/* The everyday commands, on a screen of 24 lines. */
static const char help_overview[] =
    "Usage: tally [-s SOCKET | -u URL] [-t TENANT] [--json] COMMAND ...\n"
    "\n"
    "  get KEY, set KEY VALUE      read or store a value\n"
    "  list [PREFIX], delete KEY   list a directory, or delete a value\n"
    "  watch [PREFIX]              print changes as they happen\n"
    "  get|set /blobs/KEY ...      the same for large files; also /cache/KEY\n"
    "  lock NAME -- COMMAND        run a command under a cluster-wide lock\n"
    "\n"
    "  history [PATH]              show who changed what\n"
    "  diff POINT [PATH]           compare with the past, such as 1h-ago\n"
    "  revert PATH [--since 2h]    undo the last edit, or all since\n"
    "\n"
    "  apply DIR PREFIX            publish a directory in one revision\n"
    "  mirror PREFIX DIR           maintain a local copy, and reload a service\n"
    "  rollout PREFIX              show which host runs which version\n"
    "\n"
    "  status, doctor              show the cluster's health, or diagnose it\n"
    "  backup create|list|status   make backups and check them\n"
    "  restore [POINT] [PATH]      return to a backup or a time\n"
    "  key, tenant, member ...     manage API keys, tenants and nodes\n"
    "\n"
    "'tally help COMMAND' describes a command, and 'tally help all' lists all\n"
    "commands and options.\n";

/* Pad the line that began at offset start to the given column, and finish it
 * with text. */
static void help_finish_line(
    struct tally_buf *out, size_t start, size_t column, const char *text)
{
	size_t width = out->len - start;

	if (width > column) {
		tally_buf_u8(out, '\n');
		width = 0;
	}
	tally_buf_printf(out, "%*s %s\n", (int)(column - width), "", text);
}

static void help_put_options(struct tally_buf *out, uint64_t opts)
{
	for (unsigned id = 0; id < CLI_OPTS; id++) {
		const struct cli_opt *opt = &cli_opts[id];
		size_t start = out->len;

		if (!(opts & CLI_BIT(id)))
			continue;
		tally_buf_str(out, "  ");
		if (opt->letter)
			tally_buf_printf(out, "-%c, ", opt->letter);
		tally_buf_printf(out, "--%s %s", opt->name,
		    opt->placeholder ? opt->placeholder : "");
		help_finish_line(out, start, HELP_COLUMN, opt->help);
	}
}

static void help_put_synopsis(struct tally_buf *out, const struct cli_cmd *cmd)
{
	struct call call;

	tally_buf_str(out, cmd->name);
	if (cmd->operands) {
		tally_buf_printf(
		    out, "%s%s", *cmd->operands ? " " : "", cmd->operands);
		return;
	}
	cli_call_init(&call, cmd);
	call_put_synopsis(&call, out);
	if (call_needs_document(call.op))
		tally_buf_str(out, " [JSON]");
	call_fini(&call);
}

static bool help_is_listed(
    const struct cli_cmd *cmd, const char *section, const char *group)
{
	return strcmp(cmd->section, section) == 0 &&
	       (!group || cli_subcommand(cmd, group));
}

/* List the section of first, unless an earlier command has done so. */
static void help_put_section(
    struct tally_buf *out, const struct cli_cmd *first, const char *group)
{
	const struct cli_cmd *cmd = cli_next(NULL);

	while (cmd && !help_is_listed(cmd, first->section, group))
		cmd = cli_next(cmd);
	if (cmd != first)
		return;
	tally_buf_printf(out, "\n%s:\n", first->section);
	for (; cmd; cmd = cli_next(cmd)) {
		const size_t start = out->len;

		if (!help_is_listed(cmd, first->section, group))
			continue;
		tally_buf_str(out, "  ");
		help_put_synopsis(out, cmd);
		help_finish_line(out, start, HELP_LIST_COLUMN, cmd->help);
	}
}

/* List all commands by section, or only those of one group. */
static void help_put_commands(struct tally_buf *out, const char *group)
{
	for (const struct cli_cmd *cmd = NULL; (cmd = cli_next(cmd));)
		help_put_section(out, cmd, group);
}

static void help_put_examples(struct tally_buf *out, const char *lines)
{
	tally_buf_printf(out, "\nExample%s:\n", strchr(lines, '\n') ? "s" : "");
	while (*lines) {
		const size_t len = strcspn(lines, "\n");

		tally_buf_printf(out, "  %.*s\n", (int)len, lines);
		lines += len + (lines[len] == '\n');
	}
}

static void help_put_command(struct tally_buf *out, const struct cli_cmd *cmd)
{
	tally_buf_str(out, "Usage: tally ");
	help_put_synopsis(out, cmd);
	tally_buf_printf(out, "\n%s\n", cmd->help);
	call_put_paragraph(cmd->details, out);
	tally_buf_u8(out, '\n');
	if (!cmd->operands) {
		struct call call;

		cli_call_init(&call, cmd);
		call_put_help(&call, out);
		call_fini(&call);
	}
	help_put_options(out, cli_options(cmd) & ~CLI_GLOBAL);
	help_put_options(
	    out, cli_options(cmd) & CLI_GLOBAL & ~CLI_BIT(CLI_VERSION));
	if (cmd->example)
		help_put_examples(out, cmd->example);
}

void cli_print_help(const struct cli *c, FILE *f)
{
	struct tally_buf out = tally_buf(SIZE_MAX);

	if (c->cmd) {
		help_put_command(&out, c->cmd);
	} else if (!c->group && !c->lists_all) {
		tally_buf_str(&out, help_overview);
	} else {
		tally_buf_printf(&out,
		    "Usage: tally [OPTION...] %s%sCOMMAND ...\n",
		    c->group ? c->group : "", c->group ? " " : "");
		help_put_commands(&out, c->group);
	}
	if (c->lists_all || (c->shorthand && !c->cmd))
		call_put_paragraph(
		    "Entries are named /keys/NAME, /blobs/NAME and /cache/NAME, "
		    "as in a mount, and NAME is short for /keys/NAME. "
		    "After 'tally blob' or 'tally cache', "
		    "which may precede any command that takes a name, it is in that namespace instead. "
		    "'tally blob get|put NAME [FILE]' reads or writes a local file.",
		    &out);
	if (c->lists_all) {
		tally_buf_str(&out, "\nOptions:\n");
		help_put_options(&out, CLI_GLOBAL);
		call_put_paragraph(
		    "'tally help COMMAND' describes one command. '--' ends the options. "
		    "A value of '-' is read from standard input. "
		    "A duration is a number of seconds, or ends in s, m, h or d. "
		    "In every command, ls stands for list and rm for delete, and put and set are interchangeable.",
		    &out);
		call_put_paragraph(
		    "Exit status: 0 success, 1 refused (not found, comparison failed, ...), "
		    "2 usage error, 3 no daemon or no quorum, 4 outcome of a write unknown.",
		    &out);
	}
	(void)fwrite(out.p, 1, out.len, f);
	tally_buf_fini(&out);
}
