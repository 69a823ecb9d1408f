// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/client_fix.h"

#include <stdio.h>
#include <stdlib.h>

#include "lib/run.h"

char *fix_dir;
char fix_path[128];
struct tally *client;
struct tally_response ans;

void fix_mkdir(void)
{
	fix_dir = run_tmpdir();
	(void)snprintf(fix_path, sizeof(fix_path), "%s/sock", fix_dir);
}

void fix_open(struct tally_opts opts)
{
	struct tally_errmsg msg;

	if (!fix_dir)
		fix_mkdir();
	opts.source = fix_path;
	ck_assert_int_eq(tally_open(&opts, &client, &msg), 0);
}

void fix_close(void)
{
	tally_close(client);
	client = NULL;
	tally_response_fini(&ans);
	ans = (struct tally_response){0}; /* also resets body.limit */
	run_rmtree(fix_dir);
	free(fix_dir);
	fix_dir = NULL;
}

int fix_read(unsigned deadline_ms)
{
	return tally_do(client,
	    &(struct tally_request){.method = "GET",
		.target = "/x",
		.is_read = true,
		.deadline_ms = deadline_ms},
	    &ans);
}

int fix_write(unsigned deadline_ms, const char *idempotency)
{
	return tally_do(client,
	    &(struct tally_request){.method = "POST",
		.target = "/w",
		.body = tally_bytes_str("{}"),
		.idempotency = idempotency,
		.deadline_ms = deadline_ms},
	    &ans);
}

void fix_script(const struct fake_step *steps, void (*fn)(struct fake *))
{
	struct fake *f;

	fix_open((struct tally_opts){0});
	f = fake_start(fix_path, steps);
	fn(f);
	fake_finish(f);
	fix_close();
}

void fix_body(const char *text)
{
	ck_assert_msg(
	    tally_bytes_eq(tally_buf_bytes(&ans.body), tally_bytes_str(text)),
	    "%.*s", (int)ans.body.len, (char *)ans.body.p);
}
