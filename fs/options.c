// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/options.h"

#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <grp.h>
#include <limits.h>
#include <pwd.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/buf.h"
#include "base/duration.h"
#include "base/mem.h"
#include "base/redact.h"
#include "client/settings.h"
#include "fs/lock/lock.h"
#include "fs/util/tree.h"
#include "wire/path.h"

enum { OPTIONS_HELP = 1, OPTIONS_VERSION, OPTIONS_REMOUNT };

#define OPT(text, field)                                                       \
	{                                                                      \
		text, offsetof(struct options, field), 1                       \
	}
/* Like FUSE_OPT_KEY, which makes clang warn about its offset. */
#define KEY(text, key)                                                         \
	{                                                                      \
		text, (unsigned long)UINT_MAX, key                             \
	}
#define KEEP(text) KEY(text, FUSE_OPT_KEY_KEEP)

static const struct fuse_opt options_table[] = {
    OPT("tenant=%s", tenant),
    OPT("keyfile=%s", keyfile),
    OPT("ca=%s", ca),
    OPT("consistency=%s", consistency),
    OPT("cache=%s", cache),
    OPT("log=%s", log),
    OPT("uid=%s", uid),
    OPT("gid=%s", gid),
    OPT("umask=%s", umask),
    OPT("lease=%s", lease),
    OPT("timeout=%s", timeout),
    OPT("subdir=%s", subdir),
    OPT("nosymfollow", no_symfollow),
    {"symfollow", offsetof(struct options, no_symfollow), 0},
    OPT("sync", sync),
    {"async", offsetof(struct options, sync), 0},
    OPT("user=", names_user),
    OPT("shared_mmap", shared_mmap),
    OPT("nocto", nocto),
    {"cto", offsetof(struct options, nocto), 0},
    OPT("ro", read_only),
    {"rw", offsetof(struct options, read_only), 0},
    KEEP("ro"),
    KEEP("rw"),
    KEEP("sync"),
    KEEP("async"),
    KEY("remount", OPTIONS_REMOUNT),
    OPT("-f", foreground),
    KEY("-h", OPTIONS_HELP),
    KEY("--help", OPTIONS_HELP),
    KEY("-V", OPTIONS_VERSION),
    KEY("--version", OPTIONS_VERSION),
    FUSE_OPT_END,
};

/* Patterns of the generic options that have nothing to change in the mount. */
static const char *const options_ignored[] = {
    /* These are for mount(8) and the programs that run it. */
    "_netdev", "defaults", "auto", "noauto", "nofail", "user", "nouser",
    "users", "nousers", "owner", "noowner", "group", "nogroup", "comment=*",
    "helper=*", "uhelper=*", "[xX]-*",
    /* Reads never set atime, and a change sets its own times and version. */
    "atime", "diratime", "nodiratime", "relatime", "norelatime", "strictatime",
    "nostrictatime", "lazytime", "nolazytime", "iversion", "noiversion",
    /* The kernel ignores these itself. */
    "mand", "nomand", "silent", "loud", NULL};
/* Of those, these would change access, and only mount(8) can apply them. */
static const char *const options_not_ignored[] = {"X-mount.idmap*",
    "X-mount.subdir*", "X-mount.owner*", "X-mount.group*", "X-mount.mode*",
    NULL};

