// SPDX-License-Identifier: Apache-2.0
/* `tally backup status`, which prints the document of
 * repo/retention/describe.h, and `tally backup prune`. */
#include <config.h>

#include <stdlib.h>
#include <sys/param.h>

#include "base/duration.h"
#include "base/mem.h"
#include "base/text.h"
#include "cli/backup/location.h"

/* --- printing */

static void print_backup(const cJSON *b)
{
	const char *tenant = cli_field(b, "tenant");

	(void)printf("    newest backup of %s%s: %s",
	    *tenant ? "tenant " : "all tenants", tenant, cli_field(b, "id"));
	if (*cli_field(b, "label"))
		(void)printf(" \"%s\"", cli_field(b, "label"));
	(void)printf("\n      %s (%s ago), %s entries\n",
	    cli_field(b, "created"),
	    tally_duration_format(cli_number(b, "age_s")).text,
	    cli_field(b, "entries"));
}

/* A daemon knows another member's directory only by the name of that member.
 * own is the daemon's cluster, or "" without a daemon. */
static bool is_on_another_member(const cJSON *location, const char *own)
{
	return *own && !*cli_field(location, "path") &&
	       !strchr(cli_field(location, "location"), '/');
}

static void print_prune(const cJSON *t, const cJSON *location, const char *own)
{
	const char *path = cli_field(location, "path");
	struct tally_buf word = tally_buf(SIZE_MAX);

	if (is_on_another_member(location, own)) {
		(void)printf(
		    "      it occupies %s bytes; `tally backup status` on %s shows how to delete them\n",
		    cli_field(t, "bytes"), cli_field(location, "location"));
		return;
	}
	tally_shell_word(&word,
	    tally_bytes_str(*path ? path : cli_field(location, "location")));
	(void)printf(
	    "      it occupies %s bytes; if you need none of its states, run this and add --yes:\n"
	    "      tally backup prune --from %.*s --timeline %s\n",
	    cli_field(t, "bytes"), (int)word.len, (const char *)word.p,
	    cli_field(t, "timeline_id"));
	tally_buf_fini(&word);
}

static void print_timeline(
    const cJSON *t, const cJSON *location, const char *own)
{
	const bool is_plaintext = cli_flag(t, "not_encrypted");
	const char *obstacle =
	    is_plaintext ? ", not encrypted" : ", unreadable";
	const char *state = cli_field_is(t, "state", "rival")
				? "divergent"
				: cli_field(t, "state");

	(void)printf(
	    "    timeline %s: %s%s, %s backups and %s bases up to %s\n",
	    cli_field(t, "timeline_id"), state,
	    cli_flag(t, "readable") ? "" : obstacle, cli_field(t, "backups"),
	    cli_field(t, "bases"), cli_field(t, "time"));
	if (is_plaintext)
		(void)printf(
		    "      the key cannot authenticate it; if you trust it, set backup.allow_plaintext,\n"
		    "      or add this to a command with --from: --timeline %s --allow-plaintext\n",
		    cli_field(t, "timeline_id"));
	if (cJSON_HasObjectItem(t, "bytes"))
		print_prune(t, location, own);
}

static bool shows_timelines(const cJSON *cluster)
{
	return cJSON_GetArraySize(cJSON_GetObjectItem(cluster, "timelines")) >
	       1;
}

static void print_cluster(
    const cJSON *cluster, const cJSON *location, const char *own)
{
	const cJSON *b, *ranges = cJSON_GetObjectItem(cluster, "ranges");
	const cJSON *timelines = cJSON_GetObjectItem(cluster, "timelines");
	const char *id = cli_field(cluster, "cluster_id");

	(void)printf("  cluster %s%s: %s complete backups, %s bytes\n", id,
	    strcmp(id, own) == 0 ? " (this one)" : "",
	    cli_field(cluster, "backups"), cli_field(cluster, "bytes"));
	if (*cli_field(cluster, "parent_cluster_id"))
		(void)printf("    forked from cluster %s at revision %s\n",
		    cli_field(cluster, "parent_cluster_id"),
		    cli_field(cluster, "fork_revision"));
	cJSON_ArrayForEach(b, cJSON_GetObjectItem(cluster, "newest_backups"))
	{
		print_backup(b);
	}
	if (shows_timelines(cluster))
		cJSON_ArrayForEach(b, timelines)
		    print_timeline(b, location, own);
	if (cJSON_GetArraySize(ranges))
		(void)puts("    archive:");
	cli_print_ranges(ranges, "    ");
}

