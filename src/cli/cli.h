/* SPDX-License-Identifier: Apache-2.0
 *
 * The `tally` command. Every operation with a `.cli` name in
 * wire/api/op_table.h is a command: client/call.h derives its syntax and builds
 * its request, and cli_print_default prints its response. table.c overrides
 * this for commands that need their own output or code.
 *
 * Only `bench` starts threads. Unless noted otherwise, a function that
 * returns int reports its own errors and returns an exit status.
 */
#ifndef TALLY_CLI_CLI_H
#define TALLY_CLI_CLI_H

#include <limits.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/types.h>

#include <cjson/cJSON.h>

#include "base/clock.h"
#include "base/duration.h"
#include "base/json_reader.h"
#include "base/json_writer.h"
#include "client/call.h"
#include "client/settings.h"
#include "wire/path.h"

/* Exit statuses, as documented in tally(1). */
enum cli_exit {
	CLI_DONE = 0,
	CLI_REFUSED = 1,
	CLI_USAGE = 2,
	CLI_UNREACHED = 3, /* no daemon or no quorum; nothing was done */
	CLI_UNKNOWN = 4,   /* a write may or may not have been applied */
};

/* Exit statuses of a monitoring plug-in (Monitoring Plugins Development
 * Guidelines, "Plugin Return Codes"). */
enum cli_nagios { NAGIOS_OK, NAGIOS_WARNING, NAGIOS_CRITICAL, NAGIOS_UNKNOWN };

/* Options that are not arguments of an operation. Those before CLI_ID are
 * global: they may precede the command name. */
enum cli_opt_id {
	CLI_SOCKET,
	CLI_URL,
	CLI_KEY,
	CLI_TENANT,
	CLI_JSON,
	CLI_LOCAL,
	CLI_TIMEOUT,
	CLI_HELP,
	CLI_VERSION,
	CLI_ID,
	CLI_PERM,
	CLI_TTL,
	CLI_LONG,
	CLI_RECURSIVE,
	CLI_LIMIT,
	CLI_FROM,
	CLI_FROM_FILE, /* also spelled --from */
	CLI_PREFIX,
	CLI_KEY_FILE,
	CLI_PASSPHRASE_FILE,
	CLI_OLD_KEY_FILES,
	CLI_ALLOW_PLAINTEXT,
	CLI_CLUSTER,
	CLI_TIMELINE,
	CLI_BLOBS_S3,
	CLI_BLOBS_KEY_FILE,
	CLI_DATA_DIR,
	CLI_FORCE,
	CLI_REPORT,
	CLI_REFUSE,
	CLI_YES,
	CLI_CHECK,
	CLI_EXPECT,
	CLI_ALLOW_EMPTY,
	CLI_LINKS,
	CLI_NAME_STATUS,
	CLI_DRY_RUN,
	CLI_SAVED,
	CLI_SKIP_CONFLICTS,
	CLI_SHARED,
	CLI_NO_WAIT,
	CLI_WAIT,
	CLI_LEASE,
	CLI_ARCHIVE,
	CLI_NAGIOS, /* spelled --check */
	CLI_FOLLOW,
	CLI_AT,
	CLI_RELOAD,
	CLI_HEALTH,
	CLI_SOAK,
	CLI_COMMAND_TIMEOUT,
	CLI_ROLLOUT,
	CLI_ONCE,
	CLI_CANARY,
	CLI_ADOPT,
	CLI_OWNER,
	CLI_PREPARE,
	CLI_STATE_DIR,
	CLI_WAIT_FLAG, /* also spelled --wait */
	CLI_OPTS,
};

#define CLI_BIT(id) (UINT64_C(1) << (id))
#define CLI_GLOBAL (CLI_BIT(CLI_ID) - 1)
/* The options of every command that contacts a daemon. */
#define CLI_ONLINE                                                             \
	(CLI_BIT(CLI_SOCKET) | CLI_BIT(CLI_URL) | CLI_BIT(CLI_KEY) |           \
	    CLI_BIT(CLI_TIMEOUT))

