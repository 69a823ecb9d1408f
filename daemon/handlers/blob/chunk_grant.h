/* SPDX-License-Identifier: Apache-2.0
 *
 * The chunks that a restricted client may address by hash. Such a client is a
 * user who is subject to file modes, or an API key with a prefix. A hash alone
 * grants it nothing, because a hash can be computed from a guess. Other clients
 * pass every check. API thread only.
 *
 * A node grants, in its memory, the chunks that the client uploads and those
 * whose hashes it reads. A CMD_CHUNKS that the client causes also records the
 * grant in the tenant's chunk index, where it lasts for blobs.grace. An upload
 * or an open blob can therefore continue on another node,
 * or after a restart. */
#ifndef TALLY_DAEMON_HANDLERS_BLOB_CHUNK_GRANT_H
#define TALLY_DAEMON_HANDLERS_BLOB_CHUNK_GRANT_H

#include "daemon/api/request.h"
#include "wire/record/blob.h"

extern const struct service chunk_grant_service;

static inline bool chunk_grant_is_needed(const struct request *r)
{
	return request_checks_modes(r) || r->client.caller.prefix.len;
}

/* Grant one chunk, or those of an encoded list, to the client. This lasts until
 * the node restarts, or has made at least 131,072 others since its last use. */
void chunk_grant(struct request *r, const uint8_t hash[BLOB_HASH_LEN]);
int chunk_grant_list(
    struct request *r, struct tally_bytes list) TALLY_MUST_CHECK;
/* Append the client's grant of a chunk to the items of a CMD_CHUNKS. If this
 * node has made the grant, the command records it. Otherwise, with
 * must_be_indexed, it fails unless the grant is on record. */
void chunk_grant_put(struct request *r, const uint8_t hash[BLOB_HASH_LEN],
    struct tally_buf *items);
/* Fail with TALLY_EACCES unless all of the concatenated hashes are granted in
 * memory or in r->view, which is opened if necessary. */
int chunk_grant_check(
    struct request *r, struct tally_bytes hashes) TALLY_MUST_CHECK;
/* Fail as chunk_grant_check does. */
int chunk_grant_fail(struct request *r);

#endif
