// SPDX-License-Identifier: Apache-2.0
/* Client creation and the pool of idle connections. */
#include <config.h>

#include "client/client_priv.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <sodium.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/mem.h"
#include "base/redact.h"
#include "base/test_hooks.h"
#include "wire/path.h"
#include "wire/record/lock.h"

#define SYSTEM_SOCKET "/run" CLIENT_SOCKET

static bool open_is_absent(const char *path)
{
	return access(path, F_OK) != 0 && errno == ENOENT;
}

char *tally_default_source(void)
{
	const char *dir = secure_getenv("XDG_RUNTIME_DIR");
	char *own;

	if (geteuid() == 0 || !dir || !*dir)
		return tally_strdup(SYSTEM_SOCKET);
	own = tally_format("%s" CLIENT_SOCKET, dir);
	if (!open_is_absent(own) || open_is_absent(SYSTEM_SOCKET))
		return own;
	free(own);
	return tally_strdup(SYSTEM_SOCKET);
}

static int open_sources(
    struct tally *t, const char *list, struct tally_errmsg *msg)
{
	const int err =
	    tally_sources_parse(list, &t->sources, &t->n_sources, msg);

	if (!err && !tally_order_is_forced())
		tally_sources_shuffle(t->sources, t->n_sources);
	return err;
}

/* Read an API key: the contents of file up to the first space or control
 * byte. */
static int open_key(const char *file, char **out, struct tally_errmsg *msg)
{
	char text[CLIENT_KEY_MAX + 1];
	size_t len = 0;
	ssize_t n = 1;
	int fd = open(file, O_RDONLY | O_CLOEXEC);
	int err = 0;

	if (fd < 0 && tally_has_secret(file))
		return tally_fail(msg, TALLY_EINVAL,
		    "an API key was given in place of a file name; "
		    "store the key in a file, and name that file in the option or in TALLY_KEY");
	if (fd < 0)
		return tally_fail(msg, tally_err_from_errno(errno),
		    "cannot open key file %s: %s", tally_redact_file_name(file),
		    strerror(errno));
	while (n > 0 && len < sizeof(text)) {
		n = read(fd, text + len, sizeof(text) - len);
		if (n > 0)
			len += (size_t)n;
	}
	if (n < 0)
		err = tally_fail(msg, tally_err_from_errno(errno),
		    "cannot read key file %s: %s", file, strerror(errno));
	else if (len == sizeof(text))
		err = tally_fail(msg, TALLY_ETOOBIG,
		    "key file %s has more than %d bytes", file, CLIENT_KEY_MAX);
	(void)close(fd);
	for (size_t i = 0; i < len; i++)
		if (text[i] <= ' ' || text[i] > '~')
			len = i;
	if (!err)
		*out = tally_memdup(text, len);
	sodium_memzero(text, sizeof(text));
	return err;
}

char *tally_absolute_path(const char *path)
{
	char *dir = *path == '/' ? NULL : getcwd(NULL, 0);
	char *all = dir ? tally_format("%s/%s", dir, path) : tally_strdup(path);

	free(dir);
	return all;
}

char *tally_holder_name(const char *detail)
{
	char host[HOST_NAME_MAX + 1] = "", *name;

	(void)gethostname(host, sizeof(host) - 1);
	name = detail ? tally_format("%s:%s", host, detail)
		      : tally_format("%s:%ld", host, (long)getpid());
	name[strnlen(name, LOCK_NAME_MAX)] = '\0';
	return name;
}

char *tally_command_name(const char *argv0)
{
	const char *end = argv0 + strcspn(argv0, " \t\n");
	const char *slash = memrchr(argv0, '/', (size_t)(end - argv0));
	const char *name = slash ? slash + 1 : argv0;

	return tally_memdup(name, (size_t)(end - name));
}

static void open_free_secret(char *text)
{
	if (text)
		sodium_memzero(text, strlen(text));
	free(text);
}

/* Make text the newest key, and take ownership of it. */
static void open_add_key(struct tally *t, char *text)
{
	struct tally_key *key = tally_new(struct tally_key);

	*key = (struct tally_key){.older = t->key, .text = text};
	t->key = key;
}

bool tally_key_is_forbidden(const char *file)
{
	return faccessat(AT_FDCWD, file, R_OK, AT_EACCESS) && errno == EACCES;
}

static int open_first_key(struct tally *t, const struct tally_opts *opts,
    const char *sources, struct tally_errmsg *msg)
{
	char *text = NULL;
	const int err = open_key(opts->key_file, &text, msg);

	t->key_file = tally_absolute_path(opts->key_file);
	/* A mount names its users, which the holder of a credential may not. */
	if (err && opts->is_mount && tally_key_is_forbidden(opts->key_file))
		return tally_fail(msg, TALLY_EACCES,
		    "this user may not read the API key in %s; "
		    "use root's mount, or name a key of your own in TALLY_KEY or -o keyfile (see tally-client.conf(5))",
		    opts->key_file);
	if (err && tally_key_is_forbidden(opts->key_file))
		return tally_credentials_open(
		    sources, t->key_file, &t->credentials, msg);
	if (err)
		return err;
	open_add_key(t, text);
	if (opts->checks_key && !tally_has_secret(text))
		return tally_fail(msg, TALLY_EAUTH,
		    "%s does not contain an API key, which begins with tally_; "
		    "for an encryption key, use --encryption-key-file",
		    opts->key_file);
	if (!*text)
		return tally_fail(msg, TALLY_EINVAL,
		    "key file %s does not start with an API key",
		    opts->key_file);
	return 0;
}

