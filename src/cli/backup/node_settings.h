/* SPDX-License-Identifier: Apache-2.0
 *
 * The settings of the node on this host. They are the defaults of every command
 * that reads backups or the archive itself.
 */
#ifndef TALLY_CLI_NODE_SETTINGS_H
#define TALLY_CLI_NODE_SETTINGS_H

#include "cli/cli.h"

/* A string is NULL if it is not set, and lives until the process exits. */
struct node_settings {
	const char *socket;
	const char *backups, *archive; /* directories or s3:// URLs */
	const char *key_file, *passphrase_file;
	const char *old_key_files; /* separated by colons */
	bool allows_plaintext;
	/* The rest is set only if the node's S3 settings apply. Its credentials
	 * must reach no other endpoint. */
	const char *endpoint, *region, *credentials_file;
	bool is_service_user; /* who may run the file's credential_process */
};

/* Return the settings in $CONFIGURATION_DIRECTORY or root's SYSCONFDIR/tally.
 * All are zero if there is no tally.yaml, or after a warning that they cannot
 * be read: that must not prevent a restore with explicit options.
 *
 * The node's S3 settings apply unless the environment selects credentials or
 * another server. The first call blocks. Main thread only. */
const struct node_settings *node_settings(void);

/* Like node_settings, but all are zero if c addresses another daemon. */
const struct node_settings *node_settings_of_daemon(const struct cli *c);

#endif
