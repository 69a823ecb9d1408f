// SPDX-License-Identifier: Apache-2.0
/* `tally revert`, and `tally restore` without --data-dir. */
#include <config.h>

#include "cli/backup/restore.h"

#include <ctype.h>
#include <inttypes.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/duration.h"
#include "base/file.h"
#include "base/mem.h"
#include "base/text.h"
#include "cli/columns.h"
#include "repo/restore/source.h"
#include "wire/api/point.h"
#include "repo/snapshot/snapshot.h"
#include "repo/tar/tar.h"

enum { PIECE_BYTES = 1 << 20, TERMINAL_CHANGES_MAX = 100 };

/* How the confirmation of a restore names what the preview has read. */
enum origin {
	ORIGIN_DAEMON,   /* by a point */
	ORIGIN_LOCATION, /* by a point and --from */
	ORIGIN_BACKUP,   /* by the file or URL of one backup */
};

struct command_line {
	char *words[2 * CLI_OPTS + 8]; /* owned; ends with NULL */
	int count;
};

static void print_path(const cJSON *change)
{
	const char *tenant = json_get_str(change, "tenant");
	struct tally_buf key = tally_buf(CLI_NAME_MAX);

	if (cli_json_name(change, "key", 0, &key) &&
	    key.p[key.len - 1] != '/' &&
	    cli_field_is(change, "type", tally_kind_name(TALLY_KIND_DIR)))
		tally_buf_u8(&key, '/');
	if (tenant && strcmp(tenant, "default") != 0)
		(void)printf("%s:", tenant);
	cli_print_name(tally_buf_bytes(&key));
	tally_buf_fini(&key);
}

static void print_entries(const cJSON *json)
{
	const bool is_terminal = isatty(STDOUT_FILENO);
	const cJSON *item;
	int count = 0;

	cJSON_ArrayForEach(item, cJSON_GetObjectItem(json, "changes"))
	{
		if (is_terminal && ++count > TERMINAL_CHANGES_MAX) {
			(void)puts("(to see further changes, add `| less`)");
			break;
		}
		(void)printf("%-6s  ", cli_field(item, "op"));
		print_path(item);
		(void)putchar('\n');
	}
	cJSON_ArrayForEach(item, cJSON_GetObjectItem(json, "conflicts"))
	{
		(void)fputs(json_get_u64(json, "skipped") ? "skipped conflict  "
							  : "conflict  ",
		    stdout);
		print_path(item);
		(void)printf(" %s\n", cli_field(item, "message"));
	}
	if (cli_flag(json, "truncated"))
		(void)puts("(further entries are not listed)");
	cJSON_ArrayForEach(item, cJSON_GetObjectItem(json, "gaps"))
	{
		(void)fputs("not covered: ", stdout);
		print_path(item);
		(void)puts(", whose history was purged or is excluded");
	}
}

void cli_restore_print_source(const cJSON *json)
{
	const double age_s = cli_number(json, "age_s");
	const char *scope = cli_field(json, "scope");

	(void)printf("source: cluster %s, time %s, age %s, scope ",
	    cli_field(json, "cluster_id"), cli_field(json, "time"),
	    tally_duration_format(age_s).text);
	cli_print_name(tally_bytes_str(scope));
	(void)printf(", %s entries\n", cli_field(json, "entries"));
}

void cli_restore_print_keys(const cJSON *json)
{
	static const char names[] = "id|tenant|role|name";
	const cJSON *keys = cJSON_GetObjectItem(json, "api_keys");
	const int count = cJSON_GetArraySize(keys);

	if (!keys)
		return;
	(void)printf("API keys that are valid after the restore: %d\n", count);
	if (count)
		columns_print(keys, names, names);
}

int cli_restore_conclude(const struct cli *c, const cJSON *json)
{
	struct tally_errmsg msg;

	cli_print_warning(json, "warning");
	cli_print_warning(json, "pause_warning");
	if (!json_get_u64(json, "lost_chunks"))
		return CLI_DONE;
	(void)tally_fail(&msg, 0,
	    "%s lost blob chunks cannot be restored from this source, though everything else can; "
	    "`tally blob lost` lists the blobs, which an earlier backup may repair",
	    cli_field(json, "lost_chunks"));
	return cli_fail(c, c->cmd->name, TALLY_ECORRUPT, msg.text);
}

