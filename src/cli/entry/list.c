// SPDX-License-Identifier: Apache-2.0
/* The commands that list keys, topics and locks, a page at a time. */
#include <config.h>

#include "cli/columns.h"

#include <inttypes.h>
#include <string.h>
#include <time.h>

#include "wire/path.h"

enum { LIST_PAGE = 1000 };

/* State of a paginated listing. */
struct list_state {
	struct cli *c;
	struct tally_buf after; /* last name of the previous page */
	uint64_t left;
	const char *headings; /* NULL unless the output is a table */
	struct columns table;
	/* The member that holds the items; NULL for the binary form
	 * of fs_list. */
	const char *array;
	/* Print an item, unless --json is given, and append its name to after.
	 * Return false if it is invalid. */
	bool (*take)(struct list_state *l, const cJSON *item);
};

static int list_invalid(struct list_state *l)
{
	return cli_fail(
	    l->c, NULL, TALLY_EIO, "the response is not a valid listing");
}

/* --- one level */

static void list_add_attributes(struct columns *t, const struct tally_attr *a)
{
	char mode[] = "-rwxrwxrwx", when[32] = "";
	time_t sec = (time_t)(a->mtime_ns / 1000000000);
	struct tm tm;

	if (a->kind == TALLY_KIND_DIR)
		mode[0] = 'd';
	else if (a->kind == TALLY_KIND_SYMLINK)
		mode[0] = 'l';
	for (unsigned i = 0; i < 9; i++)
		if (!(a->mode >> (8 - i) & 1))
			mode[i + 1] = '-';
	for (unsigned i = 0; i < 3; i++) /* set-ID and sticky bits */
		if (a->mode >> (11 - i) & 1)
			mode[3 * i + 3] =
			    (mode[3 * i + 3] == 'x' ? "sst" : "SST")[i];
	if (gmtime_r(&sec, &tm))
		(void)strftime(when, sizeof(when), "%Y-%m-%d %H:%M:%SZ", &tm);
	columns_addf(t, "%s", mode);
	columns_addf(t, "%" PRIu32, a->uid);
	columns_addf(t, "%" PRIu32, a->gid);
	columns_addf(t, "%" PRIu64, a->size);
	columns_addf(t, "%" PRIu64, a->revision);
	columns_addf(t, "%s", when);
}

static void list_print_entry(
    struct list_state *l, const struct tally_attr *a, struct tally_bytes name)
{
	const struct tally_bytes dir =
	    tally_path_trim(tally_bytes_str(l->c->path));
	struct tally_buf text = tally_buf(SIZE_MAX);

	tally_buf_str(
	    &text, tally_name_prefix(l->c->space, dir.len ? dir : name));
	tally_buf_put(&text, dir.p, dir.len);
	tally_buf_str(&text, dir.len ? "/" : "");
	tally_buf_put(&text, name.p, name.len);
	tally_buf_str(&text, a->kind == TALLY_KIND_DIR ? "/" : "");
	if (l->headings) {
		list_add_attributes(&l->table, a);
		columns_add(&l->table, tally_buf_bytes(&text));
	} else {
		cli_print_name(tally_buf_bytes(&text));
		(void)putchar('\n');
	}
	tally_buf_fini(&text);
}

static int on_level_page(struct list_state *l, bool *out_more)
{
	struct tally_reader r =
	    tally_reader(l->c->response.body.p, l->c->response.body.len);

	while (r.left > 0 && l->left > 0) {
		struct tally_attr a;
		int err = tally_attr_take(&r, &a);
		struct tally_bytes name = rd_bytes(&r, rd_le16(&r));

		if (r.bad || err)
			return list_invalid(l);
		list_print_entry(l, &a, name);
		tally_buf_reset(&l->after);
		tally_buf_put(&l->after, name.p, name.len);
		if (a.flags & TALLY_ATTR_IMPLICIT)
			tally_buf_u8(&l->after, '/');
		l->left--;
	}
	*out_more =
	    l->c->response.more && l->left > 0 && l->c->response.body.len > 0;
	return CLI_DONE;
}

/* --- pages */

/* Print each item in the last response, or with --json the whole page. */
static int on_json_page(struct list_state *l, bool *out_more)
{
	const cJSON *item, *page = cli_json(l->c);
	const cJSON *items = cJSON_GetObjectItem(page, l->array);

	if (!cJSON_IsArray(items))
		return list_invalid(l);
	cJSON_ArrayForEach(item, items)
	{
		tally_buf_reset(&l->after);
		if (!l->take(l, item))
			return list_invalid(l);
		l->left -= l->left > 0;
	}
	*out_more = items->child && l->left > 0 && cli_flag(page, "more");
	return l->c->given[CLI_JSON] ? cli_print_response(l->c) : CLI_DONE;
}

static int list_page(struct list_state *l, bool *out_more)
{
	struct call *call = &l->c->call;
	int status;

	call_put_number(
	    call, "limit", l->left < LIST_PAGE ? l->left : LIST_PAGE);
	if (l->after.len)
		call_put(call, "after", tally_buf_bytes(&l->after));
	status = cli_send(l->c, &(struct tally_request){.raw = !l->array});
	if (status)
		return status;
	return l->array ? on_json_page(l, out_more)
			: on_level_page(l, out_more);
}

