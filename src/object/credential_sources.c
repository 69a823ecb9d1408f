/* SPDX-License-Identifier: Apache-2.0
 *
 * Fetching temporary credentials. See "Standardized credential providers" in
 * the AWS SDKs and Tools Reference Guide.
 */
#include <config.h>

#include "object/credentials.h"

#include <cJSON.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/file.h"
#include "base/json_reader.h"
#include "base/libc.h"
#include "base/libcurl.h"
#include "base/mem.h"
#include "object/request.h"

enum {
	TEXT_MAX = 64 << 10,
	PROCESS_TIMEOUT_MS = 30000,
	PROCESS_POLL_MS = 20,
	/* Short, since most hosts have no metadata service. */
	DETECT_TIMEOUT_MS = 1000,
	REQUEST_TIMEOUT_MS = 10000,
};

/* Copy text if it fits and is safe in a header. NULL counts as empty. */
static bool copy_text(char *out, size_t size, const char *text)
{
	size_t len = 0;

	for (; text && text[len]; len++) {
		if (len == size - 1 || (uint8_t)text[len] < ' ')
			return false;
		out[len] = text[len];
	}
	out[len] = '\0';
	return true;
}

int s3_credentials_set(struct s3_credentials *out, const char *id,
    const char *secret, const char *token, const char *expiry,
    struct tally_errmsg *msg)
{
	out->expires_ns = 0;
	if (!copy_text(out->id, sizeof(out->id), id) ||
	    !copy_text(out->secret, sizeof(out->secret), secret) ||
	    !copy_text(out->token, sizeof(out->token), token))
		return tally_fail(msg, TALLY_EPERM,
		    "a key is too long or contains a control character");
	if (!out->id[0] || !out->secret[0])
		return tally_fail(msg, TALLY_EPERM, "the %s is missing",
		    out->id[0] ? "secret access key" : "access key ID");
	if (expiry && expiry[0] && !tally_clock_parse(expiry, &out->expires_ns))
		return tally_fail(
		    msg, TALLY_EPERM, "the expiration is not an RFC 3339 time");
	return 0;
}

static int parse_json(const struct tally_buf *text, const char *token_member,
    struct s3_credentials *out, struct tally_errmsg *msg)
{
	cJSON *json = json_parse(text);
	int err =
	    json ? s3_credentials_set(out, json_get_str(json, "AccessKeyId"),
		       json_get_str(json, "SecretAccessKey"),
		       json_get_str(json, token_member),
		       json_get_str(json, "Expiration"), msg)
		 : tally_fail(msg, TALLY_EPERM, "the result is not JSON");

	cJSON_Delete(json);
	return err;
}

/* Return the first line of b, which the caller frees. */
static char *first_line(const struct tally_buf *b)
{
	char *line = b->len ? tally_memdup(b->p, b->len) : tally_strdup("");

	line[strcspn(line, "\r\n")] = '\0';
	return line;
}

static bool is_cancelled(const struct object_store_opts *opts)
{
	return opts->is_cancelled && opts->is_cancelled(opts->arg);
}

/* --- credential_process */

/* Run command in its own process group. Its error output could contain secrets
 * and is discarded. Returns an errno. */
static int spawn(const char *command, int output, pid_t *out_pid)
{
	char shell[] = "/bin/sh", option[] = "-c";
	char *argv[] = {shell, option, tally_strdup(command), NULL};
	posix_spawn_file_actions_t files;
	posix_spawnattr_t attr;
	sigset_t none, all;
	int sys = ENOMEM;

	sigemptyset(&none);
	sigfillset(&all);
	posix_spawnattr_init(&attr);
	posix_spawnattr_setsigmask(&attr, &none);
	posix_spawnattr_setsigdefault(&attr, &all);
	posix_spawnattr_setflags(&attr, POSIX_SPAWN_SETSID |
					    POSIX_SPAWN_SETSIGMASK |
					    POSIX_SPAWN_SETSIGDEF);
	posix_spawn_file_actions_init(&files);
	if (!posix_spawn_file_actions_adddup2(&files, output, STDOUT_FILENO) &&
	    !posix_spawn_file_actions_addopen(
		&files, STDIN_FILENO, "/dev/null", O_RDWR, 0) &&
	    !posix_spawn_file_actions_adddup2(
		&files, STDIN_FILENO, STDERR_FILENO) &&
	    !posix_spawn_file_actions_addclosefrom_np(
		&files, STDERR_FILENO + 1))
		sys = posix_spawn(out_pid, shell, &files, &attr, argv, environ);
	posix_spawn_file_actions_destroy(&files);
	posix_spawnattr_destroy(&attr);
	free(argv[2]);
	return sys;
}