static void put_option(
    const struct cli *c, char letter, enum cli_opt_id id, struct tally_buf *out)
{
	if (!c->given[id])
		return;
	tally_buf_printf(out, " -%c ", letter);
	tally_shell_word(out, tally_bytes_str(c->given[id]));
}

/* Append the options that choose the cluster, and -t if names_tenant. */
static void put_connection(
    const struct cli *c, bool names_tenant, struct tally_buf *out)
{
	if (names_tenant)
		put_option(c, 't', CLI_TENANT, out);
	put_option(c, 's', CLI_SOCKET, out);
	put_option(c, 'u', CLI_URL, out);
	put_option(c, 'k', CLI_KEY, out);
}

char *cli_undo_command(const struct cli *c, const char *command)
{
	const char *nested_end = strstr(command, ")\"");
	const size_t len = nested_end ? (size_t)(nested_end - command) : 0;
	struct tally_buf text = tally_buf(SIZE_MAX);
	char *complete;

	tally_buf_put(&text, command, len);
	if (nested_end)
		put_connection(c, false, &text);
	tally_buf_str(&text, command + len);
	put_connection(
	    c, c->settings.default_tenant && !strstr(command, " -t "), &text);
	complete = tally_memdup(text.p, text.len);
	tally_buf_fini(&text);
	return complete;
}

void cli_print_undo(const struct cli *c, const char *command)
{
	char *complete = cli_undo_command(c, command);

	(void)printf("to undo this: %s\n", complete);
	free(complete);
}

void cli_print_command(
    const struct cli *c, const char *label, struct tally_bytes command)
{
	struct tally_buf text = tally_buf(SIZE_MAX);

	tally_buf_put(&text, command.p, command.len);
	/* The command names any other tenant. */
	put_connection(
	    c, c->tenant && strcmp(c->tenant, "default") == 0, &text);
	(void)printf("%s: %.*s\n", label, (int)text.len, (const char *)text.p);
	tally_buf_fini(&text);
}

/* Print the revision that an argument of a revert selects, and its instant. */
static void print_bound(const struct cli *c, const cJSON *json,
    const char *relation, const char *arg, const char *member)
{
	char time[32];
	tally_nsec ns;

	if (!*cli_field(json, member))
		return;
	(void)printf(
	    "changes %s revision %s", relation, cli_field(json, member));
	if (call_get(&c->call, arg) &&
	    tally_clock_parse(call_get(&c->call, arg), &ns)) {
		tally_clock_rfc3339(ns, time);
		(void)printf(" (%s)", time);
	}
	(void)putchar('\n');
}

static void print_result(
    const struct cli *c, const cJSON *json, const char *source)
{
	const bool is_preview = cli_flag(json, "dry_run");
	const cJSON *edit;

	cJSON_ArrayForEach(edit, cJSON_GetObjectItem(json, "edits"))(void)
	    printf("edit %s\n", cJSON_GetStringValue(edit));
	if (*cli_field(json, "resumed_revision"))
		(void)printf(
		    "continuing the revert that began at revision %s\n",
		    cli_field(json, "resumed_revision"));
	print_bound(c, json, "after", "since", "since_revision");
	if (c->call.op == op_find("revert") && call_get(&c->call, "until"))
		print_bound(c, json, "up to", "until", "until_revision");
	print_entries(json);
	if (*cli_field(json, "refusal")) {
		if (*cli_field(json, "scope"))
			cli_restore_print_source(json);
		return;
	}
	if (*cli_field(json, "source"))
		(void)printf("%s %s", is_preview ? "would restore" : "restored",
		    source ? source : cli_field(json, "source"));
	else
		(void)fputs(is_preview ? "would revert" : "reverted", stdout);
	if (*cli_field(json, "batches"))
		(void)printf(" in %s batches, not atomically",
		    cli_field(json, "batches"));
	else if (*cli_field(json, "first_revision"))
		(void)fputs(" in batches", stdout);
	(void)printf(": %s added, %s changed, %s removed\n",
	    cli_field(json, "added"), cli_field(json, "changed"),
	    cli_field(json, "removed"));
	if (*cli_field(json, "scope"))
		cli_restore_print_source(json);
	if (json_get_u64(json, "tenants_created"))
		(void)printf("%s %s missing tenants\n",
		    is_preview ? "would create" : "created",
		    cli_field(json, "tenants_created"));
	if (json_get_u64(json, "repaired_chunks"))
		(void)printf("%s %s lost blob chunks\n",
		    is_preview ? "would repair" : "repaired",
		    cli_field(json, "repaired_chunks"));
	if (json_get_u64(json, "skipped"))
		(void)printf("not restored: %s entries that have a conflict\n",
		    cli_field(json, "skipped"));
	if (json_get_u64(json, "expired"))
		(void)printf("not restored: %s entries that have expired\n",
		    cli_field(json, "expired"));
	if (json_get_u64(json, "api_keys_not_restored"))
		(void)printf(
		    "not restored: %s API keys that are revoked or unknown in this cluster\n",
		    cli_field(json, "api_keys_not_restored"));
	if (json_get_u64(json, "topics_not_restored"))
		(void)printf(
		    "not restored: %s topics; only a restore with --data-dir recovers events\n",
		    cli_field(json, "topics_not_restored"));
	cli_restore_print_keys(json);
	if (*cli_field(json, "undo"))
		cli_print_undo(c, cli_field(json, "undo"));
}

