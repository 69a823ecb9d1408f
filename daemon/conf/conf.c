// SPDX-License-Identifier: Apache-2.0
/* Merges options, environment, file and defaults into a configuration. */
#include <config.h>

#include "daemon/conf/conf.h"
#include "daemon/conf/conf_priv.h"

#include <dirent.h>
#include <errno.h>
#include <fnmatch.h>
#include <getopt.h>
#include <grp.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "repo/crypt.h"
#include "repo/retention/schedule.h"
#include "base/mem.h"
#include "daemon/util/net.h"
#include "daemon/util/tls.h"
#include "object/object_store.h"
#include "wire/replication/msg.h"

enum {
	CONF_PATH_MAX = 1024,
	CONF_SPIN_DEFAULT = 20,
	/* getopt_long() codes; CONF_OPT_FIELD + id sets that field. */
	CONF_OPT_CHECK = 256,
	CONF_OPT_PRINT,
	CONF_OPT_VERSION,
	CONF_OPT_FIELD,
};

static const char conf_main_name[] = "tally.yaml";
static const char conf_default_file[] = SYSCONFDIR "/tally/tally.yaml";
static const char conf_default_group[] = "tally";
static const char conf_default_peer[] = "[::]:8082";

static const char conf_usage[] =
    "usage: tallyd [OPTION]...\n"
    "Run a TallyFS node in the foreground. See tallyd(8).\n"
    "\n"
    "  -c, --config FILE               configuration file; see tally.yaml(5)\n"
    "  -D, --data-dir DIR              data directory\n"
    "  -s, --socket PATH               Unix socket for local clients\n"
    "      --name NAME                 node name (default: HOST-PORT)\n"
    "      --node-id ID                node id (default: stored or random)\n"
    "      --listen-public ADDR:PORT   serve HTTP without admin routes\n"
    "      --listen-private ADDR:PORT  serve HTTP with admin routes\n"
    "      --listen-metrics ADDR:PORT  serve metrics and health checks\n"
    "      --listen-peer ADDR:PORT     accept connections from other nodes\n"
    "      --advertise HOST:PORT       peer address to announce\n"
    "      --join ADDR[,ADDR]          join the cluster of these nodes\n"
    "      --bootstrap-expect N        form a cluster of the N --join nodes\n"
    "      --role ROLE                 join as voter (default) or standby\n"
    "      --secret-file FILE          read the cluster secret from FILE\n"
    "      --check-config              validate and print the configuration\n"
    "      --print-config              print the settings as JSON and exit\n"
    "      --version                   print the version and exit\n"
    "  -h, --help                      print this help and exit\n";

static const struct option conf_options[] = {
    {"config", required_argument, NULL, 'c'},
    {"data-dir", required_argument, NULL, CONF_OPT_FIELD + CONF_DATA_DIR},
    {"socket", required_argument, NULL, CONF_OPT_FIELD + CONF_SOCKET},
    {"node-id", required_argument, NULL, CONF_OPT_FIELD + CONF_NODE_ID},
    {"listen-public", required_argument, NULL,
	CONF_OPT_FIELD + CONF_LISTEN_PUBLIC},
    {"listen-private", required_argument, NULL,
	CONF_OPT_FIELD + CONF_LISTEN_PRIVATE},
    {"listen-metrics", required_argument, NULL,
	CONF_OPT_FIELD + CONF_LISTEN_METRICS},
    {"listen-peer", required_argument, NULL, CONF_OPT_FIELD + CONF_LISTEN_PEER},
    {"advertise", required_argument, NULL, CONF_OPT_FIELD + CONF_ADVERTISE},
    {"join", required_argument, NULL, CONF_OPT_FIELD + CONF_JOIN},
    {"name", required_argument, NULL, CONF_OPT_FIELD + CONF_NAME},
    {"role", required_argument, NULL, CONF_OPT_FIELD + CONF_ROLE},
    {"bootstrap-expect", required_argument, NULL,
	CONF_OPT_FIELD + CONF_BOOTSTRAP_EXPECT},
    {"secret-file", required_argument, NULL,
	CONF_OPT_FIELD + CONF_INSTANCE_SECRET_FILE},
    {"check-config", no_argument, NULL, CONF_OPT_CHECK},
    {"print-config", no_argument, NULL, CONF_OPT_PRINT},
    {"version", no_argument, NULL, CONF_OPT_VERSION},
    {"help", no_argument, NULL, 'h'},
    {NULL, 0, NULL, 0},
};

