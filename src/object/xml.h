/* SPDX-License-Identifier: Apache-2.0
 *
 * Reading the XML responses of S3 with Expat.
 */
#ifndef TALLY_OBJECT_XML_H
#define TALLY_OBJECT_XML_H

#include "base/bytes.h"
#include "base/err.h"

enum { S3_XML_TEXT_MAX = 8192 }; /* bytes of a value, including the NUL */

/* Call fn at the end of each element, with the text since the previous tag.
 * Returns the first nonzero result of fn, or TALLY_ECORRUPT if the document is
 * malformed or a text is too long. */
typedef int (*s3_xml_fn)(const char *element, const char *text, void *arg);
int s3_xml_walk(
    struct tally_bytes document, s3_xml_fn fn, void *arg) TALLY_MUST_CHECK;

/* Copy the text of the first element with this name to out. Returns false, with
 * out empty, if there is none. */
bool s3_xml_find(struct tally_bytes document, const char *element,
    char out[S3_XML_TEXT_MAX]);

#endif
