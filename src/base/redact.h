/* SPDX-License-Identifier: Apache-2.0
 *
 * Keeps secrets out of messages. Error messages, log lines and the displayed
 * configuration all pass through here, so their authors need not.
 * Any thread. */
#ifndef TALLY_BASE_REDACT_H
#define TALLY_BASE_REDACT_H

#include <stddef.h>

/* Replace each API key, and the user and password of each URL, with asterisks.
 * Returns the new length, which is at most len. JSON remains valid. */
size_t tally_redact(char *text, size_t len);
/* Likewise for a string. */
void tally_redact_string(char *text);
/* Report whether the string contains such a secret. */
bool tally_has_secret(const char *text);

/* Return path, the name of a file with a secret, for use in a message; or a
 * placeholder if it may be the secret itself, given by mistake. Preserves
 * errno. */
const char *tally_redact_file_name(const char *path);

#endif
