// SPDX-License-Identifier: Apache-2.0
/* Parses the lines of the mount table. */
#include <config.h>

#include "client/mount_table.h"

#include <stdlib.h>
#include <string.h>

/* Remove the first field from *line, and decode its octal escapes in place. */
static const char *take_field(char **line)
{
	char *field = strsep(line, " \n"), *to = field;

	if (!field)
		return "";
	for (const char *from = field; *from; to++) {
		if (*from == '\\' && strspn(from + 1, "01234567") >= 3) {
			const char digits[] = {from[1], from[2], from[3], '\0'};

			*to = (char)strtol(digits, NULL, 8);
			from += 4;
		} else {
			*to = *from++;
		}
	}
	*to = '\0';
	return field;
}

bool mount_table_parse(char *line, struct mount_entry *out)
{
	static const char type[] = " - fuse.tallyfs ";
	char *rest = strstr(line, type);

	if (!rest)
		return false;
	rest += strlen(type);
	out->source = take_field(&rest);
	out->is_roots = strstr(take_field(&rest), ",user_id=0,");
	(void)take_field(&line); /* ID */
	(void)take_field(&line); /* parent */
	out->device = take_field(&line);
	(void)take_field(&line); /* root */
	out->path = take_field(&line);
	return true;
}
