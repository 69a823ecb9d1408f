// SPDX-License-Identifier: Apache-2.0
/* Public interface: creating clients, and their operations on values, events
 * and watches. */
#include <config.h>

#include "libtally/libtally_priv.h"

#include <stdlib.h>
#include <string.h>

#include "base/mem.h"
#include "client/settings.h"

enum { HANDLE_DATA_MAX = 256 << 20, HANDLE_TIMEOUT_MAX_MS = 86400000 };

struct tally_errmsg *libtally_msg(void)
{
	static thread_local struct tally_errmsg msg;

	return &msg;
}

const char *tally_last_error(void)
{
	return libtally_msg()->text;
}

const char *tally_version(void)
{
	return PACKAGE_VERSION;
}

/* --- clients */

static const char *handle_copy(const char *text)
{
	return text ? tally_strdup(text) : NULL;
}

static void handle_free(const char *copy)
{
	free((void *)(uintptr_t)copy);
}

int libtally_open(const struct tally_opts *opts, struct tally_client **out)
{
	struct tally_client *c;
	struct tally *t;
	int err = tally_open(opts, &t, libtally_msg());

	if (err)
		return err;
	c = tally_new(struct tally_client);
	c->t = t;
	c->opts = *opts;
	c->opts.source = handle_copy(opts->source);
	c->opts.tenant = handle_copy(opts->tenant);
	c->opts.key_file = handle_copy(opts->key_file);
	c->opts.ca_file = handle_copy(opts->ca_file);
	c->opts.fence = handle_copy(opts->fence);
	*out = c;
	return 0;
}

void tally_client_close(struct tally_client *client)
{
	if (!client)
		return;
	tally_close(client->t);
	handle_free(client->opts.source);
	handle_free(client->opts.tenant);
	handle_free(client->opts.key_file);
	handle_free(client->opts.ca_file);
	handle_free(client->opts.fence);
	free(client);
}

/* Return the value if option is "name=VALUE", and otherwise NULL. */
static const char *option_value(const char *option, const char *name)
{
	size_t len = strlen(name);

	return strncmp(option, name, len) == 0 && option[len] == '='
		   ? option + len + 1
		   : NULL;
}

static bool option_timeout(const char *text, unsigned *out_ms)
{
	char *end;
	unsigned long ms = strtoul(text, &end, 10);

	*out_ms = (unsigned)ms;
	return *text >= '1' && *text <= '9' && !*end &&
	       ms <= HANDLE_TIMEOUT_MAX_MS;
}

/* Return false if the option is unknown or its value is invalid. */
static bool option_apply(const char *option, struct tally_opts *opts)
{
	const char *value;

	if ((value = option_value(option, "tenant")))
		opts->tenant = value;
	else if ((value = option_value(option, "key_file")))
		opts->key_file = value;
	else if ((value = option_value(option, "ca_file")))
		opts->ca_file = value;
	else if ((value = option_value(option, "fence")))
		opts->fence = value;
	else if ((value = option_value(option, "timeout_ms")))
		return option_timeout(value, &opts->deadline_ms);
	else if (strcmp(option, "consistency=linearizable") == 0)
		opts->linearizable = true;
	else if (strcmp(option, "consistency=local") == 0)
		opts->linearizable = false;
	else if (strcmp(option, "space=keys") == 0)
		opts->cache = false;
	else if (strcmp(option, "space=cache") == 0)
		opts->cache = true;
	else
		return false;
	return true;
}

static const char *handle_getenv(const char *name)
{
	const char *value = secure_getenv(name);

	return value && *value ? value : NULL;
}

int tally_client_open(
    const char *source, const char *const *options, struct tally_client **out)
{
	struct tally_opts opts = {
	    .source = source,
	    .fence = handle_getenv("TALLY_FENCE"),
	    .linearizable = true,
	};
	struct tally_settings settings;
	int err;

	for (; options && *options; options++)
		if (!option_apply(*options, &opts))
			return tally_fail(libtally_msg(), TALLY_EINVAL,
			    "invalid option \"%s\"; see libtally(3)", *options);
	err = tally_settings_init(&settings, &opts, 0, libtally_msg());
	if (err)
		return err;
	tally_settings_apply(&settings, &opts);
	err = libtally_open(&opts, out);
	tally_settings_fini(&settings);
	return err;
}

const char *tally_client_source(const struct tally_client *client)
{
	return tally_source(client->t);
}

