// SPDX-License-Identifier: Apache-2.0
/* Describes the decoded arguments of a request for the audit trail. The
 * operation table decides what is withheld, so the way in which a client
 * encodes an argument can neither hide it nor expose a secret. */
#include <config.h>

#include "daemon/api/audit.h"

#include <stdio.h>
#include <sys/param.h>

#include "wire/record/api_key.h"

enum {
	TEXT_BUDGET = 4096, /* strings are truncated to fit in these bytes */
	ESCAPE_MAX = 6,     /* bytes of JSON per byte of text */
};

static const char withheld[] = "(withheld)";

static bool has_url_password(struct tally_bytes text)
{
	return text.len && memmem(text.p, text.len, "://", 3) &&
	       memchr(text.p, '@', text.len);
}

static void put_length(
    struct json_writer *w, const struct op_arg *arg, size_t len)
{
	char name[64];

	(void)snprintf(name, sizeof(name), "%s_length", arg->name);
	json_u64(w, name, len);
}

/* An API key is replaced by its ID, even where it was given by mistake. */
static void put_text(
    struct json_writer *w, const struct op_arg *arg, struct tally_bytes text)
{
	const bool is_secret = arg->flags & ARG_SECRET &&
			       !tally_bytes_eq(text, tally_bytes_str("all"));
	const size_t max =
	    (TEXT_BUDGET - MIN(w->buf->len, TEXT_BUDGET)) / ESCAPE_MAX;
	uint8_t raw[APIKEY_RAW_LEN];
	struct key_id id;

	if (arg->flags & ARG_BODY || arg->type == ARG_VALUE ||
	    arg->type == ARG_JSON) {
		put_length(w, arg, text.len);
	} else if ((is_secret || apikey_parse(text, raw)) &&
		   key_parse_id(text, &id)) {
		json_hex(w, arg->name, tally_bytes(id.bytes, APIKEY_ID_LEN));
	} else if (is_secret ||
		   (arg->type == ARG_TEXT && has_url_password(text))) {
		json_str(w, arg->name, withheld);
	} else {
		json_bytes(
		    w, arg->name, tally_bytes(text.p, MIN(text.len, max)));
		if (text.len > max)
			put_length(w, arg, text.len);
	}
}

static void put_members(
    struct json_writer *w, const struct op_schema *schema, const void *base);

static void put_argument(
    struct json_writer *w, const struct op_arg *arg, const void *value)
{
	switch (arg->type) {
	case ARG_TEXT:
	case ARG_STRINGS:
		put_text(w, arg, tally_bytes_str(*(const char *const *)value));
		break;
	case ARG_BYTES:
	case ARG_PATH:
	case ARG_VALUE:
	case ARG_TENANT:
	case ARG_JSON:
		put_text(w, arg, *(const struct tally_bytes *)value);
		break;
	case ARG_U64:
		json_u64(w, arg->name, *(const uint64_t *)value);
		break;
	case ARG_I64:
		json_i64(w, arg->name, *(const int64_t *)value);
		break;
	case ARG_OCTAL:
		json_strf(w, arg->name, "%04o", *(const uint32_t *)value);
		break;
	case ARG_BOOL:
		json_bool(w, arg->name, *(const bool *)value);
		break;
	case ARG_ENUM:
		json_text(w, arg->name,
		    op_choice_word(arg->choices, *(const unsigned *)value));
		break;
	case ARG_OBJECT:
		json_object(w, arg->name);
		put_members(w, arg->schema(), *(const void *const *)value);
		json_end(w);
		break;
	case ARG_LIST:
		put_length(w, arg, ((const struct op_list *)value)->count);
		break;
	}
}

static void put_members(
    struct json_writer *w, const struct op_schema *schema, const void *base)
{
	for (size_t i = 0; i < schema->count; i++) {
		const struct op_arg *arg = &schema->args[i];

		if (((const bool *)base)[arg->has_offset])
			put_argument(w, arg, (const char *)base + arg->offset);
	}
}

/* No setting that can change at run time is a secret. Any other name may be a
 * secret's, or a misspelling of it. */
static bool is_public_setting(const char *name)
{
	for (enum conf_id id = 0; id < CONF_FIELDS; id++)
		if (strcmp(conf_name(id), name) == 0)
			return conf_is_reloadable(id);
	return false;
}

void audit_describe_arguments(const struct request *r, struct tally_buf *out)
{
	const void *own = r->args.own;
	struct config_set_args setting;
	struct json_writer w;

	if (strcmp(r->op->name, "config_set") == 0) {
		setting = *(const struct config_set_args *)own;
		if (!is_public_setting(setting.name))
			setting.value = withheld;
		own = &setting;
	}
	json_begin(&w, out);
	put_members(&w, r->op->schema(), own);
	put_members(&w, op_common(), &r->args.common);
	(void)json_finish(&w);
}