/* The parsed command line. */
struct conf_flags {
	const char *file;
	const char *value[CONF_FIELDS];
	int action; /* CONF_OPT_CHECK, _PRINT or _VERSION, 'h', or 0 to run */
};

struct conf_input {
	struct conf_flags flags;
	char path[CONF_PATH_MAX];   /* the main file; empty if none */
	struct conf_file file;      /* merged with those in conf.d */
	char *drop_in[CONF_FIELDS]; /* the one that has set a field, or NULL */
};

static int conf_usage_fail(
    struct tally_errmsg *msg, const char *what, const char *arg)
{
	/* The value of an unknown option may be a secret. */
	const size_t len = strcspn(arg, *arg == '-' ? "=" : "");

	return tally_fail(msg, TALLY_EINVAL, "%s '%.*s', see tallyd --help",
	    what, len < 64 ? (int)len : 64, arg);
}

static const char *conf_option_name(int opt)
{
	const struct option *o = conf_options;

	while (o->name && o->val != opt)
		o++;
	return o->name;
}

static int conf_parse_flag(
    struct conf_flags *f, int opt, struct tally_errmsg *msg)
{
	const char **value;

	if (opt == 'h' || opt == CONF_OPT_CHECK || opt == CONF_OPT_PRINT ||
	    opt == CONF_OPT_VERSION) {
		if (f->action && f->action != opt)
			return tally_fail(msg, TALLY_EINVAL,
			    "--%s conflicts with --%s", conf_option_name(opt),
			    conf_option_name(f->action));
		f->action = opt;
		return 0;
	}
	if (opt == 'D')
		opt = CONF_OPT_FIELD + CONF_DATA_DIR;
	else if (opt == 's')
		opt = CONF_OPT_FIELD + CONF_SOCKET;
	else if (opt == 'c' && !*optarg)
		return tally_fail(
		    msg, TALLY_EINVAL, "--config: must not be empty");
	value = opt == 'c' ? &f->file : &f->value[opt - CONF_OPT_FIELD];
	if (*value && strcmp(*value, optarg) != 0)
		return tally_fail(msg, TALLY_EINVAL,
		    "--%s is given twice, as '%s' and '%s'",
		    conf_option_name(opt), *value, optarg);
	*value = optarg;
	return 0;
}

static int conf_parse_flags(
    int argc, char **argv, struct conf_flags *out, struct tally_errmsg *msg)
{
	int opt, err;

	*out = (struct conf_flags){0};
	opterr = 0;
	optind = 0; /* restart the scan (glibc) */
	for (;;) {
		opt = getopt_long(argc, argv, ":c:D:s:h", conf_options, NULL);
		if (opt < 0)
			break;
		if (opt == ':')
			return conf_usage_fail(
			    msg, "missing argument for", argv[optind - 1]);
		if (opt == '?') {
			char letter[] = {'-', (char)optopt, '\0'};
			bool is_short = optopt && !conf_option_name(optopt);

			return conf_usage_fail(msg, "unknown option",
			    is_short ? letter : argv[optind - 1]);
		}
		err = conf_parse_flag(out, opt, msg);
		if (err)
			return err;
	}
	if (optind < argc)
		return conf_usage_fail(
		    msg, "unexpected argument", argv[optind]);
	return 0;
}

/* Return the variable's value if it is an absolute path, otherwise NULL. */
static const char *conf_env_dir(const char *name)
{
	const char *dir = getenv(name);

	return dir && *dir == '/' ? dir : NULL;
}

/* Choose the main file: --config, the service manager's, or root's default.
 * It need not exist. out is empty if none of them applies. */
static int conf_find_file(
    const char *named, char out[CONF_PATH_MAX], struct tally_errmsg *msg)
{
	const char *dir = conf_env_dir("CONFIGURATION_DIRECTORY");
	int n = 0;

	*out = 0;
	if (named)
		n = snprintf(out, CONF_PATH_MAX, "%s", named);
	else if (dir)
		n = snprintf(out, CONF_PATH_MAX, "%s/tally.yaml", dir);
	else if (geteuid() == 0)
		n = snprintf(out, CONF_PATH_MAX, "%s", conf_default_file);
	if (n >= CONF_PATH_MAX)
		return tally_fail(msg, TALLY_ENAMETOOLONG,
		    "configuration file path is too long");
	return 0;
}

