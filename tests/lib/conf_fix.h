/* SPDX-License-Identifier: Apache-2.0
 *
 * Configuration test fixture: a clean environment and a temporary directory
 * with a configuration file.
 */
#ifndef TALLY_TESTS_CONF_FIX_H
#define TALLY_TESTS_CONF_FIX_H

#include "daemon/conf/conf.h"

extern char *fix_dir;      /* temporary directory */
extern char fix_file[300]; /* fix_dir/tally.yaml */

void fix_clear_env(void);
void fix_open(void);
void fix_close(void);
/* Replace the contents of fix_file. */
void fix_write(const char *text);

#define ARGS(...) ((const char *const[]){__VA_ARGS__, NULL})
#define NO_ARGS ((const char *const[]){NULL})

/* Call conf_from_args() with argv[0] prepended. */
enum conf_action fix_from(
    const char *const *args, struct conf *out, struct tally_errmsg *msg);
/* Load text as the configuration file, with valid -s and -D options. */
enum conf_action fix_from_text(
    const char *text, struct conf *out, struct tally_errmsg *msg);
/* Assert that text is rejected with the message fix_file + want. */
void fix_refuses(const char *text, const char *want);

#endif
