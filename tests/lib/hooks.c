// SPDX-License-Identifier: Apache-2.0
/* Linked in place of src/base/test_hooks.c, this makes a test build.
 * TEST_FORCED_WAITS is the percentage of optional waits that it takes. */
#include <config.h>

#include "base/test_hooks.h"

#include <sodium.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { POISON = 0xdb };

void tally_poison(void *p, size_t len)
{
	if (len)
		memset(p, POISON, len);
}

bool tally_wait_is_forced(void)
{
	const char *percent = getenv("TEST_FORCED_WAITS");

	return percent && randombytes_uniform(100) < strtoul(percent, NULL, 10);
}

bool tally_order_is_forced(void)
{
	return getenv("TEST_TALLY_IN_ORDER") != NULL;
}

bool tally_old_kernel_is_forced(void)
{
	return getenv("TEST_NO_EXPIRY") != NULL;
}

unsigned tally_batch_entries(unsigned usual)
{
	const char *entries = getenv("TEST_BATCH_ENTRIES");

	return entries ? (unsigned)strtoul(entries, NULL, 10) : usual;
}

/* Open the file in which any line makes tests/run fail the current test. */
static FILE *open_findings(void)
{
	const char *path = getenv("TEST_TALLY_MALFORMED");

	return path && *path ? fopen(path, "ae") : NULL;
}

/* Without credentials, the S3 client turns to the cloud's metadata service. On
 * a build machine in that cloud, it would obtain the machine's role. */
[[gnu::constructor]] static void disable_instance_metadata(void)
{
	const char *disabled = getenv("AWS_EC2_METADATA_DISABLED");
	const char *mock = getenv("AWS_EC2_METADATA_SERVICE_ENDPOINT");
	FILE *file;

	if ((disabled && !strcmp(disabled, "true")) || (mock && *mock))
		return;
	setenv("AWS_EC2_METADATA_DISABLED", "true", 1);
	file = open_findings();
	if (!file)
		return;
	(void)fputs(
	    "a program was started without AWS_EC2_METADATA_DISABLED=true\n",
	    file);
	(void)fclose(file);
}

void tally_report_malformed(
    const char *method, const char *target, const char *error)
{
	FILE *file = open_findings();

	if (!file)
		return;
	(void)fprintf(file, "malformed request: %s %.*s: %s\n", method,
	    (int)strcspn(target, "?"), target, error);
	(void)fclose(file);
}