/* Let the values of one file in conf.d replace those that were read before. */
static int conf_read_drop_in(struct conf *c, struct conf_input *in,
    const char *path, struct tally_errmsg *msg)
{
	struct conf_file file;
	const int err = conf_file_read(path, &file, msg);

	for (int i = 0; !err && i < CONF_FIELDS; i++) {
		char *earlier = in->file.value[i];

		if (!file.value[i])
			continue;
		if (earlier && !in->drop_in[i])
			c->is_overridden[i] = strcmp(earlier, file.value[i]);
		in->file.value[i] = file.value[i];
		in->file.line[i] = file.line[i];
		file.value[i] = earlier; /* to be erased */
		free(in->drop_in[i]);
		in->drop_in[i] = tally_strdup(path);
	}
	conf_file_fini(&file);
	return err;
}

static int conf_is_drop_in(const struct dirent *e)
{
	return fnmatch("*.yaml", e->d_name, FNM_PERIOD) == 0;
}

/* In a shared directory such as /tmp, anyone could have created conf.d. */
static bool conf_is_planted(const char *dir, const char *main_file)
{
	struct stat own, main_st;

	if (lstat(dir, &own) < 0 || own.st_uid == 0 || own.st_uid == geteuid())
		return false;
	return stat(main_file, &main_st) < 0 || main_st.st_uid != own.st_uid;
}

/* Read the files in dir in the order of their names, if it exists. */
static int conf_read_drop_ins(struct conf *c, struct conf_input *in,
    const char *dir, struct tally_errmsg *msg)
{
	struct dirent **names;
	int n, err = 0;

	if (conf_is_planted(dir, in->path))
		return tally_fail(msg, TALLY_EPERM,
		    "%s must belong to root, or to the owner of %s", dir,
		    in->path);
	n = scandir(dir, &names, conf_is_drop_in, alphasort);
	if (n < 0)
		return errno == ENOENT ? 0 : tally_fail_errno(msg, "read", dir);
	for (int i = 0; i < n; i++) {
		char *path = tally_format("%s/%s", dir, names[i]->d_name);

		if (!err)
			err = conf_read_drop_in(c, in, path, msg);
		if (!c->file)
			c->file = tally_strdup(path);
		free(path);
		free(names[i]);
	}
	free(names);
	return err;
}

/* Only tally.yaml has a conf.d, because files with other names may be those of
 * several nodes in one directory. */
static int conf_read_files(
    struct conf *c, struct conf_input *in, struct tally_errmsg *msg)
{
	const char *slash = strrchr(in->path, '/');
	const char *name = slash ? slash + 1 : in->path;
	char *dir;
	int err = 0;

	if (in->flags.file || access(in->path, F_OK) == 0 || errno != ENOENT) {
		c->file = tally_strdup(in->path);
		err = conf_file_read(in->path, &in->file, msg);
	}
	if (err || strcmp(name, conf_main_name) != 0)
		return err;
	dir = tally_format("%.*sconf.d", (int)(name - in->path), in->path);
	err = conf_read_drop_ins(c, in, dir, msg);
	free(dir);
	return err;
}

/* Prefix msg with the origin of the setting. */
static void conf_prefix_origin(const struct conf_input *in, enum conf_id id,
    enum conf_source source, struct tally_errmsg *msg)
{
	switch (source) {
	case CONF_FROM_DEFAULT:
		tally_fail_prefix(
		    msg, "default value of %s", conf_fields[id].name);
		return;
	case CONF_FROM_FILE:
		tally_fail_prefix(msg, "%s:%u: %s",
		    in->drop_in[id] ? in->drop_in[id] : in->path,
		    in->file.line[id], conf_fields[id].name);
		return;
	case CONF_FROM_ENV:
		tally_fail_prefix(msg, "%s", conf_fields[id].env);
		return;
	case CONF_FROM_FLAG:
		tally_fail_prefix(
		    msg, "--%s", conf_option_name(CONF_OPT_FIELD + (int)id));
		return;
	case CONF_FROM_REQUEST:
		tally_fail_prefix(msg, "%s", conf_fields[id].name);
		return;
	}
}

