/* SPDX-License-Identifier: Apache-2.0
 *
 * The directory or file that a mirror maintains, and shares with the host.
 *
 * Paths are relative to the target's parent, so that a single file is a tree
 * like any other. No link is followed in them. Functions that return int return
 * 0, or a TALLY_E* code with msg. Single-threaded use only.
 */
#ifndef TALLY_MIRROR_TARGET_H
#define TALLY_MIRROR_TARGET_H

#include "mirror/tree.h"

/* The values of saved_as, which also name the directories for those files. */
#define TARGET_ADOPTED "adopted"
#define TARGET_EDITED "edited"

struct target {
	struct tally_path path;  /* absolute */
	const char *leaf;        /* its last component */
	struct tally_dir parent; /* closed if it does not exist */
	const char *claimant;    /* the path of this mirror's state */
	bool is_created;         /* the directory, by this mirror */
	int claim_errno; /* of the last file that could not be claimed, or 0 */
	struct tree found; /* what the last plan found at our names */
};

/* What it takes to install a version. All zero is an empty plan. */
struct target_plan {
	struct tree changes; /* paths, each with its change */
	struct tree owned;   /* the paths that are ours afterwards */
};

/* Make a path absolute, and resolve the links in as much of it as is an
 * existing directory. Refuses another user's links, as tally_file_open does. */
int target_resolve(const char *path, struct tally_path *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Open the directory at a resolved path with O_PATH. Fails with TALLY_EPERM if
 * the path now leads elsewhere, even through a link of root's, since another
 * mirror may have installed that. On error, *out_fd is -1. */
int target_open_resolved(
    const char *path, int *out_fd, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Report whether the resolved path is dir or lies below it. dir may be empty,
 * and then contains nothing. */
bool target_is_within(const char *path, const char *dir);
/* Set up t, except for its claimant. Creates nothing. Call target_fini even
 * after a failure. */
int target_init(struct target *t, const char *path,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
void target_fini(struct target *t);
/* Open the parent again, since it may have been replaced or mounted. */
int target_open(struct target *t, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Report whether the target is absent, or an empty directory. */
bool target_is_empty(const struct target *t);
/* Create the parent and, if top is a directory, the target, unless they exist.
 * No switch removes them. */
int target_create(struct target *t, const struct tree_entry *top,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Give each file and link of wanted the owner and group of the one that it
 * replaces. The arguments are those of target_plan. Fails with TALLY_EPERM if
 * that is impossible, or could give a secret to a user who planted a file. */
int target_retain_owners(struct target *t, struct tree *wanted,
    const struct tree *old, bool may_adopt,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Fill the empty tree out with the target's paths that are in neither wanted
 * nor owned. If there are many, a directory stands for its contents. */
void target_list_unmanaged(const struct target *t, const struct tree *wanted,
    const struct tree *owned, struct tree *out);

/* Compare the target with wanted. old is the version that was installed last,
 * and owned those of its paths that are ours. Fails with TALLY_EEXIST if a name
 * may not be replaced, or a file would gain readers; the plan is then complete,
 * but must not be carried out. Call target_plan_fini in any case. */
int target_plan(struct target *t, const struct tree *wanted,
    const struct tree *old, const struct tree *owned, bool may_adopt,
    struct target_plan *out, struct tally_errmsg *msg) TALLY_MUST_CHECK;
void target_plan_fini(struct target_plan *p);

/* Durably save what the last plan found at these paths in the directory to.
 * With may_link, files are hard links where that is possible. */
int target_save(const struct target *t, const struct tree *paths,
    const struct tally_dir *to, bool may_link,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

/* Examine these paths again, for target_save, and fill the empty tree out with
 * the files whose contents are those of neither old nor new. */
int target_find_edits(struct target *t, const struct tree *paths,
    const struct tree *old, const struct tree *new, struct tree *out,
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

enum target_direction {
	TARGET_INSTALL,
	TARGET_RESTORE,
	TARGET_RESTORE_PART, /* likewise, while some new files must stay */
};

/* Durably make these paths equal to those in source, which wanted describes,
 * and remove those that it lacks. TARGET_RESTORE takes the result of
 * target_save. It may be repeated, and does what it can despite errors. */
int target_update(struct target *t, const struct tree *paths,
    const struct tally_dir *source, const struct tree *wanted,
    enum target_direction direction, struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Copy the file e from source to a new path, for use by one command. */
int target_copy(const struct tally_dir *source, const struct tree_entry *e,
    const struct tally_dir *to, struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
