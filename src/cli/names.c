// SPDX-License-Identifier: Apache-2.0
/* Finding a command by its name, by a synonym, or despite a typing error. */
#include <config.h>

#include "cli/cli.h"

#include <string.h>
#include <sys/param.h>

enum { NAME_LEN = 32, DISTANCE_MAX = 2 };

/* Each of these words stands for the others in its row. */
static const char *const synonyms[] = {"list|ls", "create|new|add",
    "delete|rm|del|remove", "set|put", "get|cat", "bump|incr", "cp|copy",
    "mv|rename"};

/* Former spellings, and spellings that a user would guess. "GROUP WORD" is
 * rewritten to "COMMAND IMPLIED". */
static const struct {
	const char *group, *word, *command, *implied;
} aliases[] = {
    {NULL, "dashboard", "top", "--once"},
    {NULL, "locks", "lock list", NULL},
    {NULL, "log-level", "config", "log.level"},
    {NULL, "log-truncate", "gc", "log"},
    {NULL, "members", "cluster", "members"},
    {NULL, "subscribe", "events", "--follow"},
    {NULL, "topics", "topic list", NULL},
    {NULL, "usage", "debug", "usage"},
    {"alias", "delete", "alias revoke", NULL},
    {"archive", "list", "backup list", "--archive"},
    {"archive", "status", "backup status", "--archive"},
    {"archive", "verify", "backup verify", "--archive"},
    {"backup", "restore", "restore", NULL},
    {"breaker", "list", "breaker", NULL},
    {"breaker", "status", "breaker", NULL},
    {"cluster", "health", "health", NULL},
    {"cluster", "list", "cluster", "members"},
    {"cluster", "status", "cluster", NULL},
    {"config", "get", "config", NULL},
    {"config", "list", "config", NULL},
    {"config", "set", "config", NULL},
    {"config", "show", "config", NULL},
    {"key", "delete", "key revoke", NULL},
    {"leader", "show", "cluster", "leader"},
    {"member", "list", "cluster", "members"},
    {"tenant", "clear", "clear", NULL},
    {"topic", "disconnect-local", "topic disconnect", "--local"},
    {"upgrade", "status", "upgrade", NULL},
    {"xattr", "list", "xattr get", NULL},
};

/* What other programs call a command: the group or NULL, the words, and our
 * command. These are only suggested, because their operands differ. */
static const char *const foreign[][3] = {
    {NULL, "read|show|mget|hget", "get"},
    {NULL, "create|new|add|write|update|touch|hset", "set KEY VALUE"},
    {NULL, "kv", "get KEY' or 'set KEY VALUE"},
    {NULL, "unlink", "delete"},
    {NULL, "keys|scan|find|tree|dir|grep|search", "list -r [PREFIX]"},
    {NULL, "exists|test|type|strlen", "stat PATH"},
    {NULL, "incrby|decr|decrby|inc|increment", "bump KEY [N]"},
    {NULL, "setex|lease", "set --ttl DURATION KEY VALUE"},
    {NULL, "expire|persist", "ttl PATH DURATION|never"},
    {NULL, "mset|multi|exec|transaction", "txn"},
    {NULL, "move", "mv FROM TO"},
    {NULL, "ln", "link FROM TO' or 'symlink PATH TARGET"},
    {NULL, "monitor|tail|wait", "watch [PREFIX]"},
    {NULL, "elect|flock|mutex|unlock", "lock NAME -- COMMAND"},
    {NULL, "log|blame", "history [PATH]' or 'logs"},
    {NULL, "undo|rollback", "revert"},
    {NULL, "checkout|reset", "restore POINT [PATH]"},
    {NULL, "snapshot|save|bgsave", "backup create' or 'restore"},
    {NULL, "backups|snapshots", "backup list"},
    {NULL, "sync|rsync|push", "apply DIR PREFIX"},
    {NULL, "pull|clone|make-mirror", "mirror PREFIX DIR"},
    {NULL, "flushall|flushdb", "clear TENANT"},
    {NULL, "user|role|auth|acl|token", "key create' or 'key list"},
    {NULL, "tenants|namespace", "tenant list"},
    {NULL, "du|quota|dbsize", "limits"},
    {NULL, "info|endpoint|alarm|df|stats", "status"},
    {NULL, "nodes|node|peers|operator", "cluster members"},
    {NULL, "move-leader|failover", "leader transfer"},
    {NULL, "defrag|vacuum|compaction", "compact"},
    {NULL, "check|fsck|verify", "doctor' or 'scrub"},
    {NULL, "whoami", "ping"},
    {NULL, "stop", "shutdown"},
    {"backup", "now|save|make|run", "backup create"},
    {"backup", "get|cat|export", "backup download"},
    {"backup", "check|test", "backup verify"},
    {"key", "rotate", "key create' and then 'key revoke"},
    {"key", "get|set|put", "get KEY' or 'set KEY VALUE"},
    {"leader", "status|get", "cluster leader"},
    {"member", "status|show", "cluster members"},
};

