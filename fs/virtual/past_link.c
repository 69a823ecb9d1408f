// SPDX-License-Identifier: Apache-2.0
/*
 * The links in history/: names such as 10m-ago and latest, whose state changes.
 *
 * Each use resolves the name again, with one exception. A thread that lists a
 * directory through a link is taken to walk the tree, as cp -a and diff -r do.
 * For that thread the link retains its target until PIN_MS pass without a use.
 */
#include <config.h>

#include "fs/virtual/past.h"

#include <stdio.h>
#include <string.h>

#include "fs/virtual/virtual.h"
#include "wire/point.h"

enum { PINS_MAX = 64, PIN_MS = 2000 };

struct pin {
	int32_t pid;
	uint32_t uid;
	bool is_held; /* the thread has listed a directory */
	tally_msec used_ms;
	char name[TALLY_NAME_MAX + 1];
	struct remote_past past;
};

static pthread_mutex_t pins_lock = PTHREAD_MUTEX_INITIALIZER;
static struct pin pins[PINS_MAX];

static bool is_pin_of(const struct pin *p, const struct caller *c)
{
	return c->pid && p->pid == c->pid && p->uid == c->uid &&
	       tally_clock_mono_ms() - p->used_ms < PIN_MS;
}

/* Return the caller's pin for name, or else the one that is least needed. */
static struct pin *find_pin(const struct caller *c, const char *name)
{
	struct pin *spare = pins;

	for (struct pin *p = pins; p < pins + PINS_MAX; p++) {
		if (is_pin_of(p, c) && strcmp(p->name, name) == 0)
			return p;
		if (p->used_ms + p->is_held * PIN_MS <
		    spare->used_ms + spare->is_held * PIN_MS)
			spare = p;
	}
	return spare;
}

void past_link_use(const struct caller *c, const char *point, bool is_listing)
{
	(void)pthread_mutex_lock(&pins_lock);
	for (struct pin *p = pins; p < pins + PINS_MAX; p++) {
		if (!is_pin_of(p, c) || strcmp(p->past.point, point) != 0)
			continue;
		p->is_held |= is_listing;
		p->used_ms = tally_clock_mono_ms();
	}
	(void)pthread_mutex_unlock(&pins_lock);
}

int past_link_resolve(
    struct fs *fs, struct caller *c, const char *name, struct remote_past *out)
{
	struct pin *p, pin = {.pid = c->pid, .uid = c->uid};
	bool is_held;
	int err;

	(void)pthread_mutex_lock(&pins_lock);
	p = find_pin(c, name);
	is_held = p->is_held && is_pin_of(p, c) && strcmp(p->name, name) == 0;
	if (is_held)
		p->used_ms = tally_clock_mono_ms();
	*out = p->past;
	(void)pthread_mutex_unlock(&pins_lock);
	if (is_held)
		return 0;
	err = past_check(fs, c, NULL, name, out);
	if (err)
		return err;
	pin.used_ms = tally_clock_mono_ms();
	pin.past = *out;
	(void)snprintf(pin.name, sizeof(pin.name), "%s", name);
	(void)pthread_mutex_lock(&pins_lock);
	*find_pin(c, name) = pin;
	(void)pthread_mutex_unlock(&pins_lock);
	return 0;
}

static int link_readlink(
    struct fs *fs, struct caller *c, struct inode *n, struct tally_buf *out)
{
	struct remote_past past;
	struct point_spec spec;
	int err = past_link_resolve(fs, c, n->name, &past);

	if (err)
		return err;
	if (!point_parse(past.point, &spec))
		return TALLY_EIO;
	if (spec.kind == POINT_BACKUP)
		tally_buf_printf(out, "../backups/%s/tree", spec.backup);
	else
		tally_buf_str(out, past.point);
	return out->err;
}

const struct inode_ops past_link_ops = {
    .getattr = virtual_getattr,
    .readlink = link_readlink,
};
