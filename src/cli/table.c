// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "cli/cli.h"

const struct cli_opt cli_opts[CLI_OPTS] = {
    [CLI_SOCKET] = {CLI_TEXT, 's', "socket", "SOCKET",
	"the daemon's socket, or several (TALLY_SOCKET)"},
    [CLI_URL] = {CLI_TEXT, 'u', "url", "URL",
	"or its http(s)://HOST:PORT[,HOST:PORT...] (TALLY_URL)"},
    [CLI_KEY] = {CLI_TEXT, 'k', "key", "KEYFILE",
	"file with the API key (TALLY_KEY)"},
    [CLI_TENANT] = {CLI_TEXT, 't', "tenant", "TENANT",
	"whose keys (TALLY_TENANT)"},
    [CLI_JSON] = {CLI_FLAG, 0, "json", NULL, "print what the server said"},
    [CLI_LOCAL] = {CLI_FLAG, 0, "local", NULL,
	"read what this node has, also without a quorum"},
    [CLI_TIMEOUT] = {CLI_NUMBER, 0, "timeout", "SECONDS",
	"how long to wait for an answer (10)"},
    [CLI_HELP] = {CLI_FLAG, 'h', "help", NULL, "this text, or a command's"},
    [CLI_VERSION] = {CLI_FLAG, 'V', "version", NULL, "the version"},
    [CLI_TTL] = {CLI_NUMBER, 0, "ttl", "SECONDS", "expires after so long"},
    [CLI_ID] = {CLI_TEXT, 0, "id", "TEXT",
	"idempotency key, else a random one: done once"},
    [CLI_REVISION] = {CLI_NUMBER, 0, "revision", "N",
	"compare with this revision in place of a value"},
    [CLI_LONG] = {CLI_FLAG, 'l', "long", NULL,
	"mode, owner, size, revision and time, too"},
    [CLI_RECURSIVE] = {CLI_FLAG, 'r', "recursive", NULL,
	"every key that begins with PREFIX"},
    [CLI_LIMIT] = {CLI_NUMBER, 0, "limit", "N", "stop after so many"},
    [CLI_FROM] = {CLI_NUMBER, 0, "from", "N", "begin with what came after it"},
    [CLI_FROM_FILE] = {CLI_TEXT, 0, "from", "FILE", "the backup's data file"},
    [CLI_DATA_DIR] = {CLI_TEXT, 'D', "data-dir", "DIR", "the data directory"},
    [CLI_FORCE] = {CLI_FLAG, 0, "force", NULL,
	"do what was refused, at the risk that it named"},
    [CLI_REPORT] = {CLI_FLAG, 0, "report", NULL,
	"print what another node's recover needs to know"},
    [CLI_YES] = {CLI_FLAG, 0, "yes", NULL, "do it"},
    [CLI_SHARED] = {CLI_FLAG, 0, "shared", NULL,
	"together with others that share it"},
    [CLI_NO_WAIT] = {CLI_FLAG, 'n', "no-wait", NULL,
	"exit status 1 if somebody else holds it"},
    [CLI_WAIT] = {CLI_NUMBER, 0, "wait", "SECONDS", "wait no longer than this"},
    [CLI_LEASE] = {CLI_NUMBER, 0, "lease", "SECONDS",
	"free after this when this host dies (15)"},
    [CLI_ROLE] = {CLI_TEXT, 0, "role", "ROLE",
	"readonly, readwrite (default) or admin"},
    [CLI_PREFIX] = {CLI_TEXT, 0, "prefix", "PREFIX",
	"only names that begin so"},
    [CLI_ALLOW] = {CLI_TEXT, 0, "allow", "RANGE,...",
	"by TCP only from these addresses"},
};

enum {
	T = CLI_BIT(CLI_TTL),
	I = CLI_BIT(CLI_ID),
	R = CLI_BIT(CLI_REVISION),
	L = CLI_BIT(CLI_LONG) | CLI_BIT(CLI_RECURSIVE) | CLI_BIT(CLI_LIMIT),
	W = CLI_BIT(CLI_FROM) | CLI_BIT(CLI_LIMIT),
	K = CLI_BIT(CLI_SHARED) | CLI_BIT(CLI_NO_WAIT) | CLI_BIT(CLI_WAIT) |
	    CLI_BIT(CLI_LEASE),
};

