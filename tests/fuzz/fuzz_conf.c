// SPDX-License-Identifier: Apache-2.0
/* Fuzzes the configuration parser. Errors must name the file, every value must
 * have a line number, and accepted configurations must round-trip through
 * YAML. */
#include <config.h>

#include "daemon/conf/conf.h"
#include "daemon/conf/conf_priv.h"

#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static const char fuzz_name[] = "fuzz.yaml";

/* Apply the defaults without accessing the file system. */
static void fuzz_defaults(struct conf *c)
{
	*c = (struct conf){0};
	for (int i = 0; i < CONF_FIELDS; i++) {
		const char *def = conf_fields[i].def;

		if (!def && conf_fields[i].kind == CONF_KIND_STR)
			def = "/default";
		if (def)
			tally_assert(conf_set(c, (enum conf_id)i, def,
					 CONF_FROM_DEFAULT, NULL) == 0);
	}
}

static void fuzz_apply(struct conf *c, const struct conf_file *f)
{
	for (int i = 0; i < CONF_FIELDS; i++) {
		struct tally_errmsg msg = {""};
		enum conf_id id = (enum conf_id)i;

		if (!f->value[i])
			continue;
		tally_assert(f->line[i] > 0);
		if (conf_set(c, id, f->value[i], CONF_FROM_FILE, &msg))
			tally_assert(msg.text[0]);
	}
}

/* A value containing "${" would be expanded again and cannot round-trip. */
static bool fuzz_is_final(const struct tally_buf *b)
{
	return !memmem(b->p, b->len, "${", 2);
}

static void fuzz_reads_back(const struct conf *c)
{
	struct tally_errmsg msg;
	struct tally_buf a, b;
	struct conf_file f;
	struct conf again;

	tally_buf_init(&a, CONF_FILE_MAX);
	tally_buf_init(&b, CONF_FILE_MAX);
	conf_render_yaml(c, &a);
	tally_assert(a.err == 0);
	if (fuzz_is_final(&a)) {
		fuzz_defaults(&again);
		tally_assert(conf_file_parse(tally_buf_bytes(&a), fuzz_name, &f,
				 &msg) == 0);
		fuzz_apply(&again, &f);
		memcpy(again.source, c->source, sizeof(again.source));
		conf_render_yaml(&again, &b);
		tally_assert(
		    tally_bytes_eq(tally_buf_bytes(&a), tally_buf_bytes(&b)));
		conf_fini(&again);
		conf_file_fini(&f);
	}
	tally_buf_fini(&a);
	tally_buf_fini(&b);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct tally_errmsg msg = {""};
	struct conf_file f;
	struct conf c;
	int err;

	if (size > CONF_FILE_MAX)
		return 0;
	(void)setenv("FUZZ", "x", 1);
	err = conf_file_parse(tally_bytes(data, size), fuzz_name, &f, &msg);
	if (err) {
		tally_assert(
		    strncmp(msg.text, fuzz_name, sizeof(fuzz_name) - 1) == 0);
	} else {
		fuzz_defaults(&c);
		fuzz_apply(&c, &f);
		fuzz_reads_back(&c);
		conf_fini(&c);
	}
	conf_file_fini(&f);
	return 0;
}
