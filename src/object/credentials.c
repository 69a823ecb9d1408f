/* SPDX-License-Identifier: Apache-2.0
 *
 * The choice of a source of credentials, and the cache that all clients of the
 * process share.
 *
 * The shared files are read for every request, so a change applies at once.
 * The first source that is configured is used; a later one never stands in for
 * it, because that would be another identity. Temporary credentials are fetched
 * by one thread at a time: before they expire, and when a server rejects them.
 * If a source fails, its previous credentials remain in use until they are
 * rejected, so only the server's clock decides when they have expired.
 */
#include <config.h>

#include "object/credentials.h"

#include <ctype.h>
#include <poll.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "base/file.h"
#include "base/mem.h"

enum {
	FILE_MAX = 1 << 20,
	REFRESH_MARGIN_MS = 5 * 60 * 1000, /* before expiry */
	REFRESH_MIN_MS = 1000,
	REFRESH_MAX_MS = 3600 * 1000,
	FAILURE_PAUSE_MS = 10000,
	CANCEL_POLL_MS = 20,
};

static struct {
	pthread_mutex_t lock;
	bool is_fetching;
	char *where; /* the source of keys; NULL for a profile's own */
	struct s3_credentials keys;
	tally_msec refresh_ms;
} cache = {.lock = PTHREAD_MUTEX_INITIALIZER};

const char *s3_setting(
    const char *value, const char *variable, const char *fallback)
{
	if (!value || !value[0])
		value = getenv(variable);
	return value && value[0] ? value : fallback;
}

bool s3_credentials_equal(
    const struct s3_credentials *a, const struct s3_credentials *b)
{
	return !strcmp(a->id, b->id) && !strcmp(a->secret, b->secret) &&
	       !strcmp(a->token, b->token);
}

int s3_credentials_fixed(struct s3_credentials *out, struct tally_errmsg *msg)
{
	const char *id = s3_setting(NULL, "AWS_ACCESS_KEY_ID", NULL);
	const char *secret = s3_setting(NULL, "AWS_SECRET_ACCESS_KEY", NULL);
	const char *token = getenv("AWS_SESSION_TOKEN");

	out->id[0] = '\0';
	if ((!id && !secret) ||
	    !s3_credentials_set(out, id, secret, token, NULL, msg))
		return 0;
	tally_fail_prefix(
	    msg, "check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY");
	return TALLY_EINVAL;
}

/* --- the shared files */

/* The contents of the credentials file and of the config file,
 * in this order. */
struct profile {
	const char *name;
	struct tally_buf files[2];
};

static struct tally_bytes trim(struct tally_bytes b)
{
	while (b.len && isspace(b.p[0]))
		b = tally_bytes(b.p + 1, b.len - 1);
	while (b.len && isspace(b.p[b.len - 1]))
		b.len--;
	return b;
}

/* Report whether line is [NAME] or [profile NAME]. */
static bool is_section(struct tally_bytes line, const char *name)
{
	const size_t skip = strlen("[profile");

	line = tally_bytes_cut(&line, ']');
	if (line.len > skip && !memcmp(line.p, "[profile", skip) &&
	    isspace(line.p[skip]))
		line = tally_bytes(line.p + skip, line.len - skip);
	else
		line = tally_bytes(line.p + 1, line.len - 1);
	return tally_bytes_eq(trim(line), tally_bytes_str(name));
}

/* Return the value of key in one file, which the caller frees, or NULL. */
static char *file_value(const struct profile *p, int file, const char *key)
{
	struct tally_bytes rest = tally_buf_bytes(&p->files[file]), found = {0};
	/* The AWS CLI has this one below "s3 =". */
	const bool may_be_nested = !strcmp(key, "addressing_style");
	bool is_inside = false, is_nested = false;

	while (rest.len) {
		struct tally_bytes raw = tally_bytes_cut(&rest, '\n');
		struct tally_bytes value = trim(raw), name;

		if (!value.len || value.p[0] == '#' || value.p[0] == ';')
			continue;
		if (is_nested && isspace(raw.p[0]) && !may_be_nested)
			continue;
		if (value.p[0] == '[') {
			is_inside = is_section(value, p->name);
			is_nested = false;
			continue;
		}
		name = trim(tally_bytes_cut(&value, '='));
		is_nested = !value.len; /* "s3 =" precedes indented settings */
		if (is_inside && name.len == strlen(key) &&
		    !strncasecmp((const char *)name.p, key, name.len))
			found = trim(value);
	}
	return found.len ? tally_memdup(found.p, found.len) : NULL;
}

