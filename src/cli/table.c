// SPDX-License-Identifier: Apache-2.0
/* The list of commands: those that the operation table declares, merged with
 * the overrides and additions in this file. */
#include <config.h>

#include "cli/cli.h"

#include <string.h>

#include "cli/backup/repo.h"
#include "wire/api/point.h"

static void print_nothing(const cJSON *json)
{
	(void)json;
}

static int run_printing_json(struct cli *c)
{
	int status = cli_send(c, NULL);

	c->given[CLI_JSON] = "";
	return status ? status : cli_print_response(c);
}

static int run_topic_create(struct cli *c)
{
	call_put_text(&c->call, "topic", c->args[0]);
	call_put_text(&c->call, "data", "");
	call_put_text(&c->call, "create", "true");
	call_put_text(&c->call, "excl", "true");
	return cli_execute(c);
}

static int run_topic_disconnect(struct cli *c)
{
	if (!c->given[CLI_LOCAL])
		return cli_execute(c);
	c->given[CLI_LOCAL] = NULL;
	return cli_run_as(c, "disconnect_local", 0, NULL);
}

#define MEMBER(verb_, help_)                                                   \
	{                                                                      \
		.op = "member", .name = "member " verb_, .help = help_,        \
		.verb = verb_, .omit = "address", .complete = "m",             \
		.example = "tally member " verb_ " db3",                       \
		.run = cli_member_change                                       \
	}
#define ON_FILE(op_, name_) .op = op_, .name = name_
#define CHANGE_FILE(op_, name_) ON_FILE(op_, name_), .print = print_nothing
#define ON_API_KEY(op_)                                                        \
	.op = op_, .complete = "a", .run = cli_key_command,                    \
	.opts = CLI_BIT(CLI_TENANT),                                           \
	.details =                                                             \
	    "The operand may also be the name of the API key, unless several have that name."
#define FOLLOW (CLI_BIT(CLI_FROM) | CLI_BIT(CLI_LIMIT))
#define DATA_DIR CLI_BIT(CLI_DATA_DIR)
#define LOCATION (CLI_BIT(CLI_FROM_FILE) | CLI_REPO_OPTS)
#define ON_BACKUP(op_, run_)                                                   \
	.op = op_, .run = run_, .operands = "[ID]", .max_args = 1,             \
	.complete = "b"
#define ARCHIVE CLI_BIT(CLI_ARCHIVE)
#define MAINTENANCE "Data directories"

/* A row without a name modifies the command that its operation declares. A row
 * with a name adds a command. */
