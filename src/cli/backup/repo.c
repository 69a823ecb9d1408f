// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "cli/backup/repo.h"

#include <inttypes.h>
#include <sodium.h>
#include <string.h>
#include <unistd.h>

#include "base/thread.h"
#include "object/credentials.h"
#include "wire/api/point.h"

enum { PROGRESS_MS = 500, CLUSTER_DIGITS_MIN = 8 };

static int load_keys(struct cli_repo *r, struct tally_errmsg *msg)
{
	const int err =
	    crypt_key_load(r->key_file, r->passphrase_file, &r->opts.key, msg);

	if (err || !r->old_key_files)
		return err;
	if (!r->opts.key)
		return tally_fail(msg, TALLY_EINVAL,
		    "--old-encryption-key-files requires --encryption-key-file or --passphrase-file");
	return crypt_key_add_old(r->opts.key, r->old_key_files, msg);
}

static int load_node_keys(struct cli_repo *r, const struct node_settings *node,
    struct tally_errmsg *msg)
{
	const bool needs_key = !r->opts.allows_plaintext || r->old_key_files;
	int err;

	r->key_file = node->key_file;
	r->passphrase_file = node->passphrase_file;
	if (!r->old_key_files)
		r->old_key_files = node->old_key_files;
	r->opts.allows_plaintext |= node->allows_plaintext;
	err = load_keys(r, msg);
	if (!err)
		return 0;
	if (needs_key) {
		tally_fail_prefix(msg,
		    "cannot load this node's backup key; "
		    "put it back, or use --encryption-key-file, or --allow-plaintext if no key is needed");
		return err;
	}
	(void)fprintf(stderr, "tally: warning: %s\n", msg->text);
	*msg->text = '\0';
	return 0;
}

int cli_repo_init(
    struct cli_repo *r, const struct cli *c, struct tally_errmsg *msg)
{
	const struct node_settings *node = node_settings();
	const bool is_key_given =
	    c->given[CLI_KEY_FILE] || c->given[CLI_PASSPHRASE_FILE];
	const char *cluster = c->given[CLI_CLUSTER];
	const size_t len = cluster ? strlen(cluster) : 0;

	*r = (struct cli_repo){.cluster_prefix = cluster,
	    .key_file = c->given[CLI_KEY_FILE],
	    .passphrase_file = c->given[CLI_PASSPHRASE_FILE],
	    .old_key_files = c->given[CLI_OLD_KEY_FILES],
	    .opts = {.allows_plaintext = c->given[CLI_ALLOW_PLAINTEXT],
		.store = {.endpoint = s3_setting(
			      NULL, "TALLY_S3_ENDPOINT", node->endpoint),
		    .region = s3_setting(NULL, "TALLY_S3_REGION", node->region),
		    .credentials_file = node->credentials_file,
		    .refuses_process =
			node->credentials_file && !node->is_service_user},
		.timeline = c->given[CLI_TIMELINE],
		.progress = &r->progress}};
	if (cluster &&
	    (len < CLUSTER_DIGITS_MIN || len >= REPO_CLUSTER_HEX_SIZE ||
		strspn(cluster, "0123456789abcdef") != len))
		return tally_fail(msg, TALLY_EINVAL,
		    "--cluster must be a cluster ID, or at least its first %d hexadecimal digits",
		    CLUSTER_DIGITS_MIN);
	if (!is_key_given && (node->key_file || node->passphrase_file))
		return load_node_keys(r, node, msg);
	return load_keys(r, msg);
}

void cli_repo_fini(struct cli_repo *r)
{
	cli_repo_hide_progress(r);
	crypt_key_free(r->opts.key);
	r->opts.key = NULL;
}

static bool is_selected(const struct cli_repo *r, const uint8_t *cluster)
{
	return strncmp(repo_cluster_hex(cluster).s, r->cluster_prefix,
		   strlen(r->cluster_prefix)) == 0;
}

int cli_repo_cluster(struct cli_repo *r, const struct catalog *catalog,
    const uint8_t **out, struct tally_errmsg *msg)
{
	*out = NULL;
	if (!r->cluster_prefix)
		return 0;
	for (size_t i = 0; i < catalog->count; i++) {
		const uint8_t *cluster = catalog->items[i].timeline.cluster;

		if (!is_selected(r, cluster))
			continue;
		if (*out && memcmp(*out, cluster, sizeof(r->cluster)) != 0)
			return tally_fail(msg, TALLY_EINVAL,
			    "--cluster %s matches both %s and %s",
			    r->cluster_prefix, repo_cluster_hex(*out).s,
			    repo_cluster_hex(cluster).s);
		*out = memcpy(r->cluster, cluster, sizeof(r->cluster));
	}
	if (*out)
		return 0;
	return tally_fail(msg, TALLY_ENOTFOUND,
	    "the location holds nothing of cluster %s; "
	    "`tally backup status --from LOCATION` lists its clusters",
	    r->cluster_prefix);
}

