/* SPDX-License-Identifier: Apache-2.0
 *
 * Expat callbacks that reduce a document to a sequence of names and texts.
 */
#include <config.h>

#include "object/xml.h"

#include <expat.h>
#include <limits.h>
#include <string.h>

struct walk {
	s3_xml_fn fn;
	void *arg;
	int err;
	size_t len;
	char text[S3_XML_TEXT_MAX];
};

static void on_start(void *arg, const char *element, const char **attributes)
{
	(void)element;
	(void)attributes;
	((struct walk *)arg)->len = 0;
}

static void on_text(void *arg, const char *text, int len)
{
	struct walk *w = arg;

	if (!w->err && (size_t)len >= sizeof(w->text) - w->len)
		w->err = TALLY_ECORRUPT;
	if (w->err)
		return;
	memcpy(w->text + w->len, text, (size_t)len);
	w->len += (size_t)len;
}

static void on_end(void *arg, const char *element)
{
	struct walk *w = arg;

	w->text[w->len] = '\0';
	w->len = 0;
	if (!w->err)
		w->err = w->fn(element, w->text, w->arg);
}

int s3_xml_walk(struct tally_bytes document, s3_xml_fn fn, void *arg)
{
	struct walk w = {.fn = fn, .arg = arg};
	XML_Parser parser;

	if (document.len == 0 || document.len > INT_MAX)
		return TALLY_ECORRUPT;
	parser = XML_ParserCreate(NULL);
	if (!parser)
		return TALLY_ENOMEM;
	XML_SetUserData(parser, &w);
	XML_SetElementHandler(parser, on_start, on_end);
	XML_SetCharacterDataHandler(parser, on_text);
	if (XML_Parse(parser, (const char *)document.p, (int)document.len, 1) !=
		XML_STATUS_OK &&
	    !w.err)
		w.err = TALLY_ECORRUPT;
	XML_ParserFree(parser);
	return w.err;
}

struct search {
	const char *element;
	char *out;
};

static int match(const char *element, const char *text, void *arg)
{
	struct search *s = arg;

	if (strcmp(element, s->element))
		return 0;
	strcpy(s->out, text);
	return 1;
}

bool s3_xml_find(
    struct tally_bytes document, const char *element, char out[S3_XML_TEXT_MAX])
{
	out[0] = '\0';
	return s3_xml_walk(document, match, &(struct search){element, out}) ==
	       1;
}
