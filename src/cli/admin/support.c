// SPDX-License-Identifier: Apache-2.0
/* tally support-bundle: a tar archive of one node's state for a bug report.
 *
 * It consists only of responses to the operations in bundle_parts, none of
 * which returns a stored value or a secret. No file of the daemon is read. */
#include <config.h>

#include "cli/cli.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/utsname.h>
#include <time.h>
#include <unistd.h>

#include "base/file.h"
#include "base/libarchive.h"
#include "base/redact.h"

enum { BUNDLE_FILE_MAX = 64 << 20 };

struct bundle_part {
	const char *file, *op;
	const char *args[2][2]; /* names and values */
};

/* The first part shows whether the client is an administrator. */
static const struct bundle_part bundle_parts[] = {
    {.file = "threads.json", .op = "debug_threads"},
    {.file = "memory.json", .op = "debug_memory"},
    {.file = "connections.json", .op = "debug_connections"},
    {.file = "status.json", .op = "status"},
    {.file = "cluster.json", .op = "cluster"},
    {.file = "config.json", .op = "config"},
    {.file = "metrics.txt", .op = "metrics"},
    {"history-1h.csv", "metrics_history", {{"window", "1h"}}},
    {"history-30d.csv", "metrics_history", {{"window", "30d"}}},
    {.file = "breakers.json", .op = "breaker_status"},
    {.file = "archive.json", .op = "archive_status"},
    {.file = "backups.json", .op = "backup_list"},
    {"server.log", "logs", {{"name", "server"}, {"lines", "10000"}}},
    {"slow.log", "logs", {{"name", "slow"}, {"lines", "1000"}}},
};

struct bundle {
	struct cli *cli;
	struct archive *archive;
	const char *path;
	char name[48]; /* of the directory in the archive */
	time_t time;
	struct tally_buf readme;
};

static int bundle_fail(const struct bundle *b)
{
	const int sys = libarchive.error_number(b->archive);

	return cli_fail(b->cli, b->path, TALLY_EIO,
	    sys > 0 ? strerror(sys) : "cannot write the archive");
}

static int bundle_add(
    struct bundle *b, const char *file, struct tally_bytes text)
{
	struct archive_entry *e = libarchive.entry_new();
	struct tally_buf data = tally_buf(BUNDLE_FILE_MAX);
	char path[128];
	bool is_written;

	tally_assert(e && "out of memory");
	tally_buf_put(&data, text.p, text.len);
	data.len = tally_redact((char *)data.p, data.len);
	(void)snprintf(path, sizeof(path), "%s/%s", b->name, file);
	libarchive.entry_copy_pathname(e, path);
	libarchive.entry_set_mode(e, S_IFREG | 0600);
	libarchive.entry_set_mtime(e, b->time, 0);
	libarchive.entry_set_size(e, (la_int64_t)data.len);
	is_written =
	    !data.err && libarchive.write_header(b->archive, e) == ARCHIVE_OK &&
	    (!data.len || libarchive.write_data(b->archive, data.p, data.len) ==
			      (la_ssize_t)data.len);
	tally_buf_fini(&data);
	libarchive.entry_free(e);
	return is_written ? CLI_DONE : bundle_fail(b);
}

static void bundle_begin_call(struct cli *c, const struct bundle_part *part)
{
	cli_begin(c, part->op);
	for (size_t i = 0; i < 2 && part->args[i][0]; i++)
		call_put_text(&c->call, part->args[i][0], part->args[i][1]);
}

/* A node in trouble cannot serve everything, so a failure is only recorded. */
static int bundle_collect(struct bundle *b, const struct bundle_part *part)
{
	struct cli *c = b->cli;

	bundle_begin_call(c, part);
	cli_wait_begin(c);
	if (cli_request(c, NULL) == 0)
		return bundle_add(
		    b, part->file, tally_buf_bytes(&c->response.body));
	tally_buf_printf(&b->readme, "missing: %s: %s\n", part->file,
	    c->response.error.text);
	(void)fprintf(stderr, "tally: warning: %s is missing: %s\n", part->file,
	    c->response.error.text);
	return CLI_DONE;
}

