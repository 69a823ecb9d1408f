/* SPDX-License-Identifier: Apache-2.0
 *
 * For tests of the configuration: an environment that says nothing, a folder,
 * and a file in it. One test at a time.
 */
#ifndef TALLY_TESTS_CONF_FIX_H
#define TALLY_TESTS_CONF_FIX_H

#include "daemon/conf/conf.h"

extern char *fix_dir;      /* of this test */
extern char fix_file[300]; /* tally.yaml in it */

void fix_clear_env(void);
void fix_open(void);
void fix_close(void);
/* Write the file. */
void fix_write(const char *text);

#define ARGS(...) ((const char *const[]){__VA_ARGS__, NULL})
#define NO_ARGS ((const char *const[]){NULL})

/* As conf_from_args; argv[0] is added. */
enum conf_action fix_from(
    const char *const *args, struct conf *out, struct tally_errmsg *msg);
/* With this text as the file, and -s and -D so that nothing else can fail. */
enum conf_action fix_from_text(
    const char *text, struct conf *out, struct tally_errmsg *msg);
/* The file is refused with this message, which begins with its name. */
void fix_refuses(const char *text, const char *want);

#endif
