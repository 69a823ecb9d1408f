// SPDX-License-Identifier: Apache-2.0
/* Reads the node's settings as its service receives them, whether or not that
 * is running. The unit's environment files are read here. `tallyd
 * --print-config` does the rest, so that tally.yaml has only one interpreter.
 *
 * The S3 server and the credentials are taken together or not at all, so that
 * the node's credentials reach only the node's server. */
#include <config.h>

#include "cli/backup/node_settings.h"

#include <ctype.h>
#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <spawn.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/file.h"
#include "base/mem.h"
#include "object/credentials.h"

enum { TEXT_MAX = 1 << 20, VARIABLES_MAX = 512 };

/* The assignments NAME=VALUE of the environment files. A later one prevails. */
struct variables {
	char *items[VARIABLES_MAX];
	size_t count;
};

static const char *const credential_names[] = {"AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_PROFILE",
    "AWS_SHARED_CREDENTIALS_FILE", "AWS_CONFIG_FILE",
    "AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI", NULL};
static const char *const endpoint_names[] = {"TALLY_S3_ENDPOINT",
    "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_STS", NULL};

/* --- The environment files; see EnvironmentFile= in systemd.exec(5) */

static struct tally_bytes trim(struct tally_bytes b)
{
	while (b.len && isspace(b.p[0]))
		b = tally_bytes(b.p + 1, b.len - 1);
	while (b.len && isspace(b.p[b.len - 1]))
		b.len--;
	return b;
}

/* Append a value without its quotes and escapes. Returns false unless it ends
 * where its line does. */
static bool unquote(struct tally_bytes value, struct tally_buf *out)
{
	const bool is_quoted =
	    value.len && (value.p[0] == '"' || value.p[0] == '\'');
	const int quote = is_quoted ? value.p[0] : -1;

	for (size_t i = is_quoted; i < value.len; i++) {
		if (value.p[i] == quote)
			return i + 1 == value.len;
		if (value.p[i] == '\\' && quote != '\'') {
			if (i + 1 == value.len)
				return false;
			if (!is_quoted || strchr("\"\\`$", value.p[i + 1]))
				i++;
		}
		tally_buf_u8(out, value.p[i]);
	}
	return !is_quoted;
}

static int add_line(
    struct variables *v, struct tally_bytes line, struct tally_errmsg *msg)
{
	struct tally_buf item = tally_buf(TEXT_MAX);
	struct tally_bytes name;
	int err = 0;

	if (!line.len || line.p[0] == '#' || line.p[0] == ';')
		return 0;
	if (!memchr(line.p, '=', line.len))
		return 0;
	if (v->count == VARIABLES_MAX)
		return tally_fail(msg, TALLY_ETOOBIG, "too many variables");
	name = trim(tally_bytes_cut(&line, '='));
	tally_buf_put(&item, name.p, name.len);
	tally_buf_u8(&item, '=');
	if (unquote(trim(line), &item) && !item.err)
		v->items[v->count++] = tally_memdup(item.p, item.len);
	else
		err = tally_fail(msg, TALLY_EINVAL,
		    "write NAME=VALUE or NAME=\"VALUE\" on one line");
	tally_buf_fini(&item);
	return err;
}

static bool is_writable_by_others(const char *path)
{
	struct stat st;

	if (stat(path, &st) < 0)
		return false;
	if (st.st_uid != 0 && st.st_uid != geteuid())
		return true;
	return st.st_mode & (S_IWGRP | S_IWOTH);
}

/* Add the variables of a file, if it exists. */
static int add_file(struct variables *v, const char *dir, const char *name,
    struct tally_errmsg *msg)
{
	struct tally_buf text = tally_buf(TEXT_MAX);
	char *path = tally_format("%s/%s", dir, name);
	int err = tally_file_get(path, &text, msg);
	struct tally_bytes rest = tally_buf_bytes(&text);

	/* That user would choose the files and servers that root uses. */
	if (!err && (is_writable_by_others(dir) || is_writable_by_others(path)))
		err = tally_fail(msg, TALLY_EPERM,
		    "another user can change %s; let only root write to it and to its directory",
		    path);
	for (unsigned line = 1; !err && rest.len; line++) {
		err = add_line(v, trim(tally_bytes_cut(&rest, '\n')), msg);
		if (err)
			tally_fail_prefix(msg, "%s:%u", path, line);
	}
	tally_buf_fini(&text);
	free(path);
	return err == TALLY_ENOTFOUND ? 0 : err;
}