/* Print the last response. A preview fails if the real command would. */
static int conclude(struct cli *c, const char *source)
{
	const cJSON *json = cli_json(c);
	int status = c->given[CLI_JSON] ? cli_print_response(c) : CLI_DONE;

	cli_warn_of_blobs(c);
	if (!c->given[CLI_JSON])
		print_result(c, json, source);
	if (!status)
		status = cli_restore_conclude(c, json);
	if (!status && *cli_field(json, "refusal"))
		return cli_fail(c, c->cmd->name, TALLY_ECOMPARE,
		    cli_field(json, "refusal"));
	return status;
}

/* --- Confirming a preview */

/* Ask on a terminal. Returns CLI_DONE only if the user agrees. */
static int ask(const struct cli *c, bool has_command)
{
	struct tally_errmsg msg;
	char answer[16];

	(void)fflush(stdout);
	if (has_command && isatty(STDIN_FILENO) && isatty(STDOUT_FILENO)) {
		(void)fputs("Do this now? [y/N] ", stdout);
		(void)fflush(stdout);
		if (fgets(answer, sizeof(answer), stdin) &&
		    (!strcasecmp(answer, "y\n") ||
			!strcasecmp(answer, "yes\n")))
			return CLI_DONE;
	}
	(void)tally_fail(&msg, 0,
	    "this was a preview, and nothing has changed; %s to confirm",
	    has_command ? "run the command above" : "add --yes");
	(void)cli_fail(c, c->cmd->name, TALLY_EINVAL, msg.text);
	return CLI_USAGE;
}

/* Make c->call perform the revert that the last response has previewed. */
static void pin_revert(struct cli *c)
{
	const cJSON *json = cli_json(c);
	const char *edit = cJSON_GetStringValue(
	    cJSON_GetArrayItem(cJSON_GetObjectItem(json, "edits"), 0));

	if (edit && !call_get(&c->call, "revisions"))
		call_put_text(&c->call, "revisions", edit);
	if (call_get(&c->call, "since"))
		call_put_text(
		    &c->call, "since", cli_field(json, "since_revision"));
	if (*cli_field(json, "until_revision"))
		call_put_text(
		    &c->call, "until", cli_field(json, "until_revision"));
	call_put_text(&c->call, "dry_run", "false");
	call_put_text(&c->call, "yes", "true");
}

/* Return false if there is none to print, as with --json. */
static bool print_revert_command(struct cli *c)
{
	struct tally_buf command = tally_buf(SIZE_MAX);
	const bool has_command =
	    !c->given[CLI_JSON] &&
	    cli_json_member(cli_json(c), "command", &command);

	if (has_command)
		cli_print_command(c, "to do this", tally_buf_bytes(&command));
	tally_buf_fini(&command);
	return has_command;
}