/* At the end of the output, p is no longer polled. */
static void read_output(struct pollfd *p, struct tally_buf *out)
{
	char block[4096];
	const ssize_t n = read(p->fd, block, sizeof(block));

	if (n > 0)
		tally_buf_put(out, block, (size_t)n);
	else
		p->fd = -1;
}

/* Append the output of the process to out, and reap it. */
static int collect(pid_t pid, int fd, const struct object_store_opts *opts,
    struct tally_buf *out, struct tally_errmsg *msg)
{
	const tally_msec end_ms = tally_clock_mono_ms() + PROCESS_TIMEOUT_MS;
	struct pollfd p = {.fd = fd, .events = POLLIN};
	int status = 0, err = 0;
	bool has_exited = false;

	while (!err) {
		if (poll(&p, 1, has_exited ? 0 : PROCESS_POLL_MS) > 0)
			read_output(&p, out);
		else if (has_exited)
			break;
		has_exited = has_exited || waitpid(pid, &status, WNOHANG) != 0;
		if (is_cancelled(opts))
			err = tally_fail(msg, TALLY_EINTR, "cancelled");
		else if (out->err)
			err = tally_fail(
			    msg, TALLY_EPERM, "its output is too long");
		else if (tally_clock_mono_ms() > end_ms)
			err = tally_fail(msg, TALLY_EPERM, "it timed out");
	}
	if (!has_exited) {
		kill(-pid, SIGKILL);
		while (waitpid(pid, NULL, 0) < 0 && errno == EINTR)
			;
	}
	if (!err && status)
		err = tally_fail(msg, TALLY_EPERM,
		    "it ended with status %d; run it as this user to see why",
		    WIFEXITED(status) ? WEXITSTATUS(status)
				      : 128 + WTERMSIG(status));
	return err;
}

int s3_from_process(const char *where, const struct object_store_opts *opts,
    struct s3_credentials *out, struct tally_errmsg *msg)
{
	struct tally_buf text = tally_buf(TEXT_MAX);
	int fds[2], err;
	pid_t pid = -1;
	int sys = pipe2(fds, O_CLOEXEC) ? errno : 0;

	if (sys)
		return tally_fail(msg, TALLY_EPERM,
		    "cannot run credential_process: %s", strerror(sys));
	sys = spawn(where, fds[1], &pid);
	close(fds[1]);
	err = sys ? tally_fail(msg, TALLY_EPERM, "%s", strerror(sys))
		  : collect(pid, fds[0], opts, &text, msg);
	close(fds[0]);
	if (!err)
		err = parse_json(&text, "SessionToken", out, msg);
	tally_buf_fini(&text);
	if (err)
		tally_fail_prefix(
		    msg, "no S3 credentials from credential_process");
	return err;
}

/* --- HTTP */

struct credential_call {
	const struct object_store_opts *opts;
	const char *method; /* NULL for GET, or for POST with a form */
	const char *header; /* or NULL */
	const char *form;   /* or NULL; only a form is sent through a proxy */
	long timeout_ms;
	long status; /* 0 without a response */
	struct tally_buf response;
};

static struct credential_call call_new(const struct object_store_opts *opts)
{
	struct credential_call c = {
	    .opts = opts, .timeout_ms = REQUEST_TIMEOUT_MS};

	tally_buf_init(&c.response, TEXT_MAX);
	return c;
}

static size_t on_body(char *p, size_t size, size_t n, void *arg)
{
	struct credential_call *c = arg;

	tally_buf_put(&c->response, p, size * n);
	return c->response.err ? 0 : n;
}

static int on_progress(void *arg, curl_off_t to_receive, curl_off_t received,
    curl_off_t to_send, curl_off_t sent)
{
	(void)to_receive, (void)received, (void)to_send, (void)sent;
	return is_cancelled(((struct credential_call *)arg)->opts);
}