/* Return NULL if the variable is absent or empty. */
static const char *variable(const struct variables *v, const char *name)
{
	const size_t len = strlen(name);

	for (size_t i = v->count; i-- > 0;) {
		const char *item = v->items[i];

		if (strncmp(item, name, len) == 0 && item[len] == '=')
			return item[len + 1] ? item + len + 1 : NULL;
	}
	return NULL;
}

/* --- tally.yaml */

/* Return the daemon's environment, in which the first assignment prevails. The
 * caller frees only the array. */
static char **daemon_environment(const struct variables *v)
{
	static char socket[] = "TALLY_SOCKET=";
	static char endpoint[] = "TALLY_S3_ENDPOINT=";
	static char runtime[] = "RUNTIME_DIRECTORY=/run/tally";
	size_t inherited = 0, n = 0;
	char **env;

	while (environ[inherited])
		inherited++;
	env = tally_alloc((v->count + inherited + 4) * sizeof(*env));
	/* tally.yaml may refer to any variable, but the loader's are not for
	 * root.
	 */
	for (size_t i = v->count; i-- > 0;)
		if (strncmp(v->items[i], "LD_", strlen("LD_")) != 0)
			env[n++] = v->items[i];
	/* The caller's values of these are compared with the node's. */
	env[n++] = socket;
	env[n++] = endpoint;
	/* In a container, the daemon has the caller's variables too. */
	for (size_t i = 0; i < inherited; i++)
		env[n++] = environ[i];
	env[n++] = runtime;
	env[n] = NULL;
	return env;
}

/* Return the daemon's program, which the caller frees. The PATH of a cron job
 * lacks sbin. */
static char *find_daemon(void)
{
	char self[PATH_MAX] = "";
	char *path;

	if (readlink("/proc/self/exe", self, sizeof(self) - 1) < 0)
		return tally_strdup("tallyd");
	path = tally_format("%s/../sbin/tallyd", dirname(self));
	if (access(path, X_OK) == 0)
		return path;
	free(path);
	return tally_strdup("tallyd");
}

/* Returns an errno. */
static int spawn_daemon(
    const struct variables *v, char *file, int output, pid_t *out_pid)
{
	char print[] = "--print-config", option[] = "-c";
	char *argv[] = {find_daemon(), print, option, file, NULL};
	char **env = daemon_environment(v);
	posix_spawn_file_actions_t files;
	int sys;

	posix_spawn_file_actions_init(&files);
	sys = posix_spawn_file_actions_adddup2(&files, output, STDOUT_FILENO);
	if (!sys)
		sys = posix_spawnp(out_pid, argv[0], &files, NULL, argv, env);
	posix_spawn_file_actions_destroy(&files);
	free(env);
	free(argv[0]);
	return sys;
}

/* Get {NAME: {value, source}}. tallyd itself reports an invalid setting. */
static int read_config(const struct variables *v, char *file, cJSON **out,
    struct tally_errmsg *msg)
{
	struct tally_buf text = tally_buf(TEXT_MAX);
	char block[4096];
	int fds[2], sys;
	pid_t pid = -1;
	ssize_t n;

	if (pipe2(fds, O_CLOEXEC) < 0)
		return tally_fail_errno(msg, "run", "tallyd");
	sys = spawn_daemon(v, file, fds[1], &pid);
	(void)close(fds[1]);
	while ((n = read(fds[0], block, sizeof(block))) > 0)
		tally_buf_put(&text, block, (size_t)n);
	(void)close(fds[0]);
	*out = json_parse(&text);
	tally_buf_fini(&text);
	if (sys)
		return tally_fail(
		    msg, TALLY_EIO, "cannot run tallyd: %s", strerror(sys));
	(void)waitpid(pid, NULL, 0);
	return *out ? 0
		    : tally_fail(msg, TALLY_EINVAL,
			  "`tallyd --print-config -c %s` failed", file);
}

static const char *setting(
    const cJSON *config, const char *name, const char *otherwise)
{
	const char *value =
	    json_get_str(cJSON_GetObjectItem(config, name), "value");

	return value && *value ? value : otherwise;
}

static bool is_enabled(const cJSON *config, const char *name)
{
	return strcmp(setting(config, name, ""), "yes") == 0;
}