uint64_t tally_client_rollbacks(const struct tally_client *client)
{
	return tally_rollbacks(client->t);
}

/* --- values */

int tally_client_get(struct tally_client *client, const char *key,
    char **out_value, size_t *out_len, uint64_t *out_revision)
{
	struct tally_buf value;
	size_t len;
	int err;

	tally_buf_init(&value, HANDLE_DATA_MAX);
	err = tally_get(client->t, tally_bytes_str(key), &value, out_revision,
	    libtally_msg());
	tally_buf_u8(&value, 0);
	if (!err && value.err)
		err = tally_fail(
		    libtally_msg(), value.err, "%s", tally_err_text(value.err));
	if (!err && out_len)
		*out_len = value.len - 1;
	if (!err && out_value)
		*out_value = (char *)tally_buf_take(&value, &len);
	tally_buf_fini(&value);
	return err;
}

int tally_client_set(struct tally_client *client, const char *key,
    const void *value, size_t len, uint64_t ttl_s, uint64_t *out_revision)
{
	return tally_set(client->t, tally_bytes_str(key),
	    tally_bytes(value, len), ttl_s, out_revision, libtally_msg());
}

int tally_client_setnx(struct tally_client *client, const char *key,
    const void *value, size_t len, uint64_t ttl_s, uint64_t *out_revision)
{
	return tally_setnx(client->t, tally_bytes_str(key),
	    tally_bytes(value, len), ttl_s, out_revision, libtally_msg());
}

int tally_client_delete(struct tally_client *client, const char *key)
{
	return tally_delete(
	    client->t, tally_bytes_str(key), NULL, libtally_msg());
}

int tally_client_cas(struct tally_client *client, const char *key,
    uint64_t revision, const void *value, size_t len, uint64_t *out_revision)
{
	return tally_cas(client->t, tally_bytes_str(key), revision,
	    tally_bytes(value, len), out_revision, libtally_msg());
}

int tally_client_cad(
    struct tally_client *client, const char *key, uint64_t revision)
{
	return tally_cad(
	    client->t, tally_bytes_str(key), revision, libtally_msg());
}

int tally_client_bump(struct tally_client *client, const char *key, int64_t by,
    int64_t *out_value)
{
	return tally_bump(
	    client->t, tally_bytes_str(key), by, out_value, libtally_msg());
}

/* --- events and watches */

int tally_client_publish(struct tally_client *client, const char *topic,
    const char *lines, uint64_t *out_sequence)
{
	return tally_publish(client->t, topic, tally_bytes_str(lines),
	    out_sequence, libtally_msg());
}

struct follower {
	struct tally_follow follow;
	tally_line_fn *on_line;
	void *arg;
	bool has_stopped; /* on_line returned nonzero */
};

static int follower_line(const struct tally_line *line, void *arg)
{
	struct follower *f = arg;
	char *text = tally_memdup(line->text.p, line->text.len);
	int result = f->on_line(text, line->op, f->follow.from, f->arg);

	free(text);
	f->has_stopped = result != 0;
	return result;
}

static int follower_run(
    struct tally_client *client, struct follower *f, uint64_t from)
{
	struct tally_response response = {0};
	int err;

	f->follow.has_from = from != TALLY_FROM_NOW;
	f->follow.from = f->follow.has_from ? from : 0;
	f->follow.on_line = follower_line;
	f->follow.arg = f;
	err = tally_follow(client->t, &f->follow, &response);
	/* Preserve the message of a function that failed within on_line. */
	if (!f->has_stopped)
		(void)tally_fail(libtally_msg(), err, "%s",
		    *response.error.text ? response.error.text
					 : tally_err_text(err));
	tally_response_fini(&response);
	return err;
}

int tally_client_watch(struct tally_client *client, const char *prefix,
    uint64_t from, tally_line_fn *on_line, void *arg)
{
	struct follower f = {.follow.prefix = tally_bytes_str(prefix),
	    .on_line = on_line,
	    .arg = arg};

	if (client->opts.cache)
		return tally_fail(libtally_msg(), TALLY_ENOTSUP,
		    "the cache cannot be watched");
	return follower_run(client, &f, from);
}

int tally_client_subscribe(struct tally_client *client, const char *topic,
    uint64_t from, tally_line_fn *on_line, void *arg)
{
	struct follower f = {
	    .follow.topic = topic, .on_line = on_line, .arg = arg};

	return follower_run(client, &f, from);
}
