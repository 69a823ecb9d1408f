// SPDX-License-Identifier: Apache-2.0
/* Finding a command by its name, by a synonym, or despite a typing error. */
#include <config.h>

#include "cli/cli.h"

#include <string.h>
#include <sys/param.h>

enum { NAME_LEN = 32, DISTANCE_MAX = 2 };

/* Each of these words stands for the others in its row. */
static const char *const synonyms[] = {
    "list|ls", "create|new", "delete|rm", "set|put"};

/* Former names of commands, and names that a user would guess. */
static const struct {
	const char *group, *word, *command;
} aliases[] = {
    {NULL, "locks", "lock list"},
    {NULL, "topics", "topic list"},
    {"alias", "delete", "alias revoke"},
    {"backup", "restore", "restore"},
    {"breaker", "list", "breaker status"},
    {"cluster", "status", "cluster"},
    {"config", "get", "config"},
    {"config", "list", "config"},
    {"config", "set", "config"},
    {"key", "delete", "key revoke"},
    {"member", "create", "member add"},
    {"member", "delete", "member remove"},
    {"tenant", "clear", "clear"},
};

/* What other programs call a command. These are only suggested. */
static const char *const foreign[][2] = {{"cat|read", "get"},
    {"create|new|add|write", "set"}, {"del|remove|unlink", "delete"},
    {"undo|rollback", "revert"}, {"nodes", "member list"},
    {"version", "--version"}};

static bool are_synonyms(const char *a, const char *b)
{
	for (size_t i = 0; i < sizeof(synonyms) / sizeof(*synonyms); i++)
		if (op_choice(synonyms[i], tally_bytes_str(a)) >= 0 &&
		    op_choice(synonyms[i], tally_bytes_str(b)) >= 0)
			return true;
	return strcmp(a, b) == 0;
}

static const char *name_in(const struct cli_cmd *cmd, const char *group)
{
	return group ? cli_subcommand(cmd, group) : cmd->name;
}

static const struct cli_cmd *find_command(const char *group, const char *word)
{
	for (const struct cli_cmd *cmd = NULL; (cmd = cli_next(cmd));) {
		const char *name = name_in(cmd, group);

		if (name && are_synonyms(name, word))
			return cmd;
	}
	return NULL;
}

const struct cli_cmd *cli_find_command(const char *group, const char *word)
{
	for (size_t i = 0; i < sizeof(aliases) / sizeof(*aliases); i++) {
		const char *other = aliases[i].group;

		if ((group && other ? strcmp(group, other) == 0
				    : group == other) &&
		    are_synonyms(aliases[i].word, word))
			return find_command(NULL, aliases[i].command);
	}
	return find_command(group, word);
}

/* Count the insertions, deletions, substitutions and transpositions that turn a
 * into b (the optimal string alignment distance; Damerau, CACM 7(3), 1964).
 * Both are shorter than NAME_LEN. */
static size_t edit_distance(struct tally_bytes a, struct tally_bytes b)
{
	size_t d[NAME_LEN][NAME_LEN];

	for (size_t i = 0; i <= a.len; i++)
		d[i][0] = i;
	for (size_t j = 0; j <= b.len; j++)
		d[0][j] = j;
	for (size_t i = 1; i <= a.len; i++) {
		for (size_t j = 1; j <= b.len; j++) {
			d[i][j] = MIN(MIN(d[i - 1][j], d[i][j - 1]) + 1,
			    d[i - 1][j - 1] + (a.p[i - 1] != b.p[j - 1]));
			if (i > 1 && j > 1 && a.p[i - 1] == b.p[j - 2] &&
			    a.p[i - 2] == b.p[j - 1])
				d[i][j] = MIN(d[i][j], d[i - 2][j - 2] + 1);
		}
	}
	return d[a.len][b.len];
}

struct tally_bytes cli_nearest_command(const char *group, const char *word)
{
	const struct tally_bytes typed = tally_bytes_str(word);
	/* A short word is within two edits of too many others. */
	size_t limit = MIN(DISTANCE_MAX, typed.len / 2);
	struct tally_bytes nearest = {0};

	for (size_t i = 0; i < sizeof(foreign) / sizeof(*foreign); i++)
		if (!group && op_choice(foreign[i][0], typed) >= 0)
			return tally_bytes_str(foreign[i][1]);
	for (const struct cli_cmd *cmd = NULL;
	     limit && typed.len < NAME_LEN && (cmd = cli_next(cmd));) {
		const char *name = name_in(cmd, group);
		const size_t len = name ? strcspn(name, " ") : NAME_LEN;
		size_t distance;

		if (len >= NAME_LEN)
			continue;
		distance = edit_distance(typed, tally_bytes(name, len));
		if (distance && distance <= limit) {
			nearest = tally_bytes(
			    cmd->name, (size_t)(name - cmd->name) + len);
			limit = distance - 1;
		}
	}
	return nearest;
}

/* Copy name to out, and lower *limit, if typed is within that distance. */
static void consider_option(struct tally_bytes typed, const char *name,
    size_t *limit, char out[CALL_NAME_MAX])
{
	const size_t distance =
	    strlen(name) < NAME_LEN
		? edit_distance(typed, tally_bytes_str(name))
		: SIZE_MAX;

	if (!distance || distance > *limit)
		return;
	(void)snprintf(out, CALL_NAME_MAX, "%s", name);
	*limit = distance - 1;
}

bool cli_nearest_option(
    const struct cli *c, const char *word, char out[CALL_NAME_MAX])
{
	const struct tally_bytes typed = tally_bytes(word, strcspn(word, "="));
	const uint64_t opts = c->cmd ? cli_options(c->cmd) : CLI_GLOBAL;
	size_t limit = MIN(DISTANCE_MAX, (typed.len - strlen("--")) / 3);
	const struct op_arg *arg = NULL;
	char name[CALL_NAME_MAX];

	*out = '\0';
	if (typed.len >= NAME_LEN)
		return false;
	for (unsigned id = 0; id < CLI_OPTS; id++) {
		(void)snprintf(name, sizeof(name), "--%s", cli_opts[id].name);
		if (opts & CLI_BIT(id))
			consider_option(typed, name, &limit, out);
	}
	while (c->cmd && !c->cmd->operands &&
	       (arg = call_next_option(&c->call, arg)))
		consider_option(typed, call_arg_name(arg, name), &limit, out);
	return *out;
}