/* Return the value that source provides for a field, or NULL. */
static const char *conf_lookup(
    const struct conf_input *in, enum conf_id id, enum conf_source source)
{
	const char *env;

	switch (source) {
	case CONF_FROM_DEFAULT:
		return conf_fields[id].def;
	case CONF_FROM_FILE:
		return in->file.value[id];
	case CONF_FROM_ENV:
		/* Clients use TALLY_SOCKET too, possibly for another node. */
		if (id == CONF_SOCKET &&
		    (in->file.value[id] || in->flags.value[id]))
			return NULL;
		env = getenv(conf_fields[id].env);
		/* As unset, this one would admit every client. */
		if (id == CONF_LISTEN_ALLOW)
			return env;
		return env && *env ? env : NULL;
	case CONF_FROM_FLAG:
		return in->flags.value[id];
	case CONF_FROM_REQUEST:
		break;
	}
	return NULL;
}

static int conf_apply(struct conf *c, const struct conf_input *in,
    enum conf_source source, struct tally_errmsg *msg)
{
	for (int i = 0; i < CONF_FIELDS; i++) {
		enum conf_id id = (enum conf_id)i;
		const char *value = conf_lookup(in, id, source);
		int err = 0;

		if (value && id == CONF_SOCKET && source == CONF_FROM_ENV &&
		    strchr(value, ','))
			err = tally_fail(msg, TALLY_EINVAL,
			    "is a client's list of sockets, but the daemon listens on one; "
			    "select it with -s, or unset the variable");
		else if (value)
			err = conf_set(c, id, value, source, msg);
		if (err) {
			conf_prefix_origin(in, id, source, msg);
			return err;
		}
	}
	return 0;
}

/* Default a field to the concatenation of dir and name. */
static int conf_fill_path(struct conf *c, enum conf_id id, const char *dir,
    const char *name, struct tally_errmsg *msg)
{
	char path[CONF_PATH_MAX];
	int err;

	if (snprintf(path, sizeof(path), "%s%s", dir, name) >=
	    (int)sizeof(path))
		err = tally_fail(msg, TALLY_EINVAL, "path is too long");
	else
		err = conf_set(c, id, path, CONF_FROM_DEFAULT, msg);
	if (err)
		conf_prefix_origin(NULL, id, CONF_FROM_DEFAULT, msg);
	return err;
}

static int conf_fill_data_dir(struct conf *c, struct tally_errmsg *msg)
{
	const char *dir = conf_env_dir("STATE_DIRECTORY");

	if (dir)
		return conf_fill_path(c, CONF_DATA_DIR, dir, "", msg);
	if (geteuid() == 0)
		return conf_fill_path(
		    c, CONF_DATA_DIR, "/var/lib", "/tally", msg);
	dir = conf_env_dir("XDG_DATA_HOME");
	if (dir)
		return conf_fill_path(c, CONF_DATA_DIR, dir, "/tally", msg);
	dir = conf_env_dir("HOME");
	if (dir)
		return conf_fill_path(
		    c, CONF_DATA_DIR, dir, "/.local/share/tally", msg);
	return tally_fail(msg, TALLY_EINVAL,
	    "neither XDG_DATA_HOME nor HOME is set: specify the data directory with -D");
}

static int conf_fill_socket(struct conf *c, struct tally_errmsg *msg)
{
	const char *dir = conf_env_dir("RUNTIME_DIRECTORY");

	if (dir)
		return conf_fill_path(c, CONF_SOCKET, dir, "/tally.sock", msg);
	if (geteuid() == 0)
		return conf_fill_path(
		    c, CONF_SOCKET, "/run/tally", "/tally.sock", msg);
	dir = conf_env_dir("XDG_RUNTIME_DIR");
	if (dir)
		return conf_fill_path(
		    c, CONF_SOCKET, dir, "/tally/tally.sock", msg);
	return tally_fail(msg, TALLY_EINVAL,
	    "XDG_RUNTIME_DIR is not set: specify the socket with -s");
}

/* Resolve a group name or number. */
static int conf_find_group(const char *name, gid_t *out_gid)
{
	const struct group *g = getgrnam(name);
	char *end;
	unsigned long n;

	if (g) {
		*out_gid = g->gr_gid;
		return 0;
	}
	errno = 0;
	n = strtoul(name, &end, 10);
	/* strtoul also accepts a sign and leading spaces. */
	if (*name < '0' || *name > '9')
		return TALLY_ENOTFOUND;
	if (*end || errno || n >= UINT32_MAX)
		return TALLY_ENOTFOUND;
	*out_gid = (gid_t)n;
	return 0;
}

