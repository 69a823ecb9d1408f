/* SPDX-License-Identifier: Apache-2.0
 *
 * The command line `tally`: one row of table.c a command, one ctl_<noun>.c
 * a group of commands. A command gets its parsed options and operands in a
 * struct cli and returns the exit status; nothing else in it exits.
 */
#ifndef TALLY_CLI_CLI_H
#define TALLY_CLI_CLI_H

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>

#include <cjson/cJSON.h>

#include "base/clock.h"
#include "client/tally.h"

/* As tally(1) has them. */
enum cli_exit {
	CLI_DONE = 0,
	CLI_REFUSED = 1, /* the answer was "no" */
	CLI_USAGE = 2,
	CLI_UNREACHED = 3, /* cannot reach, or no quorum */
	CLI_UNKNOWN = 4,   /* the outcome of a write */
};

/* Every option; those before CLI_TTL go with any command. */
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
	CLI_TTL,
	CLI_ID,
	CLI_REVISION,
	CLI_LONG,
	CLI_RECURSIVE,
	CLI_LIMIT,
	CLI_FROM,
	CLI_FROM_FILE, /* the same name for another command */
	CLI_DATA_DIR,
	CLI_FORCE,
	CLI_REPORT,
	CLI_YES,
	CLI_SHARED,
	CLI_NO_WAIT,
	CLI_WAIT,
	CLI_LEASE,
	CLI_ROLE,
	CLI_PREFIX,
	CLI_ALLOW,
	CLI_OPTS,
};

#define CLI_BIT(id) (1u << (id))

enum cli_opt_kind { CLI_FLAG, CLI_TEXT, CLI_NUMBER };

struct cli_opt {
	enum cli_opt_kind kind;
	char letter; /* 0: long only */
	const char *name;
	const char *arg;
	const char *text;
};

struct cli;

struct cli_cmd {
	const char *name; /* one or two words */
	const char *args; /* as help shows them */
	const char *text; /* one line */
	const char *more; /* the rest of its help; may be NULL */
	uint32_t opts;    /* CLI_BIT of what it takes besides the common */
	unsigned min_args;
	unsigned max_args;
	bool values;   /* operands are values: later ones may begin with '-' */
	bool has_tail; /* what follows "--" is another command: c->tail */
	bool offline;  /* needs no daemon: c->t stays NULL */
	int (*run)(struct cli *c);
};

enum { CLI_ARGS_MAX = 8, CLI_ID_LEN = 40 };

struct cli {
	const struct cli_cmd *cmd;   /* NULL: help or version of all */
	const char *given[CLI_OPTS]; /* NULL: not given; "" for a flag */
	uint64_t number[CLI_OPTS];
	const char *args[CLI_ARGS_MAX];
	unsigned n_args;
	char **tail;         /* NULL: no "--"; ends with NULL */
	const char *help_of; /* `tally help WORD...`: the first word */
	const char *id;      /* of the write: --id, or id_made */
	char id_made[CLI_ID_LEN];
	tally_msec wait_ms; /* when the present wait began; see wait.c */
	struct tally_errmsg wait_for;
	struct tally_errmsg wait_reported;
	struct tally *t;
	struct tally_response a;
};

extern const struct cli_opt cli_opts[CLI_OPTS];
extern const struct cli_cmd cli_cmds[];
extern const unsigned cli_n_cmds;

/* --- args.c: words to struct cli, without any effect */

