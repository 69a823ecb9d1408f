// SPDX-License-Identifier: Apache-2.0
/* Reads the node's settings as its service receives them, whether or not that
 * is running. `tallyd --print-config` does that, so that the files have only
 * one interpreter.
 *
 * The S3 server and the credentials are taken together or not at all, so that
 * the node's credentials reach only the node's server. */
#include <config.h>

#include "cli/backup/node_settings.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <spawn.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/file.h"
#include "base/mem.h"
#include "object/credentials.h"

enum { TEXT_MAX = 1 << 20 };

static const char *const credential_names[] = {"AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_PROFILE",
    "AWS_SHARED_CREDENTIALS_FILE", "AWS_CONFIG_FILE",
    "AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI", NULL};
static const char *const endpoint_names[] = {"TALLY_S3_ENDPOINT",
    "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_STS", NULL};

/* --- tally.yaml */

/* Return the daemon's environment, in which the first assignment prevails. The
 * caller frees only the array. */
static char **daemon_environment(void)
{
	static char socket[] = "TALLY_SOCKET=";
	static char endpoint[] = "TALLY_S3_ENDPOINT=";
	static char runtime[] = "RUNTIME_DIRECTORY=/run/tally";
	size_t inherited = 0, n = 0;
	char **env;

	while (environ[inherited])
		inherited++;
	env = tally_alloc((inherited + 4) * sizeof(*env));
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
static int spawn_daemon(char *file, int output, pid_t *out_pid)
{
	char print[] = "--print-config", option[] = "-c";
	char *argv[] = {find_daemon(), print, option, file, NULL};
	char **env = daemon_environment();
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
static int read_config(char *file, cJSON **out, struct tally_errmsg *msg)
{
	struct tally_buf text = tally_buf(TEXT_MAX);
	char block[4096];
	int fds[2], sys;
	pid_t pid = -1;
	ssize_t n;

	if (pipe2(fds, O_CLOEXEC) < 0)
		return tally_fail_errno(msg, "run", "tallyd");
	sys = spawn_daemon(file, fds[1], &pid);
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

static void take_s3(struct node_settings *s, const cJSON *config)
{
	const char *endpoint = setting(config, "s3.endpoint", NULL);
	struct stat st;

	if (environment_has_credentials() ||
	    environment_has_other_server(endpoint))
		return;
	s->endpoint = endpoint;
	s->region =
	    s3_setting(NULL, "AWS_REGION", setting(config, "s3.region", NULL));
	s->credentials_file = setting(config, "s3.credentials_file", NULL);
	s->is_service_user = geteuid() != 0 &&
			     stat(setting(config, "data_dir", ""), &st) == 0 &&
			     st.st_uid == geteuid();
}

/* --- Loading */

static void load(struct node_settings *s, char *file)
{
	static cJSON *config; /* the settings point into it */
	struct tally_errmsg msg;

	if (read_config(file, &config, &msg)) {
		(void)fprintf(stderr,
		    "tally: warning: this node's backup key and S3 credentials are not used: %s\n",
		    msg.text);
		return;
	}
	take_locations(s, config);
	take_s3(s, config);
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
		load(&settings, file);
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
