/* SPDX-License-Identifier: Apache-2.0
 *
 * The options of the commands that read a backup repository themselves, and
 * their progress display. These functions return a TALLY_E* code with msg.
 */
#ifndef TALLY_CLI_REPO_H
#define TALLY_CLI_REPO_H

#include <pthread.h>

#include "cli/backup/node_settings.h"
#include "cli/cli.h"
#include "repo/restore/source.h"

/* The options that cli_repo_init reads. */
#define CLI_REPO_KEYS                                                          \
	(CLI_BIT(CLI_KEY_FILE) | CLI_BIT(CLI_PASSPHRASE_FILE) |                \
	    CLI_BIT(CLI_OLD_KEY_FILES) | CLI_BIT(CLI_ALLOW_PLAINTEXT))
#define CLI_REPO_OPTS                                                          \
	(CLI_REPO_KEYS | CLI_BIT(CLI_CLUSTER) | CLI_BIT(CLI_TIMELINE))

/* It refers to itself, so it must not be copied. */
struct cli_repo {
	struct repo_opts opts;
	struct job_progress progress; /* that opts refers to */
	const char *unit;             /* what it counts; NULL means "entries" */
	/* The sources of opts.key; each may be NULL. */
	const char *key_file, *passphrase_file, *old_key_files;

	/* Private. */
	const char *cluster_prefix;
	uint8_t cluster[STORE_CLUSTER_ID_LEN];
	const char *verb; /* while the progress is shown */
	pthread_t display;
	struct completion ended;
};

/* Load the keys and choose the S3 server, by default those of node_settings.
 * The caller finalizes r, even after an error. */
int cli_repo_init(struct cli_repo *r, const struct cli *c,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* This also ends the progress display. */
void cli_repo_fini(struct cli_repo *r);

/* Get the cluster of a catalog that --cluster names, or NULL without that
 * option. The result points into r. */
int cli_repo_cluster(struct cli_repo *r, const struct catalog *catalog,
    const uint8_t **out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Get the cluster that --cluster names, and return true,
 * if it is a whole ID. */
bool cli_repo_whole_cluster(struct cli_repo *r, const uint8_t **out);
/* Translate a point, which *out then refers to; NULL selects the newest state.
 * A relative time uses this host's clock. Returns false if point is invalid. */
bool cli_repo_query(const char *point, struct repo_query *out);
/* Call repo_source_point with the cluster that --cluster names, and check the
 * result with cli_repo_check_cluster. r must outlive the point, which the
 * caller closes even after an error. */
int cli_repo_point(struct cli_repo *r, const char *from,
    struct repo_query query, const char *scratch_dir,
    struct recovery_point **out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Fail with TALLY_ENOTFOUND if --cluster names another cluster than p's. */
int cli_repo_check_cluster(const struct cli_repo *r,
    const struct recovery_point *p, struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* If standard error is a terminal, show "VERB: N of M entries, ..." there until
 * cli_repo_hide_progress, which does nothing otherwise. */
void cli_repo_show_progress(struct cli_repo *r, const char *verb);
void cli_repo_hide_progress(struct cli_repo *r);

/* Like cli_fail, with a hint if a key is missing. An unreachable bucket is not
 * reported as an unreachable daemon. Returns an exit status. */
int cli_repo_fail(const struct cli *c, int err, struct tally_errmsg *msg);

#endif