static void take_locations(struct node_settings *s, const cJSON *config)
{
	s->socket = setting(config, "socket", NULL);
	s->backups =
	    setting(config, "backup.s3", setting(config, "backup.dir", NULL));
	if (is_enabled(config, "archive.enabled"))
		s->archive = setting(config, "archive.s3",
		    setting(config, "archive.dir", s->backups));
	s->key_file = setting(config, "backup.key_file", NULL);
	s->passphrase_file = setting(config, "backup.passphrase_file", NULL);
	s->old_key_files = setting(config, "backup.old_key_files", NULL);
	s->allows_plaintext = is_enabled(config, "backup.allow_plaintext");
}

/* --- S3 */

static bool environment_has_credentials(void)
{
	for (size_t i = 0; credential_names[i]; i++)
		if (cli_getenv(credential_names[i]))
			return true;
	return false;
}

/* The command that `tally backup status` prints repeats the node's endpoint. */
static bool environment_has_other_server(const char *endpoint)
{
	for (size_t i = 0; endpoint_names[i]; i++) {
		const char *value = cli_getenv(endpoint_names[i]);

		if (value && (!endpoint || strcmp(value, endpoint) != 0))
			return true;
	}
	return false;
}

static void set_default(const char *name, const char *value)
{
	if (value && !cli_getenv(name))
		(void)setenv(name, value, 1);
}

static bool concerns_s3(const char *name)
{
	const char *suffix = strrchr(name, '_');

	if (strncmp(name, "AWS_", strlen("AWS_")) == 0)
		return true;
	return suffix && strcasecmp(suffix, "_proxy") == 0; /* for libcurl */
}

static void take_s3(
    struct node_settings *s, const cJSON *config, const struct variables *v)
{
	const char *endpoint =
	    setting(config, "s3.endpoint", variable(v, "AWS_ENDPOINT_URL_S3"));

	if (!endpoint)
		endpoint = variable(v, "AWS_ENDPOINT_URL");
	if (environment_has_credentials() ||
	    environment_has_other_server(endpoint))
		return;
	s->endpoint = endpoint;
	s->region =
	    s3_setting(NULL, "AWS_REGION", setting(config, "s3.region", NULL));
	for (size_t i = 0; i < v->count; i++) {
		char *name =
		    tally_memdup(v->items[i], strcspn(v->items[i], "="));

		if (concerns_s3(name))
			set_default(name, variable(v, name));
		free(name);
	}
	s->lends_credentials = environment_has_credentials();
	if (!s->lends_credentials)
		return;
	/* The caller's ~/.aws could name another server. */
	set_default("AWS_SHARED_CREDENTIALS_FILE", "/dev/null");
	set_default("AWS_CONFIG_FILE", "/dev/null");
}

/* --- Loading */

static void load(struct node_settings *s, const char *dir, char *file)
{
	/* The settings point into these. */
	static struct variables v;
	static cJSON *config;
	struct tally_errmsg msg;

	if (add_file(&v, dir, "cluster.env", &msg) ||
	    add_file(&v, dir, "tallyd.env", &msg) ||
	    read_config(&v, file, &config, &msg)) {
		(void)fprintf(stderr,
		    "tally: warning: this node's backup key and S3 credentials are not used: %s\n",
		    msg.text);
		return;
	}
	take_locations(s, config);
	take_s3(s, config, &v);
}

const struct node_settings *node_settings(void)
{
	static struct node_settings settings;
	static bool is_loaded;
	const char *dir = cli_getenv("CONFIGURATION_DIRECTORY");
	char *file;

	if (!dir && geteuid() == 0)
		dir = SYSCONFDIR "/tally";
	if (is_loaded || !dir)
		return &settings;
	is_loaded = true;
	file = tally_format("%s/tally.yaml", dir);
	if (access(file, F_OK) == 0)
		load(&settings, dir, file);
	free(file);
	return &settings;
}

const struct node_settings *node_settings_of_daemon(const struct cli *c)
{
	static const struct node_settings none;
	const struct node_settings *node = node_settings();
	const char *socket = c->given[CLI_SOCKET];

	if (!socket && (c->given[CLI_URL] || cli_getenv("TALLY_URL")))
		return &none;
	if (!socket)
		socket = cli_getenv("TALLY_SOCKET");
	if (socket && node->socket && strcmp(socket, node->socket) != 0)
		return &none;
	return node;
}
