// SPDX-License-Identifier: Apache-2.0
/* Running a parsed command: input, the connection, errors and exit statuses. */
#include <config.h>

#include "cli/cli.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "base/file.h"
#include "base/mem.h"
#include "base/redact.h"
#include "base/text.h"
#include "wire/path.h"
#include "wire/api/point.h"

enum {
	CLI_STDIN_MAX = 64 << 20,
	CLI_READ_SIZE = 65536,
	CLI_PROBE_MS = 1000,
	CLI_CONNECT_MS = 2000,
	CLI_TIMEOUT_MAX_S = 86400,
};

int cli_status(int err)
{
	switch (err) {
	case 0:
		return CLI_DONE;
	case TALLY_ECONN:
	case TALLY_ENOQUORUM:
	case TALLY_EAGAIN:
	case TALLY_EBUSY:
	case TALLY_ERATE:
		return CLI_UNREACHED;
	case TALLY_EUNKNOWN:
		return CLI_UNKNOWN;
	default:
		return CLI_REFUSED;
	}
}

static bool is_socket_forbidden(int err, const char *text)
{
	return err == TALLY_ECONN && strstr(text, "cannot connect to /") &&
	       strstr(text, strerror(EACCES));
}

enum cli_nagios cli_nagios_status(int err, const char *text)
{
	/* These say nothing about the cluster. */
	if (err == TALLY_ERATE || is_socket_forbidden(err, text))
		return NAGIOS_UNKNOWN;
	return cli_status(err) == CLI_REFUSED ? NAGIOS_UNKNOWN
					      : NAGIOS_CRITICAL;
}

static bool may_have_meant_file(const struct cli *c)
{
	if (!(c->cmd->opts & CLI_BIT(CLI_FROM_FILE)) || c->given[CLI_FROM_FILE])
		return false;
	return c->n_args && !access(c->args[0], F_OK);
}

/* Return advice that the daemon's message cannot contain. */
static const char *cli_hint(const struct cli *c, int err, const char *text)
{
	if (is_socket_forbidden(err, text))
		return "; use sudo, or join the group that owns the socket";
	if (err == TALLY_ECONN && !c->given[CLI_SOCKET] && !c->given[CLI_URL] &&
	    strncmp(text, "cannot connect", strlen("cannot connect")) == 0)
		return c->settings.file
			   ? "; check the nodes, and their addresses in client.conf"
			   : "; is tallyd running? See `systemctl status tallyd`, or specify its socket with -s";
	if (err == TALLY_EISDIR && c->cmd->run == cli_delete)
		return "; add -r to delete its contents";
	if (err == TALLY_EISDIR && c->cmd->run == cli_get)
		return "; use list to see its entries";
	if (err == TALLY_ENOTFOUND && c->path && strchr(c->path, '*'))
		return "; wildcards are not expanded, so name the directory";
	if (err == TALLY_ENOTFOUND && c->path && strchr(c->path, '\\'))
		return "; if a listing has escaped this name, write it as $'NAME' in the shell";
	if (err == TALLY_ENOTFOUND && may_have_meant_file(c))
		return "; for a file, use --from FILE";
	if (strstr(text, "consistency=local"))
		return " (--local)";
	return "";
}

/* Return true if path exists in this namespace or, for the
 * command history, has been changed there. */
static bool exists_in(
    const struct cli *c, enum tally_space space, const char *path)
{
	const bool is_past =
	    (c->cmd->run == cli_history || c->cmd->run == cli_revert) &&
	    space != TALLY_SPACE_CACHE;
	struct tally_request request = {
	    .once = true, .deadline_ms = CLI_PROBE_MS};
	struct tally_response response = {0};
	struct call call;
	bool exists;

	call_init(&call, op_find(is_past ? "history" : "fs_stat"));
	call_put(&call, is_past ? "key" : "path",
	    tally_path_trim(tally_bytes_str(path)));
	call_put_text(&call, "space", tally_space_name(space));
	if (is_past)
		call_put_number(&call, "limit", 1);
	exists = !call_encode(&call, &request, &response.error) &&
		 !tally_do(c->t, &request, &response);
	if (exists && is_past) {
		cJSON *json = cli_parse_json(tally_buf_bytes(&response.body));

		exists =
		    cJSON_GetArraySize(cJSON_GetObjectItem(json, "versions"));
		cJSON_Delete(json);
	}
	tally_response_fini(&response);
	call_fini(&call);
	return exists;
}

