// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/conf/conf.h"
#include "daemon/conf/conf_priv.h"

#include <errno.h>
#include <getopt.h>
#include <grp.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/mem.h"
#include "daemon/util/tls.h"

enum {
	CONF_PATH_MAX = 1024,
	CONF_SPIN_DEFAULT = 20,
	CONF_OPT_NODE_ID = 256,
	CONF_OPT_LISTEN_PUBLIC,
	CONF_OPT_LISTEN_PRIVATE,
	CONF_OPT_LISTEN_PEER,
	CONF_OPT_ADVERTISE,
	CONF_OPT_JOIN,
	CONF_OPT_SECRET_FILE,
	CONF_OPT_CHECK,
	CONF_OPT_VERSION,
};

static const char conf_default_file[] = SYSCONFDIR "/tally/tally.yaml";
static const char conf_default_group[] = "tally";
static const char conf_default_peer[] = "0.0.0.0:8082";

static const char conf_usage[] =
    "usage: tallyd [OPTION]...\n"
    "The daemon of TallyFS. Stays in the foreground; see tallyd(8).\n"
    "\n"
    "  -c, --config FILE    configuration, see tally.yaml(5)\n"
    "  -D, --data-dir DIR   where the data is\n"
    "  -s, --socket PATH    the socket to serve\n"
    "      --node-id ID     number of this node, 0 = its own choice\n"
    "      --listen-public ADDR:PORT  serve HTTP there, too\n"
    "      --listen-private ADDR:PORT  the same with admin routes\n"
    "      --listen-peer ADDR:PORT  where other nodes reach this one\n"
    "      --advertise HOST:PORT    what it tells them, if that is another\n"
    "      --join ADDR[,ADDR]       be a node of the cluster that these are "
    "in\n"
    "      --secret-file FILE       the secret that all its nodes know\n"
    "      --check-config   show what is effective and from where, and exit\n"
    "      --version        show the version and exit\n"
    "  -h, --help           show this and exit\n";

static const char *const conf_flag_names[CONF_FIELDS] = {
    [CONF_DATA_DIR] = "--data-dir",
    [CONF_SOCKET] = "--socket",
    [CONF_NODE_ID] = "--node-id",
    [CONF_LISTEN_PUBLIC] = "--listen-public",
    [CONF_LISTEN_PRIVATE] = "--listen-private",
    [CONF_LISTEN_PEER] = "--listen-peer",
    [CONF_ADVERTISE] = "--advertise",
    [CONF_JOIN] = "--join",
    [CONF_INSTANCE_SECRET_FILE] = "--secret-file",
};

/* What the command line says. */
struct conf_flags {
	const char *file;
	const char *value[CONF_FIELDS];
	bool check;
	bool version;
	bool help;
};

struct conf_input {
	struct conf_flags flags;
	char path[CONF_PATH_MAX]; /* of the file; empty = there is none */
	struct conf_file file;
};

static int conf_usage_fail(
    struct tally_errmsg *msg, const char *what, const char *arg)
{
	return tally_fail(
	    msg, TALLY_EINVAL, "%s '%.64s', see tallyd --help", what, arg);
}

static int conf_parse_flag(
    struct conf_flags *f, int opt, struct tally_errmsg *msg, char **argv)
{
	switch (opt) {
	case 'c':
		f->file = optarg;
		return 0;
	case 'D':
		f->value[CONF_DATA_DIR] = optarg;
		return 0;
	case 's':
		f->value[CONF_SOCKET] = optarg;
		return 0;
	case CONF_OPT_NODE_ID:
		f->value[CONF_NODE_ID] = optarg;
		return 0;
	case CONF_OPT_LISTEN_PUBLIC:
		f->value[CONF_LISTEN_PUBLIC] = optarg;
		return 0;
	case CONF_OPT_LISTEN_PRIVATE:
		f->value[CONF_LISTEN_PRIVATE] = optarg;
		return 0;
	case CONF_OPT_LISTEN_PEER:
		f->value[CONF_LISTEN_PEER] = optarg;
		return 0;
	case CONF_OPT_ADVERTISE:
		f->value[CONF_ADVERTISE] = optarg;
		return 0;
	case CONF_OPT_JOIN:
		f->value[CONF_JOIN] = optarg;
		return 0;
	case CONF_OPT_SECRET_FILE:
		f->value[CONF_INSTANCE_SECRET_FILE] = optarg;
		return 0;
	case CONF_OPT_CHECK:
		f->check = true;
		return 0;
	case CONF_OPT_VERSION:
		f->version = true;
		return 0;
	case 'h':
		f->help = true;
		return 0;
	case ':':
		return conf_usage_fail(
		    msg, "there is nothing behind", argv[optind - 1]);
	default:
		return conf_usage_fail(msg, "unknown option", argv[optind - 1]);
	}
}