/* Report whether print_timeline has described a problem, which would otherwise
 * be repeated for each backup and base. */
static bool is_described(const cJSON *problem, const cJSON *clusters)
{
	const cJSON *c;

	if (!cli_field_is(problem, "kind", "not encrypted"))
		return false;
	cJSON_ArrayForEach(c, clusters)
	{
		if (cli_field_is(
			c, "cluster_id", cli_field(problem, "cluster_id")))
			return shows_timelines(c);
	}
	return false;
}

static void print_location(const cJSON *location, const char *own)
{
	const cJSON *clusters = cJSON_GetObjectItem(location, "clusters");
	const cJSON *problems = cJSON_GetObjectItem(location, "problems");
	const cJSON *item;

	(void)printf("location %s", cli_field(location, "location"));
	if (*cli_field(location, "path"))
		(void)printf(" (%s)", cli_field(location, "path"));
	(void)putchar('\n');
	cJSON_ArrayForEach(item, clusters) print_cluster(item, location, own);
	cJSON_ArrayForEach(item, problems)
	{
		const char *backup = cli_field(item, "backup");

		if (is_described(item, clusters))
			continue;
		(void)printf("  %s%s%s: %s\n", cli_field(item, "kind"),
		    *backup ? " backup " : "", backup,
		    cli_field(item, "message"));
	}
	if (!cJSON_GetArraySize(clusters) && !cJSON_GetArraySize(problems))
		(void)puts("  empty");
}

static void print_newest(const cJSON *n, const char *own)
{
	const char *id = cli_field(n, "cluster_id");
	const char *source = cli_field(n, "source");

	(void)fputs("\nnewest state", stdout);
	if (*id)
		(void)printf(" of cluster %s%s", id,
		    strcmp(id, own) == 0 ? " (this one)" : "");
	if (!*source) {
		(void)printf(
		    ":\n  not restorable: %s\n", cli_field(n, "error"));
		return;
	}
	(void)printf(":\n  revision %s at %s (%s ago), from %s %s in %s\n",
	    cli_field(n, "revision"), cli_field(n, "time"),
	    tally_duration_format(cli_number(n, "age_s")).text,
	    backup_id_valid(source) ? "backup" : "the", source,
	    cli_field(n, "location"));
	if (*cli_field(n, "warning"))
		(void)printf("  warning: %s\n", cli_field(n, "warning"));
	(void)printf("  %s\n", cli_field(n, "command"));
}

void cli_print_restorable(const cJSON *json)
{
	const char *own = cli_field(json, "cluster_id");
	const cJSON *item;

	cJSON_ArrayForEach(item, cJSON_GetObjectItem(json, "locations"))
	{
		print_location(item, own);
	}
	cJSON_ArrayForEach(item, cJSON_GetObjectItem(json, "newest"))
	{
		print_newest(item, own);
	}
}

/* Return the exit status for the document that has been printed. */
static int verdict(struct cli *c)
{
	const cJSON *json = cli_json(c);

	(void)fflush(stdout);
	if (cli_flag(json, "damaged"))
		return cli_fail(c, NULL, TALLY_ECORRUPT,
		    "some backups or archived changes are corrupt or lost");
	if (!cli_flag(json, "restorable"))
		return cli_fail(c, NULL, TALLY_ENOTFOUND,
		    "the newest state of all tenants cannot be restored");
	return CLI_DONE;
}

/* --- status */

static const char *setting(const char *name, const char *otherwise)
{
	return cli_getenv(name) ? cli_getenv(name) : otherwise;
}

/* Take the arguments from the daemon's variables, or else from its files.
 * Returns false if they name no location. */
