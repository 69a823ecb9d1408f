// SPDX-License-Identifier: Apache-2.0
/* The `tally restore` command. */
#include <config.h>

#include "cli/cli.h"

#include <inttypes.h>
#include <sys/stat.h>
#include <unistd.h>

#include "backup/restore.h"
#include "cli/archive.h"
#include "cli/dir.h"

static int restore_archive(const struct cli *c, const char *from,
    const char *dir, struct restore_result *out, struct tally_errmsg *msg)
{
	struct recovery_point *point = NULL;
	struct recovery_result r = {0};
	struct archive archive = {0};
	bool is_ours = mkdir(dir, 0700) == 0;
	int err = restore_check_target(dir, msg);

	if (!err)
		err = crypt_key_load(c->given[CLI_KEY_FILE],
		    c->given[CLI_PASSPHRASE_FILE], &archive.key, msg);
	if (!err)
		err = cli_archive_point(
		    c, from, &archive, dir, NULL, &point, msg);
	if (!err)
		err = restore_point(
		    point, dir, &(struct recovery_opts){0}, &r, msg);
	*out = (struct restore_result){.id = "the archive",
	    .revision = r.revision,
	    .entries = r.entries,
	    .bytes = r.bytes};
	memcpy(out->state_hash, r.state_hash, sizeof(r.state_hash));
	recovery_close(point);
	object_store_close(archive.objects);
	crypt_key_free(archive.key);
	if (err && is_ours)
		(void)rmdir(dir);
	return err;
}

int cli_restore(struct cli *c)
{
	const char *from = c->given[CLI_FROM_FILE];
	const char *dir = c->given[CLI_DATA_DIR];
	struct restore_result r;
	struct tally_errmsg msg = {""};
	int err;

	if (!from || !dir)
		return cli_misuse(c, "restore",
		    "both --from FILE and --data-dir DIR are required");
	if (cli_archive_target(c, &(struct archive_target){0}, &msg))
		return cli_misuse(c, "restore", msg.text);
	err = cli_is_archive(c, from) ? restore_archive(c, from, dir, &r, &msg)
				      : restore_run(from, dir, NULL, &r, &msg);
	if (err)
		return cli_fail(
		    c, NULL, err, *msg.text ? msg.text : tally_err_text(err));
	dir_give_to_owner(dir);
	if (c->given[CLI_JSON])
		(void)printf("{\"id\":\"%s\",\"revision\":%" PRIu64
			     ",\"entries\":%" PRIu64 ",\"bytes\":%" PRIu64
			     ",\"state_hash\":\"%s\"}\n",
		    r.id, r.revision, r.entries, r.bytes, r.state_hash);
	else
		(void)printf("restored %s: %" PRIu64
			     " entries, revision %" PRIu64 "\nstate_hash %s\n",
		    r.id, r.entries, r.revision, r.state_hash);
	return CLI_DONE;
}