static int conf_parse_flags(
    int argc, char **argv, struct conf_flags *out, struct tally_errmsg *msg)
{
	static const struct option options[] = {
	    {"config", required_argument, NULL, 'c'},
	    {"data-dir", required_argument, NULL, 'D'},
	    {"socket", required_argument, NULL, 's'},
	    {"node-id", required_argument, NULL, CONF_OPT_NODE_ID},
	    {"listen-public", required_argument, NULL, CONF_OPT_LISTEN_PUBLIC},
	    {"listen-private", required_argument, NULL,
		CONF_OPT_LISTEN_PRIVATE},
	    {"listen-peer", required_argument, NULL, CONF_OPT_LISTEN_PEER},
	    {"advertise", required_argument, NULL, CONF_OPT_ADVERTISE},
	    {"join", required_argument, NULL, CONF_OPT_JOIN},
	    {"secret-file", required_argument, NULL, CONF_OPT_SECRET_FILE},
	    {"check-config", no_argument, NULL, CONF_OPT_CHECK},
	    {"version", no_argument, NULL, CONF_OPT_VERSION},
	    {"help", no_argument, NULL, 'h'},
	    {NULL, 0, NULL, 0},
	};
	int opt, err;

	*out = (struct conf_flags){0};
	opterr = 0;
	optind = 0; /* begin anew (glibc) */
	for (;;) {
		opt = getopt_long(argc, argv, ":c:D:s:h", options, NULL);
		if (opt < 0)
			break;
		err = conf_parse_flag(out, opt, msg, argv);
		if (err)
			return err;
	}
	if (optind < argc)
		return conf_usage_fail(msg, "unknown argument", argv[optind]);
	return 0;
}

/* An absolute path of the environment, else NULL. */
static const char *conf_env_dir(const char *name)
{
	const char *dir = getenv(name);

	return dir && *dir == '/' ? dir : NULL;
}

/* The file to read: named, of the service manager, or root's; *out is empty
 * if there is none. */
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
		    "the name of the configuration file is too long");
	if (!named && n > 0 && access(out, F_OK) != 0 && errno == ENOENT)
		*out = 0;
	return 0;
}

/* Say which input a message is about. */
static void conf_blame(const struct conf_input *in, enum conf_id id,
    enum conf_source source, struct tally_errmsg *msg)
{
	switch (source) {
	case CONF_FROM_DEFAULT:
		tally_fail_prefix(
		    msg, "the default of %s", conf_fields[id].name);
		return;
	case CONF_FROM_FILE:
		tally_fail_prefix(msg, "%s:%u: %s", in->path, in->file.line[id],
		    conf_fields[id].name);
		return;
	case CONF_FROM_ENV:
		tally_fail_prefix(msg, "%s", conf_fields[id].env);
		return;
	case CONF_FROM_FLAG:
		tally_fail_prefix(msg, "%s", conf_flag_names[id]);
		return;
	case CONF_FROM_REQUEST:
		tally_fail_prefix(msg, "%s", conf_fields[id].name);
		return;
	}
}

/* What a source says of a field; NULL = nothing. */
static const char *conf_said(
    const struct conf_input *in, enum conf_id id, enum conf_source source)
{
	const char *env;

	switch (source) {
	case CONF_FROM_DEFAULT:
		return conf_fields[id].def;
	case CONF_FROM_FILE:
		return in->file.value[id];
	case CONF_FROM_ENV:
		env = getenv(conf_fields[id].env);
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
		const char *value = conf_said(in, id, source);
		int err = value ? conf_set(c, id, value, source, msg) : 0;

		if (err) {
			conf_blame(in, id, source, msg);
			return err;
		}
	}
	return 0;
}

/* dir/name as the default of a field that has none yet. */
static int conf_fill_path(struct conf *c, enum conf_id id, const char *dir,
    const char *name, struct tally_errmsg *msg)
{
	char path[CONF_PATH_MAX];
	int err;

	if (snprintf(path, sizeof(path), "%s%s", dir, name) >=
	    (int)sizeof(path))
		err = tally_fail(msg, TALLY_EINVAL, "is too long");
	else
		err = conf_set(c, id, path, CONF_FROM_DEFAULT, msg);
	if (err)
		conf_blame(NULL, id, CONF_FROM_DEFAULT, msg);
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
	    "neither XDG_DATA_HOME nor HOME is set: name the data directory "
	    "with -D");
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
	    "XDG_RUNTIME_DIR is not set: name the socket with -s");
}

/* A group by name or number. */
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
	if (*name < '0' || *name > '9' || *end || errno || n >= UINT32_MAX)
		return TALLY_ENOTFOUND;
	*out_gid = (gid_t)n;
	return 0;
}

