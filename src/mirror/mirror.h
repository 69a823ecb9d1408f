/* SPDX-License-Identifier: Apache-2.0
 *
 * Installs the versions of a prefix in a local directory; see doc/FLEET.md.
 */
#ifndef TALLY_MIRROR_MIRROR_H
#define TALLY_MIRROR_MIRROR_H

#include "base/clock.h"
#include "client/client.h"
#include "wire/record/entry.h"

struct mirror_opts {
	struct tally *client;
	enum tally_space space;
	const char *prefix;    /* empty, or ends with a slash */
	const char *directory; /* or a file, for a single key */
	const char *state_dir; /* NULL for the default */
	uint32_t uid, gid;     /* of the files */
	bool retains_owners;   /* those apply only to new files */
	/* Shell commands, or NULL. */
	const char *prepare, *check, *reload, *health;
	tally_msec command_ms; /* time limit of each */
	tally_msec soak_ms;    /* health must last this long */
	tally_msec lease_ms;   /* of a turn; whole seconds */
	unsigned idle_ms;      /* of a fetch; 0 = the client's deadline */
	unsigned limit;        /* concurrent turns; 0 = any */
	bool is_once;
	bool is_canary;
	bool is_dry_run;
	bool may_adopt;
	bool is_forced; /* accept another origin or an older revision */
	/* Receives progress, with err 0, and the errors that are retried. */
	void (*on_event)(
	    int err, uint64_t version, const char *text, void *arg);
	/* Receives each path that a dry run would change in any way, with the
	 * hunks of a diff, which may be empty. Otherwise, receives the paths
	 * that were adopted or edited, each with its saved copy. An adoption
	 * also passes the paths that remain unmanaged. */
	void (*on_change)(const char *verb, const char *path,
	    struct tally_bytes detail, void *arg);
	void *arg;
};

/* Run until SIGTERM or SIGINT, or with is_once until the directory is up to
 * date. Returns 0, or a TALLY_E* code with msg. Installs signal handlers, and
 * needs a process with one thread. */
int mirror_run(
    const struct mirror_opts *opts, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
