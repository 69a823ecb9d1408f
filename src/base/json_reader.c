// SPDX-License-Identifier: Apache-2.0
/* Typed access to the members of JSON objects. */
#include <config.h>

#include "base/json_reader.h"

#include <stdlib.h>

cJSON *json_parse(const struct tally_buf *text)
{
	return cJSON_ParseWithLength((const char *)text->p, text->len);
}

const char *json_get_str(const cJSON *object, const char *name)
{
	return cJSON_GetStringValue(cJSON_GetObjectItem(object, name));
}

uint64_t json_get_u64(const cJSON *object, const char *name)
{
	const cJSON *item = cJSON_GetObjectItem(object, name);
	const double n = cJSON_GetNumberValue(item);

	if (item && item->valuestring)
		return strtoull(item->valuestring, NULL, 10);
	return n > 0 && n < 1e19 ? (uint64_t)n : 0;
}