enum cli_opt_kind { CLI_FLAG, CLI_TEXT, CLI_FILE, CLI_NUMBER, CLI_DURATION };

struct cli_opt {
	enum cli_opt_kind kind;
	char letter; /* 0: there is no short form */
	const char *name;
	const char *placeholder; /* for its value; NULL for a flag */
	const char *help;
};

struct cli;

/* A command. A field that is zero gets its default from the operation. */
struct cli_cmd {
	const char *op;   /* name of the operation; NULL: there is none */
	const char *name; /* one or two words */
	const char *section, *help, *details;
	/* Shell command lines for the help, such as "tally get app/color",
	 * separated by newlines. */
	const char *example;
	uint64_t opts;    /* CLI_BITs beyond those that the operation implies */
	const char *omit; /* arguments of the operation to leave out: "a|b" */
	const char *require; /* optional arguments that it requires, likewise */
	const char *verb;    /* fixed value of its argument "verb" */
	/* If operands is set, the command has its own syntax: it receives
	 * c->args, and the operation's arguments are not parsed. */
	const char *operands;
	unsigned min_args, max_args;
	bool has_tail; /* a program to run follows the operands or "--" */
	/* How to complete each operand: k = name of an entry, f = file,
	 * b = backup ID, m = member, a = API key. If the command has its own
	 * syntax, n is a name that cli_parse stores in c->space and c->path. */
	const char *complete;
	/* Print a successful response. Not called with --json. */
	void (*print)(const cJSON *json);
	/* Replaces cli_execute. */
	int (*run)(struct cli *c);
};

enum { CLI_ARGS_MAX = 16, CLI_ID_LEN = 33, CLI_NAME_MAX = 512 };

/* The mount that a local path is in. */
struct cli_mount {
	const char *word; /* that path, as it was typed */
	char cluster[TALLY_CLUSTER_ID_MAX];
	char tenant[TALLY_TENANT_MAX + 1];
	char local[PATH_MAX]; /* a file of it that existed */
};

struct cli {
	const struct cli_cmd
	    *cmd;          /* NULL: only help or the version is wanted */
	const char *group; /* the first word of a two-word command */
	const char *verb;  /* the last word of the command, as it was typed */
	bool is_plugin;    /* it exits with an enum cli_nagios */
	bool lists_all;    /* the command is "help all" */
	const char *given[CLI_OPTS]; /* NULL if absent; "" for a flag */
	uint64_t number[CLI_OPTS];   /* values of numbers and durations */
	const char *args[CLI_ARGS_MAX];
	unsigned n_args;
	/* For a command that runs once for each operand: their indexes in argv,
	 * ascending. Only the first operand is in args. */
	int *repeated;
	size_t n_repeated;
	char **tail; /* for has_tail; NULL-terminated */
	/* The namespace of relative names after `tally blob` or `tally cache`,
	 * else 0. */
	enum tally_space shorthand;
	/* The entry or prefix that the command names. space is 0 if it names
	 * no namespace; path is then "", and NULL if it takes no name. */
	enum tally_space space;
	const char *path;
	char name[CLI_NAME_MAX]; /* the same, as it is printed */
	const char *file;        /* FILE of `tally blob get|put`; may be NULL */
	const char *subject;  /* what error messages are about; may be NULL */
	const char *relative; /* the last relative name, or NULL */
	/* The names that have replaced local paths, and the mount of those.
	 * mount.word is NULL if there are none. */
	char *resolved[CLI_ARGS_MAX + 1];
	unsigned n_resolved;
	struct cli_mount mount;

	struct tally_settings settings; /* set by cli_open */
	bool ignores_default_tenant;    /* that of settings */

	struct tally *t;    /* NULL in offline commands */
	const char *tenant; /* from -t or TALLY_TENANT; may be NULL */
	bool has_warned;    /* that TALLY_TENANT does not apply */
	struct call call;   /* the next request */
	void (*print)(const cJSON *json); /* cmd->print, until cli_run_as */
	struct tally_response response;   /* the last response */
	cJSON *json;                      /* cached by cli_json */
	struct tally_buf input; /* standard input, once it has been read */
	const char *id;         /* idempotency key of the last request */
	char random_id[CLI_ID_LEN];
	char point[sizeof(((struct tally_response *)0)->point)]; /* resolved */