static char *profile_value(const struct profile *p, const char *key)
{
	char *value = file_value(p, 0, key);

	return value ? value : file_value(p, 1, key);
}

static bool profile_exists(const struct profile *p)
{
	for (int i = 0; i < 2; i++) {
		struct tally_bytes rest = tally_buf_bytes(&p->files[i]);

		while (rest.len) {
			struct tally_bytes line =
			    trim(tally_bytes_cut(&rest, '\n'));

			if (line.len && line.p[0] == '[' &&
			    is_section(line, p->name))
				return true;
		}
	}
	return false;
}

/* The caller calls profile_fini() in any case. */
static int profile_load(struct profile *p, const struct object_store_opts *opts,
    struct tally_errmsg *msg)
{
	static const char *const files[2][2] = {
	    {"AWS_SHARED_CREDENTIALS_FILE", "credentials"},
	    {"AWS_CONFIG_FILE", "config"}};
	int err = 0;

	*p = (struct profile){
	    .name = s3_setting(NULL, "AWS_PROFILE", "default")};
	if (opts->credentials_file && *opts->credentials_file) {
		tally_buf_init(&p->files[0], FILE_MAX);
		err = tally_file_get(opts->credentials_file, &p->files[0], msg);
		return err ? TALLY_EPERM : 0;
	}
	for (int i = 0; !err && i < 2; i++) {
		char *usual = tally_format(
		    "%s/.aws/%s", s3_setting(NULL, "HOME", ""), files[i][1]);
		const char *path = s3_setting(NULL, files[i][0], usual);

		tally_buf_init(&p->files[i], FILE_MAX);
		/* A service may have no access to its home directory. */
		err = tally_file_get(
		    path, &p->files[i], path == usual ? NULL : msg);
		if (err == TALLY_ENOTFOUND || path == usual)
			err = 0;
		free(usual);
	}
	return err ? TALLY_EPERM : 0;
}

static void profile_fini(struct profile *p)
{
	tally_buf_fini(&p->files[0]);
	tally_buf_fini(&p->files[1]);
}

char *s3_profile_setting(const struct object_store_opts *opts, const char *key)
{
	struct profile p;
	char *value =
	    profile_load(&p, opts, NULL) ? NULL : profile_value(&p, key);

	profile_fini(&p);
	return value;
}

/* Copy the profile's keys, or return TALLY_ENOTFOUND. */
static int profile_keys(const struct profile *p, struct s3_credentials *out,
    struct tally_errmsg *msg)
{
	char *role = profile_value(p, "role_arn");
	char *sso_role = profile_value(p, "sso_role_name");
	int err = TALLY_ENOTFOUND;

	if (role || sso_role)
		err = tally_fail(msg, TALLY_EPERM,
		    "role_arn and single sign-on are not supported; "
		    "use a credential_process such as `aws configure export-credentials`");
	for (int i = 0; err == TALLY_ENOTFOUND && i < 2; i++) {
		char *id = file_value(p, i, "aws_access_key_id");
		char *secret = file_value(p, i, "aws_secret_access_key");
		char *token = file_value(p, i, "aws_session_token");

		if (id || secret)
			err = s3_credentials_set(
			    out, id, secret, token, NULL, msg);
		free(id);
		free(secret);
		free(token);
	}
	free(role);
	free(sso_role);
	if (err && err != TALLY_ENOTFOUND)
		tally_fail_prefix(msg, "AWS profile \"%s\"", p->name);
	return err;
}

/* --- temporary credentials */

/* Choose a source. The caller frees *out_where. */
static int choose_source(const struct profile *p, s3_source_fn **out,
    char **out_where, struct tally_errmsg *msg)
{
	const char *token =
	    s3_setting(NULL, "AWS_WEB_IDENTITY_TOKEN_FILE", NULL);
	const char *path =
	    s3_setting(NULL, "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", NULL);
	const char *url =
	    s3_setting(NULL, "AWS_CONTAINER_CREDENTIALS_FULL_URI", NULL);
	const char *file = s3_setting(
	    NULL, "AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials");

	*out_where = profile_value(p, "credential_process");
	if (*out_where) {
		*out = s3_from_process;
	} else if (strcmp(p->name, "default") && !profile_exists(p)) {
		return tally_fail(msg, TALLY_EPERM,
		    "no S3 credentials: "
		    "AWS_PROFILE is \"%s\", but neither %s nor the config file has that profile",
		    p->name, file);
	} else if (token) {
		*out = s3_from_web_identity;
		*out_where = tally_strdup(token);
	} else if (path || url) {
		*out = s3_from_container;
		*out_where = path ? tally_format("http://169.254.170.2%s", path)
				  : tally_strdup(url);
	} else {
		*out = s3_from_instance;
		*out_where = tally_strdup(
		    s3_setting(NULL, "AWS_EC2_METADATA_SERVICE_ENDPOINT",
			"http://169.254.169.254"));
	}
	return 0;
}