static void add_word(struct command_line *line, char *word)
{
	line->words[line->count++] = word;
}

/* Repeat the command line of a restore, with the point that it has
 * resolved to. */
static void pin_restore(struct cli *c, const char *source, enum origin origin,
    struct command_line *out)
{
	const char *from = c->given[CLI_FROM_FILE];
	uint64_t omitted =
	    CLI_BIT(CLI_AT) | CLI_BIT(CLI_DRY_RUN) | CLI_BIT(CLI_YES);

	add_word(out, tally_strdup("tally"));
	add_word(out, tally_strdup("restore"));
	if (origin == ORIGIN_BACKUP)
		add_word(out,
		    tally_format("%s%s",
			strchr(from, '/') || !strcmp(from, "-") ? "" : "./",
			from));
	else if (backup_id_valid(source))
		add_word(out, tally_strdup(source));
	else
		add_word(out, tally_format(POINT_REVISION_PREFIX "%s",
				  cli_field(cli_json(c), "source_revision")));
	if (origin != ORIGIN_LOCATION)
		omitted |= CLI_BIT(CLI_FROM_FILE);
	if (c->path) {
		/* Unlike a relative name, this cannot be taken for a point. */
		add_word(out, c->space
				  ? tally_format("/%s/%s",
					tally_space_name(c->space), c->path)
				  : tally_strdup("/"));
		omitted |= CLI_BIT(CLI_PREFIX);
	}
	/* TALLY_TENANT may not be set where the command is pasted, and without
	 * a tenant it would restore all. */
	if (c->tenant && !c->given[CLI_TENANT])
		add_word(out, tally_format("--tenant=%s", c->tenant));
	for (int id = 0; id < CLI_OPTS; id++) {
		if (!c->given[id] || omitted & CLI_BIT(id))
			continue;
		add_word(out, tally_format("--%s", cli_opts[id].name));
		if (cli_opts[id].kind != CLI_FLAG)
			add_word(out, tally_strdup(c->given[id]));
	}
	add_word(out, tally_strdup("--yes"));
}

static void print_command_line(const struct command_line *line)
{
	struct tally_buf text = tally_buf(SIZE_MAX);

	for (int i = 0; i < line->count; i++) {
		tally_buf_str(&text, " ");
		tally_shell_word(&text, tally_bytes_str(line->words[i]));
	}
	(void)printf("to do this:%.*s\n", (int)text.len, (const char *)text.p);
	tally_buf_fini(&text);
}

static int run_command_line(struct command_line *line)
{
	struct tally_errmsg msg;
	struct cli c;
	const int status = cli_parse(&c, line->count, line->words, &msg)
			       ? cli_misuse(&c, "restore", msg.text)
			       : cli_run(&c);

	cli_fini(&c);
	return status;
}

/* A confirmed restore starts over, because its preview consumes an upload. */
static int offer_restore(struct cli *c, const char *source, enum origin origin)
{
	struct command_line line = {0};
	int status = CLI_DONE;

	pin_restore(c, source ? source : cli_field(cli_json(c), "source"),
	    origin, &line);
	if (!c->given[CLI_JSON])
		print_command_line(&line);
	if (!c->given[CLI_DRY_RUN]) {
		status = ask(c, !c->given[CLI_JSON]);
		if (!status)
			status = run_command_line(&line);
	}
	for (int i = 0; i < line.count; i++)
		free(line.words[i]);
	return status;
}

/* --- Requests */

/* The error names only the first conflict, so list them all. */
static void list_conflicts(struct cli *c)
{
	const cJSON *item;

	call_put_text(&c->call, "dry_run", "true");
	if (c->given[CLI_JSON] || cli_request(c, NULL))
		return;
	cJSON_ArrayForEach(item, cJSON_GetObjectItem(cli_json(c), "conflicts"))
	{
		(void)fputs("conflict  ", stdout);
		print_path(item);
		(void)printf(" %s\n", cli_field(item, "message"));
	}
}

#define UNFINISHED_TEXT                                                        \
	"a large revert may be unfinished; if a preview says so, the same command finishes it"

