// SPDX-License-Identifier: Apache-2.0
/* Public interface: exclusive locks, each with its own session. The protocol is
 * described under "Locks" in doc/API.md. */
#include <config.h>

#include "libtally/libtally_priv.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/mem.h"

enum {
	LEASE_TTL_MAX_S = 300,
	LEASE_FRESH_MS = 50, /* a lease this old still counts as whole */
	LEASE_NUMBER_LEN = 24,
	LEASE_FENCE_LEN = 3 * LEASE_NUMBER_LEN,
};

struct tally_lease {
	struct tally_client *client; /* borrowed */
	struct tally_client *fenced; /* NULL until the lock is granted */
	_Atomic pid_t owner; /* the process that acquired or last renewed it */
	unsigned ttl_ms;
	uint64_t session, ino;
	uint64_t rollbacks;    /* of client, when the session was opened */
	uint64_t number;       /* 0 until the lock is granted */
	tally_msec renewed_ms; /* when the last successful renewal began */
	int renewal_err;       /* of one that has ended a wait for a mount */
	struct mount_sync mounts;
};

static void put_number(struct tally_call *call, const char *name, uint64_t n)
{
	char text[LEASE_NUMBER_LEN];

	(void)snprintf(text, sizeof(text), "%" PRIu64, n);
	tally_call_arg(call, name, text);
}

static uint64_t get_number(struct tally_call *call, const char *name)
{
	const char *text = tally_call_field(call, name);

	return text ? strtoull(text, NULL, 10) : 0;
}

static struct tally_call *lease_call(
    const struct tally_lease *l, const char *method, const char *path)
{
	struct tally_call *call = tally_call_new(l->client, method, path);

	put_number(call, "session", l->session);
	if (l->session)
		libtally_call_outlast_distrust(call);
	return call;
}

/* Run a call for up to half the lease. All requests of a session can safely be
 * repeated, so retry those whose outcome is unknown. */
static int lease_run(const struct tally_lease *l, struct tally_call *call)
{
	tally_msec left_ms = l->ttl_ms / 2;
	tally_msec end_ms = tally_clock_mono_ms() + left_ms;
	int err;

	do {
		libtally_call_timeout(call, (unsigned)left_ms);
		err = tally_call_run(call);
		left_ms = end_ms - tally_clock_mono_ms();
	} while (err == TALLY_EUNKNOWN && left_ms > 0);
	return err;
}

static int lease_close(const struct tally_lease *l)
{
	struct tally_call *call =
	    lease_call(l, "POST", "/db/api/v1/lock/release");
	int err = lease_run(l, call);

	if (err == TALLY_ESTALE) /* it only detected a rollback */
		err = lease_run(l, call);
	tally_call_free(call);
	return err;
}

/* A rollback may have erased the grant or brought back a request, so it ends
 * the session. */
static int lease_check_history(const struct tally_lease *l)
{
	if (l->rollbacks == tally_client_rollbacks(l->client) &&
	    !(l->fenced && tally_client_rollbacks(l->fenced)))
		return 0;
	(void)lease_close(l);
	return tally_fail(libtally_msg(), TALLY_ESESSION,
	    "the lock was lost because the store was rolled back");
}

static const char *lease_fence(
    const struct tally_lease *l, char buf[LEASE_FENCE_LEN])
{
	(void)snprintf(buf, LEASE_FENCE_LEN, "%" PRIu64 ":%" PRIu64 ":%" PRIu64,
	    l->session, l->ino, l->number);
	return buf;
}

static int lease_open(struct tally_lease *l)
{
	struct tally_call *call =
	    tally_call_new(l->client, "POST", "/db/api/v1/lock/open");
	char *name = tally_holder_name(NULL);
	int err;

	tally_call_arg(call, "name", name);
	free(name);
	put_number(call, "ttl", l->ttl_ms / MS_PER_S);
	tally_refresh_key(l->client->t);
	l->rollbacks = tally_client_rollbacks(l->client);
	err = lease_run(l, call);
	l->session = get_number(call, "session");
	tally_call_free(call);
	return err;
}

/* Request the lock. Repeating a queued request retains its place in line. */
static int lease_request(struct tally_lease *l, const char *key, bool wait)
{
	struct tally_call *call =
	    lease_call(l, "POST", "/db/api/v1/lock/acquire");
	char *command = tally_command_name(program_invocation_name);
	int err;

	tally_call_arg(call, "key", key);
	tally_call_arg(call, "command", command);
	free(command);
	tally_call_arg(call, "wait", wait ? "true" : "false");
	err = lease_run(l, call);
	l->ino = get_number(call, "ino");
	l->number = get_number(call, "fence");
	tally_call_free(call);
	return err;
}

/* Wait until the session's locks change, or a renewal is due. A failure only
 * ends the wait; the renewal that follows reports a lasting one. */
static void lease_wait(const struct tally_lease *l, uint64_t *seen)
{
	struct tally_call *call = lease_call(l, "GET", "/db/api/v1/lock/wait");

	put_number(call, "seen", *seen);
	put_number(call, "timeout_ms", l->ttl_ms / 3);
	if (!lease_run(l, call))
		*seen = get_number(call, "seen");
	tally_call_free(call);
}

static int lease_open_fenced(struct tally_lease *l)
{
	struct tally_opts opts = l->client->opts;
	char fence[LEASE_FENCE_LEN];

	opts.fence = lease_fence(l, fence);
	opts.linearizable = true; /* must see the previous holder's writes */
	return libtally_open(&opts, &l->fenced);
}

