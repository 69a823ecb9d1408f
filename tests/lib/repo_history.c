// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/repo_history.h"

#include "base/file.h"
#include "repo/retention/describe.h"
#include "repo/snapshot/manifest_priv.h"

struct history history;

static void set_blob(const char *key, const char *text)
{
	fix_set_blob(key, tally_bytes_str(text));
}

static void archive(void)
{
	history.now = tfsm_state(&one->f);
	OK(history_archive());
}

static void promise_backup(enum promise_name name, struct snapshot_order order)
{
	struct promise *p = &history.promises[name];

	p->backup = fix_take(one, order);
	p->query = order.label ? NAMED(order.label) : NAMED(p->backup.id);
	p->state = order.tenant ? p->backup.state : tfsm_state(&one->f);
}

static void promise_revision(enum promise_name name)
{
	struct promise *p = &history.promises[name];

	archive();
	p->state = history.now;
	p->query = AT_REVISION(p->state.revision);
}

static void delete_a_backup(void)
{
	const struct manifest m = fix_backup(one);
	struct catalog c = {NULL, 0};

	OK(catalog_load(one->repo, &c, &fix.msg));
	OK(backup_delete(one->repo, &c, &m, &fix.msg));
	catalog_fini(&c);
}

void history_write(void)
{
	struct cmd in_shop = tfsm_op_value(CMD_SET, "item", "1");
	const struct cmd append = tfsm_op_value(CMD_APPEND, "dir/a", "y");
	char text[300] = "";
	tally_nsec base_ns;

	fix_set(one, "dir/a", memset(text, 'x', sizeof(text) - 1));
	set_blob("log", "one line");
	fix_base(one);
	set_blob("replaced", "expires");
	history.expired = fix_backup(one);
	tfsm_sleep_ms(&one->f, 1000);
	set_blob("replaced", "in the second base");
	archive();
	base_ns = fix_base(one).created_ns;
	promise_backup(FULL_BACKUP, (struct snapshot_order){.label = "full"});

	set_blob("log", "one line, two lines");
	set_blob("replaced", "in the journal");
	in_shop.tenant = tfsm_tenant(&one->f, "shop");
	OK(tfsm_run(&one->f, &in_shop));
	promise_revision(MIDDLE_REVISION);
	OK(tfsm_run(&one->f, &append));
	OK(tfsm_rename(&one->f, "dir/a", "b"));
	set_blob("replaced", "in the delta");
	promise_backup(DELTA_BACKUP, (struct snapshot_order){.layers_max = 2});
	promise_backup(
	    TENANT_BACKUP, (struct snapshot_order){.tenant = "shop"});
	fix_set(one, "c", "1");
	promise_revision(LAST_REVISION);
	delete_a_backup();

	OK(tfsm_do(&one->f, CMD_DELETE, "b"));
	set_blob("log", "one line, two lines, three lines");
	set_blob("new", "not stored yet");
	history.now = tfsm_state(&one->f);
	two->f.now_ns = one->f.now_ns;
	fix.limits.backup_max_age_ns =
	    one->f.now_ns - history.expired.created_ns;
	fix.limits.archive_max_age_ns = one->f.now_ns - base_ns;
	memory_save();
}

void history_add_file(const char *id, const char *sample)
{
	char *path = tally_format(TEST_DATA "/%s", sample);
	struct tally_buf data;

	tally_buf_init(&data, SIZE_MAX);
	OK(tally_file_get(path, &data, &fix.msg));
	table_put(&memory.objects, backup_file_name(id, "data").s,
	    tally_buf_bytes(&data));
	table_put(&memory.objects, backup_file_name(id, "manifest.json").s,
	    tally_bytes_str("{}"));
	tally_buf_fini(&data);
	free(path);
	memory_save();
}

int history_read(struct repo_query query, const struct store_state *state)
{
	struct recovery_point *p;
	int err = fix_point(query, &p);

	if (err)
		return err;
	err = snapshot_check_point(p, &fix.msg);
	RUN_MUST_MSG(err || (p->state.revision == state->revision &&
				state_hash_eq(&p->state.hash, &state->hash)),
	    "%s has revision %d or other records than revision %d", p->name,
	    (int)p->state.revision, (int)state->revision);
	recovery_close(p);
	return err;
}

int history_read_promise(enum promise_name name)
{
	const struct promise *p = &history.promises[name];

	return history_read(p->query, &p->state);
}

int history_archive(void)
{
	const struct writer_facts facts = {.now_ms = fix.now_ms,
	    .time_ns = one->f.now_ns + 1,
	    .revision = history.now.revision,
	    .is_current = true,
	    .is_alone = true,
	    .is_urgent = true};
	const struct writer_view *view = journal_writer_view(one->writer);
	bool has_more;
	int err, steps = 0;

	do {
		RUN_MUST(steps++ < 10);
		err = journal_writer_step(
		    one->writer, &facts, &has_more, &fix.msg);
	} while (!err && view->archived < facts.revision);
	return err;
}

int history_verify(void)
{
	struct repo_site site = {.repo = one->repo};
	struct catalog *c = &site.catalog;
	struct inventory_list l = {NULL, 0};
	struct archive_totals totals = {0};
	int err = catalog_load(site.repo, c, &fix.msg);

	for (size_t i = 0; !err && i < c->count; i++)
		if (!c->items[i].is_base)
			err =
			    snapshot_verify(site.repo, &c->items[i], &fix.msg);
	if (!err)
		err = inventory_list_run(&site, NULL, NULL, &l, &fix.msg);
	for (size_t i = 0; !err && i < l.count; i++)
		err = inventory_verify_archive(
		    site.repo, c, &l.items[i], &fix.scratch, &totals, &fix.msg);
	inventory_list_fini(&l);
	catalog_fini(c);
	return err;
}
