// SPDX-License-Identifier: Apache-2.0
/* The newest log format of this release. The function has an object file of its
 * own so that tests/integ/next_format.c can replace it. */
#include <config.h>

#include "wire/replication/cmd.h"

uint32_t cmd_version_max(void)
{
	return CMD_VERSION_NEWEST;
}