static void bundle_describe(struct bundle *b)
{
	struct utsname system;

	tally_buf_printf(&b->readme,
	    "This TallyFS support bundle describes one node. It contains no stored values,\n"
	    "API keys or secrets. It may contain addresses and the names of hosts, tenants\n"
	    "and keys.\n\n"
	    "client: tally " PACKAGE_VERSION "\nsource: %s\n",
	    tally_source(b->cli->t));
	if (uname(&system) == 0)
		tally_buf_printf(&b->readme, "client's system: %s %s %s\n",
		    system.sysname, system.release, system.machine);
}

static int bundle_write(struct bundle *b, int fd)
{
	const size_t count = sizeof(bundle_parts) / sizeof(*bundle_parts);
	int status = CLI_DONE;

	b->archive = libarchive.write_new();
	tally_assert(b->archive && "out of memory");
	tally_buf_init(&b->readme, BUNDLE_FILE_MAX);
	bundle_describe(b);
	if (libarchive.write_set_format_ustar(b->archive) ||
	    libarchive.write_add_filter_gzip(b->archive) ||
	    libarchive.write_set_bytes_in_last_block(b->archive, 1) ||
	    libarchive.write_open_fd(b->archive, fd))
		status = bundle_fail(b);
	for (size_t i = 0; !status && i < count; i++)
		status = bundle_collect(b, &bundle_parts[i]);
	if (!status)
		status = bundle_add(b, "README", tally_buf_bytes(&b->readme));
	if (!status && libarchive.write_close(b->archive) != ARCHIVE_OK)
		status = bundle_fail(b);
	(void)libarchive.write_free(b->archive);
	tally_buf_fini(&b->readme);
	return status;
}

static int bundle_write_file(struct bundle *b)
{
	struct tally_errmsg msg;
	int fd, status;
	const int err = tally_file_open(
	    NULL, b->path, O_WRONLY | O_CREAT | O_EXCL, &fd, &msg);

	if (err)
		return cli_fail(b->cli, NULL, err, msg.text);
	status = bundle_write(b, fd);
	if (close(fd) != 0 && !status)
		status = cli_fail(b->cli, b->path, TALLY_EIO, strerror(errno));
	if (status)
		(void)!tally_file_unlink(NULL, b->path, NULL);
	else
		(void)puts(b->path);
	return status;
}

int cli_support_bundle(struct cli *c)
{
	struct bundle b = {.cli = c, .time = time(NULL)};
	char path[sizeof(b.name) + sizeof(".tar.gz")];
	struct tally_errmsg msg;
	bool is_stdout;
	struct tm utc;
	int status;

	(void)strftime(b.name, sizeof(b.name), "tally-support-%Y%m%dT%H%M%SZ",
	    gmtime_r(&b.time, &utc));
	(void)snprintf(path, sizeof(path), "%s.tar.gz", b.name);
	b.path = c->n_args ? c->args[0] : path;
	is_stdout =
	    strcmp(b.path, "-") == 0 || strcmp(b.path, "/dev/stdout") == 0;
	if (c->given[CLI_JSON])
		return cli_misuse(c, "--json", "the output is an archive");
	if (is_stdout && isatty(STDOUT_FILENO))
		return cli_misuse(c, "-", "standard output is a terminal");
	if (libarchive_load(&msg))
		return cli_fail(c, NULL, TALLY_ENOTSUP, msg.text);
	c->subject = c->cmd->name;
	bundle_begin_call(c, &bundle_parts[0]);
	status = cli_send(c, NULL);
	if (status)
		return status;
	return is_stdout ? bundle_write(&b, STDOUT_FILENO)
			 : bundle_write_file(&b);
}
