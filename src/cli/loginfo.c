// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "cli/dir.h"

int ctl_loginfo(struct ctl *c)
{
	const char *dir = c->given[CTL_DATA_DIR];
	struct tally_errmsg msg = {""};
	struct ctl_dir d;
	int status;
	int err;

	if (!dir)
		return ctl_misuse(c, "log-info", "--data-dir DIR is needed");
	err = dir_open(&d, dir, &msg);
	if (err)
		return ctl_fail(c, NULL, err, msg.text);
	status = dir_print(c, dir_json(&d));
	if (d.raft.state == RAFTDIR_DAMAGED)
		status = CTL_REFUSED;
	dir_close(&d);
	return status;
}