/* 0, or TALLY_EINVAL with msg. Pointers into argv. */
int cli_parse(struct cli *c, int argc, char **argv,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* The command of that name (one or two words), or NULL. */
const struct cli_cmd *cli_find(const char *first, const char *second);
/* Is it the first word of commands with two? */
bool cli_is_group(const char *word);
/* Decimal digits only. */
bool cli_to_number(const char *s, uint64_t *out);

/* --- help.c */

void cli_print_help(FILE *out, const struct cli *c);

/* --- ctl.c: what commands share */

/* Run a parsed command; opens and closes the client. */
int cli_run(struct cli *c);
int cli_status(int err);
/* "tally: WHAT: TEXT" (or JSON) on standard error; the exit status of err.
 * what may be NULL. */
int cli_fail(const struct cli *c, const char *what, int err, const char *text);
/* The same for a wrong command line; CLI_USAGE. */
int cli_misuse(const struct cli *c, const char *what, const char *text);
/* What a command is about, as the parameter space has it: "blob ls" and "cache
 * get" say so; NULL: keys. */
const char *cli_space(const struct cli *c);
/* Wrong number of operands: shows the right one; CLI_USAGE. */
int cli_usage(const struct cli *c);
/* cli_do with the command's common options into c->a; 0 or the exit status,
 * already told. what: the key or so that an error is about. A write of a
 * command with --id has an idempotency key, given or made. */
int cli_call(struct cli *c, const char *what, struct tally_request *call);
/* The answer's JSON as the server wrote it, on one line; CLI_DONE. */
int cli_print_answer(const struct cli *c);
/* Ask a route and hand its JSON to print, or print it as it is for --json. */
int cli_show(struct cli *c, const char *target,
    void (*print)(const struct cli *c, const cJSON *json));
/* The answer parsed, or NULL with *out_status told. Free: cJSON_Delete. */
cJSON *cli_answer_json(const struct cli *c, int *out_status);
/* All of standard input for the operand "-"; 0 or the exit status. */
int cli_read_stdin(const struct cli *c, struct tally_buf *out);
/* A name from outside: control bytes are '?' on a terminal, else as it is. */
void cli_print_name(struct tally_bytes name);
/* A JSON string, or what {"base64":"..."} stands for, appended; false if it is
 * neither. */
bool cli_json_bytes(const cJSON *item, struct tally_buf *out);
/* The member "NAME" by cli_json_bytes, or "NAME_base64". */
bool cli_json_member(
    const cJSON *object, const char *name, struct tally_buf *out);
/* One "name  value" line per scalar; nested names are joined by dots. */
void cli_print_flat(const cJSON *json);
/* "12", "true", text, "" for null: one scalar for people, in buf. */
const char *cli_scalar(const cJSON *item, char *buf, size_t size);

/* A line for each member of /cluster, after one of titles. */
void cli_print_members(const struct cli *c, const cJSON *cluster);

/* --- wait.c: telling a person who waits what for

 * Standard error gets a line when a wait has taken a while, and when its reason
 * changes. */

/* A wait of several calls, or of one, begins. */
void cli_wait_begin(struct cli *c);
/* tally_do into c->a, as a part of that wait. */
int cli_do(struct cli *c, struct tally_request *call) TALLY_MUST_CHECK;
/* Between calls: nothing was done because of err and will be tried again.
 * False: c->wait_ms is longer ago than most_ms, so do not. */
bool cli_wait_again(struct cli *c, int err, tally_msec most_ms);

/* --- the commands */

int cli_get(struct cli *c);
int cli_set(struct cli *c);
int cli_setnx(struct cli *c);
int cli_delete(struct cli *c);
int cli_cas(struct cli *c);
int cli_cad(struct cli *c);
int cli_bump(struct cli *c);
int cli_txn(struct cli *c);
int cli_ls(struct cli *c);
int cli_watch(struct cli *c);
int cli_publish(struct cli *c);
int cli_subscribe(struct cli *c);
int cli_lock(struct cli *c);
int cli_key_create(struct cli *c);
int cli_key_show(struct cli *c);
int cli_alias_create(struct cli *c);
int cli_alias_list(struct cli *c);
int cli_alias_revoke(struct cli *c);
/* {"usage":{...},"max_limits":{...}} as a table. */
void cli_print_limits(const struct cli *c, const cJSON *json);
int cli_key_list(struct cli *c);
int cli_key_revoke(struct cli *c);
int cli_ping(struct cli *c);
int cli_limits(struct cli *c);
int cli_clear(struct cli *c);
int cli_status_cmd(struct cli *c);
int cli_health(struct cli *c);
int cli_config(struct cli *c);
int cli_reload(struct cli *c);
int cli_cluster(struct cli *c);
int cli_member_list(struct cli *c);
int cli_member_add(struct cli *c);
int cli_member_promote(struct cli *c);
int cli_member_demote(struct cli *c);
int cli_member_remove(struct cli *c);
int cli_leader_show(struct cli *c);
int cli_leader_transfer(struct cli *c);
int cli_backup_new(struct cli *c);
int cli_backup_list(struct cli *c);
int cli_backup_show(struct cli *c);
int cli_backup_verify(struct cli *c);
int cli_backup_delete(struct cli *c);
int cli_blob_put(struct cli *c);
int cli_blob_get(struct cli *c);
int cli_blob_rm(struct cli *c);
int cli_blob_verify(struct cli *c);
int cli_restore(struct cli *c);
int cli_loginfo(struct cli *c);
int cli_audit_verify(struct cli *c);
int cli_recover(struct cli *c);
int cli_doctor(struct cli *c);

#endif
