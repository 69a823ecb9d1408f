// SPDX-License-Identifier: Apache-2.0
/* Human-readable output of JSON responses. */
#include <config.h>

#include "cli/cli.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/mem.h"
#include "base/text.h"

enum { PRINT_NAME_MAX = 200 };

void cli_escape(struct tally_bytes text, struct tally_buf *out)
{
	const bool is_utf8 = tally_utf8_valid(text);

	for (size_t i = 0; i < text.len; i++) {
		const uint8_t ch = text.p[i];

		/* The C1 controls, U+0080 to U+009F. */
		if (is_utf8 && ch == 0xc2 && text.p[i + 1] < 0xa0)
			tally_buf_printf(out, "\\xc2\\x%02x", text.p[++i]);
		else if (ch == '\n' || ch == '\t')
			tally_buf_str(out, ch == '\n' ? "\\n" : "\\t");
		else if (ch < 0x20 || ch == 0x7f || (ch >= 0x80 && !is_utf8))
			tally_buf_printf(out, "\\x%02x", ch);
		else
			tally_buf_u8(out, ch);
	}
}

void cli_print_name(struct tally_bytes name)
{
	struct tally_buf escaped = tally_buf(SIZE_MAX);

	if (isatty(STDOUT_FILENO)) {
		cli_escape(name, &escaped);
		name = tally_buf_bytes(&escaped);
	}
	if (name.len)
		(void)fwrite(name.p, 1, name.len, stdout);
	tally_buf_fini(&escaped);
}

void cli_print_entry(enum tally_space space, struct tally_bytes path)
{
	(void)fputs(tally_name_prefix(space, path), stdout);
	cli_print_name(path);
}

void cli_escape_json(cJSON *json)
{
	struct tally_buf escaped = tally_buf(SIZE_MAX);
	cJSON *item;

	cJSON_ArrayForEach(item, json) cli_escape_json(item);
	if (!cJSON_IsString(json))
		return;
	cli_escape(tally_bytes_str(json->valuestring), &escaped);
	tally_buf_u8(&escaped, 0);
	if (escaped.err || !cJSON_SetValuestring(json, (const char *)escaped.p))
		json->valuestring[0] = '\0';
	tally_buf_fini(&escaped);
}

static bool print_base64(const cJSON *item, struct tally_buf *out)
{
	const char *text = cJSON_GetStringValue(item);

	return text && tally_base64_decode(tally_bytes_str(text), out) == 0;
}

bool cli_json_bytes(const cJSON *item, struct tally_buf *out)
{
	if (!cJSON_IsString(item))
		return print_base64(cJSON_GetObjectItem(item, "base64"), out);
	tally_buf_str(out, item->valuestring);
	return !out->err;
}

bool cli_json_member(
    const cJSON *object, const char *name, struct tally_buf *out)
{
	char other[64];

	(void)snprintf(other, sizeof(other), "%s_base64", name);
	return cli_json_bytes(cJSON_GetObjectItem(object, name), out) ||
	       print_base64(cJSON_GetObjectItem(object, other), out);
}

bool cli_json_name(const cJSON *item, const char *member,
    enum tally_space space, struct tally_buf *out)
{
	const enum tally_space own =
	    tally_space_find(tally_bytes_str(cli_field(item, "space")));
	struct tally_buf path = tally_buf(SIZE_MAX);
	bool found;

	found = cli_json_member(item, member, &path);
	if (found && (path.len || own || space))
		tally_buf_str(out, tally_name_prefix(own ? own : space,
				       tally_buf_bytes(&path)));
	else if (found)
		tally_buf_u8(out, '/');
	tally_buf_put(out, path.p, path.len);
	tally_buf_fini(&path);
	return found;
}

void cli_document_begin(struct json_writer *w)
{
	struct tally_buf *text = tally_new(struct tally_buf);

	tally_buf_init(text, SIZE_MAX);
	json_begin(w, text);
}

int cli_document_print(const struct cli *c, struct json_writer *w)
{
	struct tally_buf *text = w->buf;
	const int err = json_finish_line(w);

	if (!err && (c->given[CLI_JSON] || c->given[CLI_REPORT])) {
		(void)fwrite(text->p, 1, text->len, stdout);
	} else if (!err) {
		cJSON *json = cli_parse_json(tally_buf_bytes(text));

		cli_print_flat(json);
		cJSON_Delete(json);
	}
	tally_buf_fini(text);
	free(text);
	return err ? cli_fail(c, NULL, err, tally_err_text(err)) : CLI_DONE;
}

/* Take the next number from valid JSON text. */
static struct tally_bytes take_number(struct tally_bytes *text)
{
	const uint8_t *p = text->p, *const end = p + text->len, *start;
	bool is_quoted = false;

	for (; p < end && (is_quoted || (*p != '-' && !isdigit(*p))); p++) {
		if (*p == '"')
			is_quoted = !is_quoted;
		else if (*p == '\\' && p + 1 < end)
			p++;
	}
	for (start = p; p < end && *p && strchr("0123456789+-.eE", *p);)
		p++;
	*text = tally_bytes(p, (size_t)(end - p));
	return tally_bytes(start, (size_t)(p - start));
}

/* Give each number that a double may have rounded its text, in valuestring. */
static void restore_numbers(cJSON *json, struct tally_bytes *text)
{
	struct tally_bytes number;
	cJSON *item;

	cJSON_ArrayForEach(item, json) restore_numbers(item, text);
	if (!cJSON_IsNumber(json))
		return;
	number = take_number(text);
	if (json->valuedouble >= 0x1p53 || json->valuedouble <= -0x1p53)
		json->valuestring = tally_memdup(number.p, number.len);
}

