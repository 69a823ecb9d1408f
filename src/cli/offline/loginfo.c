// SPDX-License-Identifier: Apache-2.0
/* `tally log-info`: describe the log and store of a stopped node. */
#include <config.h>

#include "cli/offline/dir.h"

int cli_loginfo(struct cli *c)
{
	const char *dir = c->given[CLI_DATA_DIR];
	struct tally_errmsg msg = {""};
	struct cli_dir d;
	struct json_writer w;
	int status;
	int err;

	if (!dir)
		return cli_misuse(c, "log-info", "--data-dir DIR is required");
	err = dir_open(&d, dir, false, &msg);
	if (err)
		return cli_fail(c, NULL, err, msg.text);
	dir_describe(&d, &w);
	status = cli_document_print(c, &w);
	if (*d.defect.text)
		status = CLI_REFUSED;
	dir_close(&d);
	return status;
}