bool cli_is_entry(const struct cli *c, const char *word)
{
	struct tally_errmsg msg;
	struct tally_bytes path;
	enum tally_space space;

	return !cli_is_local(word) &&
	       !tally_name_parse(
		   tally_bytes_str(word), c->shorthand, &space, &path, &msg) &&
	       (!path.len || exists_in(c, space, (const char *)path.p));
}

static bool names_entry(const struct cli *c)
{
	return c->t && c->space && c->path && *c->path && !c->given[CLI_JSON];
}

/* Return true if c->relative was probably meant as a path in the current
 * directory. A file that was removed there has only its history. */
static bool is_meant_here(const struct cli *c)
{
	char *name = c->relative ? cli_find_here(c->relative) : NULL;
	struct tally_bytes path;
	enum tally_space space;
	struct stat st;
	bool is_meant = false;

	if (!name ||
	    tally_name_parse(tally_bytes_str(name), 0, &space, &path, NULL))
		goto out;
	if (space == c->space &&
	    tally_bytes_eq(path, tally_path_trim(tally_bytes_str(c->path))))
		goto out;
	is_meant = lstat(c->relative, &st) == 0 ||
		   exists_in(c, space, (const char *)path.p);
out:
	free(name);
	return is_meant;
}

/* Append a pointer to a file in the current directory, or to another namespace,
 * that has the path that c names. */
static void put_other_name(const struct cli *c, struct tally_buf *out)
{
	static const enum tally_space spaces[] = {
	    TALLY_SPACE_KEYS, TALLY_SPACE_BLOBS, TALLY_SPACE_CACHE};

	if (names_entry(c) && is_meant_here(c)) {
		tally_buf_str(
		    out, "; for the file in the current directory, write ./");
		cli_escape(tally_bytes_str(c->relative), out);
		return;
	}
	for (size_t i = 0;
	     names_entry(c) && i < sizeof(spaces) / sizeof(*spaces); i++) {
		if (spaces[i] == c->space || !exists_in(c, spaces[i], c->path))
			continue;
		tally_buf_printf(
		    out, "; did you mean /%s/", tally_space_name(spaces[i]));
		cli_escape(tally_bytes_str(c->path), out);
		tally_buf_u8(out, '?');
		return;
	}
}

/* Append part of an error message, which may have several lines and may quote
 * names from the store. */
static void put_message(const char *text, struct tally_buf *out)
{
	const char *end;

	if (!isatty(STDERR_FILENO)) {
		tally_buf_str(out, text);
		return;
	}
	for (; (end = strchr(text, '\n')); text = end + 1) {
		cli_escape(tally_bytes(text, (size_t)(end - text)), out);
		tally_buf_u8(out, '\n');
	}
	cli_escape(tally_bytes_str(text), out);
}

static void put_option(
    const char *name, const char *value, struct tally_buf *out)
{
	if (!value)
		return;
	tally_buf_printf(out, " %s ", name);
	tally_shell_word(out, tally_bytes_str(value));
}

static void put_connection(
    const struct cli *c, bool is_admin, struct tally_buf *out)
{
	put_option("-s", c->given[CLI_SOCKET], out);
	/* An administrator has another key, and uses another listener. */
	if (!is_admin)
		return;
	put_option("-u", c->given[CLI_URL], out);
	put_option("-k", c->given[CLI_KEY], out);
}

/* Find the closing backquote of the next command that is ready to be run. */
static const char *find_advice_end(const char *text)
{
	static const char *const starts[] = {"run `tally restore ",
	    "run `tally history limits ", "with `tally history exclude "};

	for (; *text; text++)
		for (size_t i = 0; i < sizeof(starts) / sizeof(*starts); i++)
			if (!strncmp(text, starts[i], strlen(starts[i])))
				return strchr(text + strlen(starts[i]), '`');
	return NULL;
}