/* Return the milliseconds for which keys may be used without a refresh. */
static tally_msec refresh_delay(
    const struct s3_credentials *keys, tally_nsec now_ns)
{
	const tally_msec left_ms = (keys->expires_ns - now_ns) / 1000000;
	const tally_msec delay_ms = left_ms > 2 * REFRESH_MARGIN_MS
					? left_ms - REFRESH_MARGIN_MS
					: left_ms / 2;

	if (!keys->expires_ns || delay_ms > REFRESH_MAX_MS)
		return REFRESH_MAX_MS;
	return delay_ms < REFRESH_MIN_MS ? REFRESH_MIN_MS : delay_ms;
}

/* With the lock held, report whether the cache has keys from `where` that can
 * be used in place of `rejected`, which may be NULL. */
static bool cache_has(const char *where, const struct s3_credentials *rejected)
{
	const bool is_same_source = where && cache.where
					? !strcmp(where, cache.where)
					: where == cache.where;

	if (!cache.keys.id[0] || !is_same_source)
		return false;
	return !rejected || !s3_credentials_equal(rejected, &cache.keys);
}

static void cache_store(const char *where, const struct s3_credentials *keys)
{
	free(cache.where);
	cache.where = where ? tally_strdup(where) : NULL;
	cache.keys = *keys;
	cache.refresh_ms =
	    tally_clock_mono_ms() + refresh_delay(keys, tally_clock_real_ns());
}

/* Make sure that the cache has keys from the source. The lock is held on entry
 * and on return, but not while waiting. */
static int cache_refresh(s3_source_fn *fetch, const char *where,
    const struct object_store_opts *opts, const struct s3_credentials *rejected,
    struct tally_errmsg *msg)
{
	struct s3_credentials fresh;
	int err = 0;

	while (!err && cache.is_fetching && !cache_has(where, rejected)) {
		pthread_mutex_unlock(&cache.lock);
		poll(NULL, 0, CANCEL_POLL_MS);
		if (opts->is_cancelled && opts->is_cancelled(opts->arg))
			err = tally_fail(msg, TALLY_EINTR, "cancelled");
		pthread_mutex_lock(&cache.lock);
	}
	if (err || cache.is_fetching ||
	    (cache_has(where, rejected) &&
		tally_clock_mono_ms() < cache.refresh_ms))
		return err;
	cache.is_fetching = true;
	pthread_mutex_unlock(&cache.lock);
	err = fetch(where, opts, &fresh, msg);
	pthread_mutex_lock(&cache.lock);
	cache.is_fetching = false;
	if (!err)
		cache_store(where, &fresh);
	else if (cache_has(where, rejected))
		cache.refresh_ms = tally_clock_mono_ms() + FAILURE_PAUSE_MS;
	return err;
}

int s3_credentials_find(const struct object_store_opts *opts, bool was_rejected,
    struct s3_credentials *keys, struct tally_errmsg *msg)
{
	const struct s3_credentials *rejected = was_rejected ? keys : NULL;
	struct s3_credentials own;
	s3_source_fn *fetch = NULL;
	char *where = NULL;
	struct profile p;
	int err = profile_load(&p, opts, msg);

	if (!err)
		err = profile_keys(&p, &own, msg);
	if (err == TALLY_ENOTFOUND)
		err = choose_source(&p, &fetch, &where, msg);
	if (fetch == s3_from_process && opts->refuses_process)
		err = tally_fail(msg, TALLY_EPERM,
		    "no S3 credentials: the node's credential_process is not run with your rights; "
		    "if you trust it, name its file in AWS_SHARED_CREDENTIALS_FILE");
	profile_fini(&p);
	pthread_mutex_lock(&cache.lock);
	if (!err && fetch)
		err = cache_refresh(fetch, where, opts, rejected, msg);
	else if (!err)
		cache_store(NULL, &own);
	/* A profile has no keys for a moment while its file is rewritten. */
	if (err != TALLY_EINTR &&
	    (cache_has(where, rejected) || cache_has(NULL, rejected)))
		err = 0;
	if (!err)
		*keys = cache.keys;
	pthread_mutex_unlock(&cache.lock);
	free(where);
	return err;
}
