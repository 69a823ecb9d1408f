// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/repo_memory.h"

#include <xxhash.h>

#include "base/log.h"
#include "object/backend.h"

enum verb { PUT, REMOVE, READ, STAT, LIST };

struct repo_memory memory;

static struct job_progress progress;
static struct {
	struct object_table objects;
	tally_msec now_ms;
	tally_nsec now_ns;
	char last_id[BACKUP_ID_LEN + 1];
} saved;

static bool can_suffer(enum verb verb, enum mishap mishap)
{
	if (mishap == MISHAP_UNANSWERED)
		return verb == PUT || verb == REMOVE;
	if (mishap == MISHAP_FULL)
		return verb == PUT;
	if (mishap == MISHAP_GARBLED)
		return verb == READ;
	if (mishap == MISHAP_UNMOUNTED)
		return verb >= READ;
	return mishap != MISHAP_NONE;
}

/* Count a request, and return what happens to it. */
static enum mishap arrive(enum verb verb)
{
	const enum mishap mishap = memory.mishap;
	const bool lasts = mishap == MISHAP_OUTAGE || mishap == MISHAP_FULL;

	if (!can_suffer(verb, mishap) || ++memory.requests < memory.nth ||
	    (memory.requests > memory.nth && !lasts))
		return MISHAP_NONE;
	if (mishap == MISHAP_CANCELLED)
		job_progress_cancel(&progress);
	if (mishap == MISHAP_STALLED)
		memory.other_node();
	return mishap == MISHAP_OUTAGE ? MISHAP_REFUSED : mishap;
}

static int refuse(struct tally_errmsg *msg)
{
	return tally_fail(msg, TALLY_ECONN, "simulated failure");
}

static const struct object_table *visible(enum mishap mishap)
{
	static const struct object_table empty;

	return mishap == MISHAP_UNMOUNTED ? &empty : &memory.objects;
}

static int on_put(struct object_store *s, const char *name,
    struct tally_bytes data, bool exclusive, struct tally_errmsg *msg)
{
	const enum mishap mishap = arrive(PUT);

	(void)s;
	if (mishap == MISHAP_REFUSED)
		return refuse(msg);
	if (mishap == MISHAP_FULL)
		return tally_fail(msg, TALLY_EFULL, "simulated lack of space");
	if (exclusive && table_find(&memory.objects, name))
		return tally_fail(msg, TALLY_EEXIST, "%s exists", name);
	table_put(&memory.objects, name, data);
	return mishap == MISHAP_UNANSWERED ? refuse(msg) : 0;
}

static int on_remove(
    struct object_store *s, const char *name, struct tally_errmsg *msg)
{
	const enum mishap mishap = arrive(REMOVE);

	(void)s;
	if (mishap == MISHAP_REFUSED)
		return refuse(msg);
	table_drop(&memory.objects, table_find(&memory.objects, name));
	return mishap == MISHAP_UNANSWERED ? refuse(msg) : 0;
}

static int on_read(struct object_store *s, const char *name, uint64_t offset,
    size_t len, struct tally_buf *out, struct tally_errmsg *msg)
{
	const enum mishap mishap = arrive(READ);
	const size_t before = out->len;
	int err;

	(void)s;
	if (mishap == MISHAP_REFUSED)
		return refuse(msg);
	err = table_read(visible(mishap), name, offset, len, out, msg);
	if (mishap == MISHAP_GARBLED && out->len > before)
		out->p[(before + out->len) / 2] ^= 1;
	return err;
}

static int on_stat(struct object_store *s, const char *name, uint64_t *out_size,
    struct tally_errmsg *msg)
{
	const enum mishap mishap = arrive(STAT);

	(void)s;
	return mishap == MISHAP_REFUSED
		   ? refuse(msg)
		   : table_stat(visible(mishap), name, out_size, msg);
}

static int on_list(
    struct object_store *s, struct object_listing *l, struct tally_errmsg *msg)
{
	const enum mishap mishap = arrive(LIST);
	const struct object_table *t = visible(mishap);
	int err = mishap == MISHAP_REFUSED ? refuse(msg) : 0;

	(void)s;
	for (size_t i = 0; !err && i < t->count; i++)
		if (!strncmp(t->items[i].name, l->prefix, strlen(l->prefix)))
			err = object_listing_add(
			    l, t->items[i].name, t->items[i].len, msg);
	return err;
}

static void on_close(struct object_store *s)
{
	free(s);
}

typeof(object_directory_open) __real_object_directory_open,
    __wrap_object_directory_open;

struct object_store *__wrap_object_directory_open(
    const char *path, const struct object_store_opts *opts)
{
	static const struct object_backend backend = {.close = on_close,
	    .put = on_put,
	    .stat = on_stat,
	    .read = on_read,
	    .remove = on_remove,
	    .list = on_list};
	struct object_store *s;

	if (strcmp(path, fix.location) != 0)
		return __real_object_directory_open(path, opts);
	s = tally_new(struct object_store);
	s->backend = &backend;
	return s;
}

void memory_open(void)
{
	tally_mem_keep();
	tally_log_setup("critical", TALLY_LOG_TEXT);
	fix_open();
	fix.opts.progress = &progress;
}

void memory_close(void)
{
	fix_close();
	table_clear(&memory.objects);
	table_clear(&saved.objects);
}

void memory_disturb(enum mishap mishap, unsigned long nth)
{
	memory.mishap = mishap;
	memory.nth = nth;
	memory.requests = 0;
}

bool memory_calm(void)
{
	memory.mishap = MISHAP_NONE;
	progress = (struct job_progress){0};
	return memory.requests >= memory.nth;
}

void memory_save(void)
{
	table_copy(&memory.objects, &saved.objects);
	saved.now_ms = fix.now_ms;
	saved.now_ns = one->f.now_ns;
	memcpy(saved.last_id, fix.last_id, sizeof(saved.last_id));
}

void memory_rewind(void)
{
	table_copy(&saved.objects, &memory.objects);
	fix.now_ms = saved.now_ms;
	one->f.now_ns = saved.now_ns;
	memcpy(fix.last_id, saved.last_id, sizeof(fix.last_id));
	fix_reconnect(one);
}

uint64_t memory_hash(void)
{
	uint64_t sum = 0;

	for (size_t i = 0; i < memory.objects.count; i++) {
		const struct object *o = &memory.objects.items[i];

		if (!strstr(o->name, "/lock-") && !strstr(o->name, "probe"))
			sum += XXH3_64bits_withSeed(o->data, o->len,
			    XXH3_64bits(o->name, strlen(o->name)));
	}
	return sum;
}

void memory_remove(const char *text)
{
	for (size_t i = memory.objects.count; i-- > 0;)
		if (strstr(memory.objects.items[i].name, text))
			table_drop(&memory.objects, &memory.objects.items[i]);
}