static void on_signal(int number)
{
	static const char text[] = "\ntally: revert: " UNFINISHED_TEXT "\n";

	(void)!write(STDERR_FILENO, text, sizeof(text) - 1);
	(void)raise(number);
}

/* The daemon stops after its current batch once this process has ended. */
static void explain_signals(void)
{
	static const int signals[] = {SIGINT, SIGTERM};
	struct sigaction old,
	    action = {.sa_handler = on_signal, .sa_flags = (int)SA_RESETHAND};

	for (size_t i = 0; i < sizeof(signals) / sizeof(*signals); i++)
		if (!sigaction(signals[i], NULL, &old) &&
		    old.sa_handler == SIG_DFL)
			(void)sigaction(signals[i], &action, NULL);
}

/* Report the failure of a revert. After some batches, the message has the
 * command that undoes them, which must reach the same cluster. */
static int fail_revert(struct cli *c, int err, const char *message)
{
	const char *end = strstr(message, "` undoes them");
	const char *start =
	    end ? memrchr(message, '`', (size_t)(end - message)) : NULL;
	char *command, *complete, *text;
	int status;

	if (!start)
		return cli_fail(c, c->subject, err, message);
	start++;
	command = tally_memdup(start, (size_t)(end - start));
	complete = cli_undo_command(c, command);
	text = tally_format(
	    "%.*s%s%s", (int)(start - message), message, complete, end);
	status = cli_fail(c, c->subject, err, text);
	free(text);
	free(complete);
	free(command);
	return status;
}

/* Like cli_send, but if the daemon refuses to choose the latest edit, list the
 * choices. The commands in its own message lack this connection's options. */
static int send_selection(struct cli *c)
{
	const bool is_real = !call_is_true(&c->call, "dry_run");
	struct tally_errmsg refusal;
	const cJSON *recent;
	int err;

	cli_wait_begin(c);
	if (is_real)
		explain_signals();
	err = cli_request_with_progress(c);
	if (is_real && err == TALLY_EUNKNOWN && !c->response.status)
		tally_fail_prefix(&c->response.error, UNFINISHED_TEXT);
	refusal = c->response.error;
	if (err == TALLY_ECOMPARE) {
		call_put_text(&c->call, "dry_run", "true");
		if (cli_request(c, NULL))
			return fail_revert(c, err, refusal.text);
		c->response.error = refusal;
	}
	recent = cJSON_GetObjectItem(cli_json(c), "recent");
	if (!recent || c->given[CLI_JSON])
		return err ? fail_revert(c, err, refusal.text) : CLI_DONE;
	(void)cli_print_recent_edits(c, recent);
	(void)fflush(stdout);
	return cli_fail(c, c->subject, TALLY_ECOMPARE,
	    "nothing was reverted: the latest edit may be only part of a command; "
	    "run one of the commands above, which also overwrites later writes to the entries that it reverts; "
	    "to undo only one person's changes, add --author");
}

/* Send c->call. source overrides the name in the result. */
static int send_undo(struct cli *c, const char *source)
{
	const bool is_confirmed =
	    call_is_true(&c->call, "yes") || call_is_true(&c->call, "dry_run");
	const bool is_restore = c->call.op == op_find("restore");
	int status;

	c->subject = c->cmd->name;
	if (!is_confirmed)
		call_put_text(&c->call, "dry_run", "true");
	status = is_restore ? cli_send_with_progress(c) : send_selection(c);
	if (status == CLI_REFUSED)
		cli_warn_of_blobs(c);
	if (status == CLI_REFUSED &&
	    !(is_restore && call_get(&c->call, "upload")) &&
	    strstr(c->response.error.text, " conflicts, "))
		list_conflicts(c);
	return status ? status : conclude(c, source);
}

static int send_revert(struct cli *c)
{
	const bool is_dry_run = call_is_true(&c->call, "dry_run");
	int status = send_undo(c, NULL);
	bool has_command;

	if (status || !cli_flag(cli_json(c), "dry_run"))
		return status;
	has_command = print_revert_command(c);
	if (is_dry_run)
		return CLI_DONE;
	status = ask(c, has_command);
	if (status)
		return status;
	pin_revert(c);
	return send_undo(c, NULL);
}

/* Refuse an operand that was taken for revisions,
 * but may be meant as a path. */