// clang-format off
static const struct cli_cmd table_overrides[] = {
    {.op = "get", .run = cli_get,
        .details = "With --json, also prints the revision, as `tally cas --revision` takes it. "
            "`tally cat KEY...` prints several values. "
            "`tally blob get NAME FILE` downloads a blob, and replaces FILE only when all of it has arrived.",
        .example = "tally get app/color\n"
            "tally blob get images/base.img base.img"},
    {.op = "history", .omit = "cursor|limit|blob|brief|min_start|max_start|hide_private",
        .complete = "k",
        .opts = CLI_BIT(CLI_LIMIT), .run = cli_history,
        .details = "Lists the oldest edit first. With -n N or --limit N, lists only the last N.",
        .example = "tally history app/ --since 2h --patch\n"
            "tally history app/color -n 3"},
    {.op = "diff", .omit = "cursor|limit|hide_private", .complete = "bkk", .run = cli_diff,
        .details = "Prints a unified diff. "
            "The second of two operands is the path, "
            "unless it has the form of a revision, a time or a backup's ID, or is a backup's label. "
            "If it may be both, it is refused; end it with a slash to make it a path. "
            "The exit status is 0 if nothing differs, 1 if something does, and greater after an error.",
        .example = "tally diff 1h-ago app/"},
    {.op = "set", .run = cli_set,
        .details = "A VALUE of \"-\" is standard input, which for a blob may have any size. "
            "It is the default after <FILE, and for a blob also in a pipe. "
            "`tally put /blobs/NAME FILE` stores a local file. "
            "Without --ttl, the entry's time to live is removed, or in the cache reset.",
        .example = "tally set app/color blue\n"
            "tally set /blobs/images/base.img - <base.img\n"
            "tally set --ttl 10m /cache/sessions/alice token"},
    {.op = "delete", .run = cli_delete,
        .opts = CLI_BIT(CLI_RECURSIVE) | CLI_BIT(CLI_YES) |
            CLI_BIT(CLI_DRY_RUN) | CLI_BIT(CLI_EXPECT),
        .details = "Several entries are deleted one after another. "
            "A missing key is reported, but only a missing blob is an error. "
            "With -r, lists a directory and its contents; "
            "with --yes too, deletes them in one revision, or in batches if there are more than 10,000.",
        .example = "tally delete app/color\n"
            "tally delete -r /blobs/old --yes"},
    {.op = "fs_write", .name = "edit", .section = "Values", .operands = "KEY",
        .min_args = 1, .max_args = 1, .complete = "n", .run = cli_edit,
        .help = "change an entry in an editor",
        .details = "Runs $VISUAL, $EDITOR or vi, and stores the text unless the entry has changed meanwhile. "
            "If it cannot be stored, prints the name of a private file that holds it.",
        .example = "tally edit app/config.yaml"},
    {.op = "fs_write", .name = "cp", .section = "Files", .operands = "FROM TO",
        .min_args = 2, .max_args = 2, .complete = "kk", .run = cli_copy,
        .opts = CLI_BIT(CLI_AT), .help = "copy an entry or a local file",
        .details = "A local path begins with ./ or ../, or is absolute and outside /keys, /blobs and /cache; "
            "a name that could mean either is refused. "
            "TO may be a directory. A new copy receives the mode of FROM, less the umask. "
            "If FROM or a directory of the store above it is private, only its owner can read it. "
            "A local file with an ACL, or of another user or group, is not replaced; "
            "the error shows how to write into it. "
            "For directories, use export and import.",
        .example = "tally cp app/config /blobs/saved/\n"
            "tally cp ./base.img /blobs/images/\n"
            "tally cp --at 1h-ago app/config app/config.old"},
    {.op = "setnx", .example = "tally setnx --ttl 1h jobs/17/owner db1"},
    {.op = "cas", .example = "tally cas app/color blue green"},
    {.op = "cad", .example = "tally cad jobs/17/owner db1"},
    {.op = "bump", .example = "tally bump visits"},
    {.op = "txn", .run = run_printing_json,
        .example = "tally txn <transfer.json"},
    {.op = "iterate", .name = "list", .operands = "[PREFIX]", .max_args = 1,
        .opts = CLI_BIT(CLI_LONG) | CLI_BIT(CLI_RECURSIVE) | CLI_BIT(CLI_LIMIT),
        .complete = "n", .run = cli_ls,
        .help = "list a directory, or entries by prefix",
        .details = "Lists one level; directories end with \"/\". With --json, prints one document per page.",
        .example = "tally list app\n"
            "tally list -r /blobs"},
    {.op = "watch", .operands = "[PREFIX]", .max_args = 1, .opts = FOLLOW,
        .complete = "n", .run = cli_watch,
        .details = "Prints the revision, operation and key of each change until interrupted. "
            "Reconnects without losing changes.",
        .example = "tally watch app/"},

    {ON_FILE("fs_stat", "stat"),
        .example = "tally stat app/color"},
    {ON_FILE("fs_read", "readlink"), .require = "path", .run = cli_readlink,
        .omit = "hide_private|with_head",
        .details = "Fails if the entry is of another type.",
        .help = "print the target of a symbolic link",
        .example = "tally readlink app/current"},
    {ON_FILE("fs_write", "append"), .require = "data", .print = print_nothing,
        .omit = "mode|offset|excl|ino_seed|setattr|atime_ns|mtime_ns|ttl",
        .run = cli_append,
        .help = "append to a value atomically, creating it if necessary",
        .example = "tally append app/hosts db3,"},
    {CHANGE_FILE("fs_truncate", "truncate"),
        .example = "tally truncate app/notes 0"},
    {CHANGE_FILE("fs_mkdir", "mkdir"),
        .example = "tally mkdir --perm 700 app/secrets"},
    {CHANGE_FILE("fs_mknod", "mknod"), .example = "tally mknod app/queue fifo"},
    {CHANGE_FILE("fs_rmdir", "rmdir"), .example = "tally rmdir app/old"},
    {CHANGE_FILE("fs_rename", "mv"), .omit = "to_at|from_parent",
        .example = "tally mv app/config.new app/config"},
    {CHANGE_FILE("fs_link", "link"), .omit = "to_at",
        .example = "tally link app/config app/config.saved"},
    {CHANGE_FILE("fs_symlink", "symlink"),
        .example = "tally symlink app/current v2"},
    {.op = "fs_setattr", .name = "ttl",
        .opts = CLI_BIT(CLI_AT), .operands = "PATH [DURATION|never]",
        .min_args = 1, .max_args = 2, .complete = "n", .print = print_nothing,
        .run = cli_ttl, .help = "show or change the time until an entry expires",
        .example = "tally ttl sessions/alice 30m"},
    {ON_FILE("fs_setattr", "chmod"), .operands = "MODE PATH", .min_args = 2,
        .max_args = 2, .print = print_nothing, .run = cli_chmod,
        .complete = "-n",
        .help = "set the permission bits of an entry, in octal",
        .example = "tally chmod 600 app/password"},
    {ON_FILE("fs_setattr", "chown"), .operands = "[USER][:GROUP] PATH",
        .min_args = 2, .max_args = 2, .print = print_nothing, .run = cli_chown,
        .complete = "-n",
        .help = "set the owner or group of an entry",
        .details = "Each is a number, or a name that this host knows.",
        .example = "tally chown www-data:www-data app/password"},
    {ON_FILE("fs_xattr_get", "xattr get"), .require = "path",
        .run = cli_xattr_get,
        .help = "print an extended attribute, or list their names",
        .example = "tally xattr get app/config user.owner"},
    {CHANGE_FILE("fs_xattr_set", "xattr set"), .require = "value",
        .example = "tally xattr set app/config user.owner alice"},
    {CHANGE_FILE("fs_xattr_delete", "xattr delete"),
        .example = "tally xattr delete app/config user.owner"},

    {.op = "publish", .print = print_nothing,
        .example = "tally publish deploys started"},
    {.op = "publish", .name = "topic create", .operands = "TOPIC",
        .min_args = 1, .max_args = 1,
        .print = print_nothing, .run = run_topic_create,
        .help = "create an empty topic",
        .details = "Fails if it exists. Publishing also creates a topic.",
        .example = "tally topic create deploys"},
    {.op = "events", .name = "topic list", .operands = "", .run = cli_topics,
        .help = "list the topics", .example = "tally topic list"},
    {.op = "events", .name = "events", .operands = "TOPIC", .min_args = 1,
        .max_args = 1, .opts = FOLLOW | CLI_BIT(CLI_FOLLOW), .run = cli_events,
        .help = "print the retained events of a topic, or follow it",
        .details = "With --follow, prints new events instead, until interrupted, and reconnects without losing any; "
            "add --from 0 to begin with the retained ones.",
        .example = "tally events deploys --follow"},
    {.op = "topic_delete", .example = "tally topic delete deploys"},
    {.op = "disconnect_all", .opts = CLI_BIT(CLI_LOCAL),
        .run = run_topic_disconnect,
        .example = "tally topic disconnect -t shop"},
    {.op = "lock_list", .omit = "offset|limit", .complete = "k",
        .run = cli_locks,
        .details = "A lock that is named list can be taken as usual, since '--' then follows.",
        .example = "tally lock list jobs/"},
    {.op = "lock_revoke", .name = "lock release", .operands = "NAME [SESSION]",
        .min_args = 1, .max_args = 2, .complete = "n", .run = cli_lock_release,
        .opts = CLI_BIT(CLI_YES),
        .details = "Shows the holder and its other locks, which it loses too. "
            "With --yes, fences it at once. "
            "The lock becomes free when the holder has stopped, or when its lease ends. "
            "SESSION selects one holder.",
        .example = "tally lock release jobs/migrate"},
    {.op = "lock_open", .name = "lock",
        .operands = "NAME [--] COMMAND [ARGUMENT...]", .min_args = 1,
        .max_args = 1, .has_tail = true, .complete = "n", .run = cli_lock,
        .opts = CLI_BIT(CLI_SHARED) | CLI_BIT(CLI_NO_WAIT) | CLI_BIT(CLI_WAIT) |
            CLI_BIT(CLI_LEASE),
        .help = "run a command while holding a cluster-wide lock",
        .details = "The lock stays with NAME even if the key is replaced, and excludes flock(1) on its present file. "
            "This host's mounts show what earlier holders wrote. "
            "Writes that COMMAND makes with tally are refused once the lock is lost. "
            "The exit status is that of COMMAND, 3 if it was not started because the cluster or a mount is unavailable, "
            "or 4 if the lock was lost. "
            "A NAME that resembles a subcommand, such as unlock or status, needs the '--'.",
        .example = "tally lock --wait 5m jobs/migrate -- ./migrate.sh"},

    {.op = "blob_verify", .print = cli_print_flat, .run = cli_blob_verify,
        .example = "tally blob verify images/base.img"},
    {.op = "blob_lost", .print = cli_print_lost_blobs,
        .example = "tally blob lost"},

    {.op = "dump", .omit = "base|only|no_values", .complete = "k", .run = cli_dump,
        .example = "tally dump app/ >app.jsonl"},
    {.op = "load", .operands = "[FILE]", .max_args = 1, .complete = "f",
        .run = cli_load, .help = "store a dump, or the keys of etcd or Consul",
        .details = "Reads FILE or standard input. "
            "Existing entries with the same keys are overwritten, and others are left alone. "
            "Also accepts the output of `etcdctl get --prefix -w json` and of `consul kv export`.",
        .example = "tally load app.jsonl"},
    {.op = "load", .name = "import", .operands = "DIR|TAR [PREFIX]",
        .min_args = 1, .max_args = 2, .complete = "fn", .run = cli_import,
        .help = "store a directory or a tar archive",
        .details = "Stores the entries below the directory PREFIX, overwriting those with the same names. "
            "A TAR of \"-\" is standard input. Symbolic links are never followed.",
        .example = "tally import photos.tar /blobs/photos"},
    {.op = "dump", .name = "export", .operands = "DIR|TAR [PREFIX]",
        .min_args = 1, .max_args = 2, .complete = "fn", .run = cli_export,
        .help = "copy entries to a directory or a tar archive",
        .details = "Copies one revision of the directory PREFIX. "
            "A TAR ends in .tar, .tar.gz, .tgz or .tar.zst, or is \"-\" for standard output. "
            "DIR must be empty or absent.",
        .example = "tally export app.tar.gz app"},
    {.op = "apply", .omit = "id", .operands = "DIR PREFIX", .min_args = 2,
        .max_args = 2, .complete = "fn", .run = cli_apply,
        .opts = CLI_BIT(CLI_CHECK) | CLI_BIT(CLI_YES) | CLI_BIT(CLI_DRY_RUN) |
            CLI_BIT(CLI_EXPECT) | CLI_BIT(CLI_ALLOW_EMPTY) | CLI_BIT(CLI_LINKS) |
            CLI_BIT(CLI_NAME_STATUS),
        .help = "make a prefix equal to a directory",
        .details = "Prints the differences, and changes nothing without --yes. "
            "All of them, including deletions, become one revision, or none is stored, except in the cache. "
            "Entries named .git are skipped.",
        .example = "tally apply ./nginx nginx --yes"},

    {.op = "dump_missing", .name = "mirror", .operands = "PREFIX DIR",
        .min_args = 2, .max_args = 2, .complete = "nf", .run = cli_mirror,
        .opts = CLI_BIT(CLI_CHECK) | CLI_BIT(CLI_RELOAD) | CLI_BIT(CLI_HEALTH) |
            CLI_BIT(CLI_SOAK) | CLI_BIT(CLI_COMMAND_TIMEOUT) |
            CLI_BIT(CLI_ROLLOUT) | CLI_BIT(CLI_LEASE) | CLI_BIT(CLI_ONCE) |
            CLI_BIT(CLI_FORCE) | CLI_BIT(CLI_CANARY) | CLI_BIT(CLI_ADOPT) |
            CLI_BIT(CLI_OWNER) | CLI_BIT(CLI_PREPARE) | CLI_BIT(CLI_STATE_DIR) |
            CLI_BIT(CLI_DRY_RUN),
        .help = "install each version of a prefix as plain local files",
        .details = "DIR may have other files, which are left alone. "
            "A single key is mirrored to a single file. "
            "--check sees the new files at DIR before they are installed, "
            "and the old ones return if --reload or --health fails. "
            "The state is in /var/lib/tally-mirror, or for other users than root in ~/.local/state/tally-mirror. "
            "--force accepts another cluster or tenant, or an older revision.",
        .example = "tally mirror web /etc/nginx --adopt --check 'nginx -t' --reload 'nginx -s reload'\n"
            "tally mirror tls/shop /etc/ssl/shop --owner root:ssl-cert\n"
            "tally mirror net/hosts /etc/hosts --adopt --dry-run"},
    {.op = "rollout", .name = "rollout", .operands = "[pause|resume|forget] PREFIX",
        .min_args = 1, .max_args = 2, .complete = "kk", .run = cli_rollout,
        .help = "show or control which version each mirror has",
        .opts = CLI_BIT(CLI_WAIT_FLAG),
        .details = "Exits with status 1 if the prefix's current version is halted, or if any mirror has an error. "
            "With --wait, succeeds only when every running mirror, and at least one, has that version. "
            "pause lets no further mirror install a new version; "
            "resume ends a pause, and lets halted versions be tried again; "
            "forget removes the reports of stale and stopped mirrors.",
        .example = "tally rollout --wait nginx\n"
            "tally rollout pause nginx"},

    {.op = "backup_new", .omit = "tenant", .opts = CLI_BIT(CLI_TENANT),
        .run = cli_backup_new,
        .details = "Prints the ID once the backup is verified. "
            "It includes every acknowledged write, or with --local whatever this node has. "
            "Interrupting the command does not stop the backup.",
        .example = "tally backup create nightly"},
    {.op = "backup_list", .omit = "only",
        .opts = LOCATION | ARCHIVE | CLI_BIT(CLI_LONG),
        .print = cli_print_backups, .run = cli_backup_list,
        .details = "Covers all reachable members and the S3 location, or with --from one location, without a daemon. "
            "With --archive, lists the times and revisions that can be restored.",
        .example = "tally backup list"},
    {.op = "backup_survey", .opts = LOCATION | ARCHIVE,
        .operands = "[LOCATION...]",
        .max_args = CLI_ARGS_MAX - 1, .complete = "fff",
        .print = cli_print_restorable, .run = cli_backup_status,
        .details = "Checks that every needed object exists, and prints the command that restores the newest state. "
            "With --from or a LOCATION, needs no daemon. "
            "Exits with status 1 if that state cannot be restored, or if something is corrupt or lost. "
            "With --archive, shows how far archiving has progressed, and exits with status 1 if it is failing.",
        .example = "tally backup status s3://backups/tally"},
    {ON_BACKUP("backup_show", cli_backup_show), .print = cli_print_manifest,
        .opts = LOCATION,
        .details = "ID may be a label, or latest. With --from, needs no daemon, and ID defaults to latest.",
        .example = "tally backup show latest"},
    {ON_BACKUP("backup_verify", cli_backup_verify), .print = cli_print_verified,
        .opts = LOCATION | ARCHIVE,
        .help = "verify every byte of a backup, or of the archive",
        .details = "ID may be a label, or latest. "
            "With --from, which may also be a data file, needs no daemon, and ID defaults to latest.",
        .example = "tally backup verify latest\n"
            "tally backup verify --from nightly.tar.gz"},
    {.op = "backup_data", .name = "backup download", .operands = "ID [FILE]",
        .min_args = 1, .max_args = 2, .complete = "bf",
        .run = cli_backup_download,
        .details = "Writes to standard output, or replaces FILE once the whole backup has arrived.",
        .example = "tally backup download latest nightly.tar"},
    {.op = "backup_drill", .omit = "wait", .complete = "b",
        .run = cli_backup_drill, .example = "tally backup drill latest"},
    {.op = "backup_diff", .omit = "blobs|after|limit", .complete = "bb",
        .run = cli_backup_diff,
        .details = "Prints A (added), D (deleted) or M (modified) and the path of each such key and blob. "
            "Times are not compared.",
        .example = "tally backup diff before-upgrade latest"},
    {.op = "backup_delete", .complete = "b", .print = cli_print_deleted,
        .run = cli_backup_delete,
        .details = "ID may be the label of a single backup, but not latest. Prints the ID. "
            "Other backups remain complete.",
        .example = "tally backup delete before-upgrade"},
    {.name = "backup prune", .section = "Backups", .operands = "",
        .opts = CLI_ONLINE | LOCATION | CLI_BIT(CLI_YES) | CLI_BIT(CLI_FORCE),
        .print = cli_print_pruned, .run = cli_backup_prune,
        .help = "delete the backups and archive of a cluster or a timeline",
        .details = "Requires --from, and --cluster or --timeline. "
            "Without --yes, only shows what it would delete. "
            "Refuses the cluster of the daemon and, "
            "without --force, one that has written there within 15 minutes, or a cluster's newest timeline.",
        .example = "tally backup prune --from /srv/backups --cluster 3fa85f64"},
    {.op = "backup_accept", .example = "tally backup accept"},
    {.name = "archive cat", .section = "Backups", .opts = CLI_ONLINE | LOCATION,
        .run = cli_archive_cat, .operands = "[FIRST [LAST]]",
        .max_args = 2, .help = "print archived changes as JSON lines",
        .details = "FIRST and LAST are revisions.",
        .example = "tally archive cat 4700 4720"},

    {.op = "history_status", .print = cli_print_history_status,
        .example = "tally history status"},
    {.op = "history_limits", .run = cli_history_bound,
        .example = "tally history limits --age 30d --bytes 4G"},
    {.op = "history_exclude", .complete = "k", .run = cli_history_bound,
        .example = "tally history exclude --yes sessions/"},
    {.op = "history_include", .complete = "k", .run = cli_history_bound,
        .example = "tally history include sessions/"},
    {.op = "history_purge", .complete = "k", .run = cli_history_bound,
        .example = "tally history purge --yes app/password"},

    {.op = "revert", .complete = "kk", .run = cli_revert,
        .example = "tally revert app/conf\n"
            "tally revert app/ --since 2h\n"
            "tally revert 4711-4719 --yes"},

    {.op = "key_create", .omit = "tenant", .print = cli_print_secret,
        .run = cli_key_create,
        .details = "The API key is shown only once. --read-only stands for --role readonly. "
            "The names in --owner are those of this host, and the group defaults to the user's own.",
        .example = "tally key create --prefix app/ --owner www-data web >web.key\n"
            "tally key create --backups ops >ops.key"},
    {.op = "key_revoke", .complete = "a", .run = cli_key_command,
        .opts = CLI_BIT(CLI_TENANT),
        .details = "The operand may also be the name of the API key, unless several have that name. "
            "Revocation is permanent.",
        .example = "tally key revoke web"},
    {ON_API_KEY("key_disable"), .example = "tally key disable web"},
    {ON_API_KEY("key_enable"), .example = "tally key enable web"},
    {.op = "key_list", .opts = CLI_BIT(CLI_TENANT), .print = cli_print_keys,
        .run = cli_key_list, .example = "tally key list --role admin"},
    {ON_API_KEY("key_show"), .print = cli_print_key,
        .example = "tally key show web"},
    {.op = "alias_revoke",
        .example = "tally -k web.key alias revoke - <worker.key"},
    {.op = "alias_create", .print = cli_print_secret,
        .example = "tally -k web.key alias create >worker.key"},
    {.op = "alias_list", .print = cli_print_aliases,
        .example = "tally -k web.key alias list"},
    {.op = "limits", .operands = "[NAME=NUMBER...]", .max_args = CLI_ARGS_MAX,
        .print = cli_print_limits, .run = cli_limits,
        .help = "show the tenant's usage, or change its limits",
        .details = "Only administrators can change limits. 0 means unlimited. "
            "A number of bytes may end in K, M, G or T.",
        .example = "tally -t shop limits bytes=2G entries=100000"},
    {.op = "tenant_create", .example = "tally tenant create shop"},
    {.op = "tenant_list", .print = cli_print_tenants,
        .example = "tally tenant list"},
    {.op = "tenant_delete", .run = cli_history_bound,
        .example = "tally tenant delete shop --yes"},
    {.op = "tenant_clear", .opts = CLI_BIT(CLI_YES), .run = cli_clear,
        .example = "tally clear staging --yes"},

    {.op = "cluster", .operands = "[members|leader]", .max_args = 1,
        .run = cli_cluster, .help = "show the members and the leader",
        .details = "members prints only the table, in which an asterisk marks the node that responded. "
            "leader prints only the leader's ID, address and name.",
        .example = "tally cluster members"},
    {.op = "member", .name = "member add", .verb = "add", .require = "address",
        .run = cli_member_change, .help = "add a node as a spare",
        .example = "tally member add 4 db4.example.com:8081"},
    MEMBER("promote", "make a spare a standby, or a standby a voter"),
    MEMBER("demote", "make a voter a standby, or a standby a spare"),
    MEMBER("remove", "remove a member permanently"),
    {.op = "member_expect", .example = "tally member expect 3"},
    {.op = "rotate_secret", .run = cli_rotate_secret,
        .details = "With --secret -, the secret is read from standard input, which hides it from ps(1). "
            "Each member writes the new secret to DATA_DIR/secret.",
        .example = "tally rotate-secret"},
    {.op = "upgrade_status", .operands = "[finalize]", .max_args = 1,
        .run = cli_upgrade,
        .help = "show each member's release, or finalize an upgrade",
        .details = "finalize switches to the newest log format, which ends rollbacks. "
            "Every member must be reachable and support it.",
        .example = "tally upgrade finalize"},
    {.op = "leader_transfer", .complete = "m", .run = cli_member_change,
        .example = "tally leader transfer db2"},

    {.op = "ready", .run = cli_health,
        .details = "Does not wait. If the node is not ready, prints the reason and exits with status 3.",
        .example = "tally health --timeout 2"},
    {.op = "ping", .print = cli_print_node, .run = cli_ping,
        .example = "tally -u https://db1:8080 -k web.key ping"},
    {.op = "status", .opts = CLI_BIT(CLI_LONG) | CLI_BIT(CLI_NAGIOS),
        .print = cli_print_node, .run = cli_node_status,
        .details = "Prints the verdict (healthy, degraded or unavailable), its reasons and the next steps. "
            "Scripts should use --json, or --long for one field per line. "
            "With --check, the exit status is 0 if healthy, 1 if degraded, 2 if unavailable or not responding, "
            "and 3 if the check itself failed.",
        .example = "tally status --check"},
    {.op = "dashboard", .operands = "[SECONDS]", .max_args = 1,
        .opts = CLI_BIT(CLI_ONCE), .run = cli_top,
        .help = "show the dashboard live, with rates and the busiest tenants",
        .details = "Refreshes every second, or every SECONDS, until q is pressed. "
            "Without a terminal, prints one screen. "
            "--once prints the mount's file dashboard, which has no rates.",
        .example = "tally top 5"},
    {.op = "config", .operands = "[SETTING [VALUE]]", .max_args = 2,
        .print = cli_print_config, .run = cli_config,
        .help = "show the configuration, or change a setting",
        .details = "Secrets are masked. A change applies to this node until the next reload.",
        .example = "tally config log.level debug"},
    {.op = "metrics", .name = "metrics",
        .operands = "[json | rates | history [WINDOW] | ops [CATEGORY]]",
        .max_args = 2, .run = cli_metrics,
        .help = "print this node's metrics, rates or history",
        .details = "Without an operand, prints all metrics in the text format of Prometheus.",
        .example = "tally metrics rates"},
    {.op = "logs", .omit = "from|size", .opts = CLI_BIT(CLI_FOLLOW),
        .run = cli_logs,
        .details = "Prints the most recent lines, with --json as JSON lines. "
            "The access log is empty unless log.access is set.",
        .example = "tally logs --level warning --follow"},
    {.op = "rate_limit", .example = "tally rate-limit values 500 1000"},
    {.op = "reload", .print = cli_print_reload, .example = "tally reload"},
    {.op = "scrub", .run = cli_job, .example = "tally scrub"},
    {.op = "compact", .run = cli_job, .example = "tally compact"},
    {.op = "drain", .example = "tally drain"},
    {.op = "undrain", .example = "tally undrain"},
    {.op = "shutdown", .example = "tally shutdown --node db2"},
    {.op = "disconnect", .example = "tally disconnect 42"},
    {.op = "gc", .operands = "[log]", .max_args = 1, .run = cli_gc,
        .opts = CLI_BIT(CLI_FORCE),
        .help = "release this node's unused chunks and memory, or its log",
        .details = "Chunks that were used within blobs.grace are retained. "
            "While a node's disk for blobs is full, every node instead removes all that are not in use, "
            "which may fail an upload or a revert. "
            "log takes a snapshot and truncates the Raft log instead; "
            "--force also discards the entries that another member needs.",
        .example = "tally gc log"},
    {.op = "breaker_status", .operands = "[trip|reset] [s3|tracing]",
        .max_args = 2, .run = cli_breaker,
        .help = "show, stop or resume this node's requests to a service",
        .details = "Shows the circuit breakers. "
            "After trip, and until reset or a restart, backups and archiving to S3 fail, or spans are dropped.",
        .example = "tally breaker trip s3"},
    {.op = "debug_connections", .operands = "connections|memory|threads|usage",
        .min_args = 1, .max_args = 1, .opts = FOLLOW, .run = cli_debug,
        .help = "show what the daemon's resources are used for",
        .details = "usage counts the requests of each API key since the node started. "
            "--from and --limit page through the connections.",
        .example = "tally debug connections --limit 20"},
    {.op = "debug_memory", .name = "support-bundle", .operands = "[FILE]",
        .max_args = 1, .complete = "f", .run = cli_support_bundle,
        .help = "collect this node's state and logs for a bug report",
        .details = "Writes a .tar.gz without values or secrets, and prints its name. "
            "FILE must not exist; \"-\" is standard output.",
        .example = "tally support-bundle report.tar.gz"},
    {.op = "get", .name = "bench", .section = "Node",
        .operands = "[CLIENTS [SECONDS]]", .max_args = 2, .complete = "",
        .opts = CLI_BIT(CLI_PREFIX), .omit = "point", .run = cli_bench,
        .help = "measure the rate and latency of writes and reads",
        .details = "CLIENTS (default 16) write and then read 1000 temporary keys, each for SECONDS (default 5). "
            "The keys start with PREFIX and are deleted afterwards. "
            "This is real load: "
            "it slows other clients, and is recorded in the archive and the audit trail.",
        .example = "tally bench 32 10"},

    {.name = "doctor", .section = MAINTENANCE, .operands = "",
        .opts = DATA_DIR | CLI_ONLINE, .run = cli_doctor,
        .help = "diagnose a daemon or a data directory",
        .details = "Checks the daemon, or the directory given with -D, or both if -s or -u is also given. "
            "Prints OK, WARN or FAIL for each check. "
            "The exit status is 0 if all are OK, 1 after a warning, 2 after a failure or if no daemon responds, "
            "and 3 if the command line is wrong or the checks were refused.",
        .example = "tally doctor -D /var/lib/tally"},
    {.name = "restore", .section = MAINTENANCE, .operands = "[POINT] [PATH]",
        .max_args = 2, .complete = "bk",
        .opts = DATA_DIR | CLI_ONLINE | LOCATION | CLI_BIT(CLI_TENANT) |
            CLI_BIT(CLI_BLOBS_S3) | CLI_BIT(CLI_BLOBS_KEY_FILE) |
            CLI_BIT(CLI_DRY_RUN) | CLI_BIT(CLI_YES) | CLI_BIT(CLI_SAVED) |
            CLI_BIT(CLI_SKIP_CONFLICTS) | CLI_BIT(CLI_FORCE),
        .run = cli_restore,
        .help = "restore a backup, a time or a revision",
        .details = "Returns the keys and blobs at or below PATH to POINT atomically, "
            "and prints the command that undoes it. "
            "Without --yes, only lists the changes. POINT is " POINT_SYNTAX
            ". A file or URL in its place stands for --from. "
            "With --from, it defaults to the newest state of SOURCE, "
            "and a PATH without a POINT must end with a slash. "
            "With --data-dir, creates a new data directory instead; DIR must be empty or absent. "
            "A corrupt source is refused before anything changes. "
            "--force restores into a different tenant of the same name.",
        .example = "tally restore '2026-12-28 11:00' app/\n"
            "tally restore nightly --yes\n"
            "tally restore --from nightly.tar.gz -D /var/lib/tally"},
    {.name = "recover", .section = MAINTENANCE, .operands = "[REPORT...]",
        .max_args = CLI_ARGS_MAX, .complete = "ffffffff", .run = cli_recover,
        .opts = DATA_DIR | CLI_BIT(CLI_REPORT) | CLI_BIT(CLI_YES) |
            CLI_BIT(CLI_FORCE) | CLI_BIT(CLI_REFUSE),
        .help = "recover from a lost quorum, corruption or a bug",
        .details = "Changes nothing unless --yes is given. "
            "Each REPORT is the output of --report on another surviving node; "
            "recover the node with the longest log. "
            "Use --force if a node with a longer log is permanently lost. "
            "From a corrupt directory, salvages all readable data and names the lost keys; "
            "--force accepts their loss. "
            "If a command stops every node, pass its name from `tally doctor -D`: "
            "tally recover -D /var/lib/tally --refuse 4711.1 --yes",
        .example = "tally recover -D /var/lib/tally --report >db2.report\n"
            "tally recover -D /var/lib/tally db2.report --yes"},
    {.name = "log-info", .section = MAINTENANCE, .operands = "",
        .opts = DATA_DIR, .run = cli_loginfo,
        .help = "describe the log and store of a stopped node",
        .details = "Exits with status 1 if the log is corrupt.",
        .example = "tally log-info -D /var/lib/tally"},
    {.name = "audit verify", .section = MAINTENANCE, .operands = "",
        .opts = DATA_DIR | CLI_BIT(CLI_FROM), .run = cli_audit_verify,
        .help = "verify the hash chain of the audit log",
        .details = "Can run while tallyd does. "
            "Record the final hash elsewhere in order to detect later truncation. "
            "Exits with status 1 if the chain is broken.",
        .example = "tally audit verify -D /var/lib/tally"},
};
// clang-format on

