/* SPDX-License-Identifier: Apache-2.0
 *
 * The command line `tally`: one row of table.c a command, one ctl_<noun>.c
 * a group of commands. A command gets its parsed options and operands in a
 * struct ctl and returns the exit status; nothing else in it exits.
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
enum ctl_exit {
	CTL_DONE = 0,
	CTL_REFUSED = 1, /* the answer was "no" */
	CTL_USAGE = 2,
	CTL_UNREACHED = 3, /* cannot reach, or no quorum */
	CTL_UNKNOWN = 4,   /* the outcome of a write */
};

/* Every option; those before CTL_TTL go with any command. */
enum ctl_opt_id {
	CTL_SOCKET,
	CTL_URL,
	CTL_KEY,
	CTL_TENANT,
	CTL_JSON,
	CTL_LOCAL,
	CTL_TIMEOUT,
	CTL_HELP,
	CTL_VERSION,
	CTL_TTL,
	CTL_ID,
	CTL_REVISION,
	CTL_LONG,
	CTL_RECURSIVE,
	CTL_LIMIT,
	CTL_FROM,
	CTL_FROM_FILE, /* the same name for another command */
	CTL_DATA_DIR,
	CTL_FORCE,
	CTL_REPORT,
	CTL_YES,
	CTL_SHARED,
	CTL_NO_WAIT,
	CTL_WAIT,
	CTL_LEASE,
	CTL_ROLE,
	CTL_PREFIX,
	CTL_ALLOW,
	CTL_OPTS,
};

#define CTL_BIT(id) (1u << (id))

enum ctl_opt_kind { CTL_FLAG, CTL_TEXT, CTL_NUMBER };

struct ctl_opt {
	enum ctl_opt_kind kind;
	char letter; /* 0: long only */
	const char *name;
	const char *arg;
	const char *text;
};

struct ctl;

struct ctl_cmd {
	const char *name; /* one or two words */
	const char *args; /* as help shows them */
	const char *text; /* one line */
	const char *more; /* the rest of its help; may be NULL */
	uint32_t opts;    /* CTL_BIT of what it takes besides the common */
	unsigned min_args;
	unsigned max_args;
	bool values;   /* operands are values: later ones may begin with '-' */
	bool has_tail; /* what follows "--" is another command: c->tail */
	bool offline;  /* needs no daemon: c->t stays NULL */
	int (*run)(struct ctl *c);
};

enum { CTL_ARGS_MAX = 8, CTL_ID_LEN = 40 };

struct ctl {
	const struct ctl_cmd *cmd;   /* NULL: help or version of all */
	const char *given[CTL_OPTS]; /* NULL: not given; "" for a flag */
	uint64_t number[CTL_OPTS];
	const char *args[CTL_ARGS_MAX];
	unsigned n_args;
	char **tail;         /* NULL: no "--"; ends with NULL */
	const char *help_of; /* `tally help WORD...`: the first word */
	const char *id;      /* of the write: --id, or id_made */
	char id_made[CTL_ID_LEN];
	tally_msec wait_ms; /* when the present wait began; see wait.c */
	struct tally_errmsg wait_for;
	struct tally_errmsg wait_told;
	struct tally *t;
	struct tally_answer a;
};

extern const struct ctl_opt ctl_opts[CTL_OPTS];
extern const struct ctl_cmd ctl_cmds[];
extern const unsigned ctl_n_cmds;

/* --- args.c: words to struct ctl, without any effect */

