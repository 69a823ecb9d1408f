// SPDX-License-Identifier: Apache-2.0
/* The `tally restore` command. */
#include <config.h>

#include "cli/cli.h"

#include <inttypes.h>

#include "backup/restore.h"
#include "cli/dir.h"

int cli_restore(struct cli *c)
{
	const char *from = c->given[CLI_FROM_FILE];
	const char *dir = c->given[CLI_DATA_DIR];
	struct restore_result r;
	struct tally_errmsg msg = {""};
	int err;

	if (!from || !dir)
		return cli_misuse(c, "restore",
		    "both --from FILE and --data-dir DIR are required");
	err = restore_run(from, dir, NULL, &r, &msg);
	if (err)
		return cli_fail(
		    c, NULL, err, *msg.text ? msg.text : tally_err_text(err));
	dir_give_to_owner(dir);
	if (c->given[CLI_JSON])
		(void)printf("{\"id\":\"%s\",\"revision\":%" PRIu64
			     ",\"entries\":%" PRIu64 ",\"bytes\":%" PRIu64
			     ",\"state_hash\":\"%s\"}\n",
		    r.id, r.revision, r.entries, r.bytes, r.state_hash);
	else
		(void)printf("restored %s: %" PRIu64
			     " entries, revision %" PRIu64 "\nstate_hash %s\n",
		    r.id, r.entries, r.revision, r.state_hash);
	return CLI_DONE;
}
