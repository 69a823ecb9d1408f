/* SPDX-License-Identifier: Apache-2.0
 *
 * The files of the web interface. daemon/ui/embed generates the table from
 * daemon/ui/assets/ and the system's Chart.js.
 */
#ifndef TALLY_DAEMON_UI_ASSET_H
#define TALLY_DAEMON_UI_ASSET_H

#include <stddef.h>
#include <stdint.h>

struct asset {
	const char *name;
	const char *type; /* media type */
	const uint8_t *data;
	size_t len;
};

/* Ends with a row whose name is NULL. */
extern const struct asset asset_table[];

#endif