	tally_msec wait_ms; /* when the current wait began */
	struct tally_errmsg wait_for, wait_reported;
};

/* --- options.c, table.c */

extern const struct cli_opt cli_opts[CLI_OPTS];
/* Iterate over all commands in the order of the help text. Start with NULL;
 * NULL marks the end. */
const struct cli_cmd *cli_next(const struct cli_cmd *previous);
/* Return the second word of cmd's name if its first is group, else NULL. */
const char *cli_subcommand(const struct cli_cmd *cmd, const char *group);
/* Return the CLI_BITs of the options that apply to op, which may be NULL. */
uint64_t cli_op_options(const struct op *op);
/* Return the CLI_BITs of all options that apply to cmd. */
uint64_t cli_options(const struct cli_cmd *cmd);

/* --- names.c; group is the first word of a two-word name, or NULL */

/* Return the command that word, a synonym or an alias names, or NULL. An alias
 * may imply an operand or option, which is stored in *out_word;
 * else NULL is. */
const struct cli_cmd *cli_find_command(
    const char *group, const char *word, const char **out_word);
/* Return what to write instead of an option of another program, or NULL. cmd
 * may be NULL. */
const char *cli_foreign_option(const struct cli_cmd *cmd, const char *word);
/* Return the command or group that a misspelt word probably means, including
 * group. The result is static, and empty if nothing is close. */
struct tally_bytes cli_nearest_command(const char *group, const char *word);
/* Store the option that a misspelt "--NAME" probably means, if there is one. */
bool cli_nearest_option(
    const struct cli *c, const char *word, char out[CALL_NAME_MAX]);

/* --- args.c; these return 0, or TALLY_EINVAL with msg */

/* Initialize c from a command line, without side effects. c points into argv,
 * and must be released with cli_fini even after a failure. */
