/* SPDX-License-Identifier: Apache-2.0
 *
 * The owner of a directory that a node collects or repairs.
 *
 * The record is the name of an empty file, ".cluster-HEX", so it needs no disk
 * block, has no contents that could be corrupt, and changes in one rename. Its
 * absence shows that the directory is new, or is the mount point of a volume
 * that is not mounted. Any thread; all functions block.
 */
#ifndef TALLY_BASE_DIR_OWNER_H
#define TALLY_BASE_DIR_OWNER_H

#include <stdint.h>

#include "base/err.h"

enum { DIR_OWNER_ID_LEN = 16 };

/* Read the id of the cluster that owns dir. Fails with TALLY_ENOTFOUND if dir
 * or its record is missing, with TALLY_EEXIST if it records several owners, or
 * with a system error. msg may be NULL. */
int dir_owner_get(const char *dir, uint8_t out[DIR_OWNER_ID_LEN],
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Return 0 if cluster owns dir. Fails like dir_owner_get, or with TALLY_EEXIST
 * and a message that names both clusters. */
int dir_owner_check(const char *dir, const uint8_t cluster[DIR_OWNER_ID_LEN],
    struct tally_errmsg *msg) TALLY_MUST_CHECK;
/* Durably make cluster the owner of the existing directory dir, replacing any
 * previous owner. */
int dir_owner_set(const char *dir, const uint8_t cluster[DIR_OWNER_ID_LEN],
    struct tally_errmsg *msg) TALLY_MUST_CHECK;

#endif
