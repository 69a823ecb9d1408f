// SPDX-License-Identifier: Apache-2.0
/* Linked in place of src/wire/replication/cmd_version.c, this turns a program
 * into a later release that also supports the next log format. */
#include <config.h>

#include "wire/replication/cmd.h"

uint32_t cmd_version_max(void)
{
	return CMD_VERSION_NEWEST + 1;
}