char *cli_complete_advice(const struct cli *c, const char *text)
{
	const bool is_admin = !strstr(text, "an administrator can run `");
	struct tally_buf b = tally_buf(SIZE_MAX);
	const char *rest = text, *end;
	char *result;

	for (; (end = find_advice_end(rest)); rest = end) {
		/* It may end with a nested command, as the value of --saved. */
		const size_t nested = strncmp(end - 2, ")\"", 2) ? 0 : 2;

		tally_buf_put(&b, rest, (size_t)(end - rest) - nested);
		if (nested)
			put_connection(c, is_admin, &b);
		tally_buf_put(&b, end - nested, nested);
		put_connection(c, is_admin, &b);
	}
	tally_buf_put(&b, rest, strlen(rest) + 1);
	result = tally_strdup(b.err ? text : (const char *)b.p);
	tally_buf_fini(&b);
	return result;
}

/* A shell follows any link, so it must not write to a name that another user
 * can replace. This only selects the advice, and protects nothing. */
static bool can_redirect_to(const char *path)
{
	char real[PATH_MAX];
	struct stat st;
	bool is_trusted;
	int fd;

	if (!realpath(path, real) || stat(real, &st) || access(real, W_OK))
		return false;
	fd = open(dirname(real), O_PATH | O_CLOEXEC);
	if (fd < 0)
		return false;
	is_trusted = tally_file_is_trusted(fd, &st);
	(void)close(fd);
	return is_trusted;
}

int cli_fail_replace(
    const struct cli *c, const char *why, const struct cli_redirection *r)
{
	struct tally_buf text = tally_buf(SIZE_MAX);
	int status;

	tally_buf_printf(
	    &text, "%s, so it is not replaced; remove it or, ", why);
	if (can_redirect_to(r->path))
		tally_buf_printf(&text,
		    "if its present readers may see the contents, run%s ",
		    geteuid() == 0 ? " in a root shell" : "");
	else
		tally_buf_str(&text,
		    "since another user controls it, let only that user run ");
	tally_buf_str(&text, r->is_private ? "`(umask 077; " : "`(");
	/* A direct redirection would empty the file even if tally failed, and a
	 * pipe would hide that failure. */
	tally_buf_str(&text, "t=$(mktemp) && trap 'rm \"$t\"' EXIT && tally");
	put_connection(c, true, &text);
	put_option("-t", c->given[CLI_TENANT], &text);
	tally_buf_printf(&text, " %s", r->command);
	put_option("--at", c->given[CLI_AT], &text);
	tally_buf_str(&text, *r->operand == '-' ? " -- " : " ");
	tally_shell_word(&text, tally_bytes_str(r->operand));
	tally_buf_printf(
	    &text, " >\"$t\" && %s <\"$t\" >", r->filter ? r->filter : "cat");
	tally_shell_word(&text, tally_bytes_str(r->path));
	tally_buf_str(&text, ")`");
	tally_buf_u8(&text, 0);
	status = cli_fail(
	    c, NULL, TALLY_EEXIST, text.err ? why : (const char *)text.p);
	tally_buf_fini(&text);
	return status;
}

static bool is_own_name(const struct cli *c, const char *what)
{
	return strcmp(what, c->name) == 0 || strcmp(what, c->cmd->name) == 0;
}

int cli_fail(const struct cli *c, const char *what, int err, const char *text)
{
	const char *repeat = err == TALLY_EUNKNOWN ? c->id : NULL;
	struct tally_buf b = tally_buf(65536);

	if (c->given[CLI_JSON]) {
		struct json_writer w;

		json_begin(&w, &b);
		json_str(&w, "error", text);
		json_str(&w, "code", tally_err_name(err));
		if (repeat)
			json_bytes(&w, "id", tally_bytes_str(repeat));
		(void)json_finish_line(&w);
	} else {
		char *advice = cli_complete_advice(c, text);

		tally_buf_str(&b, "tally: ");
		put_message(what ? what : "", &b);
		tally_buf_str(&b, what ? ": " : "");
		put_message(advice, &b);
		free(advice);
		tally_buf_str(&b, cli_hint(c, err, text));
		if ((err == TALLY_ENOTFOUND || err == TALLY_ENOKEY) && what &&
		    is_own_name(c, what))
			put_other_name(c, &b);
		if (repeat)
			tally_buf_printf(&b,
			    " (repeat it with --id %s: it will be applied only once)",
			    repeat);
		tally_buf_u8(&b, '\n');
	}
	(void)fwrite(b.p, 1, tally_redact((char *)b.p, b.len), stderr);
	tally_buf_fini(&b);
	return c->is_plugin ? (int)NAGIOS_UNKNOWN : cli_status(err);
}