bool cli_repo_whole_cluster(struct cli_repo *r, const uint8_t **out)
{
	if (!r->cluster_prefix ||
	    strlen(r->cluster_prefix) != 2 * sizeof(r->cluster))
		return false;
	*out = r->cluster;
	return sodium_hex2bin(r->cluster, sizeof(r->cluster), r->cluster_prefix,
		   2 * sizeof(r->cluster), NULL, NULL, NULL) == 0;
}

bool cli_repo_query(const char *point, struct repo_query *out)
{
	const tally_nsec now_ns = tally_clock_real_ns();
	struct point_spec p;

	*out = (struct repo_query){.kind = REPO_NEWEST};
	if (!point || !point_parse(point, &p))
		return !point;
	if (p.kind == POINT_AGO)
		p.time_ns = p.ago_s < (uint64_t)(now_ns / NS_PER_S)
				? now_ns - (tally_nsec)p.ago_s * NS_PER_S
				: 0;
	*out = (struct repo_query){.kind = REPO_TIME,
	    .name = p.backup,
	    .time_ns = p.time_ns,
	    .revision = p.revision};
	if (p.kind == POINT_REVISION)
		out->kind = REPO_REVISION;
	else if (p.kind == POINT_BACKUP)
		out->kind = strcmp(p.backup, "latest") == 0 ? REPO_NEWEST_BACKUP
							    : REPO_NAME;
	return true;
}

int cli_repo_check_cluster(const struct cli_repo *r,
    const struct recovery_point *p, struct tally_errmsg *msg)
{
	if (!r->cluster_prefix || is_selected(r, p->ancestry.items[0]))
		return 0;
	return tally_fail(msg, TALLY_ENOTFOUND,
	    "%s belongs to cluster %s, not to %s", p->name,
	    repo_cluster_hex(p->ancestry.items[0]).s, r->cluster_prefix);
}

int cli_repo_point(struct cli_repo *r, const char *from,
    struct repo_query query, const char *scratch_dir,
    struct recovery_point **out, struct tally_errmsg *msg)
{
	const struct repo_scratch scratch = {.dir = scratch_dir};
	struct repo_source source = {0};
	int err = 0;

	*out = NULL;
	/* What is not a location may be a file, which has only one cluster. */
	if (r->cluster_prefix &&
	    repo_source_open(from, &r->opts, &source, msg) == 0 &&
	    source.site.catalog.count)
		err = cli_repo_cluster(
		    r, &source.site.catalog, &query.cluster, msg);
	repo_source_fini(&source);
	if (!err)
		err = repo_source_point(
		    from, &r->opts, &query, &scratch, out, msg);
	return err ? err : cli_repo_check_cluster(r, *out, msg);
}

static void *display_main(void *arg)
{
	const struct cli_repo *r = arg;

	do {
		(void)fprintf(stderr, "%s: %" PRIu64, r->verb,
		    (uint64_t)r->progress.done);
		if (r->progress.total)
			(void)fprintf(stderr, " of %" PRIu64,
			    (uint64_t)r->progress.total);
		(void)fprintf(stderr, " %s, %.1f MiB\033[K\r",
		    r->unit ? r->unit : "entries",
		    (double)r->progress.bytes_done / (1 << 20));
	} while (!completion_wait_ms(&r->ended, PROGRESS_MS));
	(void)fputs("\033[K", stderr);
	return NULL;
}

void cli_repo_show_progress(struct cli_repo *r, const char *verb)
{
	r->verb = verb;
	r->ended = (struct completion){0};
	if (!isatty(STDERR_FILENO) ||
	    tally_thread_start(&r->display, "progress", display_main, r) != 0)
		r->verb = NULL;
}

void cli_repo_hide_progress(struct cli_repo *r)
{
	if (!r->verb)
		return;
	completion_signal(&r->ended);
	(void)pthread_join(r->display, NULL);
	r->verb = NULL;
}

int cli_repo_fail(const struct cli *c, int err, struct tally_errmsg *msg)
{
	if (err == TALLY_EAUTH && !c->given[CLI_KEY_FILE] &&
	    !c->given[CLI_PASSPHRASE_FILE] &&
	    !strstr(msg->text, "--encryption-key-file") &&
	    !strstr(msg->text, "--allow-plaintext"))
		tally_fail_prefix(
		    msg, "use --encryption-key-file or --passphrase-file");
	if (c->given[CLI_TIMELINE] && *msg->text &&
	    (err == TALLY_ENOTFOUND || err == TALLY_ECORRUPT))
		tally_fail_prefix(msg, "timeline %s", c->given[CLI_TIMELINE]);
	return cli_fail(c, NULL, err == TALLY_ECONN ? TALLY_EIO : err,
	    *msg->text ? msg->text : tally_err_text(err));
}
