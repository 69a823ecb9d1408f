/* SPDX-License-Identifier: Apache-2.0
 *
 * The local directory of a mirror. Its layout is that of a Kubernetes ConfigMap
 * volume; see "Mirror directories" in doc/dev/FORMAT.md.
 *
 *	..VERSION.N/        a complete copy of one version
 *	..VERSION.N.names   the paths that were created in it
 *	..data              a link to the current copy
 *	..previous          while that is on trial, a link to the good one
 *	..state, ..origin   see below
 *	NAME                a link to ..data/NAME, for each top-level name
 *
 * Functions that return int return 0, or a TALLY_E* code with msg.
 * Single-threaded use only.
 */
#ifndef TALLY_MIRROR_LAYOUT_H
#define TALLY_MIRROR_LAYOUT_H

#include "mirror/tree.h"

#define LAYOUT_STAGING "..staging"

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
	bool is_unproven; /* no version has been reloaded and healthy yet */
};

struct layout {
	struct tally_dir dir;
	int state_fd;
	uint32_t instance; /* differs among hosts, even among clones */
	struct layout_state state;
	struct layout_copy current;
	struct tally_buf origin; /* of the current version; empty if unknown */
	struct tree tree;        /* of it, as of layout_inspect */
};

/* Create or open the directory and lock it. Fails with TALLY_ELOCKED, with
 * TALLY_EPERM if it is another user's mirror, or with TALLY_ENOTEMPTY if it has
 * other files. An interrupted trial is rolled back. Call layout_close even
 * after a failure. */
int layout_open(struct layout *l, const char *path,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void layout_close(struct layout *l);
/* Return the version of a copy, or 0. */
uint64_t layout_version(const struct layout_copy *copy);
int layout_save_state(struct layout *l, struct tally_errmsg *msg);
int layout_save_origin(struct layout *l, struct tally_bytes origin,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Update l->current and l->tree, and repair the top-level links. Fails with
 * TALLY_ENOTEMPTY if there is a file that no mirror has created, and with
 * TALLY_ESTALE if the directory has been removed or replaced. */
int layout_inspect(struct layout *l, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Remove all copies but the current one and spared, which may be NULL. Does
 * nothing during a trial. */
void layout_prune(struct layout *l, const struct layout_copy *spared);

/* Turn LAYOUT_STAGING, which has the entries of tree, into a copy. */
int layout_seal(struct layout *l, const struct tree *tree, uint64_t version,
    struct layout_copy *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Make a copy the current one. If is_trial, the previous one returns after a
 * crash, until layout_commit. After a failure, call layout_roll_back. */
int layout_switch(struct layout *l, const struct layout_copy *copy,
    bool is_trial, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* End a trial, if there is one. Neither needs free space. */
int layout_commit(struct layout *l, struct tally_errmsg *msg) TALLY_MUST_CHECK;
int layout_roll_back(
    struct layout *l, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
