// SPDX-License-Identifier: Apache-2.0
/* The commands that treat entries as files: mv, append, ttl and others. */
#include <config.h>

#include "cli/cli.h"

#include <grp.h>
#include <pwd.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/mem.h"

/* Make c->call act on the entry that the command names. */
static void file_put_name(struct cli *c)
{
	call_put_text(&c->call, "path", c->path);
	cli_put_space(c, c->space);
}

int cli_append(struct cli *c)
{
	if (c->space == TALLY_SPACE_BLOBS)
		return cli_fail(c, c->name, TALLY_EINVAL,
		    "a blob is replaced as a whole; "
		    "use `tally get NAME >FILE && echo TEXT >>FILE && tally put NAME FILE`, or >> in a mount");
	call_put_text(&c->call, "mode", "append");
	return cli_execute(c);
}

int cli_readlink(struct cli *c)
{
	struct tally_reader in;
	struct tally_attr attr;
	int status =
	    cli_send(c, &(struct tally_request){.raw = !c->given[CLI_JSON]});

	if (status || c->given[CLI_JSON])
		return status ? status : cli_print_response(c);
	in = tally_reader(c->response.body.p, c->response.body.len);
	if (tally_attr_take(&in, &attr) || attr.kind != TALLY_KIND_SYMLINK)
		return cli_fail(
		    c, c->subject, TALLY_EINVAL, "not a symbolic link");
	cli_print_name(rd_bytes(&in, in.left));
	(void)putchar('\n');
	return CLI_DONE;
}

/* --- attributes */

static int ttl_show(struct cli *c)
{
	struct tally_bytes seconds;
	struct json_writer w;
	int err;

	if (c->given[CLI_ID])
		return cli_misuse(c, NULL, "--id applies only with a DURATION");
	cli_begin(c, "fs_xattr_get");
	file_put_name(c);
	call_put_text(&c->call, "name", "user.tally.ttl");
	cli_wait_begin(c);
	err = cli_request(c, NULL);
	if (err && err != TALLY_ENODATA)
		return cli_fail(c, c->subject, err, c->response.error.text);
	if (err)
		seconds =
		    tally_bytes_str(c->given[CLI_JSON] ? "null" : "never");
	else
		seconds = tally_buf_bytes(&c->response.body);
	if (c->given[CLI_JSON]) {
		cli_document_begin(&w);
		json_raw(&w, "ttl", seconds);
		return cli_document_print(c, &w);
	}
	(void)printf("%.*s\n", (int)seconds.len, (const char *)seconds.p);
	return CLI_DONE;
}

int cli_ttl(struct cli *c)
{
	uint64_t seconds = 0;

	if (c->n_args == 1)
		return ttl_show(c);
	if (c->given[CLI_AT])
		return cli_misuse(
		    c, NULL, "--at applies only without a DURATION");
	/* Other stores delete the entry for 0,
	 * so it is not taken as "never". */
	if (strcmp(c->args[1], "never") != 0 &&
	    (!call_parse_number(c->args[1], true, &seconds) || !seconds))
		return cli_misuse(c, c->args[1],
		    "expected never, or a positive duration such as 90, 15m, 12h or 30d");
	file_put_name(c);
	call_put_number(&c->call, "ttl", seconds);
	return cli_execute(c);
}

int cli_chmod(struct cli *c)
{
	const char *mode = c->args[0];

	if (!*mode || mode[strspn(mode, "01234567")])
		return cli_misuse(
		    c, mode, "expected an octal mode such as 640");
	file_put_name(c);
	call_put_text(&c->call, "perm", mode);
	return cli_execute(c);
}

static int parse_id(
    const struct cli *c, const char *name, bool is_group, uint64_t *out)
{
	const struct passwd *user;
	const struct group *group;
	uint64_t id;

	if (!cli_to_number(name, &id)) {
		user = is_group ? NULL : getpwnam(name);
		group = is_group ? getgrnam(name) : NULL;
		if (!user && !group)
			return cli_misuse(c, name,
			    is_group
				? "there is no such group on this host"
				: "there is no such user on this host; for a user of another host, give UID:GID");
		id = user ? user->pw_uid : group->gr_gid;
	}
	if (id >= UINT32_MAX)
		return cli_misuse(c, name, "an ID is at most 4294967294");
	*out = id;
	return CLI_DONE;
}

int cli_parse_owner(
    const struct cli *c, const char *owner, uint64_t *uid, uint64_t *gid)
{
	const char *colon = strchrnul(owner, ':');
	char *user;
	int status;

	if (*colon ? !colon[1] : !*owner)
		return cli_misuse(
		    c, owner, "expected USER, USER:GROUP or :GROUP");
	user = tally_memdup(owner, (size_t)(colon - owner));
	status = *user ? parse_id(c, user, false, uid) : CLI_DONE;
	free(user);
	return status || !*colon ? status : parse_id(c, colon + 1, true, gid);
}

int cli_chown(struct cli *c)
{
	uint64_t uid = UINT64_MAX, gid = UINT64_MAX;
	const int status = cli_parse_owner(c, c->args[0], &uid, &gid);

	if (status)
		return status;
	if (uid != UINT64_MAX)
		call_put_number(&c->call, "uid", uid);
	if (gid != UINT64_MAX)
		call_put_number(&c->call, "gid", gid);
	file_put_name(c);
	return cli_execute(c);
}

int cli_xattr_get(struct cli *c)
{
	struct tally_bytes body;
	int status;

	if (c->given[CLI_JSON])
		return cli_misuse(
		    c, NULL, "--json does not apply to this command");
	status = cli_send(c, &(struct tally_request){.raw = true});
	if (status)
		return status;
	body = tally_buf_bytes(&c->response.body);
	if (call_get(&c->call, "name")) {
		if (body.len)
			(void)fwrite(body.p, 1, body.len, stdout);
		if (isatty(STDOUT_FILENO))
			(void)putchar('\n');
		return CLI_DONE;
	}
	while (body.len) {
		cli_print_name(tally_bytes_cut(&body, '\0'));
		(void)putchar('\n');
	}
	return CLI_DONE;
}