/* Resolve a setting that names a group. An empty one gives (gid_t)-1. */
static int conf_resolve_group(const struct conf *c, const struct conf_input *in,
    enum conf_id id, const char *name, gid_t *out, struct tally_errmsg *msg)
{
	*out = (gid_t)-1;
	if (in->flags.action == CONF_OPT_PRINT)
		return 0;
	if (!*name || conf_find_group(name, out) == 0)
		return 0;
	(void)tally_fail(msg, TALLY_EINVAL, "unknown group '%s'", name);
	conf_prefix_origin(in, id, c->source[id], msg);
	return TALLY_EINVAL;
}

static int conf_fill_groups(
    struct conf *c, const struct conf_input *in, struct tally_errmsg *msg)
{
	int err;

	if (!c->socket_group) {
		bool has = geteuid() == 0 && conf_find_group(conf_default_group,
						 &c->socket_gid) == 0;

		c->socket_group = tally_strdup(has ? conf_default_group : "");
	}
	err = conf_resolve_group(
	    c, in, CONF_SOCKET_GROUP, c->socket_group, &c->socket_gid, msg);
	return err ? err
		   : conf_resolve_group(c, in, CONF_BACKUP_GROUP,
			 c->backup.group, &c->backup.gid, msg);
}

/* On a single CPU, busy polling only delays other threads. */
static unsigned conf_default_spin(void)
{
	cpu_set_t cpus;

	if (sched_getaffinity(0, sizeof(cpus), &cpus) == 0 &&
	    CPU_COUNT(&cpus) == 1)
		return 0;
	return CONF_SPIN_DEFAULT;
}

static int conf_fill(
    struct conf *c, const struct conf_input *in, struct tally_errmsg *msg)
{
	int err = 0;

	if (!c->data_dir)
		err = conf_fill_data_dir(c, msg);
	if (!err && !c->socket)
		err = conf_fill_socket(c, msg);
	if (!err && !c->blobs.dir)
		err = conf_fill_path(
		    c, CONF_BLOBS_DIR, c->data_dir, "/blobs", msg);
	if (!err && !c->backup.dir)
		err = conf_fill_path(
		    c, CONF_BACKUP_DIR, c->data_dir, "/backups", msg);
	if (!err)
		err = conf_fill_groups(c, in, msg);
	if (!err && c->source[CONF_ARCHIVE_ENABLED] == CONF_FROM_DEFAULT)
		c->archive.enabled = *c->archive.dir || *c->archive.s3;
	if (!err && c->source[CONF_SPIN_US] == CONF_FROM_DEFAULT)
		c->spin_us = conf_default_spin();
	if (!err && *c->join &&
	    c->source[CONF_LISTEN_PEER] == CONF_FROM_DEFAULT)
		err = conf_set(c, CONF_LISTEN_PEER, conf_default_peer,
		    CONF_FROM_DEFAULT, msg);
	return err;
}

static int conf_check_peers(
    const struct conf *c, enum conf_id *id, struct tally_errmsg *msg)
{
	*id = *c->join ? CONF_JOIN : CONF_ADVERTISE;
	if (*c->listen.peer || (!*c->join && !*c->advertise))
		return 0;
	return tally_fail(msg, TALLY_EINVAL,
	    "requires listen.peer, the address for peer connections");
}

/* Return the number of addresses in join, or 0 if one is repeated. */
static unsigned conf_count_join(const struct conf *c)
{
	char **list = conf_join_list(c);
	bool is_repeated = false;
	unsigned n;

	for (n = 0; list[n]; n++)
		for (unsigned i = 0; i < n; i++)
			is_repeated |= strcmp(list[i], list[n]) == 0;
	free(list);
	return is_repeated ? 0 : n;
}

static int conf_check_identity(
    const struct conf *c, enum conf_id *id, struct tally_errmsg *msg)
{
	bool is_standby = strcmp(c->role, "standby") == 0;
	const char *problem;

	*id = CONF_ROLE;
	if (*c->name && !msg_name_is_valid(c->name)) {
		*id = CONF_NAME;
		problem =
		    "may contain only letters, digits, '.', '_' and '-', and must not be a number or start with '-'";
	} else if (*c->cluster_id &&
		   strspn(c->cluster_id, "0123456789abcdef") !=
		       2 * MSG_CLUSTER_LEN) {
		*id = CONF_CLUSTER_ID;
		problem = "must be the 32 digits that `tally cluster` shows";
	} else if (c->bootstrap_expect &&
		   c->bootstrap_expect != conf_count_join(c)) {
		*id = CONF_BOOTSTRAP_EXPECT;
		problem =
		    "requires a join list of exactly that many distinct addresses, the same on every node";
	} else if (!is_standby && strcmp(c->role, "voter") != 0) {
		problem = "must be voter or standby";
	} else if (is_standby && (!*c->join || c->bootstrap_expect)) {
		problem =
		    "standby requires join and conflicts with bootstrap_expect";
	} else {
		return 0;
	}
	return tally_fail(msg, TALLY_EINVAL, "%s", problem);
}