static CURLcode perform(struct credential_call *c, CURL *h, const char *url)
{
	const char *bundle = s3_setting(NULL, "AWS_CA_BUNDLE", NULL);
	struct curl_slist *headers =
	    c->header ? libcurl.slist_append(NULL, c->header) : NULL;
	CURLcode rc;

	libcurl.easy_setopt(h, CURLOPT_URL, url);
	libcurl.easy_setopt(
	    h, CURLOPT_PROTOCOLS, (long)(CURLPROTO_HTTP | CURLPROTO_HTTPS));
	libcurl.easy_setopt(h, CURLOPT_HTTPHEADER, headers);
	libcurl.easy_setopt(h, CURLOPT_CUSTOMREQUEST, c->method);
	if (c->form || c->method)
		libcurl.easy_setopt(
		    h, CURLOPT_POSTFIELDS, c->form ? c->form : "");
	if (!c->form)
		libcurl.easy_setopt(h, CURLOPT_PROXY, "");
	if (bundle)
		libcurl.easy_setopt(h, CURLOPT_CAINFO, bundle);
	libcurl.easy_setopt(h, CURLOPT_NOSIGNAL, 1L);
	libcurl.easy_setopt(h, CURLOPT_WRITEFUNCTION, on_body);
	libcurl.easy_setopt(h, CURLOPT_WRITEDATA, c);
	libcurl.easy_setopt(h, CURLOPT_XFERINFOFUNCTION, on_progress);
	libcurl.easy_setopt(h, CURLOPT_XFERINFODATA, c);
	libcurl.easy_setopt(h, CURLOPT_NOPROGRESS, 0L);
	rc = s3_perform(h, CURLOPT_TIMEOUT_MS, c->timeout_ms);
	libcurl.easy_getinfo(h, CURLINFO_RESPONSE_CODE, &c->status);
	libcurl.slist_free_all(headers);
	return rc;
}

/* Request base followed by path, and replace c->response. */
static int call_send(struct credential_call *c, const char *base,
    const char *path, struct tally_errmsg *msg)
{
	const size_t len = strlen(base);
	char *url = tally_format(
	    "%s%s", base, path + (*path == '/' && base[len - 1] == '/'));
	CURL *h = libcurl.easy_init();
	char code[S3_XML_TEXT_MAX];
	CURLcode rc;

	tally_buf_reset(&c->response);
	rc = h ? perform(c, h, url) : CURLE_OUT_OF_MEMORY;
	libcurl.easy_cleanup(h);
	free(url);
	if (rc)
		return tally_fail(msg,
		    rc == CURLE_ABORTED_BY_CALLBACK ? TALLY_EINTR : TALLY_ECONN,
		    "%s", libcurl.easy_strerror(rc));
	if (c->status == 200)
		return 0;
	s3_xml_find(tally_buf_bytes(&c->response), "Code", code);
	return tally_fail(msg,
	    c->status == 429 || c->status >= 500 || !strcmp(code, "Throttling")
		? TALLY_ECONN
		: TALLY_EPERM,
	    "HTTP %ld%s%s", c->status, code[0] ? " " : "", code);
}

/* Read the token in a file, which its issuer replaces from time to time. */
static int read_token(const char *path, char **out, struct tally_errmsg *msg)
{
	struct tally_buf text = tally_buf(TEXT_MAX);
	int err;

	err = tally_file_get(path, &text, msg);
	*out = first_line(&text);
	tally_buf_fini(&text);
	return err ? TALLY_EPERM : 0;
}

static int parse_sts(struct tally_bytes document, struct s3_credentials *out,
    struct tally_errmsg *msg)
{
	static const char *const names[] = {
	    "AccessKeyId", "SecretAccessKey", "SessionToken", "Expiration"};
	char values[4][S3_XML_TEXT_MAX];

	for (size_t i = 0; i < 4; i++)
		s3_xml_find(document, names[i], values[i]);
	return s3_credentials_set(
	    out, values[0], values[1], values[2], values[3], msg);
}

