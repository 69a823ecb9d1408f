// SPDX-License-Identifier: Apache-2.0
/* Fuzz the reader of S3 responses. */
#include <config.h>

#include "object/xml.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	char text[S3_XML_TEXT_MAX];
	bool found = s3_xml_find(tally_bytes(data, size), "Key", text);

	tally_assert(found ? strlen(text) < sizeof(text) : text[0] == '\0');
	return 0;
}