static int check_revision_operands(struct cli *c)
{
	if (call_get(&c->call, "path") || call_is_true(&c->call, "exact"))
		return CLI_DONE;
	for (unsigned i = 0; i < c->n_args; i++) {
		const char *word = c->args[i];
		struct tally_errmsg msg;

		if (!cli_is_entry(c, word))
			continue;
		(void)tally_fail(&msg, 0,
		    "this is both a revision and a path; write `%s /` for the revision, or `%s/` for the path",
		    word, word);
		return cli_misuse(c, word, msg.text);
	}
	return CLI_DONE;
}

int cli_revert(struct cli *c)
{
	static const char *const filters[] = {
	    "revisions", "path", "since", "until", "author"};
	unsigned count = 0;

	for (size_t i = 0; i < sizeof(filters) / sizeof(*filters); i++)
		count += call_get(&c->call, filters[i]) != NULL;
	if (check_revision_operands(c))
		return CLI_USAGE;
	if (!count)
		return cli_misuse(c, "revert",
		    "select changes by revision, path, --since, --until or --author");
	return send_revert(c);
}

static void put_given(struct cli *c, const char *name, enum cli_opt_id id)
{
	if (c->given[id])
		call_put_text(
		    &c->call, name, *c->given[id] ? c->given[id] : "true");
}

static int send_restore(struct cli *c, const char *source, enum origin origin)
{
	int status;

	put_given(c, "prefix", CLI_PREFIX);
	cli_put_space(c, c->space);
	put_given(c, "saved", CLI_SAVED);
	put_given(c, "skip_conflicts", CLI_SKIP_CONFLICTS);
	put_given(c, "force", CLI_FORCE);
	put_given(c, "dry_run", CLI_DRY_RUN);
	put_given(c, "yes", CLI_YES);
	status = send_undo(c, source);
	if (status || !cli_flag(cli_json(c), "dry_run"))
		return status;
	return offer_restore(c, source, origin);
}

int cli_restore_remote(struct cli *c, const char *point)
{
	char time[32] = "";
	tally_nsec ns;

	if (tally_clock_parse(point, &ns))
		tally_clock_rfc3339(ns, time);
	cli_begin(c, "restore");
	call_put_text(&c->call, "from", point);
	put_given(c, "allow_plaintext", CLI_ALLOW_PLAINTEXT);
	return send_restore(c, *time ? time : NULL, ORIGIN_DAEMON);
}

/* --- Sources that only this process can read */

/* The selected part of a point, as the only backup
 * of a temporary repository. */
struct pack {
	struct recovery_point *point;
	struct repo *repo;
	struct manifest manifest;
	struct tally_errmsg failure; /* of the point */
};

static int on_get_chunk(
    const uint8_t *hash, uint8_t *buf, uint32_t *out_len, void *arg)
{
	struct pack *k = arg;
	const int err =
	    k->point->get_chunk(k->point, hash, buf, out_len, &k->failure);

	if (err == TALLY_ENODATA)
		tally_fail_prefix(&k->failure,
		    "narrow the scope, or give the source to the daemon (ctl/restore)");
	return err;
}

static int pack_make(struct pack *k, const char *dir,
    const struct recovery_opts *opts, struct tally_errmsg *msg)
{
	struct snapshot_order order = {
	    .origin = {.get_chunk = on_get_chunk, .arg = k},
	    .cluster = k->point->ancestry.items[0],
	    .time_ns = k->point->time_ns};
	const struct repo_opts plain = {.level = 1, .progress = opts->progress};
	struct recovery_result result;
	struct catalog catalog = {0};
	struct tally_path path;
	int err = recovery_materialize(k->point, dir, opts, &result, msg);

	backup_id_next("", order.time_ns, 0, 1, order.id);
	if (!err)
		err = store_open(
		    dir, &(struct store_opts){0}, &order.origin.store, msg);
	if (!err)
		err = tally_file_join(dir, "upload", &path, msg);
	if (!err)
		err = repo_open(path.s, &plain, &k->repo, msg);
	if (!err)
		err =
		    snapshot_take(k->repo, &catalog, &order, &k->manifest, msg);
	if (err && *k->failure.text)
		*msg = k->failure;
	if (err == TALLY_EFULL)
		tally_fail_prefix(msg,
		    "set TMPDIR, narrow the scope, "
		    "or give the source to the daemon (ctl/restore), which needs no space for blobs");
	catalog_fini(&catalog);
	store_close(order.origin.store);
	return err;
}

