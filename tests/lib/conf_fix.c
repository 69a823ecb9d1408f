// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "lib/conf_fix.h"

#include "daemon/conf/conf_priv.h"
#include "lib/run.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/mem.h"

enum { ARGS_MAX = 16 };

char *fix_dir;
char fix_file[300];

void fix_clear_env(void)
{
	static const char *const names[] = {"CONFIGURATION_DIRECTORY",
	    "STATE_DIRECTORY", "RUNTIME_DIRECTORY", "XDG_DATA_HOME",
	    "XDG_RUNTIME_DIR"};

	for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++)
		(void)unsetenv(names[i]);
	for (int i = 0; i < CONF_FIELDS; i++)
		(void)unsetenv(conf_fields[i].env);
}

void fix_open(void)
{
	fix_clear_env();
	fix_dir = run_tmpdir();
	(void)snprintf(fix_file, sizeof(fix_file), "%s/tally.yaml", fix_dir);
}

void fix_close(void)
{
	fix_clear_env();
	run_rmtree(fix_dir);
	free(fix_dir);
}

void fix_write(const char *text)
{
	FILE *f = fopen(fix_file, "w");

	ck_assert_ptr_nonnull(f);
	ck_assert_int_ge(fputs(text, f), 0);
	ck_assert_int_eq(fclose(f), 0);
}

enum conf_action fix_from(
    const char *const *args, struct conf *out, struct tally_errmsg *msg)
{
	char *argv[ARGS_MAX] = {tally_strdup("tallyd")};
	enum conf_action action;
	int argc = 1;

	for (; *args; args++)
		argv[argc++] = tally_strdup(*args);
	msg->text[0] = 0;
	action = conf_from_args(argc, argv, out, msg);
	while (argc > 0)
		free(argv[--argc]);
	return action;
}

enum conf_action fix_from_text(
    const char *text, struct conf *out, struct tally_errmsg *msg)
{
	fix_write(text);
	return fix_from(ARGS("-c", fix_file, "-s", "/s", "-D", "/d"), out, msg);
}

void fix_refuses(const char *text, const char *want)
{
	struct tally_errmsg msg;
	struct conf c;

	ck_assert_int_eq(fix_from_text(text, &c, &msg), CONF_EXIT_USAGE);
	ck_assert_msg(
	    strncmp(msg.text, fix_file, strlen(fix_file)) == 0, "%s", msg.text);
	ck_assert_str_eq(msg.text + strlen(fix_file), want);
	conf_fini(&c);
}