static bool use_settings(struct cli *c)
{
	const char *backups = setting("TALLY_BACKUP_S3",
	    setting("TALLY_BACKUP_DIR", cli_getenv("TALLY_DATA_DIR")));
	const char *archive =
	    setting("TALLY_ARCHIVE_S3", cli_getenv("TALLY_ARCHIVE_DIR"));

	if (!backups && !archive) {
		backups = node_settings_of_daemon(c)->backups;
		archive = node_settings_of_daemon(c)->archive;
	}
	if (backups)
		c->args[c->n_args++] = backups;
	if (archive && (!backups || strcmp(archive, backups) != 0))
		c->args[c->n_args++] = archive;
	c->given[CLI_KEY_FILE] = cli_getenv("TALLY_BACKUP_KEY_FILE");
	c->given[CLI_PASSPHRASE_FILE] =
	    cli_getenv("TALLY_BACKUP_PASSPHRASE_FILE");
	c->given[CLI_OLD_KEY_FILES] = cli_getenv("TALLY_BACKUP_OLD_KEY_FILES");
	return c->n_args;
}

/* Move each location to sites. One that fails is described as unreachable,
 * unless it is the only one. */
static int open_sites(struct cli_location *l, struct repo_site *sites,
    struct describe_opts *opts, uint8_t *cluster)
{
	const struct cli *c = l->cli;

	for (unsigned i = 0; i < c->n_args; i++) {
		const int err = cli_location_open(l, c->args[i], false);

		if (err == TALLY_EINVAL || (err && c->n_args == 1))
			return err;
		if (!err && l->cluster)
			opts->cluster =
			    memcpy(cluster, l->cluster, STORE_CLUSTER_ID_LEN);
		if (err)
			repo_source_fini(&l->source);
		sites[i] = l->source.site;
		sites[i].name = c->args[i];
		sites[i].error = l->msg;
		l->source = (struct repo_source){0};
	}
	return c->given[CLI_CLUSTER] && !opts->cluster ? TALLY_ENOTFOUND : 0;
}

static int describe(struct cli_location *l)
{
	struct cli *c = l->cli;
	struct repo_site *sites = tally_alloc(c->n_args * sizeof(*sites));
	uint8_t cluster[STORE_CLUSTER_ID_LEN];
	struct describe_opts opts = {.now_ns = tally_clock_real_ns(),
	    .key_file = l->options.key_file,
	    .passphrase_file = l->options.passphrase_file,
	    .old_key_files = l->options.old_key_files};
	struct json_writer w;
	int err, status;

	err = open_sites(l, sites, &opts, cluster);
	cli_document_begin(&w);
	if (!err)
		err = describe_sites(sites, c->n_args, &opts, &w, &l->msg);
	status = cli_location_finish(l, err, &w);
	for (unsigned i = 0; i < c->n_args; i++) {
		repo_close(sites[i].repo);
		catalog_fini(&sites[i].catalog);
	}
	free(sites);
	return status ? status : verdict(c);
}

int cli_backup_status(struct cli *c)
{
	int err, status;

	if (c->given[CLI_ARCHIVE])
		return cli_archive_status(c);
	if (c->given[CLI_FROM_FILE])
		c->args[c->n_args++] = c->given[CLI_FROM_FILE];
	c->subject = NULL;
	status = cli_location_check_options(c, c->n_args);
	if (status || c->n_args)
		return status ? status : cli_location_run(c, describe);
	err = cli_request(c, NULL);
	if (err == TALLY_ECONN && use_settings(c)) {
		(void)fprintf(stderr,
		    "tally: warning: %s; using the locations in its settings\n",
		    c->response.error.text);
		return cli_location_run(c, describe);
	}
	if (err)
		return cli_fail(c,
		    err == TALLY_ECONN ? "without a daemon, use --from LOCATION"
				       : NULL,
		    err, c->response.error.text);
	status = cli_print_response(c);
	return status ? status : verdict(c);
}

/* --- prune */

/* More than twice the interval at which an idle archive writes. */
enum { OBSOLETE_AFTER_S = 15 * 60 };

/* What a cluster has in a location, except for its size. */
struct holdings {
	uint64_t backups, bases;
	tally_nsec newest_ns; /* 0 if unknown */
	int64_t age_s;
	bool lacks_key; /* of its archive, which may therefore be newer */
};

