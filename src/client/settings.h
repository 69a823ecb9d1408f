/* SPDX-License-Identifier: Apache-2.0
 *
 * How a program finds its cluster: from its options, the environment and
 * client.conf, in that order. tally-client.conf(5) specifies the rules, which
 * the Python module implements too.
 */
#ifndef TALLY_CLIENT_SETTINGS_H
#define TALLY_CLIENT_SETTINGS_H

#include "client/client.h"

/* The first four are as in struct tally_opts. Only source is never NULL. */
struct tally_settings {
	char *source;
	char *key_file;
	char *ca_file;
	char *tenant;
	char *default_tenant; /* what tenant would be if it were not given */
	char *file;           /* the client.conf that names source, if any */
};

enum tally_settings_flags {
	/* Take no API key from the environment or the file. */
	TALLY_SETTINGS_NO_KEY = 1,
	/* A given source that is not the file's takes neither TALLY_KEY nor
	 * TALLY_TENANT from the environment. */
	TALLY_SETTINGS_MOUNT = 2,
};

/* Complete the source, key_file, ca_file and tenant of given, where NULL means
 * "not given". The environment of a set-ID program is ignored. Any thread.
 *
 * On success, the caller frees *out with tally_settings_fini; otherwise it is
 * zeroed. Fails with TALLY_EACCES if this user may not read the file, and with
 * another code if the file or a list of addresses is invalid. */
int tally_settings_init(struct tally_settings *out,
    const struct tally_opts *given, unsigned flags,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Free the strings and zero s. */
void tally_settings_fini(struct tally_settings *s);
/* Make the four fields of opts point into s. */
void tally_settings_apply(
    const struct tally_settings *s, struct tally_opts *opts);
/* Change the environment so that child processes choose s, which resulted from
 * the options in given. Only paths of secrets are exported. Not thread-safe. */
void tally_settings_export(
    const struct tally_settings *s, const struct tally_opts *given);

#endif