enum {
	TABLE_OVERRIDES = sizeof(table_overrides) / sizeof(table_overrides[0]),
	TABLE_MAX = 256,
};

static struct cli_cmd table_commands[TABLE_MAX];
static size_t table_count;

/* Add cmd, taking its unset fields from op, which may be NULL. */
static void table_add(struct cli_cmd cmd, const struct op *op)
{
	if (op) {
		cmd.op = op->name;
		cmd.section = cmd.section ? cmd.section : op->section;
		cmd.name = cmd.name ? cmd.name : op->cli;
		cmd.help = cmd.help ? cmd.help : op->help;
		cmd.details = cmd.details ? cmd.details : op->details;
	}
	cmd.run = cmd.run ? cmd.run : cli_execute;
	tally_assert(cmd.name && table_count < TABLE_MAX);
	table_commands[table_count++] = cmd;
}

static void table_add_op(const struct op *op)
{
	bool is_overridden = false;

	for (size_t i = 0; i < TABLE_OVERRIDES; i++) {
		const struct cli_cmd *cmd = &table_overrides[i];

		if (cmd->section || strcmp(cmd->op, op->name) != 0)
			continue;
		table_add(*cmd, op);
		is_overridden = true;
	}
	if (op->cli && !is_overridden)
		table_add((struct cli_cmd){0}, op);
}