cJSON *cli_parse_json(struct tally_bytes text)
{
	cJSON *json = cJSON_ParseWithLength((const char *)text.p, text.len);

	restore_numbers(json, &text);
	return json;
}

const char *cli_scalar(const cJSON *item, char *buf, size_t size)
{
	if (item && item->valuestring)
		return item->valuestring;
	if (cJSON_IsBool(item))
		return cJSON_IsTrue(item) ? "true" : "false";
	if (!cJSON_IsNumber(item))
		return "";
	if (item->valuedouble >= -9e18 && item->valuedouble <= 9e18 &&
	    (double)(int64_t)item->valuedouble == item->valuedouble)
		(void)snprintf(
		    buf, size, "%" PRId64, (int64_t)item->valuedouble);
	else
		(void)snprintf(buf, size, "%g", item->valuedouble);
	return buf;
}

bool cli_field_is(const cJSON *object, const char *name, const char *text)
{
	return strcmp(cli_field(object, name), text) == 0;
}

bool cli_flag(const cJSON *object, const char *name)
{
	return cJSON_IsTrue(cJSON_GetObjectItem(object, name));
}

double cli_number(const cJSON *object, const char *name)
{
	const cJSON *item = cJSON_GetObjectItem(object, name);

	return cJSON_IsNumber(item) ? item->valuedouble : 0;
}

void cli_print_warning(const cJSON *json, const char *name)
{
	(void)fflush(stdout);
	if (*cli_field(json, name))
		(void)fprintf(
		    stderr, "tally: warning: %s\n", cli_field(json, name));
}

void cli_print_json(const cJSON *json)
{
	char *text = cJSON_PrintUnformatted(json);

	tally_assert(text && "out of memory");
	(void)puts(text);
	cJSON_free(text);
}

static bool print_is_scalar(const cJSON *item)
{
	return !cJSON_IsObject(item) && !cJSON_IsArray(item);
}

/* Return true for an array of scalars, which prints on one line. */
static bool print_is_row(const cJSON *array)
{
	const cJSON *item;

	if (!cJSON_IsArray(array))
		return false;
	cJSON_ArrayForEach(item, array)
	{
		if (!print_is_scalar(item))
			return false;
	}
	return true;
}

void cli_print_value(const cJSON *item)
{
	const cJSON *part;
	char buf[CLI_FIELD_MAX];

	(void)fputs(cli_scalar(item, buf, sizeof(buf)), stdout);
	cJSON_ArrayForEach(part, item)
	{
		(void)printf("%s%s", part != item->child ? ", " : "",
		    cli_scalar(part, buf, sizeof(buf)));
	}
	(void)putchar('\n');
}

/* Print json, or only measure it if width is 0. Return the length of the
 * longest name. */
static int print_flat(const cJSON *json, const char *name, int width)
{
	const cJSON *item;
	int longest = 0, i = 0;

	if (print_is_scalar(json) || print_is_row(json)) {
		if (width) {
			(void)printf("%-*s  ", width, name);
			cli_print_value(json);
		}
		return (int)strlen(name);
	}
	cJSON_ArrayForEach(item, json)
	{
		char sub[PRINT_NAME_MAX], index[16];
		int n;

		(void)snprintf(index, sizeof(index), "%d", i++);
		(void)snprintf(sub, sizeof(sub), "%.150s%s%.40s", name,
		    *name ? "." : "", item->string ? item->string : index);
		n = print_flat(item, sub, width);
		longest = n > longest ? n : longest;
	}
	return longest;
}

void cli_print_flat(const cJSON *json)
{
	int width = print_flat(json, "", 0);

	(void)print_flat(json, "", width ? width : 1);
}

void cli_print_patch(struct tally_bytes patch)
{
	const bool is_terminal = isatty(STDOUT_FILENO);
	struct tally_buf text = tally_buf(SIZE_MAX);
	size_t start = 0;

	for (size_t i = 0; is_terminal && i < patch.len; i++) {
		if (patch.p[i] != '\n' && patch.p[i] != '\t')
			continue;
		cli_escape(tally_bytes(patch.p + start, i - start), &text);
		tally_buf_u8(&text, patch.p[i]);
		start = i + 1;
	}
	if (patch.len)
		(void)fwrite(is_terminal ? text.p : patch.p, 1,
		    is_terminal ? text.len : patch.len, stdout);
	tally_buf_fini(&text);
}

void cli_print_list(const cJSON *object, const char *name, const char *prefix)
{
	const cJSON *item;

	cJSON_ArrayForEach(item, cJSON_GetObjectItem(object, name))
	{
		if (cJSON_IsString(item))
			(void)printf("%s%s\n", prefix, item->valuestring);
	}
}

void cli_print_default(const struct op *op, const cJSON *json)
{
	static const char *const acknowledgement[] = {
	    "revision", "version", "status"};
	const char *name =
	    cJSON_HasObjectItem(json, "data") ? "data" : "message";
	cJSON *rest;

	if (cJSON_IsString(cJSON_GetObjectItem(json, name))) {
		(void)puts(cli_field(json, name));
		return;
	}
	rest = cJSON_Duplicate(json, true);
	for (size_t i = 0;
	     !(op->methods & OP_GET) &&
	     i < sizeof(acknowledgement) / sizeof(*acknowledgement);
	     i++)
		cJSON_DeleteItemFromObject(rest, acknowledgement[i]);
	cli_print_flat(rest);
	cJSON_Delete(rest);
}