/* Likewise for options: the commands or NULL for all, the options, and advice.
 * The first match applies. */
static const char *const foreign_options[][3] = {
    {"get", "--prefix|--recurse|-recurse|--recursive|-r|--keys-only|-keys",
	"use 'tally list -r PREFIX' for names, or 'tally dump PREFIX' for values"},
    {"delete|list", "--prefix|--recurse|-recurse|-R", "use -r PATH"},
    {"list", "-a|--all", "omit it; no entry is hidden"},
    {"delete", "-f|--force", "omit it; with -r, use --yes"},
    {"watch|history|dump", "--prefix|-r", "omit it; the operand is a prefix"},
    {"watch", "--rev|--revision|--since", "use --from REVISION"},
    {"mkdir", "-p|--parents", "omit it; parents are always created"},
    {"set", "--nx|--if-absent|--create", "use 'tally setnx KEY VALUE'"},
    {"set", "--cas|-cas|--revision", "use 'tally cas KEY --revision N VALUE'"},
    {"set", "--file|-f", "use 'tally set KEY - <FILE'"},
    {"set", "--ex|--expire|--expires|--lease", "use --ttl DURATION"},
    {"history", "-p", "use --patch"},
    {"history", "--oneline", "omit it; each change is one line"},
    {"backup create", "-o|--output|--to",
	"omit it, and then run 'tally backup download latest FILE'"},
    {"key create", "--ro", "use --role readonly"},
    {"cp", "-r|-R|-a|--recursive",
	"for a directory, use 'tally import DIR PREFIX' or 'tally export DIR PREFIX'"},
    {"restore", "--list", "use 'tally backup list'"},
    {"lock", "-w", "use --wait DURATION"},
    {"lock", "-c|--command", "use 'tally lock NAME sh -c COMMAND'"},
    {"restore", "--to|--at|--time|--rev|--revision|--prefix",
	"use 'tally restore POINT [PATH]'"},
    {"logs", "-n|--tail", "use --lines N"},
    {"get|list|stat|dump|export", "--rev|--revision|--time", "use --at POINT"},
    {NULL, "-o|-w|--output|--format|--write-out", "for JSON, use --json"},
    {NULL, "--endpoint|--endpoints|--host|--server|--address|-H",
	"use --url URL"},
    {NULL, "--token|--user|--password|--key|--api-key",
	"use --api-key-file FILE"},
    {NULL, "--key-file",
	"use --encryption-key-file FILE, or for an API key, use --api-key-file FILE"},
    {NULL, "--space|--only|--blob",
	"name the entry as /keys/NAME, /blobs/NAME or /cache/NAME"},
    {NULL, "--namespace|--db", "use --tenant NAME"},
};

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

static bool is_same_group(const char *a, const char *b)
{
	return a && b ? strcmp(a, b) == 0 : a == b;
}

const struct cli_cmd *cli_find_command(
    const char *group, const char *word, const char **out_word)
{
	*out_word = NULL;
	for (size_t i = 0; i < sizeof(aliases) / sizeof(*aliases); i++) {
		if (!is_same_group(group, aliases[i].group) ||
		    !are_synonyms(aliases[i].word, word))
			continue;
		*out_word = aliases[i].implied;
		return find_command(NULL, aliases[i].command);
	}
	return find_command(group, word);
}

/* Return true if "-x", "--NAME" or "--NAME=VALUE" is among options. */
static bool is_among(const char *options, const char *word)
{
	return op_choice(options, tally_bytes(word, strcspn(word, "="))) >= 0;
}

const char *cli_foreign_option(const struct cli_cmd *cmd, const char *word)
{
	for (size_t i = 0;
	     i < sizeof(foreign_options) / sizeof(*foreign_options); i++) {
		const char *const *row = foreign_options[i];

		if ((!row[0] || (cmd && is_among(row[0], cmd->name))) &&
		    is_among(row[1], word))
			return row[2];
	}
	return NULL;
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
		if (is_same_group(group, foreign[i][0]) &&
		    op_choice(foreign[i][1], typed) >= 0)
			return tally_bytes_str(foreign[i][2]);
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