/* Refuse the cluster of the daemon, if there is one. */
static int check_obsolete(struct cli_location *l, const char *cluster)
{
	struct cli *c = l->cli;
	int err, status = cli_reopen(c, "cluster");

	if (status)
		return status;
	err = cli_request(c, NULL);
	if (err == TALLY_ECONN)
		return CLI_DONE;
	if (err)
		return cli_fail(c, "cannot determine the daemon's cluster", err,
		    c->response.error.text);
	if (!cli_field_is(cli_json(c), "cluster_id", cluster))
		return CLI_DONE;
	return cli_location_status(
	    l, tally_fail(&l->msg, TALLY_EINVAL,
		   "cluster %s is running, so it is not obsolete; "
		   "use `tally backup delete`, or the retention settings",
		   cluster));
}

void cli_print_pruned(const cJSON *json)
{
	const bool is_done = cli_flag(json, "deleted");
	const char *timeline = cli_field(json, "timeline_id");

	(void)printf("%s %s backups and %s archive bases of %s %s (%s bytes)\n",
	    is_done ? "deleted" : "would delete", cli_field(json, "backups"),
	    cli_field(json, "bases"), *timeline ? "timeline" : "cluster",
	    *timeline ? timeline : cli_field(json, "cluster_id"),
	    cli_field(json, "bytes"));
	if (is_done)
		return;
	if (*cli_field(json, "time"))
		(void)printf("its newest state is from %s (%s ago)\n",
		    cli_field(json, "time"),
		    tally_duration_format(cli_number(json, "age_s")).text);
	(void)puts(
	    *timeline
		? "add --yes to delete them"
		: "make sure that this cluster no longer runs anywhere, and add --yes to delete them");
}

static struct holdings count_holdings(const struct cli_location *l)
{
	const struct catalog *c = &l->source.site.catalog;
	struct holdings h = {0};

	for (const struct manifest *m = c->items; m < c->items + c->count;
	     m++) {
		if (memcmp(
			m->timeline.cluster, l->cluster, STORE_CLUSTER_ID_LEN))
			continue;
		h.backups += !m->is_base;
		h.bases += m->is_base;
		h.lacks_key |=
		    m->is_base && !m->is_trusted && m->status != BACKUP_CORRUPT;
		h.newest_ns = MAX(h.newest_ns, m->created_ns);
	}
	for (size_t i = 0; i < l->inventories.count; i++)
		for (size_t k = 0; k < l->inventories.items[i].range_count; k++)
			h.newest_ns = MAX(h.newest_ns,
			    l->inventories.items[i].ranges[k].last_ns);
	h.age_s = (tally_clock_real_ns() - h.newest_ns) / NS_PER_S;
	return h;
}

static void put_holdings(const struct holdings *h, struct json_writer *w)
{
	json_u64(w, "backups", h->backups);
	json_u64(w, "bases", h->bases);
	if (!h->newest_ns)
		return;
	json_time(w, "time", h->newest_ns);
	json_i64(w, "age_s", h->age_s);
}

/* A cluster that no reachable daemon belongs to may still run elsewhere. */
static int check_inactive(struct cli_location *l, const struct holdings *h)
{
	if (h->age_s < OBSOLETE_AFTER_S)
		return tally_fail(&l->msg, TALLY_EPRECOND,
		    "cluster %s wrote here %s ago, so it may still be running; "
		    "stop it and wait %d minutes, or add --force if it has stopped permanently",
		    repo_cluster_hex(l->cluster).s,
		    tally_duration_format((double)MAX(h->age_s, 0)).text,
		    OBSOLETE_AFTER_S / 60);
	if (h->lacks_key)
		return tally_fail(&l->msg, TALLY_EPRECOND,
		    "the archive of cluster %s cannot be read, so it may still be in use; "
		    "give its encryption key, or add --force if the cluster has stopped permanently",
		    repo_cluster_hex(l->cluster).s);
	return 0;
}

