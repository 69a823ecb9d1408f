// SPDX-License-Identifier: Apache-2.0
/* The command `lock release`: show the holder of a lock, and revoke its
 * session. */
#include <config.h>

#include "cli/cli.h"

#include <inttypes.h>
#include <string.h>

#include "base/text.h"
#include "cli/backup/restore.h"

static uint64_t session_of(const cJSON *lock)
{
	return json_get_u64(lock, "session");
}

/* Append the tenant's locks to the array out. */
static int fetch_locks(struct cli *c, cJSON *out)
{
	do {
		const cJSON *lock;
		int status;

		cli_begin(c, "lock_list");
		call_put_number(
		    &c->call, "offset", (uint64_t)cJSON_GetArraySize(out));
		status = cli_send(c, NULL);
		if (status)
			return status;
		cJSON_ArrayForEach(
		    lock, cJSON_GetObjectItem(cli_json(c), "locks"))
		{
			cJSON_AddItemToArray(out, cJSON_Duplicate(lock, true));
		}
	} while (cli_flag(cli_json(c), "more"));
	return CLI_DONE;
}

static bool has_session(const cJSON *locks, uint64_t session)
{
	for (const cJSON *lock = locks->child; lock; lock = lock->next)
		if (session_of(lock) == session)
			return true;
	return false;
}

/* Append one grant of each session that holds the named lock to the array out.
 * A session other than 0 selects that holder alone. */
static int fetch_holders(struct cli *c, uint64_t session, cJSON *out)
{
	const cJSON *lock;
	int status;

	cli_begin(c, "lock_show");
	cli_put_space(c, c->space);
	call_put_text(&c->call, "key", c->path);
	status = cli_send(c, NULL);
	if (status)
		return status;
	cJSON_ArrayForEach(lock, cJSON_GetObjectItem(cli_json(c), "locks"))
	{
		if (!cli_flag(lock, "granted") ||
		    has_session(out, session_of(lock)))
			continue;
		if (!session || session == session_of(lock))
			cJSON_AddItemToArray(out, cJSON_Duplicate(lock, true));
	}
	if (out->child)
		return CLI_DONE;
	return cli_fail(c, c->name, TALLY_ECOMPARE,
	    session
		? "that session does not hold the lock; see `tally lock list`"
		: "the lock is not held; see `tally lock list`");
}

/* Add to holder the array "other_locks": the other grants of its session. */
static void add_other_locks(cJSON *holder, const cJSON *locks)
{
	cJSON *others = cJSON_AddArrayToObject(holder, "other_locks");

	for (const cJSON *lock = locks->child; lock; lock = lock->next)
		if (session_of(lock) == session_of(holder) &&
		    cli_flag(lock, "granted") &&
		    json_get_u64(lock, "fence") !=
			json_get_u64(holder, "fence"))
			cJSON_AddItemToArray(
			    others, cJSON_Duplicate(lock, true));
}

static void print_member(const cJSON *holder, const char *member)
{
	struct tally_buf text = tally_buf(SIZE_MAX);

	if (cli_json_member(holder, member, &text)) {
		(void)printf(", %s ", member);
		cli_print_name(tally_buf_bytes(&text));
	}
	tally_buf_fini(&text);
}

