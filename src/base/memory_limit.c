// SPDX-License-Identifier: Apache-2.0
/* Memory limits of cgroups. libuv 1.44 reads neither those of version 2 nor
 * those of ancestors. */
#include <config.h>

#include "base/memory_limit.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* Lower *limit to the number in the file name of group and of each ancestor. */
static void apply_limits(
    const char *mount, const char *group, const char *name, uint64_t *limit)
{
	for (const char *end = group + strcspn(group, "\n"); end;
	     end = memrchr(group, '/', (size_t)(end - group))) {
		char path[PATH_MAX], text[32];
		uint64_t bytes = 0; /* also for "max" */
		FILE *file;

		(void)snprintf(path, sizeof(path), "%s%.*s/%s", mount,
		    (int)(end - group), group, name);
		file = fopen(path, "re");
		if (!file)
			continue;
		if (fgets(text, sizeof(text), file))
			bytes = strtoull(text, NULL, 10);
		(void)fclose(file);
		if (bytes && bytes < *limit)
			*limit = bytes;
	}
}

uint64_t tally_memory_limit(void)
{
	uint64_t limit =
	    (uint64_t)sysconf(_SC_PHYS_PAGES) * (uint64_t)sysconf(_SC_PAGESIZE);
	FILE *groups = fopen("/proc/self/cgroup", "re");
	char line[PATH_MAX];

	if (!groups)
		return limit;
	while (fgets(line, sizeof(line), groups)) {
		const char *group = strchr(line, '/');

		if (!group)
			continue;
		if (strncmp(line, "0::", 3) == 0)
			apply_limits(
			    "/sys/fs/cgroup", group, "memory.max", &limit);
		else if (strstr(line, ":memory:"))
			apply_limits("/sys/fs/cgroup/memory", group,
			    "memory.limit_in_bytes", &limit);
	}
	(void)fclose(groups);
	return limit;
}