/* Renew the lease if it is at least age_ms old. A failure is final. */
static int lease_refresh(struct tally_lease *l, tally_msec age_ms)
{
	if (!l->renewal_err && tally_clock_mono_ms() - l->renewed_ms >= age_ms)
		l->renewal_err = tally_lease_renew(l);
	return l->renewal_err;
}

static bool on_mount_wait(void *arg)
{
	struct tally_lease *l = arg;

	return lease_refresh(l, l->ttl_ms / 3) != 0;
}

/* Let the holder see through the mounts what earlier holders wrote. */
static int lease_sync_mounts(struct tally_lease *l)
{
	char cluster[TALLY_CLUSTER_ID_MAX];
	struct tally_errmsg msg;
	int err;

	tally_cluster_id(l->client->t, cluster);
	l->renewal_err = 0;
	err = mount_sync_all(&l->mounts, cluster, &msg);
	if (err && !l->renewal_err)
		return tally_fail(libtally_msg(), err, "%s", msg.text);
	/* The caller times its renewals from our return. */
	err = lease_refresh(l, LEASE_FRESH_MS);
	if (err == TALLY_ESESSION)
		l->number = 0; /* the caller is still a waiter */
	return err;
}

/* Acquire the lock in a new session. */
static int lease_get(struct tally_lease *l, const char *key, bool wait)
{
	uint64_t seen = UINT64_MAX;
	int err = lease_open(l);

	while (!err && !l->number) {
		err = lease_request(l, key, wait);
		if (!err && !l->number)
			lease_wait(l, &seen);
		/* This also gives a late grant its whole lease. */
		if (!err)
			err = tally_lease_renew(l);
	}
	return err ? err : lease_sync_mounts(l);
}

static bool lease_ended_waiting(const struct tally_lease *l, int err)
{
	return err == TALLY_ESESSION && l->session && !l->number;
}

int tally_lease_acquire(struct tally_client *client, const char *key,
    unsigned ttl_s, unsigned flags, struct tally_lease **out)
{
	const bool wait = flags & TALLY_LEASE_WAIT;
	struct tally_errmsg reason;
	struct tally_lease *l;
	int err;

	if (ttl_s < 1 || ttl_s > LEASE_TTL_MAX_S || flags & ~TALLY_LEASE_WAIT)
		return tally_fail(libtally_msg(), TALLY_EINVAL,
		    "a lease lasts 1 to %d seconds, and its only flag is TALLY_LEASE_WAIT",
		    LEASE_TTL_MAX_S);
	l = tally_new(struct tally_lease);
	l->client = client;
	l->owner = getpid();
	l->ttl_ms = ttl_s * MS_PER_S;
	l->mounts =
	    (struct mount_sync){.timeout_ms = tally_deadline_ms(client->t),
		.ca_file = client->opts.ca_file,
		.refusal = "the lock was released",
		.run = mount_sync_run_in_thread,
		.interrupted = on_mount_wait,
		.arg = l,
		.synced = tally_buf(SIZE_MAX)};
	/* A waiter whose session ends has lost nothing, and queues again. */
	do
		err = lease_get(l, key, wait);
	while (wait && lease_ended_waiting(l, err) && !lease_check_history(l));
	if (!err)
		err = lease_open_fenced(l);
	if (!err) {
		*out = l;
		return 0;
	}
	reason = *libtally_msg();
	(void)tally_lease_release(l);
	*libtally_msg() = reason;
	return err;
}

int tally_lease_renew(struct tally_lease *lease)
{
	const tally_msec began_ms = tally_clock_mono_ms();
	char fence[LEASE_FENCE_LEN];
	struct tally_call *call;
	int err = lease_check_history(lease);

	if (err)
		return err;
	lease->owner = getpid();
	call = lease_call(lease, "POST", "/db/api/v1/lock/renew");
	/* The session may have survived a rollback that erased the grant. */
	if (lease->number)
		libtally_call_fence(call, lease_fence(lease, fence));
	err = lease_run(lease, call);
	tally_call_free(call);
	if (!err)
		lease->renewed_ms = began_ms;
	return lease_check_history(lease) ? TALLY_ESESSION : err;
}

uint64_t tally_lease_number(const struct tally_lease *lease)
{
	return lease->number;
}

struct tally_client *tally_lease_client(struct tally_lease *lease)
{
	return lease->fenced;
}

/* Confirm that the mounts have stored the holder's changes, and that the lock
 * has been held until then. */
static int lease_confirm(struct tally_lease *l)
{
	struct tally_errmsg msg;
	const int unstored = mount_sync_closes(&l->mounts, &msg);
	const int err = tally_lease_renew(l);

	if (err || !unstored)
		return err;
	return tally_fail(libtally_msg(), unstored, "%s", msg.text);
}

/* Unlock, even if the confirmation fails. */
static int lease_end(struct tally_lease *l)
{
	const int unconfirmed = l->fenced ? lease_confirm(l) : 0;
	const struct tally_errmsg reason = *libtally_msg();
	const int err = lease_close(l);

	if (!unconfirmed)
		return err == TALLY_ESESSION ? 0 : err; /* a repeated request */
	*libtally_msg() = reason;
	return unconfirmed;
}

int tally_lease_release(struct tally_lease *lease)
{
	int err = 0;

	if (!lease)
		return 0;
	/* A forked child that cleans up must not unlock for its parent. */
	if (lease->session && lease->owner == getpid())
		err = lease_end(lease);
	tally_client_close(lease->fenced);
	tally_buf_fini(&lease->mounts.synced);
	free(lease);
	return err;
}
