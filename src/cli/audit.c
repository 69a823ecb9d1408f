// SPDX-License-Identifier: Apache-2.0
/* The `tally audit verify` command. */
#include <config.h>

#include "cli/dir.h"

#include <stdio.h>

#include "audit/audit.h"

int cli_audit_verify(struct cli *c)
{
	const char *dir = c->given[CLI_DATA_DIR];
	struct tally_errmsg msg = {""};
	struct audit_report report = {0};
	char path[PATH_MAX];
	cJSON *json;
	int err;

	if (!dir)
		return cli_misuse(
		    c, "audit verify", "--data-dir DIR is required");
	(void)snprintf(path, sizeof(path), "%s/audit", dir);
	err = audit_verify(path, &report, &msg);
	if (err)
		return cli_fail(c, NULL, err, msg.text);
	json = cJSON_CreateObject();
	dir_add_u64(json, "first", report.first);
	dir_add_u64(json, "last", report.last);
	(void)cJSON_AddStringToObject(json, "since", report.since);
	(void)cJSON_AddStringToObject(json, "until", report.until);
	(void)cJSON_AddStringToObject(json, "chain", report.chain);
	return dir_print(c, json);
}