int s3_from_web_identity(const char *where,
    const struct object_store_opts *opts, struct s3_credentials *out,
    struct tally_errmsg *msg)
{
	char *amazon = s3_amazon_url("sts", opts->region);
	const char *url = s3_setting(NULL, "AWS_ENDPOINT_URL_STS",
	    s3_setting(NULL, "AWS_ENDPOINT_URL", amazon));
	struct credential_call c = call_new(opts);
	struct tally_buf form = tally_buf(4 * TEXT_MAX);
	char *token;
	int err = read_token(where, &token, msg);

	tally_buf_str(&form,
	    "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleArn=");
	s3_put_encoded(&form, s3_setting(NULL, "AWS_ROLE_ARN", ""), false);
	tally_buf_str(&form, "&RoleSessionName=");
	s3_put_encoded(
	    &form, s3_setting(NULL, "AWS_ROLE_SESSION_NAME", "tallyfs"), false);
	tally_buf_str(&form, "&WebIdentityToken=");
	s3_put_encoded(&form, token, false);
	tally_buf_u8(&form, 0);
	c.form = (const char *)form.p;
	if (!err && form.err)
		err = tally_fail(msg, TALLY_EPERM, "the request is too large");
	if (!err)
		err = call_send(&c, url, "/", msg);
	if (!err)
		err = parse_sts(tally_buf_bytes(&c.response), out, msg);
	if (err)
		tally_fail_prefix(
		    msg, "no S3 credentials for the web identity from %s", url);
	tally_buf_fini(&c.response);
	tally_buf_fini(&form);
	free(token);
	free(amazon);
	return err;
}

int s3_from_container(const char *where, const struct object_store_opts *opts,
    struct s3_credentials *out, struct tally_errmsg *msg)
{
	const char *file =
	    s3_setting(NULL, "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", NULL);
	struct credential_call c = call_new(opts);
	char *token = NULL, *header;
	int err = file ? read_token(file, &token, msg) : 0;

	/* libcurl omits a header without a value. */
	c.header = header = tally_format("Authorization: %s",
	    s3_setting(token, "AWS_CONTAINER_AUTHORIZATION_TOKEN", ""));
	if (!err)
		err = call_send(&c, where, "", msg);
	if (!err)
		err = parse_json(&c.response, "Token", out, msg);
	if (err)
		tally_fail_prefix(
		    msg, "no S3 credentials from the container's endpoint");
	tally_buf_fini(&c.response);
	free(header);
	free(token);
	return err;
}

/* Fetch the credentials of the instance's role. c holds the session token. */
static int fetch_role(struct credential_call *c, const char *base,
    struct s3_credentials *out, struct tally_errmsg *msg)
{
	const char *roles = "/latest/meta-data/iam/security-credentials/";
	char *token = first_line(&c->response);
	char *header = tally_format("X-aws-ec2-metadata-token: %s", token);
	char *role, *path;
	int err;

	c->method = NULL;
	c->header = header;
	c->timeout_ms = REQUEST_TIMEOUT_MS;
	err = call_send(c, base, roles, msg);
	role = first_line(&c->response);
	path = tally_format("%s%s", roles, role);
	if (!err)
		err = call_send(c, base, path, msg);
	if (!err)
		err = parse_json(&c->response, "Token", out, msg);
	c->header = NULL;
	free(path);
	free(role);
	free(header);
	free(token);
	return err;
}

int s3_from_instance(const char *where, const struct object_store_opts *opts,
    struct s3_credentials *out, struct tally_errmsg *msg)
{
	struct credential_call c = call_new(opts);
	int err;

	c.method = "PUT";
	c.header = "X-aws-ec2-metadata-token-ttl-seconds: 300";
	c.timeout_ms = DETECT_TIMEOUT_MS;
	if (!strcasecmp(
		s3_setting(NULL, "AWS_EC2_METADATA_DISABLED", ""), "true"))
		err = tally_fail(msg, TALLY_EPERM, "disabled");
	else
		err = call_send(&c, where, "/latest/api/token", msg);
	if (!err)
		err = fetch_role(&c, where, out, msg);
	else if (err == TALLY_ECONN && !c.status) /* there is no such service */
		err = TALLY_EPERM;
	if (err)
		tally_fail_prefix(msg,
		    "no S3 credentials; "
		    "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, "
		    "or s3.credentials_file, or attach an instance role; "
		    "in a container, that needs a hop limit of 2; instance metadata");
	tally_buf_fini(&c.response);
	return err;
}