static const char options_help[] =
    "usage: tallyfs [-f] [-o OPTION[,OPTION...]] SOURCE MOUNTPOINT\n"
    "       tallyfs [-f] [-o OPTION[,OPTION...]] MOUNTPOINT\n"
    "Mount a TallyFS store. SOURCE is the socket of a tallyd, http://HOST:PORT,\n"
    "or a comma-separated list of the nodes of a cluster. Without it, tallyfs\n"
    "finds the cluster as tally does; see tally-client.conf(5).\n"
    "\n"
    "  -f                    stay in the foreground\n"
    "  -h, --help            show this help\n"
    "  -V, --version         show the version\n"
    "\n"
    "  -o tenant=NAME        tenant to mount (default: default)\n"
    "  -o subdir=PATH        mount only this directory, such as keys/app\n"
    "  -o keyfile=FILE       file that contains an API key\n"
    "  -o ca=FILE            CA certificate for an https:// source\n"
    "  -o nocto              open files without a request, for a distant host\n"
    "  -o consistency=local  use the cache; a first open catches up (default)\n"
    "  -o consistency=linearizable\n"
    "                        always read the newest state; implies cache=none\n"
    "  -o cache=coherent     cache what the change feed covers (default)\n"
    "  -o cache=none         send every lookup to the daemon\n"
    "  -o ro                 mount read-only\n"
    "  -o shared_mmap        allow writable shared mappings; safe on one host only\n"
    "  -o allow_other        admit all users, subject to the file modes\n"
    "  -o uid=U,gid=G        show this owner and group for every file\n"
    "  -o umask=MODE         hide these permission bits\n"
    "  -o lease=SECONDS      time until a dead mount's locks are freed (15)\n"
    "  -o timeout=DURATION   how long calls wait in an outage, up to 1h (10s)\n"
    "  -o log=FILE           write messages to FILE instead of syslog\n"
    "  -o nosymfollow        do not follow symbolic links (needs root)\n"
    "  -o suid,dev           honor set-ID bits and device nodes (default: off)\n"
    "The general options of mount(8) also apply. Unmount with `umount MOUNTPOINT`,\n"
    "or `fusermount3 -u MOUNTPOINT` if you are not root.\n";

/* libfuse would quote such an option, since it does not know it. */
static bool options_names_secret(const char *option)
{
	static const char *const words[] = {
	    "pass", "pw", "secret", "token", "key", "cred", "auth"};
	const char *equals = strchr(option, '=');

	for (size_t i = 0; equals && i < sizeof(words) / sizeof(*words); i++) {
		const char *found = strcasestr(option, words[i]);

		if (found && found < equals)
			return true;
	}
	return false;
}

static bool options_match(const char *const *patterns, const char *option)
{
	while (*patterns && fnmatch(*patterns, option, 0) != 0)
		patterns++;
	return *patterns;
}

/* Handle the operands, and pass unknown options on to libfuse. */
static int options_other(
    void *data, const char *arg, int key, struct fuse_args *out)
{
	struct options *o = data;

	(void)out;
	switch (key) {
	case OPTIONS_HELP:
		(void)fputs(options_help, stdout);
		o->done = true;
		return 0;
	case OPTIONS_VERSION:
		(void)printf("tallyfs %s (libfuse %s)\n", PACKAGE_VERSION,
		    fuse_pkgversion());
		o->done = true;
		return 0;
	case OPTIONS_REMOUNT:
		(void)fputs(
		    "tallyfs: remount is not supported; unmount, and mount again\n",
		    stderr);
		return -1;
	case FUSE_OPT_KEY_NONOPT:
		if (!*arg) {
			(void)fputs(
			    "tallyfs: the SOURCE or the MOUNTPOINT is empty\n",
			    stderr);
			return -1;
		}
		o->words++;
		if (o->words == 1)
			o->source = tally_strdup(arg);
		else if (o->words == 2)
			o->mountpoint = tally_strdup(arg);
		return 0;
	default:
		if (options_match(options_ignored, arg))
			return options_match(options_not_ignored, arg);
		if (strstr(arg, "context=") &&
		    access("/sys/fs/selinux/enforce", F_OK)) {
			(void)fprintf(
			    stderr, "tallyfs: %s needs SELinux\n", arg);
			return -1;
		}
		if (!options_names_secret(arg))
			return 1;
		(void)fprintf(stderr,
		    "tallyfs: unknown option %.*s; store an API key in a file, and use -o keyfile=FILE\n",
		    (int)strcspn(arg, "="), arg);
		return -1;
	}
}

static int options_bad(const char *what, const char *text, const char *hint)
{
	(void)fprintf(
	    stderr, "tallyfs: %s%s%s\n", what, text ? text : "", hint);
	return TALLY_EINVAL;
}

static void options_replace(char **s, char *with)
{
	free(*s);
	*s = with;
}

/* Make the socket paths in the source absolute; tally_open() validates it.
 * After a URL, HOST:PORT is another URL. */