static int prune(struct cli_location *l)
{
	const bool deletes = l->cli->given[CLI_YES];
	struct json_writer w;
	struct holdings h;
	uint64_t bytes = 0;
	int status,
	    err = cli_location_inventory(l, l->cli->given[CLI_FROM_FILE]);

	/* An interrupted run may have left chunks, but no manifest. */
	if (err == TALLY_ENOTFOUND && l->source.site.repo &&
	    cli_repo_whole_cluster(&l->options, &l->cluster))
		err = 0;
	if (err)
		return cli_location_status(l, err);
	status = check_obsolete(l, repo_cluster_hex(l->cluster).s);
	if (status)
		return status;
	h = count_holdings(l);
	if (deletes && !l->cli->given[CLI_FORCE] &&
	    (err = check_inactive(l, &h)))
		return cli_location_status(l, err);
	cli_document_begin(&w);
	json_bool(&w, "deleted", deletes);
	json_str(&w, "cluster_id", repo_cluster_hex(l->cluster).s);
	put_holdings(&h, &w);
	l->options.unit = "objects";
	cli_repo_show_progress(&l->options, l->cli->cmd->name);
	err = repo_purge_cluster(
	    l->source.site.repo, l->cluster, !deletes, &bytes, &l->msg);
	if (!err && !bytes)
		err = tally_fail(&l->msg, TALLY_ENOTFOUND,
		    "the location holds nothing of cluster %s",
		    repo_cluster_hex(l->cluster).s);
	json_u64(&w, "bytes", bytes);
	return cli_location_finish(l, err, &w);
}

/* Find the timeline that --timeline names, among all of the location. */
static int find_timeline(struct cli_location *l, struct timeline_summary *out)
{
	const struct catalog *c = &l->source.site.catalog;
	const char *name = l->cli->given[CLI_TIMELINE];
	int err;

	l->options.opts.timeline = NULL;
	err = cli_location_open(l, l->cli->given[CLI_FROM_FILE], false);
	for (size_t i = 0; !err && i < c->count; i++) {
		const struct timeline_id *id = &c->items[i].timeline;
		struct timeline_summary *list, *s;

		if (c->items[i].is_file || strcmp(timeline_name(id).s, name) ||
		    (l->cluster &&
			memcmp(l->cluster, id->cluster, sizeof(id->cluster))))
			continue;
		(void)catalog_timelines(c, id->cluster, &list);
		for (s = list; !timeline_id_eq(&s->id, id);)
			s++;
		*out = *s;
		free(list);
		return 0;
	}
	return err ? err
		   : tally_fail(&l->msg, TALLY_ENOTFOUND,
			 "it is not in this location; see `tally backup status`");
}

/* This writes nothing, so it works on a full disk. */
static int prune_timeline(struct cli_location *l)
{
	const struct repo_site *site = &l->source.site;
	const bool deletes = l->cli->given[CLI_YES];
	struct timeline_summary s = {.backups = 0};
	struct json_writer w;
	uint64_t bytes = 0;
	int err = find_timeline(l, &s);

	if (!err && deletes && !l->cli->given[CLI_FORCE] &&
	    timeline_id_eq(
		&catalog_live(&site->catalog, s.id.cluster)->timeline, &s.id))
		err = tally_fail(&l->msg, TALLY_EPRECOND,
		    "no later timeline has a backup or a base here, so this may be the cluster's newest state; "
		    "add --force to delete it nevertheless");
	if (err)
		return cli_location_status(l, err);
	cli_document_begin(&w);
	json_bool(&w, "deleted", deletes);
	json_str(&w, "cluster_id", repo_cluster_hex(s.id.cluster).s);
	json_str(&w, "timeline_id", timeline_name(&s.id).s);
	put_holdings(
	    &(struct holdings){.backups = s.backups, .bases = s.bases}, &w);
	l->options.unit = "objects";
	cli_repo_show_progress(&l->options, l->cli->cmd->name);
	err = repo_purge_timeline(
	    site->repo, &site->catalog, &s.id, !deletes, &bytes, &l->msg);
	json_u64(&w, "bytes", bytes);
	return cli_location_finish(l, err, &w);
}

int cli_backup_prune(struct cli *c)
{
	if (!c->given[CLI_FROM_FILE] ||
	    (!c->given[CLI_CLUSTER] && !c->given[CLI_TIMELINE]))
		return cli_misuse(c, c->cmd->name,
		    "--from and either --cluster or --timeline are required; `tally backup status` lists them");
	return cli_location_run(
	    c, c->given[CLI_TIMELINE] ? prune_timeline : prune);
}