const struct cli_cmd cli_cmds[] = {
    {
	.name = "get",
	.args = "KEY",
	.text = "print a value",
	.more = "The exact bytes; on a terminal with a line end.",
	.min_args = 1,
	.max_args = 1,
	.run = cli_get,
    },
    {
	.name = "set",
	.args = "KEY VALUE",
	.text = "store a value",
	.more = "VALUE \"-\" is read from standard input, byte for byte.",
	.opts = T | I,
	.min_args = 2,
	.max_args = 2,
	.values = true,
	.run = cli_set,
    },
    {
	.name = "setnx",
	.args = "KEY VALUE",
	.text = "store a value if there is none",
	.more = "Exit status 1 if KEY exists.",
	.opts = T | I,
	.min_args = 2,
	.max_args = 2,
	.values = true,
	.run = cli_setnx,
    },
    {
	.name = "delete",
	.args = "KEY",
	.text = "remove a value",
	.more = "No error if there is none.",
	.opts = I,
	.min_args = 1,
	.max_args = 1,
	.run = cli_delete,
    },
    {
	.name = "cas",
	.args = "KEY OLD NEW",
	.text = "compare and swap",
	.more = "Stores NEW if the value is OLD, else exit status 1.\n"
		"With --revision N the operands are KEY NEW, and the\n"
		"entry must be at that revision.",
	.opts = T | I | R,
	.min_args = 2,
	.max_args = 3,
	.values = true,
	.run = cli_cas,
    },
    {
	.name = "cad",
	.args = "KEY OLD",
	.text = "compare and delete",
	.more = "Removes KEY if its value is OLD, else exit status 1.\n"
		"With --revision N the operand is KEY, and the entry\n"
		"must be at that revision.",
	.opts = I | R,
	.min_args = 1,
	.max_args = 2,
	.values = true,
	.run = cli_cad,
    },
    {
	.name = "bump",
	.args = "KEY [[+|-]N]",
	.text = "add to a number, print the new one",
	.more = "N is 1 if not given. A missing key counts as 0; the\n"
		"result is never below 0.",
	.opts = I,
	.min_args = 1,
	.max_args = 2,
	.values = true,
	.run = cli_bump,
    },
    {
	.name = "txn",
	.args = "[JSON]",
	.text = "several operations, all or nothing",
	.more =
	    "JSON, or standard input, is\n"
	    "  {\"compare\":[C,...],\"then\":[O,...],\"else\":[O,...]}\n"
	    "  C: {\"key\":K} and one of \"value\", \"revision\",\n"
	    "     \"version\", \"exists\"\n"
	    "  O: {\"op\":\"set\",\"key\":K,\"value\":V,\"ttl\":S} and so on;\n"
	    "     op is set, setnx, delete, bump or get\n"
	    "Prints the server's JSON. Exit status 1 if a compare\n"
	    "fails and there is no \"else\".",
	.opts = I,
	.max_args = 1,
	.values = true,
	.run = cli_txn,
    },
    {
	.name = "ls",
	.args = "[PREFIX]",
	.text = "list a directory, or keys",
	.more = "One level; a directory ends with \"/\". With --json\n"
		"one document a page.",
	.opts = L,
	.max_args = 1,
	.run = cli_ls,
    },
    {
	.name = "watch",
	.args = "[PREFIX]",
	.text = "print changes as they happen",
	.more = "One line a change: revision, operation, key. A broken\n"
		"connection is made again without losing a change.\n"
		"Ends when interrupted.",
	.opts = W,
	.max_args = 1,
	.run = cli_watch,
    },
    {
	.name = "publish",
	.args = "TOPIC EVENT",
	.text = "tell something to all who subscribe",
	.more = "EVENT is any text; \"-\" takes each line of standard\n"
		"input for one.",
	.opts = I,
	.min_args = 2,
	.max_args = 2,
	.values = true,
	.run = cli_publish,
    },
    {
	.name = "subscribe",
	.args = "TOPIC",
	.text = "print events as they are published",
	.more = "One a line, from now on; with --from also those that are\n"
		"kept and came after this sequence number (0: all). A\n"
		"broken connection is made again without losing one.\n"
		"Ends when interrupted.",
	.opts = W,
	.min_args = 1,
	.max_args = 1,
	.run = cli_subscribe,
    },
    {
	.name = "lock",
	.args = "NAME -- COMMAND [ARGUMENT...]",
	.text = "run a command while holding a lock",
	.more = "One at a time in the whole cluster; flock(1) on the file\n"
		"keys/NAME of a mount is the same lock. Waits for it.\n"
		"The command finds a number that grows from holder to\n"
		"holder in TALLY_LOCK_FENCE. The exit status is the\n"
		"command's; 4 if the lock was lost, and the command\n"
		"ended (SIGTERM).",
	.opts = K,
	.min_args = 1,
	.max_args = 1,
	.has_tail = true,
	.run = cli_lock,
    },
    {
	.name = "key create",
	.args = "NAME",
	.text = "make an API key, and print it",
	.more = "It cannot be told again. For -k it is a file; for other\n"
		"programs the header Authorization: Bearer KEY. It is of one\n"
		"tenant (-t, else \"default\").",
	.opts =
	    T | CLI_BIT(CLI_ROLE) | CLI_BIT(CLI_PREFIX) | CLI_BIT(CLI_ALLOW),
	.min_args = 1,
	.max_args = 1,
	.run = cli_key_create,
    },
    {
	.name = "key list",
	.args = "",
	.text = "API keys, without their secrets",
	.run = cli_key_list,
    },
    {
	.name = "key show",
	.args = "ID",
	.text = "all about an API key",
	.more = "Also by the key itself, or an alias of it.",
	.min_args = 1,
	.max_args = 1,
	.run = cli_key_show,
    },
    {
	.name = "key revoke",
	.args = "ID",
	.text = "end an API key, on all nodes",
	.more = "ID is what `key list` shows, or the key itself; \"all\"\n"
		"is every key that there is.",
	.min_args = 1,
	.max_args = 1,
	.run = cli_key_revoke,
    },
    {
	.name = "cache get",
	.args = "KEY",
	.text = "print a cached value",
	.more = "As \"get\" for keys, but of the cache.",
	.min_args = 1,
	.max_args = 1,
	.run = cli_get,
    },
    {
	.name = "cache set",
	.args = "KEY VALUE",
	.text = "cache a value",
	.more = "As \"set\" for keys, but of the cache.",
	.opts = T | I,
	.min_args = 2,
	.max_args = 2,
	.values = true,
	.run = cli_set,
    },
    {
	.name = "cache setnx",
	.args = "KEY VALUE",
	.text = "cache a value if there is none",
	.more = "As \"setnx\" for keys, but of the cache.",
	.opts = T | I,
	.min_args = 2,
	.max_args = 2,
	.values = true,
	.run = cli_setnx,
    },
    {
	.name = "cache delete",
	.args = "KEY",
	.text = "remove a cached value",
	.more = "As \"delete\" for keys, but of the cache.",
	.opts = I,
	.min_args = 1,
	.max_args = 1,
	.run = cli_delete,
    },
    {
	.name = "cache cas",
	.args = "KEY OLD NEW",
	.text = "compare and swap in the cache",
	.more = "As \"cas\" for keys, but of the cache.",
	.opts = T | I | R,
	.min_args = 2,
	.max_args = 3,
	.values = true,
	.run = cli_cas,
    },
    {
	.name = "cache bump",
	.args = "KEY [[+|-]N]",
	.text = "add to a cached number",
	.more = "As \"bump\" for keys, but of the cache.",
	.opts = I,
	.min_args = 1,
	.max_args = 2,
	.values = true,
	.run = cli_bump,
    },
    {
	.name = "cache ls",
	.args = "[PREFIX]",
	.text = "list the cache",
	.more = "As \"ls\" for keys, but of the cache.",
	.opts = L,
	.max_args = 1,
	.run = cli_ls,
    },
    {
	.name = "blob put",
	.args = "KEY [FILE]",
	.text = "store a large file",
	.more = "FILE, or standard input. It becomes visible when all of\n"
		"it is on a majority of the nodes.",
	.opts = T | I,
	.min_args = 1,
	.max_args = 2,
	.run = cli_blob_put,
    },
    {
	.name = "blob get",
	.args = "KEY [FILE]",
	.text = "read a blob",
	.more = "Into FILE, which is there when it is whole, or to\n"
		"standard output.",
	.min_args = 1,
	.max_args = 2,
	.run = cli_blob_get,
    },
    {
	.name = "blob rm",
	.args = "KEY",
	.text = "delete a blob",
	.opts = I,
	.min_args = 1,
	.max_args = 1,
	.run = cli_blob_rm,
    },
    {
	.name = "blob ls",
	.args = "[PREFIX]",
	.text = "list blobs",
	.more = "As \"ls\" lists keys.",
	.opts = L,
	.max_args = 1,
	.run = cli_ls,
    },
    {
	.name = "blob verify",
	.args = "KEY",
	.text = "read every chunk that the node has of a blob",
	.more = "Damaged ones are fetched from other nodes. Exit status 1\n"
		"if one could not be repaired.",
	.min_args = 1,
	.max_args = 1,
	.run = cli_blob_verify,
    },
    {
	.name = "backup new",
	.args = "LABEL",
	.text = "take a backup, print its id",
	.more = "What was acknowledged before is in it; with --local, also\n"
		"without a leader, what this node has.\n"
		"Returns when it is complete and verified. Shows\n"
		"progress when that takes long and standard error is\n"
		"a terminal. When this command is interrupted, the\n"
		"backup goes on.",
	.min_args = 1,
	.max_args = 1,
	.run = cli_backup_new,
    },
    {
	.name = "backup list",
	.args = "",
	.text = "list backups",
	.run = cli_backup_list,
    },
    {
	.name = "backup show",
	.args = "ID",
	.text = "print a backup's manifest",
	.more = "ID may be \"latest\".",
	.min_args = 1,
	.max_args = 1,
	.run = cli_backup_show,
    },
    {
	.name = "backup verify",
	.args = "ID",
	.text = "read every byte of a backup again",
	.more = "Exit status 1, and the name of the damaged part, if\n"
		"it is damaged.",
	.min_args = 1,
	.max_args = 1,
	.run = cli_backup_verify,
    },
    {
	.name = "backup delete",
	.args = "ID",
	.text = "remove a backup",
	.min_args = 1,
	.max_args = 1,
	.run = cli_backup_delete,
    },
    {
	.name = "restore",
	.args = "",
	.text = "backup to a new data directory",
	.more = "Works offline. DIR must be empty, or not there;\n"
		"start tallyd on it afterwards, without --join. A\n"
		"damaged backup is refused with the name of the\n"
		"damaged part, and leaves nothing behind.",
	.opts = CLI_BIT(CLI_FROM_FILE) | CLI_BIT(CLI_DATA_DIR),
	.offline = true,
	.run = cli_restore,
    },
    {
	.name = "log-info",
	.args = "",
	.text = "what a data directory's log and store have",
	.more = "Works offline. Exit status 1 if the log is damaged.",
	.opts = CLI_BIT(CLI_DATA_DIR),
	.offline = true,
	.run = cli_loginfo,
    },
    {
	.name = "audit verify",
	.args = "",
	.text = "is the audit trail whole and unchanged?",
	.more = "Reads the one in a data directory, also while tallyd\n"
		"uses it. Prints the chain of the last line: noted\n"
		"elsewhere, it shows later whether lines were cut off.\n"
		"Exit status 1 if a line does not follow from the one\n"
		"before it.",
	.opts = CLI_BIT(CLI_DATA_DIR),
	.offline = true,
	.run = cli_audit_verify,
    },
    {
	.name = "recover",
	.args = "[REPORT...]",
	.text = "go on alone after the quorum is lost for good",
	.more = "Works offline. Only tells, unless --yes is given. A\n"
		"REPORT is what --report printed on another node that\n"
		"is left: recover where the log is longest. --force\n"
		"is for a node further ahead that is lost for good.",
	.opts = CLI_BIT(CLI_DATA_DIR) | CLI_BIT(CLI_REPORT) | CLI_BIT(CLI_YES) |
		CLI_BIT(CLI_FORCE),
	.max_args = CLI_ARGS_MAX,
	.offline = true,
	.run = cli_recover,
    },
    {
	.name = "doctor",
	.args = "",
	.text = "look for what is wrong, and say what to do",
	.more = "With -D a data directory, without or with -s the\n"
		"daemon. A line a check: OK, WARN or FAIL; exit status\n"
		"1 if one failed.",
	.opts = CLI_BIT(CLI_DATA_DIR),
	.run = cli_doctor,
    },
    {
	.name = "ping",
	.args = "",
	.text = "is the daemon there?",
	.run = cli_ping,
    },
    {
	.name = "health",
	.args = "",
	.text = "is it ready to serve?",
	.more = "Exit status 3 and the reason if not. Does not wait.",
	.run = cli_health,
    },
    {
	.name = "status",
	.args = "",
	.text = "what the node knows about itself",
	.run = cli_status_cmd,
    },
    {
	.name = "cluster",
	.args = "",
	.text = "the members",
	.run = cli_cluster,
    },
    {
	.name = "member list",
	.args = "",
	.text = "the members, their roles and how they are",
	.more = "The node that was asked has a star.",
	.run = cli_member_list,
    },
    {
	.name = "member add",
	.args = "ID HOST:PORT",
	.text = "make a node a member, as a spare",
	.more = "A node that is started with --join does that itself.",
	.opts = CLI_BIT(CLI_FORCE),
	.min_args = 2,
	.max_args = 2,
	.run = cli_member_add,
    },
    {
	.name = "member promote",
	.args = "ID",
	.text = "spare to standby, or standby to voter",
	.more = "A standby gets the log and can be a voter when it has\n"
		"caught up; else exit status 1 and how far it is.",
	.opts = CLI_BIT(CLI_FORCE),
	.min_args = 1,
	.max_args = 1,
	.run = cli_member_promote,
    },
    {
	.name = "member demote",
	.args = "ID",
	.text = "voter to standby, or standby to spare",
	.more = "Exit status 1 and the reason if the quorum would be\n"
		"lost.",
	.opts = CLI_BIT(CLI_FORCE),
	.min_args = 1,
	.max_args = 1,
	.run = cli_member_demote,
    },
    {
	.name = "member remove",
	.args = "ID",
	.text = "take a node out of the cluster, for good",
	.more = "Exit status 1 and the reason if the quorum would be\n"
		"lost. It can come back only with a new data directory.",
	.opts = CLI_BIT(CLI_FORCE),
	.min_args = 1,
	.max_args = 1,
	.run = cli_member_remove,
    },
    {
	.name = "leader show",
	.args = "",
	.text = "the leader's id and address",
	.run = cli_leader_show,
    },
    {
	.name = "leader transfer",
	.args = "[ID]",
	.text = "have another voter lead",
	.more = "Without ID the one that is furthest.",
	.max_args = 1,
	.run = cli_leader_transfer,
    },
    {
	.name = "alias create",
	.args = "",
	.text = "make an alias of the API key (-k), and print it",
	.more = "A key of its own that may do the same, and ends with it.",
	.run = cli_alias_create,
    },
    {
	.name = "alias list",
	.args = "",
	.text = "aliases of the API key (-k)",
	.run = cli_alias_list,
    },
    {
	.name = "alias revoke",
	.args = "ID",
	.text = "end an alias of the API key (-k)",
	.min_args = 1,
	.max_args = 1,
	.run = cli_alias_revoke,
    },
    {
	.name = "limits",
	.args = "[NAME=NUMBER...]",
	.text = "use and limits of the tenant",
	.more = "With operands they are set, for which it takes an\n"
		"administrator; 0 is no limit.",
	.max_args = CLI_ARGS_MAX,
	.run = cli_limits,
    },
    {
	.name = "clear",
	.args = "TENANT",
	.text = "remove all that a tenant has",
	.more = "Keys, cached values, blobs and events; only with --yes. Its\n"
		"API keys stay: `key revoke` ends them.",
	.opts = CLI_BIT(CLI_YES),
	.min_args = 1,
	.max_args = 1,
	.run = cli_clear,
    },
    {
	.name = "config",
	.args = "[FIELD VALUE]",
	.text = "effective configuration and its sources",
	.more = "Secrets are masked. With operands the field has this value\n"
		"at this node, until the configuration is read again.",
	.max_args = 2,
	.run = cli_config,
    },
    {
	.name = "reload",
	.args = "",
	.text = "read the configuration again",
	.more = "A line for each field that is another now. If the file is\n"
		"wrong, it says where, and nothing changes.",
	.run = cli_reload,
    },
};

const unsigned cli_n_cmds = sizeof(cli_cmds) / sizeof(cli_cmds[0]);