void cli_report_nothing(const struct cli *c, const char *text)
{
	if (names_entry(c))
		(void)cli_fail(c, c->name, TALLY_ENOTFOUND, text);
}

void cli_warn_of_blobs(const struct cli *c)
{
	if (c->space == TALLY_SPACE_KEYS && names_entry(c) &&
	    exists_in(c, TALLY_SPACE_BLOBS, c->path))
		(void)fprintf(stderr,
		    "tally: warning: /blobs/%s is not included\n", c->path);
}

int cli_usage_status(const struct cli *c)
{
	return c->is_plugin ? (int)NAGIOS_UNKNOWN : (int)CLI_USAGE;
}

int cli_misuse(const struct cli *c, const char *what, const char *text)
{
	(void)cli_fail(c, what, TALLY_EINVAL, text);
	return cli_usage_status(c);
}

/* Read all of standard input into c->input. */
static int cli_read_input(struct cli *c)
{
	struct tally_buf *in = &c->input;
	ssize_t n = 1;
	uint8_t *p;

	tally_buf_init(in, CLI_STDIN_MAX);
	while (n > 0 && (p = tally_buf_reserve(in, CLI_READ_SIZE))) {
		n = read(STDIN_FILENO, p, CLI_READ_SIZE);
		in->len += n > 0 ? (size_t)n : 0;
	}
	if (n < 0)
		return cli_fail(
		    c, "standard input", TALLY_EIO, strerror(errno));
	if (in->err)
		return cli_fail(
		    c, "standard input", in->err, tally_err_text(in->err));
	return CLI_DONE;
}

/* Make c->file the standard input. */
static int cli_redirect_input(struct cli *c)
{
	struct tally_errmsg msg;
	int fd, err = tally_file_open(NULL, c->file, O_RDONLY, &fd, &msg);

	if (err)
		return cli_fail(c, NULL, err, msg.text);
	if (dup2(fd, STDIN_FILENO) < 0)
		err = tally_fail_errno(&msg, "read", c->file);
	(void)close(fd);
	return err ? cli_fail(c, NULL, err, msg.text) : CLI_DONE;
}

static bool accepts_input(const struct op_arg *arg)
{
	return arg->type == ARG_VALUE || arg->type == ARG_JSON ||
	       arg->flags & ARG_SECRET;
}

/* Replace a value, a secret or a JSON document that is "-" with
 * standard input. */
static int cli_substitute_input(struct cli *c)
{
	const struct op_schema *schema = c->call.op->schema();
	const char *name = NULL;
	int status;

	for (size_t i = 0; i < schema->count; i++) {
		const struct op_arg *arg = &schema->args[i];
		const char *value = call_get(&c->call, arg->name);

		if (!accepts_input(arg) || !value || strcmp(value, "-") != 0)
			continue;
		if (name)
			return cli_misuse(c, "-",
			    "only one value can be read from standard input");
		name = arg->name;
	}
	if (!name && !tally_bytes_eq(c->call.document, tally_bytes_str("-")))
		return CLI_DONE;
	status = cli_read_input(c);
	if (name)
		call_put(&c->call, name, tally_buf_bytes(&c->input));
	else
		c->call.document = tally_buf_bytes(&c->input);
	return status;
}

const char *cli_getenv(const char *name)
{
	const char *value = getenv(name);

	return value && *value ? value : NULL;
}

/* Return the tenant for c->call. TALLY_TENANT is often set for a whole session,
 * so where it does not apply it gives a warning rather than an error. */
