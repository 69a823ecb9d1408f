/* SPDX-License-Identifier: Apache-2.0
 *
 * The chunks that a user who is subject to file modes may address by hash:
 * those that it has uploaded to this node, or whose hashes it has read here. A
 * hash alone grants nothing, because it can be computed from a guess. Other
 * clients pass every check. API thread only.
 */
#ifndef TALLY_DAEMON_HANDLERS_CHUNK_GRANT_H
#define TALLY_DAEMON_HANDLERS_CHUNK_GRANT_H

#include "daemon/api/request.h"
#include "wire/blob.h"

extern const struct service chunk_grant_service;

/* Grant one chunk, or those of an encoded list, to the client. A grant lasts
 * until the node restarts, or has made at least 131,072 others since its last
 * use. */
void chunk_grant(struct request *r, const uint8_t hash[BLOB_HASH_LEN]);
int chunk_grant_list(
    struct request *r, struct tally_bytes list) TALLY_MUST_CHECK;
/* Fail with TALLY_EACCES unless all of the concatenated hashes are granted. */
int chunk_grant_check(
    struct request *r, struct tally_bytes hashes) TALLY_MUST_CHECK;

#endif