const struct tally_key *tally_key_reload(struct tally *t)
{
	char *text = NULL;
	struct stat st;

	/* A pipe can be read only once. */
	if (!t->key || stat(t->key_file, &st) < 0 || !S_ISREG(st.st_mode) ||
	    open_key(t->key_file, &text, NULL))
		return t->key;
	tally_shared_lock();
	if (strcmp(text, t->key->text) != 0 && tally_has_secret(text))
		open_add_key(t, text);
	else
		open_free_secret(text);
	tally_shared_unlock();
	return t->key;
}

void tally_refresh_key(struct tally *t)
{
	(void)tally_key_reload(t);
}

int tally_open(
    const struct tally_opts *opts, struct tally **out, struct tally_errmsg *msg)
{
	const char *tenant = opts->tenant ? opts->tenant : "default";
	struct tally *t;
	char *sources;
	int err;

	err = tally_path_check_tenant(tally_bytes_str(tenant));
	if (err)
		return tally_fail(msg, err, "invalid tenant name '%s'", tenant);
	tally_shared_init();
	t = tally_new(struct tally);
	t->tenant = tally_strdup(tenant);
	/* Requests never name the default, so the key must belong to it. */
	if (opts->tenant && strcmp(tenant, "default") == 0)
		(void)snprintf(t->key_tenant, sizeof(t->key_tenant), "default");
	t->fence = opts->fence ? tally_strdup(opts->fence) : NULL;
	t->deadline_ms =
	    opts->deadline_ms ? opts->deadline_ms : CLIENT_DEADLINE_MS;
	t->connect_ms = opts->connect_ms;
	t->resolve_ms =
	    opts->deadline_ms ? opts->deadline_ms : CLIENT_RESOLVE_MS;
	t->health_ms = CLIENT_HEALTH_MS;
	t->linearizable = opts->linearizable;
	t->outlasts_distrust = opts->outlasts_distrust;
	t->is_mount = opts->is_mount;
	t->cache = opts->cache;
	sources = opts->source && *opts->source ? tally_strdup(opts->source)
						: tally_default_source();
	err = open_sources(t, sources, msg);
	if (!err && opts->key_file)
		err = open_first_key(t, opts, sources, msg);
	free(sources);
	if (!err)
		err = tally_tls_setup(t, opts->ca_file, msg);
	if (err) {
		tally_close(t);
		return err;
	}
	*out = t;
	return 0;
}

struct tally *tally_open_failing(int err, const struct tally_errmsg *msg)
{
	struct tally *t = NULL;

	(void)tally_open(
	    &(struct tally_opts){.source = SYSTEM_SOCKET}, &t, NULL);
	tally_assert(t);
	t->failure = err;
	t->failure_msg = *msg;
	return t;
}

void tally_close(struct tally *t)
{
	if (!t)
		return;
	tally_pool_flush(t, NULL);
	for (struct tally_key *key = t->key, *older; key; key = older) {
		older = key->older;
		open_free_secret(key->text);
		free(key);
	}
	tally_credentials_close(t->credentials);
	free(t->key_file);
	free(t->fence);
	free(t->tenant);
	tally_sources_free(t->sources, t->n_sources);
	tally_tls_free(t->tls);
	free(t);
}

uint64_t tally_seen_revision(const struct tally *t)
{
	return atomic_load(&t->seen);
}

void tally_raise(_Atomic uint64_t *at, uint64_t revision)
{
	uint64_t old = atomic_load(at);

	while (
	    old < revision && !atomic_compare_exchange_weak(at, &old, revision))
		;
}

void tally_observe_revision(struct tally *t, uint64_t revision)
{
	tally_raise(&t->seen, revision);
}

/* Remove and return the first idle connection to s, or to any source if s is
 * NULL. */
static struct tally_conn *open_pool_find(
    struct tally *t, const struct tally_source *s)
{
	struct tally_conn *c = NULL;

	tally_shared_lock();
	for (struct tally_conn **at = &t->idle; *at; at = &(*at)->next) {
		if (s && (*at)->source != s)
			continue;
		c = *at;
		*at = c->next;
		t->idle_count--;
		break;
	}
	tally_shared_unlock();
	return c;
}

struct tally_conn *tally_pool_take(
    struct tally *t, const struct tally_source *s)
{
	struct tally_conn *c;

	while ((c = open_pool_find(t, s)) && !tally_conn_is_usable(c))
		tally_conn_close(c);
	return c;
}

bool tally_pool_has_ready(struct tally *t, const struct tally_source *s)
{
	bool has_ready = false;

	tally_shared_lock();
	for (const struct tally_conn *c = t->idle; c; c = c->next)
		has_ready |= c->source == s && c->reused;
	tally_shared_unlock();
	return has_ready;
}

/* A client goes from node to node during an election. It retains one connection
 * to each, or a fleet would add thousands of handshakes to their work. */
static bool open_pool_accepts(struct tally *t, const struct tally_source *s)
{
	if (t->idle_count >= CLIENT_IDLE_MAX)
		return false;
	if (s == tally_source_current(t))
		return true;
	for (const struct tally_conn *c = t->idle; c; c = c->next)
		if (c->source == s)
			return false;
	return true;
}

void tally_pool_put(struct tally *t, struct tally_conn *c)
{
	struct tally_conn **at = &t->idle;

	c->reused = !c->handshake_ns;
	tally_shared_lock();
	if (open_pool_accepts(t, c->source)) {
		while (c->handshake_ns && *at) /* prefer those that are ready */
			at = &(*at)->next;
		c->next = *at;
		*at = c;
		t->idle_count++;
		c = NULL;
	}
	tally_shared_unlock();
	tally_conn_close(c);
}

void tally_pool_flush(struct tally *t, const struct tally_source *s)
{
	struct tally_conn *c;

	while ((c = open_pool_find(t, s)))
		tally_conn_close(c);
}

unsigned tally_deadline_ms(const struct tally *t)
{
	return t->deadline_ms;
}