static const char *cli_tenant(struct cli *c)
{
	const char *tenant =
	    c->ignores_default_tenant ? NULL : c->settings.default_tenant;
	const struct op *op = c->call.op;

	if (!op)
		return NULL;
	if (cli_op_options(op) & CLI_BIT(CLI_TENANT))
		return c->given[CLI_TENANT] ? c->given[CLI_TENANT] : tenant;
	if (tenant && !c->has_warned)
		(void)fprintf(stderr,
		    "tally: warning: TALLY_TENANT does not apply to '%s'\n",
		    c->cmd->name);
	c->has_warned = true;
	return NULL;
}

/* Read c->settings once, so that all connections of a command agree. */
static int load_settings(
    struct cli *c, const struct tally_opts *given, struct tally_errmsg *msg)
{
	if (c->settings.source)
		return 0;
	return tally_settings_init(&c->settings, given, 0, msg);
}

static bool may_work_offline(const struct cli *c)
{
	return c->cmd->opts & (CLI_BIT(CLI_FROM_FILE) | CLI_BIT(CLI_DATA_DIR));
}

int cli_open(struct cli *c)
{
	const char *socket = c->given[CLI_SOCKET], *url = c->given[CLI_URL];
	uint64_t timeout_s = c->number[CLI_TIMEOUT];
	struct tally_opts opts = {
	    .key_file =
		c->given[CLI_KEY] ? c->given[CLI_KEY] : getenv("TALLY_KEY"),
	    .tenant = c->given[CLI_TENANT],
	    .checks_key = true,
	    .linearizable = !c->given[CLI_LOCAL],
	    .connect_ms = CLI_CONNECT_MS,
	    .deadline_ms = (unsigned)timeout_s * MS_PER_S,
	};
	struct tally_errmsg msg;
	int err;

	if (socket && url)
		return cli_misuse(c, "-u", "give either -s or -u, not both");
	if (!socket && !url)
		url = cli_getenv("TALLY_URL");
	if (url && strncmp(url, "http", strlen("http")) != 0)
		return cli_misuse(c, c->given[CLI_URL] ? "-u" : "TALLY_URL",
		    "expected http://HOST:PORT or https://HOST:PORT");
	if (c->given[CLI_TIMEOUT] &&
	    (!timeout_s || timeout_s > CLI_TIMEOUT_MAX_S))
		return cli_misuse(c, "--timeout", "expected 1s to 1d");
	if (timeout_s && opts.deadline_ms < opts.connect_ms)
		opts.connect_ms = opts.deadline_ms;
	opts.source = url ? url : socket;
	tally_close(c->t);
	c->t = NULL;
	err = load_settings(c, &opts, &msg);
	if (err && !may_work_offline(c))
		return cli_misuse(c, NULL, msg.text);
	/* Reading a backup or a data directory must not need client.conf. */
	if (err) {
		c->t = tally_open_failing(err, &msg);
		return CLI_DONE;
	}
	tally_settings_apply(&c->settings, &opts);
	opts.tenant = c->tenant = cli_tenant(c);
	/* Any user may monitor the nodes, since that needs no API key. */
	if (c->cmd->run == cli_health && opts.key_file &&
	    tally_key_is_forbidden(opts.key_file))
		opts.key_file = NULL;
	err = tally_open(&opts, &c->t, &msg);
	if (err == TALLY_EACCES && may_work_offline(c)) {
		c->t = tally_open_failing(err, &msg);
		return CLI_DONE;
	}
	if (err == TALLY_EAUTH)
		return cli_fail(c,
		    c->given[CLI_KEY] ? "--api-key-file" : "TALLY_KEY", err,
		    msg.text);
	if (err)
		return cli_misuse(c, NULL, msg.text);
	tally_fix_umask(c->t, cli_umask());
	/* The tenant depends on the operation. */
	return c->mount.word && c->call.op ? cli_check_mount(c) : CLI_DONE;
}

int cli_reopen(struct cli *c, const char *op_name)
{
	cli_begin(c, op_name);
	return cli_open(c);
}

/* Options of a command that are arguments of only some of its operations. */
static const struct {
	enum cli_opt_id id;
	const char *arg;
} forwarded[] = {
    {CLI_FORCE, "force"}, {CLI_FROM, "after"}, {CLI_LIMIT, "limit"}};

