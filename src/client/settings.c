// SPDX-License-Identifier: Apache-2.0
/* Finding and parsing client.conf, and combining it with the environment.
 *
 * The file describes one cluster. Its API key, CA and tenant apply only if each
 * address in use is one of its own. That is decided once, here: a client
 * follows no redirects, and learns no addresses from the nodes.
 *
 * `tally lock` passes its settings to its job in variables that act as a second
 * such file. A job that names another cluster thus sends it no key. */
#include <config.h>

#include "client/settings.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/mem.h"
#include "client/client_priv.h"

#define HOST_FILE SYSCONFDIR "/tally/client.conf"
#define BLANKS " \t\r"

enum { FILE_MAX = 65536 }; /* bytes */
enum variable { VAR_URL, VAR_SOCKET, VAR_KEY, VAR_CA, VAR_TENANT, VARS };

static const char *const variable_names[VARS] = {
    "TALLY_URL", "TALLY_SOCKET", "TALLY_KEY", "TALLY_CA", "TALLY_TENANT"};
static const char *const job_names[VARS] = {[VAR_URL] = "TALLY_LOCK_SOURCE",
    [VAR_KEY] = "TALLY_LOCK_KEY",
    [VAR_CA] = "TALLY_LOCK_CA",
    [VAR_TENANT] = "TALLY_LOCK_TENANT"};

struct conf_file {
	char *path; /* NULL if there is none */
	char *text;
	const char *values[VARS]; /* within text; NULL if unset or empty */
};

static const char *env_value(const char *name)
{
	const char *value = secure_getenv(name);

	return value && *value ? value : NULL;
}

/* --- finding the file */

static bool has_trusted_owner(const struct stat *st)
{
	return st->st_uid == geteuid() || st->st_uid == 0;
}

/* sudo and su may retain the variables of another user. In a directory such as
 * /tmp, any user could plant a link or a FIFO. */
static bool is_trusted_home(const struct stat *st)
{
	return has_trusted_owner(st) && !(st->st_mode & S_IWOTH);
}

/* Return the path of the user's own file, or NULL. The caller frees it. */
static char *own_path(void)
{
	const char *dir = env_value("XDG_CONFIG_HOME"), *below = "";
	struct stat st;

	/* The XDG specification says to ignore a relative path. */
	if (!dir || *dir != '/') {
		dir = env_value("HOME");
		below = "/.config";
	}
	if (!dir || *dir != '/')
		return NULL;
	if (stat(dir, &st) == 0 && !is_trusted_home(&st))
		return NULL;
	return tally_format("%s%s/tally/client.conf", dir, below);
}

/* A broken link or a failing disk must not select another cluster. */
static bool may_exist(const char *path)
{
	struct stat st;

	if (lstat(path, &st) == 0)
		return true;
	return errno != ENOENT && errno != ENOTDIR && errno != EACCES;
}

static char *file_find(void)
{
	char *own = own_path();

	if (own && may_exist(own))
		return own;
	free(own);
	return may_exist(HOST_FILE) ? tally_strdup(HOST_FILE) : NULL;
}

static int file_read(
    struct conf_file *f, FILE *stream, struct tally_errmsg *msg)
{
	struct stat st;
	size_t len;

	if (fstat(fileno(stream), &st))
		return tally_fail_errno(msg, "read", f->path);
	if (strcmp(f->path, HOST_FILE) != 0 && !has_trusted_owner(&st))
		return tally_fail(msg, TALLY_EINVAL,
		    "%s belongs to another user; change its owner, or remove it",
		    f->path);
	f->text = tally_alloc(FILE_MAX + 1);
	len = fread(f->text, 1, FILE_MAX + 1, stream);
	if (ferror(stream))
		return tally_fail_errno(msg, "read", f->path);
	if (len > FILE_MAX || memchr(f->text, '\0', len))
		return tally_fail(msg, TALLY_EINVAL,
		    "%s is not a text file of at most %d bytes", f->path,
		    FILE_MAX);
	f->text[len] = '\0';
	return 0;
}

/* --- parsing; no message quotes a line, which may contain a secret */

static char *skip_blanks(char *p)
{
	return p + strspn(p, BLANKS);
}