static int pack_upload(struct cli *c, struct pack *k, const char *name)
{
	const uint64_t size = k->manifest.size;
	const bool shows = isatty(STDERR_FILENO);
	struct tar_export *tar = NULL;
	struct tally_errmsg msg;
	struct tally_buf piece = tally_buf(PIECE_BYTES);
	int status = CLI_DONE;
	int err = tar_export_open(k->repo, &k->manifest, &tar, &msg);

	for (uint64_t at = 0; !err && !status && at < size; at += PIECE_BYTES) {
		tally_buf_reset(&piece);
		if ((err = tar_export_read(tar, at, PIECE_BYTES, &piece, &msg)))
			break;
		cli_begin(c, "restore_upload");
		call_put_text(&c->call, "upload", name);
		call_put_number(&c->call, "offset", at);
		status = cli_send(
		    c, &(struct tally_request){.body = {piece.p, piece.len},
			   .type = "application/octet-stream",
			   .is_preparatory = true});
		if (shows && !status)
			(void)fprintf(stderr,
			    "restore: %" PRIu64 " of %" PRIu64
			    " MiB uploaded\033[K\r",
			    at >> 20, size >> 20);
	}
	if (shows)
		(void)fputs("\033[K", stderr);
	tally_buf_fini(&piece);
	tar_export_close(tar);
	return err ? cli_repo_fail(c, err, &msg) : status;
}

static enum origin origin_of(const struct cli *c, const struct cli_repo *repo)
{
	const char *from = c->given[CLI_FROM_FILE];
	struct repo_source source = {0};
	struct tally_errmsg ignored;
	bool is_location;

	if (!from)
		return ORIGIN_DAEMON;
	if (strcmp(from, "-") == 0)
		return ORIGIN_BACKUP;
	if (!strchr(from, '/') && access(from, F_OK) != 0)
		return ORIGIN_DAEMON; /* an ID or a label */
	is_location = !repo_source_open(from, &repo->opts, &source, &ignored) &&
		      source.site.catalog.count && !*source.name;
	repo_source_fini(&source);
	return is_location ? ORIGIN_LOCATION : ORIGIN_BACKUP;
}

int cli_restore_upload(struct cli *c, struct cli_repo *repo,
    struct recovery_point *p, const char *scratch_dir)
{
	/* With a prefix alone, the tenant may be that of the API key. */
	struct recovery_opts opts = {.tenant = c->tenant,
	    .prefix = c->given[CLI_PREFIX],
	    .may_be_empty = true,
	    .progress = &repo->progress};
	struct pack k = {.point = p};
	struct tally_errmsg msg = {""};
	char name[CLI_ID_LEN];
	int status, err = recovery_check_tenant(p, &opts.tenant, &msg);

	if (!err)
		err = pack_make(&k, scratch_dir, &opts, &msg);
	cli_repo_hide_progress(repo);
	memcpy(name, cli_random_id(c), sizeof(name));
	status = err ? cli_repo_fail(c, err, &msg) : pack_upload(c, &k, name);
	repo_close(k.repo);
	(void)tally_file_remove_tree(NULL, scratch_dir, NULL);
	if (status)
		return status;
	cli_begin(c, "restore");
	call_put_text(&c->call, "upload", name);
	if (opts.tenant)
		call_put_text(&c->call, "tenant", opts.tenant);
	/* The upload is plaintext, so vouch for what a key has authenticated.
	 * This node's backup.allow_plaintext does not bind another cluster. */
	if (c->given[CLI_ALLOW_PLAINTEXT] ||
	    (repo->opts.key && !repo->opts.allows_plaintext))
		call_put_text(&c->call, "allow_plaintext", "true");
	if (*p->warning.text)
		call_put_text(&c->call, "warning", p->warning.text);
	return send_restore(c, p->name, origin_of(c, repo));
}
