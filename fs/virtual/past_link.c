// SPDX-License-Identifier: Apache-2.0
/*
 * The links in history/: names such as 10m-ago and latest, whose state changes.
 * Each use resolves the name again.
 */
#include <config.h>

#include "fs/virtual/past.h"

#include "fs/virtual/virtual.h"
#include "wire/api/point.h"

static int link_readlink(
    struct fs *fs, struct caller *c, struct inode *n, struct tally_buf *out)
{
	struct remote_past past;
	struct point_spec spec;
	int err = past_check(fs, c, NULL, n->name, &past);

	if (err)
		return err;
	if (!point_parse(past.point, &spec))
		return TALLY_EIO;
	if (spec.kind == POINT_BACKUP)
		tally_buf_printf(out, "../backups/%s/tree", spec.backup);
	else
		tally_buf_str(out, past.point);
	return out->err;
}

const struct inode_ops past_link_ops = {
    .getattr = virtual_getattr,
    .readlink = link_readlink,
};