/* Remove the quotes and any comment from the text after "=", in place. */
static int parse_value(char *p, const char **out, struct tally_errmsg *msg)
{
	char *value = skip_blanks(p), *end, *rest;
	const char first = *value;

	if (first == '"' || first == '\'') {
		end = strchr(++value, first);
		if (!end)
			return tally_fail(
			    msg, TALLY_EINVAL, "the closing quote is missing");
		rest = skip_blanks(end + 1);
	} else if (first == '#' && value > p) {
		rest = end = value;
	} else {
		end = value + strcspn(value, BLANKS "\"'");
		rest = skip_blanks(end);
	}
	if (*rest && *rest != '#')
		return tally_fail(msg, TALLY_EINVAL,
		    "unexpected text after the value; "
		    "write a list without spaces, and quote a path that has any");
	*end = '\0';
	if (first != '\'' && strpbrk(value, "$`\\"))
		return tally_fail(msg, TALLY_EINVAL,
		    "variables, commands and escapes are not expanded; write the value in full");
	*out = *value ? value : NULL;
	return 0;
}

/* A relative path would name another file in each working directory. */
static int check_path(const char *path, struct tally_errmsg *msg)
{
	if (*path == '/')
		return 0;
	return tally_fail(
	    msg, TALLY_EINVAL, "expected the absolute path of a file");
}

static int check_addresses(const char *list, struct tally_errmsg *msg)
{
	struct tally_source *all = NULL;
	unsigned n = 0;
	int err = tally_sources_parse(list, &all, &n, msg);

	for (unsigned i = 0; !err && i < n; i++)
		if (all[i].path)
			err = check_path(all[i].path, msg);
	tally_sources_free(all, n);
	return err;
}

static int check_value(
    enum variable id, const char *value, struct tally_errmsg *msg)
{
	if (id == VAR_URL && strncmp(value, "http", strlen("http")) != 0)
		return tally_fail(msg, TALLY_EINVAL,
		    "expected http://HOST:PORT or https://HOST:PORT");
	if (id == VAR_URL || id == VAR_SOCKET)
		return check_addresses(value, msg);
	if (id == VAR_KEY || id == VAR_CA)
		return check_path(value, msg);
	if (tally_path_check_tenant(tally_bytes_str(value)))
		return tally_fail(msg, TALLY_EINVAL, "invalid tenant name");
	return 0;
}

static int parse_line(struct conf_file *f, char *line, struct tally_errmsg *msg)
{
	char *name = skip_blanks(line), *equals;
	size_t len = strcspn(name, BLANKS);

	if (!*name || *name == '#' || *name == ';')
		return 0;
	if (tally_bytes_eq(tally_bytes(name, len), tally_bytes_str("export")))
		name = skip_blanks(name + len);
	len = strcspn(name, BLANKS "=");
	equals = skip_blanks(name + len);
	if (*equals != '=')
		return tally_fail(msg, TALLY_EINVAL, "expected NAME=VALUE");
	name[len] = '\0';
	for (enum variable id = 0; id < VARS; id++) {
		int err;

		if (strcmp(name, variable_names[id]) != 0)
			continue;
		err = parse_value(equals + 1, &f->values[id], msg);
		if (err)
			return err;
		if (f->values[id])
			return check_value(id, f->values[id], msg);
		/* The system's CAs select no other cluster, tenant or
		 * rights. */
		if (id == VAR_CA)
			return 0;
		return tally_fail(msg, TALLY_EINVAL,
		    "%s is empty; give a value, or remove the line", name);
	}
	return tally_fail(msg, TALLY_EINVAL,
	    "unknown variable; expected TALLY_URL, TALLY_SOCKET, TALLY_KEY, TALLY_CA or TALLY_TENANT");
}

static int file_parse(struct conf_file *f, struct tally_errmsg *msg)
{
	char *rest = f->text;

	for (unsigned number = 1; rest; number++) {
		struct tally_errmsg reason;

		if (parse_line(f, strsep(&rest, "\n"), &reason))
			return tally_fail(msg, TALLY_EINVAL, "%s:%u: %s",
			    f->path, number, reason.text);
	}
	if (f->values[VAR_URL] || f->values[VAR_SOCKET])
		return 0;
	if (f->values[VAR_KEY] || f->values[VAR_CA] || f->values[VAR_TENANT])
		return tally_fail(msg, TALLY_EINVAL,
		    "%s needs TALLY_URL or TALLY_SOCKET, because its settings apply only to its own addresses",
		    f->path);
	return 0;
}