/* 0, or TALLY_EINVAL with msg. Pointers into argv. */
int ctl_parse(struct ctl *c, int argc, char **argv,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* The command of that name (one or two words), or NULL. */
const struct ctl_cmd *ctl_find(const char *first, const char *second);
/* Is it the first word of commands with two? */
bool ctl_is_group(const char *word);
/* Decimal digits only. */
bool ctl_to_number(const char *s, uint64_t *out);

/* --- help.c */

void ctl_print_help(FILE *out, const struct ctl *c);

/* --- ctl.c: what commands share */

/* Run a parsed command; opens and closes the client. */
int ctl_run(struct ctl *c);
int ctl_status(int err);
/* "tally: WHAT: TEXT" (or JSON) on standard error; the exit status of err.
 * what may be NULL. */
int ctl_fail(const struct ctl *c, const char *what, int err, const char *text);
/* The same for a wrong command line; CTL_USAGE. */
int ctl_misuse(const struct ctl *c, const char *what, const char *text);
/* What a command is about, as the parameter space has it: "blob ls" and "cache
 * get" say so; NULL: keys. */
const char *ctl_space(const struct ctl *c);
/* Wrong number of operands: shows the right one; CTL_USAGE. */
int ctl_usage(const struct ctl *c);
/* ctl_do with the command's common options into c->a; 0 or the exit status,
 * already told. what: the key or so that an error is about. A write of a
 * command with --id has an idempotency key, given or made. */
int ctl_call(struct ctl *c, const char *what, struct tally_call *call);
/* The answer's JSON as the server wrote it, on one line; CTL_DONE. */
int ctl_print_answer(const struct ctl *c);
/* Ask a route and hand its JSON to print, or print it as it is for --json. */
int ctl_show(struct ctl *c, const char *target,
    void (*print)(const struct ctl *c, const cJSON *json));
/* The answer parsed, or NULL with *out_status told. Free: cJSON_Delete. */
cJSON *ctl_answer_json(const struct ctl *c, int *out_status);
/* All of standard input for the operand "-"; 0 or the exit status. */
int ctl_read_stdin(const struct ctl *c, struct tally_buf *out);
/* A name from outside: control bytes are '?' on a terminal, else as it is. */
void ctl_print_name(struct tally_bytes name);
/* A JSON string, or what {"base64":"..."} stands for, appended; false if it is
 * neither. */
bool ctl_json_bytes(const cJSON *item, struct tally_buf *out);
/* The member "NAME" by ctl_json_bytes, or "NAME_base64". */
bool ctl_json_member(
    const cJSON *object, const char *name, struct tally_buf *out);
/* One "name  value" line per scalar; nested names are joined by dots. */
void ctl_print_flat(const cJSON *json);
/* "12", "true", text, "" for null: one scalar for people, in buf. */
const char *ctl_scalar(const cJSON *item, char *buf, size_t size);

/* A line for each member of /cluster, after one of titles. */
void ctl_print_members(const struct ctl *c, const cJSON *cluster);

/* --- wait.c: telling a person who waits what for

 * Standard error gets a line when a wait has taken a while, and when its reason
 * changes. */

/* A wait of several calls, or of one, begins. */
void ctl_wait_begin(struct ctl *c);
/* tally_do into c->a, as a part of that wait. */
int ctl_do(struct ctl *c, struct tally_call *call) TALLY_MUST_CHECK;
/* Between calls: nothing was done because of err and will be tried again.
 * False: c->wait_ms is longer ago than most_ms, so do not. */
bool ctl_wait_again(struct ctl *c, int err, tally_msec most_ms);

/* --- the commands */

int ctl_get(struct ctl *c);
int ctl_set(struct ctl *c);
int ctl_setnx(struct ctl *c);
int ctl_delete(struct ctl *c);
int ctl_cas(struct ctl *c);
int ctl_cad(struct ctl *c);
int ctl_bump(struct ctl *c);
int ctl_txn(struct ctl *c);
int ctl_ls(struct ctl *c);
int ctl_watch(struct ctl *c);
int ctl_publish(struct ctl *c);
int ctl_subscribe(struct ctl *c);
int ctl_lock(struct ctl *c);
int ctl_key_create(struct ctl *c);
int ctl_key_show(struct ctl *c);
int ctl_alias_create(struct ctl *c);
int ctl_alias_list(struct ctl *c);
int ctl_alias_revoke(struct ctl *c);
/* {"usage":{...},"max_limits":{...}} as a table. */
void ctl_print_limits(const struct ctl *c, const cJSON *json);
int ctl_key_list(struct ctl *c);
int ctl_key_revoke(struct ctl *c);
int ctl_ping(struct ctl *c);
int ctl_limits(struct ctl *c);
int ctl_clear(struct ctl *c);
int ctl_status_cmd(struct ctl *c);
int ctl_health(struct ctl *c);
int ctl_config(struct ctl *c);
int ctl_reload(struct ctl *c);
int ctl_cluster(struct ctl *c);
int ctl_member_list(struct ctl *c);
int ctl_member_add(struct ctl *c);
int ctl_member_promote(struct ctl *c);
int ctl_member_demote(struct ctl *c);
int ctl_member_remove(struct ctl *c);
int ctl_leader_show(struct ctl *c);
int ctl_leader_transfer(struct ctl *c);
int ctl_backup_new(struct ctl *c);
int ctl_backup_list(struct ctl *c);
int ctl_backup_show(struct ctl *c);
int ctl_backup_verify(struct ctl *c);
int ctl_backup_delete(struct ctl *c);
int ctl_blob_put(struct ctl *c);
int ctl_blob_get(struct ctl *c);
int ctl_blob_rm(struct ctl *c);
int ctl_blob_verify(struct ctl *c);
int ctl_restore(struct ctl *c);
int ctl_loginfo(struct ctl *c);
int ctl_audit_verify(struct ctl *c);
int ctl_recover(struct ctl *c);
int ctl_doctor(struct ctl *c);

#endif