/* Load the TLS files now, so that invalid ones fail a start or reload before
 * anything changes. */
static int conf_check_tls(
    const struct conf *c, enum conf_id *id, struct tally_errmsg *msg)
{
	struct tls_keys *keys = NULL;
	int err = 0;

	*id = *c->tls.cert ? CONF_TLS_CERT : CONF_TLS_KEY;
	if (!*c->tls.cert && !*c->tls.key)
		return 0;
	if (!*c->tls.cert || !*c->tls.key)
		err = tally_fail(msg, TALLY_EINVAL,
		    "tls.cert and tls.key must be set together");
	else
		err = tls_keys_load(c->tls.cert, c->tls.key, &keys, msg);
	tls_keys_free(keys);
	return err;
}

static int conf_check_archive(
    const struct conf *c, enum conf_id *id, struct tally_errmsg *msg)
{
	const struct object_store_opts opts = conf_s3_opts(c);
	struct object_store *store = NULL;
	int err = 0;

	*id = *c->archive.s3 ? CONF_ARCHIVE_S3 : CONF_ARCHIVE_DIR;
	if (*c->archive.dir && *c->archive.s3)
		err =
		    tally_fail(msg, TALLY_EINVAL, "conflicts with archive.dir");
	else if (!c->archive.enabled && (*c->archive.dir || *c->archive.s3))
		err = tally_fail(msg, TALLY_EINVAL,
		    "conflicts with archive.enabled being false; remove one");
	else if (*c->archive.s3 && !object_store_is_s3(c->archive.s3))
		err = tally_fail(
		    msg, TALLY_EINVAL, "must be s3://BUCKET[/PREFIX]");
	else if (strstr(c->archive.dir, "://"))
		err = tally_fail(msg, TALLY_EINVAL,
		    "must be a directory; use archive.s3 for a bucket");
	else if (*c->archive.s3) /* checks the endpoint and credentials */
		err = object_store_open(c->archive.s3, &opts, &store, msg);
	object_store_close(store);
	return err;
}

struct object_store_opts conf_s3_opts(const struct conf *c)
{
	return (struct object_store_opts){.endpoint = c->s3.endpoint,
	    .region = c->s3.region,
	    .credentials_file = c->s3.credentials_file};
}

int conf_backup_key(
    const struct conf *c, struct crypt_key **out, struct tally_errmsg *msg)
{
	int err = crypt_key_load(
	    c->backup.key_file, c->backup.passphrase_file, out, msg);

	if (err || !*c->backup.old_key_files)
		return err;
	if (!*out)
		return tally_fail(msg, TALLY_EINVAL,
		    "requires backup.key_file or backup.passphrase_file");
	return crypt_key_add_old(*out, c->backup.old_key_files, msg);
}

static int conf_check_backup(
    const struct conf *c, enum conf_id *id, struct tally_errmsg *msg)
{
	const struct object_store_opts opts = conf_s3_opts(c);
	struct object_store *store = NULL;
	struct schedule schedule;
	struct crypt_key *key = NULL;
	int err = conf_backup_key(c, &key, msg);

	*id = *c->backup.key_file ? CONF_BACKUP_KEY_FILE
				  : CONF_BACKUP_PASSPHRASE_FILE;
	if (key || !(*c->backup.key_file || *c->backup.passphrase_file))
		*id = CONF_BACKUP_OLD_KEY_FILES;
	crypt_key_free(key);
	if (!err && *c->backup.schedule) {
		*id = CONF_BACKUP_SCHEDULE;
		err = schedule_parse(c->backup.schedule, &schedule, msg);
	}
	if (!err && strstr(c->backup.dir, "://")) {
		*id = CONF_BACKUP_DIR;
		err = tally_fail(msg, TALLY_EINVAL,
		    "must be a directory; use backup.s3 for a bucket");
	}
	if (!err && *c->backup.s3) {
		*id = CONF_BACKUP_S3;
		err = object_store_is_s3(c->backup.s3)
			  ? object_store_open(c->backup.s3, &opts, &store, msg)
			  : tally_fail(msg, TALLY_EINVAL,
				"must have the form s3://BUCKET[/PREFIX]");
		object_store_close(store);
	}
	return err;
}

