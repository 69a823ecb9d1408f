// SPDX-License-Identifier: Apache-2.0
/* The hooks of the installed programs. The linker can replace this file only as
 * long as it defines nothing else. */
#include <config.h>

#include "base/test_hooks.h"

void tally_poison(void *p, size_t len)
{
	(void)p;
	(void)len;
}

bool tally_wait_is_forced(void)
{
	return false;
}

bool tally_order_is_forced(void)
{
	return false;
}

bool tally_old_kernel_is_forced(void)
{
	return false;
}

unsigned tally_batch_entries(unsigned usual)
{
	return usual;
}

void tally_report_malformed(
    const char *method, const char *target, const char *error)
{
	(void)method;
	(void)target;
	(void)error;
}
