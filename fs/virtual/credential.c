// SPDX-License-Identifier: Apache-2.0
/* Each open requests a credential, which only its handle holds. The file's size
 * remains 0, so no byte enters the page cache that users share. */
#include <config.h>

#include "fs/virtual/credential.h"

#include "base/json_reader.h"
#include "client/client.h"
#include "fs/rpc/remote.h"
#include "fs/rpc/target.h"
#include "fs/virtual/virtual.h"

int credential_describe(struct fs *fs, uint64_t id, struct tally_buf *out)
{
	if (id != INODE_ROOT || !fs->settings)
		return TALLY_ENODATA;
	tally_buf_str(out, fs->settings);
	return out->err;
}

/* The client retries, and would rather learn of an outage than wait in it. */
static int fetch(
    struct fs *fs, struct caller *c, bool is_read_only, struct tally_buf *out)
{
	struct tally_request request = {.is_read = true,
	    .names_user = true,
	    .deadline_ms = REMOTE_QUICK_MS};
	struct tally_buf body = tally_buf(REMOTE_ANSWER_MAX);
	struct remote_target target;
	const char *text;
	cJSON *doc;
	int err;

	remote_target_init(&target, "credential", NULL);
	remote_target_option(&target, "read_only", is_read_only);
	remote_target_apply(&target, &request);
	err = remote_send(fs->remote, c, &request, &body);
	doc = err ? NULL : json_parse(&body);
	text = json_get_str(doc, "credential");
	if (text)
		tally_buf_printf(out, "%s\n", text);
	else if (!err)
		err = TALLY_EIO;
	cJSON_Delete(doc);
	remote_target_fini(&target);
	tally_buf_fini(&body);
	return err ? err : out->err;
}

static int credential_write(
    struct fs *fs, struct caller *c, struct handle *h, struct file_write *w)
{
	(void)fs;
	(void)h;
	(void)w;
	return tally_fail(&c->msg, TALLY_EPERM,
	    "this file takes no commands; read it with `cat <>ctl/credential`");
}

static int credential_open(struct fs *fs, struct caller *c, struct handle *h)
{
	static const struct file_ops ops = {
	    .read = handle_read_snapshot, .write = credential_write};
	struct tally_buf text = tally_buf(REMOTE_ANSWER_MAX);
	int err = fetch(fs, c, (h->flags & O_ACCMODE) != O_RDWR, &text);

	h->ops = &ops;
	if (!err)
		h->snapshot = shared_buf_new(&text);
	tally_buf_fini(&text);
	return err || h->snapshot ? err : TALLY_ENOMEM;
}

const struct inode_ops credential_ops = {
    .getattr = virtual_getattr,
    .open = credential_open,
};