static int conf_fill_group(
    struct conf *c, const struct conf_input *in, struct tally_errmsg *msg)
{
	c->socket_gid = (gid_t)-1;
	if (!c->socket_group) {
		bool has = geteuid() == 0 && conf_find_group(conf_default_group,
						 &c->socket_gid) == 0;

		c->socket_group = tally_strdup(has ? conf_default_group : "");
		return 0;
	}
	if (conf_find_group(c->socket_group, &c->socket_gid) == 0)
		return 0;
	(void)tally_fail(
	    msg, TALLY_EINVAL, "there is no group '%s'", c->socket_group);
	conf_blame(in, CONF_SOCKET_GROUP, c->source[CONF_SOCKET_GROUP], msg);
	return TALLY_EINVAL;
}

/* Polling takes time from the others if there is only one processor. */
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
	if (!err && !c->backup.dir)
		err = conf_fill_path(
		    c, CONF_BACKUP_DIR, c->data_dir, "/backups", msg);
	if (!err)
		err = conf_fill_group(c, in, msg);
	if (!err && c->source[CONF_SPIN_US] == CONF_FROM_DEFAULT)
		c->spin_us = conf_default_spin();
	if (!err && *c->join &&
	    c->source[CONF_LISTEN_PEER] == CONF_FROM_DEFAULT)
		err = conf_set(c, CONF_LISTEN_PEER, conf_default_peer,
		    CONF_FROM_DEFAULT, msg);
	return err;
}

/* Fields of a cluster that do not go together. */
static int conf_check_peers(
    const struct conf *c, const struct conf_input *in, struct tally_errmsg *msg)
{
	enum conf_id id;

	if (*c->listen.peer)
		return 0;
	if (*c->join)
		id = CONF_JOIN;
	else if (*c->advertise)
		id = CONF_ADVERTISE;
	else
		return 0;
	(void)tally_fail(msg, TALLY_EINVAL,
	    "needs listen.peer, the address where other nodes reach this one");
	conf_blame(in, id, c->source[id], msg);
	return TALLY_EINVAL;
}

/* Certificate and key are read here, so that wrong ones stop a start, and
 * change nothing when the configuration is read again. */
static int conf_check_tls(
    const struct conf *c, const struct conf_input *in, struct tally_errmsg *msg)
{
	enum conf_id id = *c->tls.cert ? CONF_TLS_CERT : CONF_TLS_KEY;
	struct tls_keys *keys = NULL;
	int err = 0;

	if (!*c->tls.cert && !*c->tls.key)
		return 0;
	if (!*c->tls.cert || !*c->tls.key)
		err = tally_fail(
		    msg, TALLY_EINVAL, "tls.cert and tls.key go together");
	else
		err = tls_keys_load(c->tls.cert, c->tls.key, &keys, msg);
	tls_keys_free(keys);
	if (err)
		conf_blame(in, id, c->source[id], msg);
	return err ? TALLY_EINVAL : 0;
}

/* What no field can say alone. */
static int conf_check(
    const struct conf *c, const struct conf_input *in, struct tally_errmsg *msg)
{
	enum conf_id id = CONF_RAFT_HEARTBEAT_MS;
	int err = conf_check_peers(c, in, msg);

	if (!err)
		err = conf_check_tls(c, in, msg);
	if (err)
		return err;
	if (c->raft.heartbeat_ms <= c->raft.election_timeout_ms / 2)
		return 0;
	if (c->source[id] == CONF_FROM_DEFAULT)
		id = CONF_RAFT_ELECTION_TIMEOUT_MS;
	(void)tally_fail(msg, TALLY_EINVAL,
	    "heartbeat_ms (%u) must be at most half of election_timeout_ms "
	    "(%u)",
	    c->raft.heartbeat_ms, c->raft.election_timeout_ms);
	conf_blame(in, id, c->source[id], msg);
	return TALLY_EINVAL;
}

static int conf_gather(
    struct conf *c, struct conf_input *in, struct tally_errmsg *msg)
{
	int err = conf_find_file(in->flags.file, in->path, msg);

	if (!err && *in->path)
		err = conf_file_read(in->path, &in->file, msg);
	for (int i = CONF_FROM_DEFAULT; !err && i <= CONF_FROM_FLAG; i++)
		err = conf_apply(c, in, (enum conf_source)i, msg);
	if (!err)
		err = conf_fill(c, in, msg);
	if (!err)
		err = conf_check(c, in, msg);
	if (!err && *in->path)
		c->file = tally_strdup(in->path);
	return err;
}

static void conf_show(const struct conf *c)
{
	struct tally_buf b;

	tally_buf_init(&b, CONF_FILE_MAX);
	conf_render_yaml(c, &b);
	(void)printf("# from %s\n", c->file ? c->file : "no file");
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
	if (in.flags.help)
		(void)fputs(conf_usage, stdout);
	else if (in.flags.version)
		(void)puts("tallyd " PACKAGE_VERSION);
	else if (conf_gather(out, &in, msg))
		action = CONF_EXIT_USAGE;
	else if (in.flags.check)
		conf_show(out);
	else
		action = CONF_RUN;
	conf_file_fini(&in.file);
	return action;
}

void conf_forget_secret(struct conf *c)
{
	/* the compiler must not leave it out before a free */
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
