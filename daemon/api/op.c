// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "daemon/api/api_priv.h"

#include <string.h>

/* What there is to know about an operation before it is proposed. */

/* Does it need space? Deletes must work when there is none. */
bool api_op_grows(const struct cmd *op)
{
	return cmd_grows(op);
}

bool api_in_reach(const struct api_in *in, struct tally_bytes name)
{
	return name.len >= in->reach.len &&
	       memcmp(name.p, in->reach.p, in->reach.len) == 0;
}

bool api_op_in_reach(const struct api_in *in, const struct cmd *op)
{
	struct cmd_txn txn;
	struct cmd one;

	if (!in->reach.len || in->at || in->to_at ||
	    (op->type >= CMD_SESSION_OPEN && op->type <= CMD_SESSION_EXPIRE) ||
	    (op->type == CMD_UNLOCK && !op->key.len)) /* of its session */
		return true;
	if (op->type == CMD_TXN) {
		if (cmd_txn_decode(op->value, &txn))
			return false;
		while (txn.ops.left)
			if (cmd_decode(&txn.ops, &one) ||
			    !api_op_in_reach(in, &one))
				return false;
		return true;
	}
	/* the directory that the prefix names, and nothing else beside it */
	if (op->type == CMD_MKDIR && op->key.len + 1 == in->reach.len &&
	    in->reach.p[op->key.len] == '/')
		return memcmp(op->key.p, in->reach.p, op->key.len) == 0;
	return api_in_reach(in, op->key) &&
	       (op->type != CMD_RENAME || api_in_reach(in, op->key2));
}

bool api_has_format(struct api *a, uint32_t format)
{
	struct peer_self self = {.format = format};

	if (a->peer)
		peer_self(a->peer, &self);
	return self.format >= format;
}

/* Would the state machine look at the conditions of the request? One that it
 * does not know must not be dropped in silence. */
bool api_op_can(const struct api_in *in, const struct cmd *op)
{
	static const unsigned if_none_match =
	    1u << CMD_SET | 1u << CMD_BUMP | 1u << CMD_APPEND |
	    1u << CMD_WRITE_AT | 1u << CMD_MKDIR | 1u << CMD_SYMLINK;
	static const unsigned no_if_match =
	    1u << CMD_MKDIR | 1u << CMD_SYMLINK | 1u << CMD_TXN |
	    1u << CMD_LIMITS | 1u << CMD_PUBLISH | 1u << CMD_CLEAR;

	if (in->if_none_match_any && !(if_none_match & 1u << op->type))
		return false;
	/* a revision of its own has no place beside that of If-Match */
	return !in->has_if_match || !(no_if_match & 1u << op->type ||
					op->flags & CMD_F_OLD_REVISION);
}