static void table_build(void)
{
	for (size_t i = 0; i < op_count; i++)
		table_add_op(&op_table[i]);
	for (size_t i = 0; i < TABLE_OVERRIDES; i++) {
		const struct cli_cmd *cmd = &table_overrides[i];

		tally_assert(!cmd->op || op_find(cmd->op));
		if (cmd->section)
			table_add(*cmd, cmd->op ? op_find(cmd->op) : NULL);
	}
}

const struct cli_cmd *cli_next(const struct cli_cmd *previous)
{
	const struct cli_cmd *next = previous ? previous + 1 : table_commands;

	if (!table_count)
		table_build();
	return next < table_commands + table_count ? next : NULL;
}

const char *cli_subcommand(const struct cli_cmd *cmd, const char *group)
{
	size_t len = strlen(group);

	return strncmp(cmd->name, group, len) == 0 && cmd->name[len] == ' '
		   ? cmd->name + len + 1
		   : NULL;
}

uint64_t cli_op_options(const struct op *op)
{
	uint64_t opts =
	    CLI_BIT(CLI_JSON) | CLI_BIT(CLI_HELP) | CLI_BIT(CLI_VERSION);
	const struct op_schema *schema;
	bool names_keys;

	if (!op)
		return opts;
	schema = op->schema();
	names_keys = call_needs_document(op);
	opts |= CLI_ONLINE;
	/* The daemon lists backups for a tenant's mount, but -t would suggest
	 * that they contain only that tenant. */
	if (op->flags & OP_TENANT ||
	    (op->flags & OP_ANY_TENANT && !(op->flags & OP_BACKUP_GROUP)))
		opts |= CLI_BIT(CLI_TENANT);
	if (op->barrier != OP_BARRIER_LOCKS &&
	    op_accepts(
		op, op_arg_find(op_common(), tally_bytes_str("consistency"))))
		opts |= CLI_BIT(CLI_LOCAL);
	if (op->flags & OP_PERM && strcmp(op->name, "fs_setattr") != 0)
		opts |= CLI_BIT(CLI_PERM);
	if (op->flags & OP_POINT && strcmp(op->name, "dump_missing") != 0)
		opts |= CLI_BIT(CLI_AT);
	for (size_t i = 0; i < schema->count; i++) {
		const struct op_arg *arg = &schema->args[i];

		names_keys |= !!(arg->flags & ARG_TARGET);
		if (arg->type == ARG_TENANT && arg->flags & ARG_POSITIONAL)
			opts &= ~CLI_BIT(CLI_TENANT);
	}
	/* Other writes return secrets or sessions, which cannot be replayed. */
	if (op->kind == OP_WRITE && names_keys)
		opts |= CLI_BIT(CLI_ID);
	return opts;
}

uint64_t cli_options(const struct cli_cmd *cmd)
{
	uint64_t opts =
	    cmd->opts | cli_op_options(cmd->op ? op_find(cmd->op) : NULL);

	if (op_choice(cmd->omit, tally_bytes_str("id")) >= 0)
		opts &= ~CLI_BIT(CLI_ID);
	return op_choice(cmd->omit, tally_bytes_str("point")) < 0
		   ? opts
		   : opts & ~CLI_BIT(CLI_AT);
}