static int file_load(struct conf_file *f, struct tally_errmsg *msg)
{
	FILE *stream;
	int err;

	f->path = file_find();
	if (!f->path)
		return 0;
	stream = fopen(f->path, "re");
	if (!stream)
		return tally_fail_errno(msg, "read", f->path);
	err = file_read(f, stream, msg);
	(void)fclose(stream);
	return err ? err : file_parse(f, msg);
}

/* --- comparing addresses */

/* How many of the addresses in use are the file's. */
enum overlap { OVERLAP_NONE, OVERLAP_SOME, OVERLAP_ALL };

static enum overlap file_overlap(const struct conf_file *f, const char *source)
{
	struct tally_source *all;
	unsigned n, known = 0;

	if (tally_sources_parse(source, &all, &n, NULL))
		return OVERLAP_NONE; /* tally_open reports it */
	for (unsigned i = 0; i < n; i++)
		known += tally_sources_have(f->values[VAR_URL], &all[i]) ||
			 tally_sources_have(f->values[VAR_SOCKET], &all[i]);
	tally_sources_free(all, n);
	if (!known)
		return OVERLAP_NONE;
	return known < n ? OVERLAP_SOME : OVERLAP_ALL;
}

/* --- precedence */

static void set_default(char **setting, const char *value)
{
	if (!*setting && value)
		*setting = tally_strdup(value);
}

static void set_tenant(struct tally_settings *s, const char *value)
{
	set_default(&s->tenant, value);
	set_default(&s->default_tenant, value);
}

static int take_from_file(struct tally_settings *s, const struct conf_file *f,
    enum overlap overlap, bool wants_key, struct tally_errmsg *msg)
{
	const bool takes_key = wants_key && !s->key_file && f->values[VAR_KEY];
	const bool takes_tenant = !s->tenant && f->values[VAR_TENANT];

	/* Going on without them could write to another tenant. */
	if (overlap == OVERLAP_SOME && (takes_key || takes_tenant))
		return tally_fail(msg, TALLY_EINVAL,
		    "only some of the addresses are in %s, so its %s does not apply; "
		    "add the others there, or give your own",
		    f->path, takes_key ? "API key" : "tenant");
	if (overlap != OVERLAP_ALL)
		return 0;
	s->file = tally_strdup(f->path);
	set_default(&s->ca_file, f->values[VAR_CA]);
	set_tenant(s, f->values[VAR_TENANT]);
	if (takes_key)
		s->key_file = tally_strdup(f->values[VAR_KEY]);
	return 0;
}

/* A script that has failed to name its cluster must not reach the default. */
static int take_addresses(struct tally_settings *s, struct tally_errmsg *msg)
{
	for (enum variable id = VAR_URL; !s->source && id <= VAR_SOCKET; id++) {
		const char *value = secure_getenv(variable_names[id]);

		if (value && !*value)
			return tally_fail(msg, TALLY_EINVAL,
			    "%s is empty; give an address, or unset it",
			    variable_names[id]);
		set_default(&s->source, value);
	}
	return 0;
}

/* The defaults may be another tenant, and more rights. */
static int check_not_empty(
    const struct tally_settings *s, struct tally_errmsg *msg)
{
	if (s->tenant && !*s->tenant)
		return tally_fail(msg, TALLY_EINVAL,
		    "the tenant or TALLY_TENANT is empty; name a tenant, such as default, or omit it");
	if (s->key_file && !*s->key_file)
		return tally_fail(msg, TALLY_EINVAL,
		    "the key option or TALLY_KEY is empty; name a key file, or omit it");
	return 0;
}