static int options_source(struct options *o)
{
	char *save = NULL, *list = tally_strdup(o->source);
	bool after_http = false;
	struct tally_buf b = tally_buf(SIZE_MAX);

	for (char *s = list; s; s = save) {
		bool is_url = false;
		char *path = NULL;

		save = strchr(s, ',');
		if (save)
			*save++ = 0;
		if (strncmp(s, "unix:", 5) == 0)
			s += 5;
		else if (tally_is_address(s) || (after_http && !strchr(s, '/')))
			is_url = true;
		if (!is_url && *s)
			path = tally_absolute_path(s);
		tally_buf_printf(&b, "%s%s", b.len ? "," : "", path ? path : s);
		free(path);
		after_http = is_url;
	}
	free(list);
	tally_buf_u8(&b, 0);
	tally_assert(!b.err);
	if (b.len == 1) {
		tally_buf_fini(&b);
		return options_bad("the SOURCE is empty", NULL, "");
	}
	options_replace(&o->source, (char *)b.p);
	return 0;
}

static int options_id(
    const char *text, bool is_user, bool *out_set, uint32_t *out)
{
	char *end;
	unsigned long v;

	if (!text)
		return 0;
	v = strtoul(text, &end, 10);
	if (*text && !*end && v < UINT32_MAX) {
		*out = (uint32_t)v;
	} else if (is_user) {
		struct passwd *pw = getpwnam(text); // NOLINT: one thread yet

		if (!pw)
			return options_bad("no such user: ", text, "");
		*out = pw->pw_uid;
	} else {
		struct group *gr = getgrnam(text); // NOLINT

		if (!gr)
			return options_bad("no such group: ", text, "");
		*out = gr->gr_gid;
	}
	*out_set = true;
	return 0;
}

static int options_show(struct options *o)
{
	char *end = NULL;
	int err = options_id(o->uid, true, &o->show.set_uid, &o->show.uid);

	if (!err)
		err = options_id(o->gid, false, &o->show.set_gid, &o->show.gid);
	if (!err && o->umask) {
		o->show.umask = (uint32_t)strtoul(o->umask, &end, 8);
		if (!*o->umask || *end || o->show.umask > 0777)
			err = options_bad(
			    "umask is an octal number up to 0777, not ",
			    o->umask, "");
	}
	return err;
}

static int options_lease(struct options *o)
{
	uint64_t s;

	o->lease_s = LOCKS_LEASE_S;
	if (!o->lease)
		return 0;
	if (!tally_duration_parse(
		tally_bytes_str(o->lease), TALLY_DURATION_S, &s) ||
	    s < LOCKS_LEASE_MIN_S || s > LOCKS_LEASE_MAX_S)
		return options_bad(
		    "lease is a duration from 2 to 300 seconds, not ", o->lease,
		    "");
	o->lease_s = (unsigned)s;
	return 0;
}

static int options_timeout(struct options *o)
{
	uint64_t s;

	o->timeout_ms = REMOTE_AWAY_MS;
	if (!o->timeout)
		return 0;
	if (!tally_duration_parse(
		tally_bytes_str(o->timeout), TALLY_DURATION_S, &s) ||
	    s < 1 || s > REMOTE_TIMEOUT_MAX_S)
		return options_bad(
		    "timeout is a duration from 1 second to 1 hour, not ",
		    o->timeout, "");
	o->timeout_ms = (unsigned)s * MS_PER_S;
	return 0;
}

/* Split o->subdir into its namespace and the path. */
static int options_subdir(struct options *o)
{
	const struct tree_row *row;
	char *space, *path;

	if (!o->subdir)
		return 0;
	space = o->subdir + strspn(o->subdir, "/");
	space[tally_path_trim(tally_bytes_str(space)).len] = '\0';
	path = space + strcspn(space, "/");
	if (*path)
		*path++ = '\0';
	row = tree_child(tree_root(), space);
	if (!row || (row->kind != TREE_KEYS && row->kind != TREE_CACHE &&
			row->kind != TREE_BLOBS))
		return options_bad(
		    "subdir begins with keys, cache or blobs, not \"", space,
		    "\"");
	if (*path && tally_path_check(tally_bytes_str(path)))
		return options_bad("subdir has an invalid path: ", path, "");
	o->subdir_space = row;
	o->subdir_path = path;
	return 0;
}