static void print_holder(const cJSON *holder)
{
	const cJSON *others = cJSON_GetObjectItem(holder, "other_locks");
	struct tally_buf name = tally_buf(SIZE_MAX);
	struct tally_duration_text age;

	(void)cli_json_member(holder, "holder", &name);
	(void)fputs("held by ", stdout);
	cli_print_name(name.len ? tally_buf_bytes(&name)
				: tally_bytes_str("an unnamed client"));
	print_member(holder, "user");
	print_member(holder, "command");
	(void)printf(", for %s", cli_lock_age(holder, &age));
	if (json_get_u64(holder, "pid"))
		(void)printf(", process %s", cli_field(holder, "pid"));
	(void)printf(", session %" PRIu64 "\n", session_of(holder));
	if (json_get_u64(holder, "pid"))
		(void)puts(
		    "until that process is killed, writes through its mount fail for its user;\n"
		    "if it runs as root, they fail for every user of that mount");
	(void)puts(others->child ? "the holder also loses its other locks:"
				 : "the holder has no other locks");
	for (const cJSON *lock = others->child; lock; lock = lock->next) {
		tally_buf_reset(&name);
		(void)fputs("  ", stdout);
		cli_print_name(cli_json_name(lock, "key", 0, &name)
				   ? tally_buf_bytes(&name)
				   : tally_bytes_str("(deleted)"));
		if (json_get_u64(lock, "pid"))
			(void)printf(" (process %s; writes fail likewise)",
			    cli_field(lock, "pid"));
		(void)putchar('\n');
	}
	tally_buf_fini(&name);
}

/* The command names the session, so that it cannot hit a later holder. */
static void print_command(const struct cli *c, const cJSON *holder)
{
	struct tally_buf command = tally_buf(SIZE_MAX);

	tally_buf_str(&command, "tally lock release ");
	tally_shell_word(&command, tally_bytes_str(c->name));
	tally_buf_printf(&command, " %" PRIu64 " --yes", session_of(holder));
	if (c->tenant && strcmp(c->tenant, "default") != 0)
		tally_buf_printf(&command, " -t %s", c->tenant);
	cli_print_command(
	    c, "to release it as an administrator", tally_buf_bytes(&command));
	tally_buf_fini(&command);
}

static int revoke_holder(struct cli *c, const cJSON *holder)
{
	int status;

	cli_begin(c, "lock_revoke");
	cli_put_space(c, c->space);
	call_put_text(&c->call, "key", c->path);
	call_put_number(&c->call, "session", session_of(holder));
	status = cli_send(c, NULL);
	if (!status && !c->given[CLI_JSON])
		(void)printf(
		    "the holder is fenced; "
		    "the lock becomes free when it has stopped, or when its lease of %s s ends\n",
		    cli_field(cli_json(c), "ttl"));
	return status;
}

static int print_json(const struct cli *c, const cJSON *holders)
{
	char *text = cJSON_PrintUnformatted(holders);
	struct json_writer w;

	tally_assert(text);
	cli_document_begin(&w);
	json_raw(&w, "holders", tally_bytes_str(text));
	cJSON_free(text);
	return cli_document_print(c, &w);
}

/* holders and locks are empty arrays to work in. */
static int release(
    struct cli *c, uint64_t session, cJSON *holders, cJSON *locks)
{
	int status = fetch_holders(c, session, holders);
	const bool is_single = cJSON_GetArraySize(holders) == 1;
	const bool acts = is_single && c->given[CLI_YES];

	if (!status)
		status = fetch_locks(c, locks);
	if (status)
		return status;
	for (cJSON *holder = holders->child; holder; holder = holder->next) {
		add_other_locks(holder, locks);
		if (c->given[CLI_JSON])
			continue;
		print_holder(holder);
		if (!acts)
			print_command(c, holder);
	}
	if (c->given[CLI_JSON])
		status = print_json(c, holders);
	if (status)
		return status;
	(void)fflush(stdout);
	if (acts)
		return revoke_holder(c, holders->child);
	return cli_misuse(c, c->name,
	    is_single ? "nothing was released without --yes"
		      : "the lock has several holders; name one SESSION");
}

int cli_lock_release(struct cli *c)
{
	cJSON *holders, *locks;
	uint64_t session = 0;
	int status;

	if (c->n_args > 1 && (!cli_to_number(c->args[1], &session) || !session))
		return cli_misuse(c, c->args[1],
		    "expected the number of a session; "
		    "for a lock that is named release, write `tally lock release -- COMMAND`");
	holders = cJSON_CreateArray();
	locks = cJSON_CreateArray();
	status = release(c, session, holders, locks);
	cJSON_Delete(locks);
	cJSON_Delete(holders);
	return status;
}