static int conf_check_blobs(
    const struct conf *c, enum conf_id *id, struct tally_errmsg *msg)
{
	const struct object_store_opts opts = conf_s3_opts(c);
	const bool is_s3 = strcmp(c->blobs.backend, "s3") == 0;
	struct object_store *store = NULL;
	struct crypt_key *key = NULL;
	const char *problem = NULL;
	int err = 0;

	*id = CONF_BLOBS_BACKEND;
	if (!is_s3 && strcmp(c->blobs.backend, "local") != 0) {
		problem = "must be local or s3";
	} else if (is_s3 && !object_store_is_s3(c->blobs.s3)) {
		problem = "s3 requires blobs.s3 to be s3://BUCKET[/PREFIX]";
	} else if (!is_s3 && (*c->blobs.s3 || *c->blobs.key_file)) {
		*id = *c->blobs.s3 ? CONF_BLOBS_S3 : CONF_BLOBS_KEY_FILE;
		problem = "requires blobs.backend to be s3";
	} else if (strstr(c->blobs.dir, "://")) {
		*id = CONF_BLOBS_DIR;
		problem = "must be a directory; use blobs.s3 for a bucket";
	} else if (is_s3) {
		err = object_store_open(c->blobs.s3, &opts, &store, msg);
		*id = err ? CONF_BLOBS_S3 : CONF_BLOBS_KEY_FILE;
		if (!err)
			err =
			    crypt_key_load(c->blobs.key_file, NULL, &key, msg);
	}
	object_store_close(store);
	crypt_key_free(key);
	if (problem)
		err = tally_fail(msg, TALLY_EINVAL, "%s", problem);
	return err;
}

static int conf_check_raft(
    const struct conf *c, enum conf_id *id, struct tally_errmsg *msg)
{
	*id = c->source[CONF_RAFT_HEARTBEAT_MS] == CONF_FROM_DEFAULT
		  ? CONF_RAFT_ELECTION_TIMEOUT_MS
		  : CONF_RAFT_HEARTBEAT_MS;
	if (c->raft.heartbeat_ms <= c->raft.election_timeout_ms / 2)
		return 0;
	return tally_fail(msg, TALLY_EINVAL,
	    "heartbeat_ms (%u) must be at most half of election_timeout_ms (%u)",
	    c->raft.heartbeat_ms, c->raft.election_timeout_ms);
}

/* Check constraints between fields. */
static int conf_check(
    const struct conf *c, const struct conf_input *in, struct tally_errmsg *msg)
{
	enum conf_id id; /* the setting that a check has rejected */

	if (!conf_check_peers(c, &id, msg) &&
	    !conf_check_identity(c, &id, msg) && !conf_check_tls(c, &id, msg) &&
	    !conf_check_archive(c, &id, msg) &&
	    !conf_check_backup(c, &id, msg) && !conf_check_blobs(c, &id, msg) &&
	    !conf_check_raft(c, &id, msg))
		return 0;
	conf_prefix_origin(in, id, c->source[id], msg);
	return TALLY_EINVAL;
}

static int conf_load(
    struct conf *c, struct conf_input *in, struct tally_errmsg *msg)
{
	int err = conf_find_file(in->flags.file, in->path, msg);

	if (!err && *in->path)
		err = conf_read_files(c, in, msg);
	for (int i = CONF_FROM_DEFAULT; !err && i <= CONF_FROM_FLAG; i++)
		err = conf_apply(c, in, (enum conf_source)i, msg);
	if (!err)
		err = conf_fill(c, in, msg);
	/* A machine that is being rebuilt may still lack files and groups. */
	if (!err && in->flags.action != CONF_OPT_PRINT)
		err = conf_check(c, in, msg);
	return err;
}

static void conf_warn_if(bool is_set, enum conf_id id, const char *reason)
{
	if (is_set)
		tally_log(TALLY_LOG_WARN, "setting has no effect",
		    F_STR("field", conf_fields[id].name),
		    F_STR("reason", reason), F_END);
}

/* Warn unless address, HOST:PORT or "", is known to be local. */
static void conf_warn_clear_text(const char *address, enum conf_id id)
{
	if (!net_external_host(address).len)
		return;
	tally_log(TALLY_LOG_WARN,
	    "API keys are accepted in clear text on a non-loopback address; set tls.cert and tls.key",
	    F_STR("field", conf_fields[id].name), F_STR("address", address),
	    F_END);
}