static int options_choices(struct options *o)
{
	const bool is_linearizable =
	    o->consistency && strcmp(o->consistency, "linearizable") == 0;

	if (o->consistency && !is_linearizable &&
	    strcmp(o->consistency, "local") != 0)
		return options_bad("consistency is local or linearizable, not ",
		    o->consistency, "");
	o->coherent = !is_linearizable;
	if (o->cache && strcmp(o->cache, "none") == 0)
		o->coherent = false;
	else if (o->cache && strcmp(o->cache, "coherent") != 0)
		return options_bad(
		    "cache is coherent or none, not ", o->cache, "");
	else if (o->cache && is_linearizable)
		return options_bad(
		    "consistency=linearizable and cache=coherent exclude each other",
		    NULL, "");
	return 0;
}

/* Add the fixed options. libfuse defaults to nosuid and nodev. */
static int options_for_fuse(struct options *o)
{
	struct tally_buf b = tally_buf(SIZE_MAX);
	int bad;

	/* After user=NAME, mount(8) adds suid and dev by itself. */
	tally_buf_str(&b, o->names_user ? "-onosuid,nodev," : "-o");
	tally_buf_str(&b, "default_permissions,subtype=tallyfs,fsname=");
	for (const char *p = o->source; *p; p++) {
		if (*p == ',' || *p == '\\')
			tally_buf_u8(&b, '\\');
		tally_buf_u8(&b, (uint8_t)*p);
	}
	tally_buf_u8(&b, 0);
	bad = b.err || fuse_opt_add_arg(&o->fuse, (const char *)b.p);
	tally_buf_fini(&b);
	return bad ? TALLY_ENOMEM : 0;
}

/* Whether a single operand shows that it is MOUNTPOINT that is missing. */
static bool options_is_source(const char *word)
{
	struct stat st;
	int fd;

	if (strstr(word, "://"))
		return true;
	/* stat(2) of an inherited mount would wait for this process. */
	fd = open(word, O_PATH | O_DIRECTORY | O_CLOEXEC);
	if (fd >= 0) {
		(void)close(fd);
		return false;
	}
	return stat(word, &st) == 0 && S_ISSOCK(st.st_mode);
}

static void options_default(char **option, const char *value)
{
	if (!*option && value)
		*option = tally_strdup(value);
}

/* Take what the command line omits from the environment and client.conf. */
static int options_settings(struct options *o)
{
	const struct tally_opts given = {.source = o->source,
	    .tenant = o->tenant,
	    .key_file = o->keyfile,
	    .ca_file = o->ca};
	struct tally_settings s;
	struct tally_errmsg msg;

	if (tally_settings_init(&s, &given, TALLY_SETTINGS_MOUNT, &msg))
		return options_bad(msg.text, NULL, "");
	options_default(&o->source, s.source);
	options_default(&o->tenant, s.tenant);
	options_default(&o->keyfile, s.key_file);
	options_default(&o->ca, s.ca_file);
	tally_settings_fini(&s);
	return 0;
}

static int options_complete(struct options *o)
{
	char *real;
	int err;

	if (o->words == 1 && !options_is_source(o->source)) {
		o->mountpoint = o->source;
		o->source = NULL;
	} else if (o->words != 2) {
		return options_bad(
		    "expected MOUNTPOINT, or SOURCE and MOUNTPOINT", NULL,
		    "; see tallyfs --help");
	}
	err = options_settings(o);
	if (!err)
		err = options_source(o);
	if (!err)
		err = options_show(o);
	if (!err)
		err = options_lease(o);
	if (!err)
		err = options_timeout(o);
	if (!err)
		err = options_subdir(o);
	if (!err)
		err = options_choices(o);
	if (err)
		return err;
	/* fuse_daemonize() changes the working directory. */
	if (o->ca)
		options_replace(&o->ca, tally_absolute_path(o->ca));
	if (o->keyfile)
		options_replace(&o->keyfile, tally_absolute_path(o->keyfile));
	if (o->log)
		options_replace(&o->log, tally_absolute_path(o->log));
	real = realpath(o->mountpoint, NULL);
	options_replace(
	    &o->mountpoint, real ? real : tally_absolute_path(o->mountpoint));
	return options_for_fuse(o);
}