int cli_switch(struct cli *c, const char *op_name)
{
	uint64_t allowed;
	struct tally_errmsg msg;

	cli_begin(c, op_name);
	allowed = cli_op_options(c->call.op);
	for (size_t i = 0; i < sizeof(forwarded) / sizeof(*forwarded); i++) {
		const char *value = c->given[forwarded[i].id];

		if (!value || !op_arg_find(c->call.op->schema(),
				  tally_bytes_str(forwarded[i].arg)))
			continue;
		allowed |= CLI_BIT(forwarded[i].id);
		call_put_text(
		    &c->call, forwarded[i].arg, *value ? value : "true");
	}
	if (cli_check_options(c, allowed, &msg))
		return cli_misuse(c, NULL, msg.text);
	return cli_open(c);
}

int cli_run_as(struct cli *c, const char *op_name, unsigned first,
    void (*print)(const cJSON *json))
{
	struct tally_bytes words[CLI_ARGS_MAX];
	struct tally_errmsg msg;
	const int status = cli_switch(c, op_name);

	if (status)
		return status;
	for (unsigned i = first; i < c->n_args; i++)
		words[i - first] = tally_bytes_str(c->args[i]);
	if (call_parse_operands(&c->call, words, c->n_args - first, &msg))
		return cli_misuse(c, NULL, msg.text);
	c->subject = c->args[first];
	c->print = print;
	return cli_execute(c);
}

void cli_warn_of_zone(const char *point)
{
	char local[POINT_TEXT_MAX + 1], zone[8];
	tally_nsec ns, unused;
	struct tm tm;
	time_t s;

	if (!point || !tally_clock_parse(point, &ns))
		return;
	s = (time_t)(ns / NS_PER_S);
	if (!localtime_r(&s, &tm) || !tm.tm_gmtoff ||
	    !strftime(zone, sizeof(zone), "%z", &tm))
		return;
	(void)snprintf(local, sizeof(local), "%s%s%s", point,
	    strchr(point, ':') ? "" : " 00:00", zone);
	/* This fails if the point has a zone already. */
	if (tally_clock_parse(local, &unused))
		(void)fprintf(stderr,
		    "tally: warning: %s is taken as UTC; for local time, write '%s'\n",
		    point, local);
}

static void cli_warn_of_zones(const struct cli *c)
{
	const struct op_schema *schema = c->call.op->schema();

	cli_warn_of_zone(c->given[CLI_AT]);
	for (size_t i = 0; i < schema->count; i++)
		if (schema->args[i].flags & ARG_POINT)
			cli_warn_of_zone(
			    call_get(&c->call, schema->args[i].name));
}

static int cli_run_command(struct cli *c)
{
	int status = CLI_DONE;

#ifdef CLIENTS_ONLY
	if (c->given[CLI_DATA_DIR])
		return cli_fail(c, NULL, TALLY_ENOTSUP,
		    "--data-dir needs libraft, which this build lacks (--disable-server); "
		    "use the program that comes with tallyd");
#endif
	c->print = c->cmd->print;
	if (cli_options(c->cmd) & CLI_ONLINE)
		status = cli_open(c);
	if (!status && c->cmd->run == cli_set && c->file &&
	    strcmp(c->file, "-") != 0)
		status = cli_redirect_input(c);
	if (!status && c->call.op) {
		cli_warn_of_zones(c);
		status = cli_substitute_input(c);
	}
	if (!status)
		status = c->cmd->run(c);
	if (!status)
		cli_sync_mount(c);
	return status;
}

int cli_run(struct cli *c)
{
	int status = CLI_DONE;

	if (c->given[CLI_VERSION])
		(void)puts("tally " PACKAGE_VERSION);
	else if (c->given[CLI_HELP])
		cli_print_help(c, stdout);
	else
		status = cli_run_command(c);
	if (fflush(stdout) != 0 || ferror(stdout))
		return cli_fail(
		    c, "standard output", TALLY_EIO, strerror(errno));
	return status;
}

void cli_fini(struct cli *c)
{
	tally_close(c->t);
	tally_settings_fini(&c->settings);
	call_fini(&c->call);
	tally_response_fini(&c->response);
	cJSON_Delete(c->json);
	tally_buf_fini(&c->input);
	free(c->repeated);
	while (c->n_resolved)
		free(c->resolved[--c->n_resolved]);
	*c = (struct cli){0};
}