static int list_run(struct list_state *l)
{
	const bool is_table = l->headings && !l->c->given[CLI_JSON];
	bool more = l->left > 0;
	int status = CLI_DONE;

	tally_buf_init(&l->after, TALLY_PATH_MAX);
	if (is_table)
		columns_begin(&l->table, l->headings);
	while (status == CLI_DONE && more) {
		status = list_page(l, &more);
		if (is_table && !status)
			columns_flush(&l->table);
	}
	if (is_table)
		columns_fini(&l->table);
	tally_buf_fini(&l->after);
	return status;
}

/* --- entries */

static bool take_entry(struct list_state *l, const cJSON *entry)
{
	const bool is_valid = cli_json_member(entry, "name", &l->after);

	if (cli_flag(entry, "implicit"))
		tally_buf_u8(&l->after, '/');
	return is_valid;
}

static bool take_key(struct list_state *l, const cJSON *key)
{
	if (!cli_json_bytes(key, &l->after))
		return false;
	if (!l->c->given[CLI_JSON]) {
		cli_print_entry(l->c->space, tally_buf_bytes(&l->after));
		(void)putchar('\n');
	}
	return true;
}

int cli_ls(struct cli *c)
{
	bool all = c->given[CLI_RECURSIVE], json = c->given[CLI_JSON];
	const struct tally_bytes prefix = tally_bytes_str(c->path);
	const uint64_t limit =
	    c->given[CLI_LIMIT] ? c->number[CLI_LIMIT] : UINT64_MAX;
	struct list_state l = {
	    .c = c,
	    .left = limit,
	    .headings = c->given[CLI_LONG]
			    ? "mode|>uid|>gid|>size|>revision|modified|name"
			    : NULL,
	    .take = all ? take_key : take_entry,
	};
	int status;

	if (all)
		l.array = "data";
	else if (json)
		l.array = "entries";
	if (all && c->given[CLI_LONG])
		return cli_misuse(
		    c, c->cmd->name, "-l and -r are mutually exclusive");
	if (!all)
		cli_begin(c, "fs_list");
	cli_put_space(c, c->space);
	call_put(&c->call, all ? "prefix" : "path",
	    all ? prefix : tally_path_trim(prefix));
	status = list_run(&l);
	if (!status && all && limit && l.left == limit)
		cli_report_nothing(c, "no entry has this prefix");
	return status;
}

/* --- topics and locks */

static bool take_topic(struct list_state *l, const cJSON *topic)
{
	(void)cli_json_member(topic, "topic", &l->after);
	if (!l->c->given[CLI_JSON])
		columns_add_members(
		    &l->table, topic, "events|bytes|emitted_at|topic");
	return true;
}

int cli_topics(struct cli *c)
{
	return list_run(&(struct list_state){.c = c,
	    .left = UINT64_MAX,
	    .headings = ">events|>bytes|last_event|topic",
	    .array = "topics",
	    .take = take_topic});
}

static const char *lock_state(const cJSON *lock)
{
	if (cli_flag(lock, "revoked"))
		return "revoked";
	return cli_flag(lock, "granted") ? "held" : "waiting";
}

const char *cli_lock_age(const cJSON *lock, struct tally_duration_text *buf)
{
	char *to = buf->text;

	if (!cJSON_HasObjectItem(lock, "age"))
		return "-";
	*buf = tally_duration_format((double)json_get_u64(lock, "age"));
	for (const char *from = to; (*to = *from); from++)
		to += *from != ' ';
	return buf->text;
}

static bool take_lock(struct list_state *l, const cJSON *lock)
{
	struct columns *t = &l->table;
	struct tally_buf path = tally_buf(SIZE_MAX);
	struct tally_duration_text age;

	call_put_number(&l->c->call, "offset", UINT64_MAX - l->left + 1);
	if (l->c->given[CLI_JSON])
		return true;
	columns_addf(t, "%s", lock_state(lock));
	columns_add_members(t, lock, "type");
	if (cJSON_HasObjectItem(lock, "start"))
		columns_addf(t, "%s-%s", cli_field(lock, "start"),
		    cli_field(lock, "end"));
	else
		columns_addf(t, "all");
	columns_add_members(t, lock, "holder|user|command");
	columns_addf(
	    t, "%s", json_get_u64(lock, "pid") ? cli_field(lock, "pid") : "-");
	columns_addf(t, "%s", cli_lock_age(lock, &age));
	columns_add(t, cli_json_name(lock, "key", 0, &path)
			   ? tally_buf_bytes(&path)
			   : tally_bytes_str("(deleted)"));
	tally_buf_fini(&path);
	return true;
}

int cli_locks(struct cli *c)
{
	return list_run(&(struct list_state){.c = c,
	    .left = UINT64_MAX,
	    .headings = "state|type|range|holder|user|command|>pid|>age|path",
	    .array = "locks",
	    .take = take_lock});
}