/* mount(8) quotes a value with commas, such as an SELinux context, but libfuse
 * expects each comma to be escaped. */
static int options_add_list(struct options *o, const char *list)
{
	char *arg = tally_alloc(sizeof("-o") + 2 * strlen(list));
	bool is_quoted = false;

	for (char *out = stpcpy(arg, "-o"); *list; list++) {
		is_quoted ^= *list == '"';
		if (is_quoted && *list == ',')
			*out++ = '\\';
		*out++ = *list;
	}
	(void)fuse_opt_add_arg(&o->fuse, arg);
	free(arg);
	return is_quoted
		   ? options_bad("-o lacks a closing quotation mark", NULL, "")
		   : 0;
}

static int options_enter_namespace(const char *path)
{
	const int fd = open(path, O_RDONLY | O_CLOEXEC);
	const int error = fd < 0 || setns(fd, CLONE_NEWNS) ? errno : 0;

	(void)close(fd);
	return error ? options_bad("cannot enter the namespace of -N: ",
			   strerror(error), "")
		     : 0;
}

/* mount(8) passes its own flags to a helper; its -f differs from ours. Even
 * with -s, a misspelt tenant= or subdir= must not mount something else. */
static int options_from_mount(int argc, char **argv, struct options *o)
{
	for (int i = 1; i < argc; i++) {
		const char *a = argv[i], *value = argv[i + 1];

		if (*a == '-' && !a[1 + strspn(a + 1, "fnrsvw")]) {
			o->done |= strchr(a, 'f') != NULL; /* a fake mount */
			if (strchr(a, 'r'))
				(void)fuse_opt_add_arg(&o->fuse, "-oro");
		} else if (value && strcmp(a, "-o") == 0) {
			if (options_add_list(o, argv[++i]))
				return TALLY_EINVAL;
		} else if (value && strcmp(a, "-N") == 0) {
			if (options_enter_namespace(argv[++i]))
				return TALLY_EINVAL;
		} else if (strcmp(a, "-t") == 0) {
			i++;
		} else {
			(void)fuse_opt_add_arg(&o->fuse, a);
		}
	}
	return 0;
}

int options_parse(int argc, char **argv, struct options *out)
{
	const char *program = argc ? argv[0] : "";
	const char *slash = strrchr(program, '/');
	const char *name = slash ? slash + 1 : program;
	bool helper = strncmp(name, "mount.", 6) == 0;

	*out = (struct options){
	    .usage_status = helper ? 1 : 2, .failure_status = helper ? 32 : 1};
	/* libfuse would quote it, and /proc would show it. */
	for (int i = 1; i < argc; i++) {
		if (!tally_has_secret(argv[i]))
			continue;
		(void)fprintf(stderr,
		    "tallyfs: an argument contains an API key or a password; "
		    "store the key in a file, and use -o keyfile=FILE\n");
		return TALLY_EINVAL;
	}
	(void)fuse_opt_add_arg(&out->fuse, "tallyfs");
	if (helper && options_from_mount(argc, argv, out))
		return TALLY_EINVAL;
	for (int i = 1; i < argc && !helper; i++)
		(void)fuse_opt_add_arg(&out->fuse, argv[i]);
	if (fuse_opt_parse(&out->fuse, out, options_table, options_other))
		return TALLY_EINVAL;
	return out->done ? 0 : options_complete(out);
}

void options_fini(struct options *o)
{
	char **all[] = {&o->source, &o->mountpoint, &o->tenant, &o->keyfile,
	    &o->ca, &o->consistency, &o->cache, &o->log, &o->uid, &o->gid,
	    &o->umask, &o->lease, &o->timeout, &o->subdir};

	for (size_t i = 0; i < sizeof(all) / sizeof(all[0]); i++)
		options_replace(all[i], NULL);
	fuse_opt_free_args(&o->fuse);
}
