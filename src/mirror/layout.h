/* SPDX-License-Identifier: Apache-2.0
 *
 * The private directory of a mirror, and the switch of its target from one
 * version to another; see "Mirror directories" in doc/dev/FORMAT.md.
 *
 *   VERSION.N/NAME     a copy of one version; NAME is the target's
 *   VERSION.N.names    the target's paths that are ours in that version
 *   current            a link to VERSION.N/NAME
 *   staging/           a copy that is being fetched
 *   adopted/VERSION/   the files of others that this version has replaced
 *   edited/VERSION/    our files that had local changes, likewise
 *   edited/VERSION.N/  files that were changed before this copy's rollback
 *   journal, undo/     a switch that can be undone; see layout.c
 *   previous, next     the old and the new "current" during a switch
 *   state, origin      see the structures below
 *   target             the target's absolute path
 *
 * Functions that return int return 0, or a TALLY_E* code with msg.
 * Single-threaded use only.
 */
#ifndef TALLY_MIRROR_LAYOUT_H
#define TALLY_MIRROR_LAYOUT_H

#include "mirror/target.h"

#define LAYOUT_STAGING "staging"

/* The name of a copy; empty if there is none. */
struct layout_copy {
	char name[32];
};

/* What must survive a crash. It is overwritten in place, so that a full disk
 * does not prevent it. */
struct layout_state {
	uint64_t revision; /* at which the current version was read */
	uint64_t resumed;  /* the last value reported by the cluster */
	uint64_t rejected; /* a version that failed after its switch ... */
	uint64_t commands; /* ... with the commands that have this hash */
	bool owes_reload;
	bool is_unproven; /* the current version has not been healthy yet */
};

/* Receives each file that a rollback has saved; see mirror_opts.on_change. */
typedef void layout_saved_fn(const char *verb, const char *path,
    struct tally_bytes saved_path, void *arg);

struct layout {
	struct target target;
	struct tally_dir dir;  /* closed in a dry run that precedes the first */
	struct tally_dir work; /* for new copies: dir, or a temporary one */
	struct tally_dir tmp;  /* the parent of a temporary one */
	bool is_dry_run;
	layout_saved_fn *on_saved;
	void *arg;
	int state_fd;
	uint32_t instance; /* differs among hosts, even among clones */
	struct layout_state state;
	struct layout_copy current;
	struct tally_buf origin; /* of the current version; empty if unknown */
	struct tree tree;        /* of it, as of layout_inspect */
	struct tree owned;       /* its paths that are ours, likewise */
};

struct layout_opts {
	const char *target;
	const char *state_dir; /* NULL: derive it from target and subject */
	struct tally_bytes subject; /* what is mirrored */
	bool is_dry_run;            /* lock and change nothing */
	layout_saved_fn *on_saved;
	void *arg;
};

/* Create or open the private directory and lock it. Fails with TALLY_ELOCKED,
 * with TALLY_EPERM if it is not this user's alone, or with TALLY_ENOTEMPTY if
 * it has another purpose. An interrupted switch is undone. Call layout_close
 * even after a failure. */
int layout_open(struct layout *l, const struct layout_opts *opts,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void layout_close(struct layout *l);
/* Return the version of a copy, or 0. */
uint64_t layout_version(const struct layout_copy *copy);
int layout_save_state(struct layout *l, struct tally_errmsg *msg);
int layout_save_origin(struct layout *l, struct tally_bytes origin,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Update l->current, l->tree and l->owned. Fails with
 * TALLY_ESTALE if the private directory has been removed or replaced. */
int layout_inspect(struct layout *l, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Remove all copies but the current one and spared, which may be NULL. Does
 * nothing during a switch. */
void layout_prune(struct layout *l, const struct layout_copy *spared);

/* Create and open LAYOUT_STAGING in l->work, removing any earlier one. */
int layout_stage(struct layout *l, struct tally_dir *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Turn LAYOUT_STAGING into a copy, which is not synced yet. */
int layout_seal(struct layout *l, uint64_t version, struct layout_copy *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* A copy that is ready to be installed. */
struct layout_candidate {
	struct layout_copy copy;
	struct tally_dir dir;
	struct tree tree;
	struct target_plan plan;
};

/* Carry out the plan, which must be the target's last one, and make the copy
 * current. Until layout_commit, a crash undoes this. After a failure, call
 * layout_roll_back. */
int layout_switch(struct layout *l, const struct layout_candidate *c,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* End a switch, if there is one. A rollback needs free space only for a target
 * on another file system, or to save a file that was edited meanwhile. */
int layout_commit(struct layout *l, struct tally_errmsg *msg) TALLY_MUST_CHECK;
int layout_roll_back(
    struct layout *l, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Report whether a switch has been neither committed nor rolled back. */
bool layout_is_switching(const struct layout *l);

#endif