void conf_warn_unused(const struct conf *c)
{
	static const char no_tcp[] = "no HTTP listener is configured";
	static const char no_peer[] = "listen.peer is not set";

	for (enum conf_id id = 0; id < CONF_FIELDS; id++)
		conf_warn_if(c->is_overridden[id], id,
		    "a file in conf.d overrides the value in tally.yaml");
	conf_warn_if(
	    c->cache.keys_s, CONF_CACHE_KEYS, "API keys are never cached");
	if (!*c->listen.public && !*c->listen.private) {
		conf_warn_if(*c->tls.cert, CONF_TLS_CERT, no_tcp);
		conf_warn_if(*c->listen.allow && !*c->listen.metrics,
		    CONF_LISTEN_ALLOW, no_tcp);
		conf_warn_if(*c->listen.proxies, CONF_LISTEN_PROXIES, no_tcp);
		conf_warn_if(
		    c->public_role != CONF_ROLE_NONE, CONF_PUBLIC_ROLE, no_tcp);
	}
	if (!*c->tls.cert) {
		conf_warn_clear_text(c->listen.public, CONF_LISTEN_PUBLIC);
		conf_warn_clear_text(c->listen.private, CONF_LISTEN_PRIVATE);
	}
	if (!*c->listen.peer) {
		conf_warn_if(
		    *c->instance_secret, CONF_INSTANCE_SECRET, no_peer);
		conf_warn_if(*c->instance_secret_file,
		    CONF_INSTANCE_SECRET_FILE, no_peer);
	}
}

void conf_print(const struct conf *c)
{
	struct tally_buf b = tally_buf(CONF_FILE_MAX);

	if (!c->file)
		tally_log(TALLY_LOG_WARN,
		    "no configuration file was read; name one with --config",
		    F_END);
	conf_render_yaml(c, &b);
	(void)printf("# from %s\n", c->file ? c->file : "no file");
	(void)fwrite(b.p, 1, b.len, stdout);
	tally_buf_fini(&b);
}

static void conf_print_json(const struct conf *c)
{
	struct tally_buf b = tally_buf(CONF_FILE_MAX);

	conf_render_json(c, &b);
	(void)fwrite(b.p, 1, b.len, stdout);
	tally_buf_fini(&b);
}

enum conf_action conf_from_args(
    int argc, char **argv, struct conf *out, struct tally_errmsg *msg)
{
	struct conf_input in = {0};
	enum conf_action action = CONF_EXIT_OK;

	*out = (struct conf){0};
	if (conf_parse_flags(argc, argv, &in.flags, msg))
		return CONF_EXIT_USAGE;
	if (in.flags.action == 'h')
		(void)fputs(conf_usage, stdout);
	else if (in.flags.action == CONF_OPT_VERSION)
		(void)puts("tallyd " PACKAGE_VERSION);
	else if (conf_load(out, &in, msg))
		action = CONF_EXIT_USAGE;
	else if (in.flags.action == CONF_OPT_CHECK)
		action = CONF_CHECK;
	else if (in.flags.action == CONF_OPT_PRINT)
		conf_print_json(out);
	else
		action = CONF_RUN;
	conf_file_fini(&in.file);
	for (int i = 0; i < CONF_FIELDS; i++)
		free(in.drop_in[i]);
	return action;
}

void conf_forget_secret(struct conf *c)
{
	/* volatile prevents dead store elimination before free(). */
	volatile char *p = c->instance_secret;

	while (p && *p)
		*p++ = '*';
}

char **conf_join_list(const struct conf *c)
{
	size_t n = 2, len = strlen(c->join);
	char **list, *text, *save = NULL;

	for (size_t i = 0; i < len; i++)
		n += c->join[i] == ',';
	list = tally_alloc(n * sizeof(char *) + len + 1);
	text = (char *)(list + n);
	memcpy(text, c->join, len + 1);
	n = 0;
	for (char *s = strtok_r(text, ",", &save); s;
	     s = strtok_r(NULL, ",", &save))
		list[n++] = s;
	list[n] = NULL;
	return list;
}

void conf_fini(struct conf *c)
{
	conf_forget_secret(c);
	for (int i = 0; i < CONF_FIELDS; i++)
		if (conf_is_text(conf_fields[i].kind))
			free(*(char **)(void *)((char *)c +
						conf_fields[i].offset));
	free(c->file);
	*c = (struct conf){0};
}