static int combine(struct tally_settings *s, const struct conf_file *f,
    const struct tally_opts *given, unsigned flags, struct tally_errmsg *msg)
{
	const bool wants_key = !(flags & TALLY_SETTINGS_NO_KEY);
	/* A line in fstab must not depend on the shell that mounts it. */
	const bool is_fixed = flags & TALLY_SETTINGS_MOUNT && given->source;
	char job_path[] = "the settings of `tally lock`";
	struct conf_file job = {.path = job_path};
	enum overlap overlap;

	for (enum variable id = 0; id < VARS; id++)
		if (job_names[id])
			job.values[id] = env_value(job_names[id]);
	set_default(&s->source, given->source);
	if (take_addresses(s, msg))
		return TALLY_EINVAL;
	set_default(&s->source, job.values[VAR_URL]);
	set_default(&s->source, f->values[VAR_URL]);
	set_default(&s->source, f->values[VAR_SOCKET]);
	if (!s->source)
		s->source = tally_default_source();
	if (!is_fixed && file_overlap(&job, s->source) == OVERLAP_ALL)
		f = &job;
	overlap = file_overlap(f, s->source);

	set_default(&s->key_file, given->key_file);
	set_default(&s->tenant, given->tenant);
	set_default(&s->ca_file, given->ca_file);
	set_default(&s->ca_file, env_value("TALLY_CA"));
	if (is_fixed && overlap != OVERLAP_ALL)
		return take_from_file(s, f, overlap, wants_key, msg);
	set_tenant(s, secure_getenv("TALLY_TENANT"));
	if (wants_key)
		set_default(&s->key_file, secure_getenv("TALLY_KEY"));
	return take_from_file(s, f, overlap, wants_key, msg);
}

int tally_settings_init(struct tally_settings *out,
    const struct tally_opts *given, unsigned flags, struct tally_errmsg *msg)
{
	struct conf_file f = {0};
	int err = file_load(&f, msg);

	*out = (struct tally_settings){0};
	if (!err)
		err = combine(out, &f, given, flags, msg);
	if (!err)
		err = check_not_empty(out, msg);
	if (err)
		tally_settings_fini(out);
	free(f.path);
	free(f.text);
	return err;
}

void tally_settings_fini(struct tally_settings *s)
{
	free(s->source);
	free(s->key_file);
	free(s->ca_file);
	free(s->tenant);
	free(s->default_tenant);
	free(s->file);
	*s = (struct tally_settings){0};
}

void tally_settings_apply(
    const struct tally_settings *s, struct tally_opts *opts)
{
	opts->source = s->source;
	opts->key_file = s->key_file;
	opts->ca_file = s->ca_file;
	opts->tenant = s->tenant;
}

/* --- passing the settings to a job, which may change its directory */

/* Return the list with absolute paths. The caller frees it. */
static char *absolute_source(const char *source)
{
	struct tally_source *all;
	char *list = NULL;
	unsigned n;

	if (tally_sources_parse(source, &all, &n, NULL))
		return tally_strdup(source);
	for (unsigned i = 0; i < n; i++) {
		char *before = list;
		char *word = all[i].path ? tally_absolute_path(all[i].path)
					 : tally_strdup(all[i].text);

		list =
		    tally_format("%s%s%s", i ? before : "", i ? "," : "", word);
		free(before);
		free(word);
	}
	tally_sources_free(all, n);
	if (!check_addresses(list, NULL))
		return list;
	free(list); /* it is too long for a socket's address */
	return tally_strdup(source);
}

/* value may be NULL. */
static void export_value(const char *name, const char *value)
{
	(void)(value ? setenv(name, value, 1) : unsetenv(name));
}

static void export_path(enum variable id, const char *path)
{
	char *absolute = path ? tally_absolute_path(path) : NULL;

	export_value(job_names[id], absolute);
	if (env_value(variable_names[id]))
		export_value(variable_names[id], absolute);
	free(absolute);
}

void tally_settings_export(
    const struct tally_settings *s, const struct tally_opts *given)
{
	char *source = absolute_source(s->source);
	const bool is_url = strncmp(source, "http", strlen("http")) == 0;

	export_value(job_names[VAR_URL], source);
	if (given->source || env_value("TALLY_URL") ||
	    env_value("TALLY_SOCKET")) {
		export_value("TALLY_URL", NULL);
		export_value(is_url ? "TALLY_URL" : "TALLY_SOCKET", source);
	}
	free(source);
	/* TALLY_KEY would go to any address that the job names. */
	if (given->key_file)
		export_value("TALLY_KEY", NULL);
	export_path(VAR_KEY, s->key_file);
	export_path(VAR_CA, s->ca_file);
	export_value(job_names[VAR_TENANT], s->tenant);
	if (given->tenant)
		export_value("TALLY_TENANT", given->tenant);
}