int cli_parse(struct cli *c, int argc, char **argv,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* The first half of cli_parse, which accepts an incomplete command line. */
int cli_scan(struct cli *c, int argc, char **argv,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Parse a name into c->space, c->path and c->name, and make it the subject.
 * c->path points into word. */
int cli_take_name(
    struct cli *c, const char *word, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Return true if word can only be a local path: its first component is "." or
 * "..", or it is absolute and outside /keys, /blobs and /cache. */
bool cli_is_local(const char *word);
/* Fail if an option was given that is not among the CLI_BITs in allowed. */
int cli_check_options(const struct cli *c, uint64_t allowed,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Return the option written as "-x", "--name" or "--name=VALUE" that is global
 * or belongs to the command, or CLI_OPTS. */
enum cli_opt_id cli_find_option(const struct cli *c, const char *word);
/* Initialize call with the syntax of cmd, which must have an operation. */
void cli_call_init(struct call *call, const struct cli_cmd *cmd);
/* Parse a string of decimal digits. */
bool cli_to_number(const char *text, uint64_t *out);

/* --- paths.c; these wait for any mount that a path leads through */

/* Replace *word, a local path, with the name or the topic that it stands for,
 * which belongs to c. Returns 0, or TALLY_EINVAL with msg. */
int cli_resolve_path(struct cli *c, const char **word,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Refuse c->mount unless it has the cluster and the tenant of c->t. */
int cli_check_mount(struct cli *c);
/* Have c->mount, if there is one, show what the command has changed. */
void cli_sync_mount(const struct cli *c);
/* Return true if a local path is in a namespace of a mount. */
bool cli_is_in_store(const char *word);
/* Return the full name of ./WORD, or NULL if that is not in a namespace of a
 * mount. The caller frees it. */
char *cli_find_here(const char *word);

/* --- help.c, complete.c */

/* Print the help for c->cmd, else for c->group, else for the program. */
void cli_print_help(const struct cli *c, FILE *f);
/* Print the completions of the last word of a command line. */
int cli_complete(int argc, char **argv);

/* --- cli.c */

/* Run a parsed command line. */
int cli_run(struct cli *c);
void cli_fini(struct cli *c);
/* Return the value of an environment variable, or NULL if it is empty. */
const char *cli_getenv(const char *name);
/* Create c->t for c->call from the options and c->settings. */
int cli_open(struct cli *c);
/* Start c->call for an operation, and create c->t anew for it. */
int cli_reopen(struct cli *c, const char *op_name);
/* Continue the command as a different operation, to which all given options
 * must apply. */
int cli_switch(struct cli *c, const char *op_name);
/* Run the command as a different operation, whose operands are those from
 * c->args[first]. print is as in struct cli_cmd. */
int cli_run_as(struct cli *c, const char *op_name, unsigned first,
    void (*print)(const cJSON *json));
/* Warn if point, which may be NULL, is a time without a zone, and local time is
 * not UTC. */
void cli_warn_of_zone(const char *point);
/* Map a TALLY_E* code to an exit status. */
int cli_status(int err);
/* Return what a failed request means to a monitoring system. */
enum cli_nagios cli_nagios_status(int err, const char *text);
/* Print "tally: WHAT: TEXT", or its JSON form, on standard error and return the
 * exit status for err, or NAGIOS_UNKNOWN for a plug-in. what may be NULL. */
int cli_fail(const struct cli *c, const char *what, int err, const char *text);

/* The shell command `tally COMMAND OPERAND >TEMP && FILTER <TEMP >PATH`. */
struct cli_redirection {
	const char *command, *operand;
	const char *filter; /* may be NULL */
	const char *path;
	bool is_private; /* a later run must not create a readable file */
};

/* Report why, a TALLY_EEXIST of tally_new_file_open_output, and suggest r with
 * the connection, tenant and --at of c. Returns the exit status. */
int cli_fail_replace(
    const struct cli *c, const char *why, const struct cli_redirection *r);

/* Report on standard error, unless --json is given, that the command has found
 * nothing at c->name, and whether another namespace has that path. cli_fail
 * adds the same advice to TALLY_ENOTFOUND. */
void cli_report_nothing(const struct cli *c, const char *text);
/* Return true if word names a namespace, or an entry that the daemon confirms
 * within a second. Reports no error. */
bool cli_is_entry(const struct cli *c, const char *word);
/* Warn if c names keys, and the command has left out blobs at the same path. */
void cli_warn_of_blobs(const struct cli *c);
/* Return the exit status for an invalid command line: CLI_USAGE, unless that
 * would mean CRITICAL to a monitoring system. */
int cli_usage_status(const struct cli *c);
/* Like cli_fail, for an invalid command line. Returns cli_usage_status(). */
int cli_misuse(const struct cli *c, const char *what, const char *text);

/* --- request.c */

/* Start a new c->call for the operation of this name. */
void cli_begin(struct cli *c, const char *op_name);
/* Return a new idempotency key, which is valid until the next one is made. */
const char *cli_random_id(struct cli *c);
/* Set the argument "space" of c->call; 0 leaves the default. */
void cli_put_space(struct cli *c, enum tally_space space);
/* Send c->call and store the response in c->response. settings supplies the
 * fields that call_encode does not, or a raw body, and may be NULL. A write to
 * a key gets --id and TALLY_FENCE, unless settings has its own idempotency key.
 * cli_request reports no error; it returns a TALLY_E* code and sets
 * c->response.error. */
int cli_request(
    struct cli *c, const struct tally_request *settings) TALLY_MUST_CHECK;
int cli_send(struct cli *c, const struct tally_request *settings);
/* Set the argument "point" of c->call, if it reads a past state. Once a
 * response has resolved the point, later requests read the same state.
 * cli_request calls this itself. */
void cli_put_point(struct cli *c);
/* Return the umask. No other thread may create files meanwhile. */
mode_t cli_umask(void);
/* Note the point of the last response, and report once what it has left out.
 * cli_request calls this itself. */
void cli_take_point(struct cli *c);
/* Return the last response as JSON, or NULL if it is not JSON. The result is
 * valid until the next request. */
const cJSON *cli_json(struct cli *c);
/* Print the last response as the command and --json specify. */
int cli_print_response(struct cli *c);
/* Send c->call and print the response. This is the default command. */
int cli_execute(struct cli *c);
/* Start timing a wait that may span several requests. After a while its cause
 * is reported on standard error. cli_send calls this itself. */
void cli_wait_begin(struct cli *c);
/* Pause before retrying a request that failed with err. Return false instead if
 * the wait has lasted limit_ms. */
bool cli_wait_again(struct cli *c, int err, tally_msec limit_ms);

/* --- backup.c */

/* Return the ID or label in word, which may be written as a point is. */
const char *cli_backup_name(const char *word);
/* Apply cli_backup_name to an argument of c->call, if it is set. */
void cli_put_backup_name(struct cli *c, const char *arg);

/* --- blob.c */

/* The chunks of a blob that have been uploaded so far. */
struct cli_upload {
	struct tally_buf hashes; /* the caller frees it */
	uint64_t size;
	tally_msec retained_ms; /* start of the chunks' grace period */
};

void cli_upload_init(struct cli_upload *u);
/* Upload the next chunk. All but the last must have BLOB_CHUNK bytes. */
int cli_upload_chunk(
    struct cli *c, struct cli_upload *u, struct tally_bytes chunk);

/* The optional arguments and preconditions of cli_store; each may be NULL. */
struct cli_store_opts {
	const char *ttl; /* seconds; only for a blob */
	const char
	    *perm; /* octal mode of a new entry, unless --perm is given */
	const char *if_match, *if_none_match; /* as in struct tally_request */
	bool is_perm_strict; /* an existing entry must already have perm */
};

/* Store the rest of in as the entry that c names, and print nothing. */
int cli_store(struct cli *c, FILE *in, const struct cli_store_opts *opts);
/* Stream the response to c->call, a read of c->name, to the file at path or, if
 * that is NULL or "-", to standard output. mode is that of
 * tally_new_file_open_output; if is_private, only its owner's part applies. */
int cli_download(struct cli *c, const char *path, mode_t mode, bool is_private);

/* --- copy.c */

/* Read the attributes of an entry, at --at if that is given. Replaces c->call.
 * Returns a TALLY_E* code, and prints nothing. */
int cli_read_attr(struct cli *c, enum tally_space space,
    struct tally_bytes path, struct tally_attr *out);

/* An open file with the contents of a copy. */
struct cli_source {
	int fd;          /* borrowed */
	mode_t mode;     /* of a new entry, before the umask */
	bool is_private; /* some user may not read the original */
};

/* Return true if fd is a regular file whose mode denies some user. */
bool cli_is_private_file(int fd);
/* Like cli_store, but a private source gives a new entry a mode for its owner
 * alone, and is refused for one that all users can read. ttl may be NULL. */
int cli_store_file(
    struct cli *c, const struct cli_source *from, const char *ttl);
/* Download the entry that c names to a file, which is private if that is. */
int cli_get_file(struct cli *c, const char *file);
/* Say on standard error why a copy has this mode. */
void cli_report_narrowed(const struct cli *c, const char *copy, mode_t mode);

/* --- job.c */

/* Return true if the "state" member of the last response is state. */
bool cli_state_is(struct cli *c, const char *state);
/* Repeat c->call while the state in its response is "running". On a terminal,
 * show the members named done and total as the progress. */
int cli_poll(struct cli *c, const char *done, const char *total);
/* Run an operation that has a boolean argument "wait" and a companion named
 * NAME_status, showing its progress. */
int cli_job(struct cli *c);
/* Like cli_send, for a slow operation NAME. On a terminal, show the progress
 * that NAME_status reports meanwhile. */
int cli_send_with_progress(struct cli *c);
/* The same for cli_request. */
int cli_request_with_progress(struct cli *c);

/* --- print.c */

enum { CLI_FIELD_MAX = 32 };
/* Parse JSON so that cli_scalar prints large integers exactly. Return NULL if
 * it is invalid. The caller deletes the result. */
cJSON *cli_parse_json(struct tally_bytes text);
/* Return a scalar as text, using buf if necessary; anything else gives "". */
const char *cli_scalar(const cJSON *item, char *buf, size_t size);
/* Return a scalar member of object as text that lives until the end of the
 * enclosing block. */
#define cli_field(object, name)                                                \
	cli_scalar(cJSON_GetObjectItem(object, name),                          \
	    (char[CLI_FIELD_MAX]){0}, CLI_FIELD_MAX)
/* Return true if that text equals text. */
bool cli_field_is(const cJSON *object, const char *name, const char *text);
/* Return a member as another type; false or 0 if it is absent. */
bool cli_flag(const cJSON *object, const char *name);
double cli_number(const cJSON *object, const char *name);

/* Append a JSON string, or the bytes of {"base64":"..."}. Return false if item
 * is neither. */
bool cli_json_bytes(const cJSON *item, struct tally_buf *out);
/* Likewise for the member "NAME" or "NAME_base64". */
bool cli_json_member(
    const cJSON *object, const char *name, struct tally_buf *out);
/* Begin an object that the command itself produces, in a new buffer. */
void cli_document_begin(struct json_writer *w);
/* Complete and free it, and print it as JSON or as cli_print_flat does. */
int cli_document_print(const struct cli *c, struct json_writer *w);
/* Append text in a form that is safe for a terminal: control characters, and
 * the high bytes of invalid UTF-8, become C escape sequences. */
void cli_escape(struct tally_bytes text, struct tally_buf *out);
/* Apply cli_escape to every string in a document. json may be NULL. */
void cli_escape_json(cJSON *json);
/* Print an untrusted name, escaped if standard output is a terminal. */
void cli_print_name(struct tally_bytes name);
/* Append the name of an entry to out. Its path is the member of item with this
 * name, and its namespace is the member "space", or else space. Returns false
 * if there is no such path. */
bool cli_json_name(const cJSON *item, const char *member,
    enum tally_space space, struct tally_buf *out);
/* Like cli_print_name, for the name of the entry at path. */
void cli_print_entry(enum tally_space space, struct tally_bytes path);
/* Likewise for a patch, whose newlines and tabs are retained. */
void cli_print_patch(struct tally_bytes patch);
/* Print each string in the array object[name] on a line, after prefix. */
void cli_print_list(const cJSON *object, const char *name, const char *prefix);
/* Print that member of a response as a warning, if it is present. */
void cli_print_warning(const cJSON *json, const char *name);
/* Print json as one line of JSON. */
void cli_print_json(const cJSON *json);
/* Print a scalar, or an array of scalars, as one line. */
void cli_print_value(const cJSON *item);
/* Print one "name  value" line per scalar, joining nested names with dots. */
void cli_print_flat(const cJSON *json);
/* Print the "data" or "message" member if there is one, and otherwise all
 * members except a write's acknowledgement. */
void cli_print_default(const struct op *op, const cJSON *json);

/* --- member.c */

/* Return the "leader" member of json, or NULL if there is no leader. */
const char *cli_leader(const cJSON *json);
/* Print the table of members, and advice if there is no leader. */
void cli_print_cluster_state(const cJSON *json);

/* --- output formats and commands that table.c refers to */

void cli_print_aliases(const cJSON *json);
void cli_print_backups(const cJSON *json);
void cli_print_config(const cJSON *json);
void cli_print_deleted(const cJSON *json);
void cli_print_history_status(const cJSON *json);
/* Print a line, after the label, for each part of the history that the budget
 * has made shorter than its age limit. */
void cli_print_history_shortfall(const cJSON *json, const char *label);
/* Return a copy of a daemon's message in which the commands that restore or
 * that change the history have this connection's options.
 * The caller frees it. */
char *cli_complete_advice(const struct cli *c, const char *text);
void cli_print_key(const cJSON *json);
void cli_print_keys(const cJSON *json);
void cli_print_tenants(const cJSON *json);
void cli_print_limits(const cJSON *json);
void cli_print_manifest(const cJSON *json);
void cli_print_members(const cJSON *json);
void cli_print_node(const cJSON *json);
void cli_print_pruned(const cJSON *json);
void cli_print_reload(const cJSON *json);
void cli_print_restorable(const cJSON *json);
/* Print the first array in json, whose objects are alike, as a table. */
void cli_print_rows(const cJSON *json);
/* The same for usage by API key; an empty table is explained on stderr. */
void cli_print_key_usage(const cJSON *json);
void cli_print_secret(const cJSON *json);
void cli_print_verified(const cJSON *json);

int cli_append(struct cli *c);
int cli_apply(struct cli *c);
int cli_archive_cat(struct cli *c);
int cli_archive_list(struct cli *c);
int cli_archive_status(struct cli *c);
int cli_archive_verify(struct cli *c);
int cli_audit_verify(struct cli *c);
int cli_backup_delete(struct cli *c);
int cli_backup_download(struct cli *c);
int cli_backup_drill(struct cli *c);
int cli_backup_verify(struct cli *c);
int cli_backup_diff(struct cli *c);
int cli_backup_list(struct cli *c);
int cli_backup_new(struct cli *c);
int cli_backup_prune(struct cli *c);
int cli_backup_show(struct cli *c);
int cli_backup_status(struct cli *c);
int cli_bench(struct cli *c);
int cli_blob_verify(struct cli *c);
void cli_print_lost_blobs(const cJSON *json);
int cli_breaker(struct cli *c);
int cli_chmod(struct cli *c);
int cli_chown(struct cli *c);
/* Parse USER, USER:GROUP or :GROUP, as numbers or names on this host. An output
 * is unchanged if its part is absent. Returns an exit status. */
int cli_parse_owner(
    const struct cli *c, const char *owner, uint64_t *uid, uint64_t *gid);
int cli_clear(struct cli *c);
int cli_cluster(struct cli *c);
int cli_config(struct cli *c);
int cli_copy(struct cli *c);
int cli_debug(struct cli *c);
int cli_delete(struct cli *c);
int cli_diff(struct cli *c);
int cli_doctor(struct cli *c);
int cli_dump(struct cli *c);
int cli_edit(struct cli *c);
int cli_events(struct cli *c);
int cli_export(struct cli *c);
int cli_gc(struct cli *c);
int cli_get(struct cli *c);
int cli_health(struct cli *c);
int cli_history(struct cli *c);
int cli_history_bound(struct cli *c);
int cli_import(struct cli *c);
int cli_key_command(struct cli *c);
int cli_key_create(struct cli *c);
int cli_key_list(struct cli *c);
int cli_limits(struct cli *c);
int cli_load(struct cli *c);
int cli_lock(struct cli *c);
int cli_lock_release(struct cli *c);
int cli_locks(struct cli *c);
/* Format the age of a LOCK as one word, or return "-" for one that waits. */
const char *cli_lock_age(const cJSON *lock, struct tally_duration_text *buf);
int cli_loginfo(struct cli *c);
int cli_logs(struct cli *c);
int cli_ls(struct cli *c);
int cli_member_change(struct cli *c);
int cli_metrics(struct cli *c);
int cli_mirror(struct cli *c);
int cli_node_status(struct cli *c);
int cli_ping(struct cli *c);
int cli_readlink(struct cli *c);
int cli_recover(struct cli *c);
int cli_rollout(struct cli *c);
int cli_rotate_secret(struct cli *c);
int cli_restore(struct cli *c);
int cli_revert(struct cli *c);
int cli_set(struct cli *c);
int cli_topics(struct cli *c);
int cli_ttl(struct cli *c);
int cli_support_bundle(struct cli *c);
int cli_top(struct cli *c);
int cli_upgrade(struct cli *c);
int cli_watch(struct cli *c);
int cli_xattr_get(struct cli *c);

#endif
