// SPDX-License-Identifier: Apache-2.0
#include <config.h>

#include "fs/core/kernel_name.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/libc.h"
#include "base/mem.h"
#include "base/thread.h"
#include "fs/core/attr_cache.h"
#include "fs/core/handle.h"
#include "fs/core/invalidator.h"
#include "fs/supervisor/channel.h"
#include "fs/supervisor/dropper.h"
#include "fs/supervisor/supervisor.h"
#include "fs/util/process.h"

constexpr tally_msec LOAN_MS = 900;
constexpr tally_msec SHORT_LOAN_MS = 20; /* if it cannot be recalled */
constexpr tally_msec ROUNDING_MS = 20;   /* the kernel adds up to two ticks */
/* For this long, a changed name or directory is expected to change again. */
constexpr tally_msec UNLENT_MS = 1000;
/* After this, even a borrower that is stuck counts as done. */
constexpr tally_msec BORROW_MAX_MS = 10000;
/* Processor time that is certain to complete a lookup. */
constexpr uint64_t BORROW_RUN_NS = 2000000;
/* A gate that is closed for longer may be blocking the dropper. */
constexpr tally_msec GATE_MS = 10;
constexpr tally_msec POLL_MS = 2;
constexpr unsigned SLOT_BITS = 10;
constexpr size_t SLOTS = 1 << SLOT_BITS;

/* The loans in the directories of one slot. A collision only lends less. */
struct ledger {
	tally_msec until_ms;   /* when those without a borrower have run out */
	tally_msec changed_ms; /* when this mount last changed a name */
	unsigned borrowers;
	unsigned listers; /* those of them whose request is a listing */
	unsigned recalls; /* of its loans */
	_Atomic unsigned closed_gates;
};

struct borrower {
	_Atomic pid_t thread; /* 0 = the slot is free */
	uint64_t request;     /* whose reply lends */
	struct ledger *ledger;
	unsigned *count;       /* its ledger's listers, or one of the lookups */
	tally_msec replied_ms; /* 0 = the reply is not sent yet */
	uint64_t enough_ns;    /* 0 = it has not been inspected yet */
};

struct recall {
	struct list link;
	uint64_t number;
	uint64_t dir; /* the node ID */
	char *name;
	const unsigned *lookups; /* of its inode */
	struct ledger *lender;   /* that of dir, unless the name was renamed */
	uint64_t ticket;         /* of the dropper; 0 = HELD */
	bool is_outdated;        /* the name may be wrong */
	bool has_closed_gate;
};

struct kernel_names {
	struct fs *fs;
	pthread_t thread;
	bool can_expire;
	tally_msec loan_ms; /* 0 = nothing is lent */

	pthread_mutex_t lock; /* protects the rest */
	pthread_cond_t begun; /* wakes the thread */
	pthread_cond_t ended; /* wakes those that wait for a recall */
	bool is_stopping;
	struct list recalls; /* by number */
	uint64_t last_number;
	struct ledger ledgers[SLOTS];
	struct borrower borrowers[SLOTS];
	unsigned lookups[SLOTS]; /* borrowers, by the inode that they found */
};

static void lock(struct kernel_names *k)
{
	(void)pthread_mutex_lock(&k->lock);
}

static void unlock(struct kernel_names *k)
{
	(void)pthread_mutex_unlock(&k->lock);
}

static size_t slot_of(uint64_t id)
{
	return id * UINT64_C(0x9E3779B97F4A7C15) >> (64 - SLOT_BITS);
}

static struct ledger *ledger_of(struct kernel_names *k, uint64_t dir)
{
	return &k->ledgers[slot_of(dir)];
}

/* Record that a loan may have begun as late as start_ms. */
static void extend(
    const struct kernel_names *k, struct ledger *l, tally_msec start_ms)
{
	l->until_ms = MAX(l->until_ms, start_ms + k->loan_ms + ROUNDING_MS);
}

/* --- borrowers */

static struct borrower *borrower_of(struct kernel_names *k, pid_t thread)
{
	return &k->borrowers[(size_t)thread % SLOTS];
}

static void dismiss(struct kernel_names *k, struct borrower *b)
{
	tally_msec applied_ms = tally_clock_mono_ms();

	if (b->replied_ms)
		applied_ms = MIN(applied_ms, b->replied_ms + BORROW_MAX_MS);
	extend(k, b->ledger, applied_ms);
	b->ledger->borrowers--;
	--*b->count;
	b->thread = 0;
}

/* The last lookup of a process leaves it in its slot. */
static bool is_leftover(const struct borrower *b)
{
	if (!b->replied_ms)
		return false;
	return tally_clock_mono_ms() > b->replied_ms + BORROW_MAX_MS ||
	       !process_exists(b->thread);
}

/* Make thread a borrower in l's directories. Returns false if it may not be. */
static bool borrow(
    struct kernel_names *k, pid_t thread, struct ledger *l, unsigned *count)
{
	struct borrower *b = borrower_of(k, thread);

	if (l->recalls || tally_clock_mono_ms() < l->changed_ms + UNLENT_MS)
		return false;
	if (b->thread == thread) /* a listing lends many names */
		return b->request == supervisor_request();
	if (b->thread && is_leftover(b))
		dismiss(k, b);
	if (b->thread)
		return false;
	b->request = supervisor_request();
	b->ledger = l;
	b->replied_ms = 0;
	b->count = count;
	b->enough_ns = 0;
	b->thread = thread;
	l->borrowers++;
	++*count;
	return true;
}

void kernel_name_replied(struct kernel_names *k, pid_t thread)
{
	struct borrower *b = borrower_of(k, thread);

	if (!thread || b->thread != thread)
		return;
	lock(k);
	/* Another worker may be serving its next request already. */
	if (b->thread == thread && b->request == supervisor_request())
		b->replied_ms = tally_clock_mono_ms();
	unlock(k);
}

void kernel_name_applied(struct kernel_names *k, pid_t thread)
{
	struct borrower *b = borrower_of(k, thread);

	if (!thread || b->thread != thread)
		return;
	lock(k);
	/* An earlier request, such as a readahead, proves nothing. */
	if (b->thread == thread && b->request < supervisor_request())
		dismiss(k, b);
	unlock(k);
}

/* Dismiss b if /proc shows that it has applied the reply. Reading that can wait
 * for a request, so this releases the lock meanwhile. */
static void inspect(struct kernel_names *k, struct borrower *b)
{
	const pid_t thread = b->thread;
	const uint64_t request = b->request;
	uint64_t run_ns;
	bool is_runnable;

	unlock(k);
	is_runnable = process_get(thread).is_runnable;
	run_ns = process_run_ns(thread);
	lock(k);
	if (b->thread != thread || b->request != request)
		return;
	if (!b->enough_ns)
		b->enough_ns = run_ns + BORROW_RUN_NS;
	if (!is_runnable || run_ns >= b->enough_ns || is_leftover(b))
		dismiss(k, b);
}

/* --- loans */

/* While a file is overwritten, lookups may have to return another view. While
 * its pages are read, a borrower can sleep before it has applied the reply. */
static bool is_in_use(struct inode *n)
{
	bool found = n->claimed_views != 0;

	inode_lock(n);
	found |= handle_find_writer(n) || (n->opens && n->kernel.paged_views);
	inode_unlock(n);
	return found;
}

/* Return for how long n's name could be lent; at most 0 if it cannot. */
static tally_msec choose_period(
    const struct kernel_names *k, const struct inode *n, unsigned attr_ms)
{
	const tally_msec now_ms = tally_clock_mono_ms();
	tally_msec lease_ms;

	if (!attr_ms || n->row || n->space == SPACE_VIRTUAL)
		return 0;
	if (!k->can_expire && n->kind != TALLY_KIND_DIR)
		return 0;
	if (now_ms < n->loan.recalled_ms + UNLENT_MS)
		return 0;
	lease_ms = invalidator_lease_ms(k->fs->invalidators[n->space]) - now_ms;
	return MIN(
	    MIN(k->loan_ms, (tally_msec)attr_ms), lease_ms - ROUNDING_MS);
}

unsigned kernel_name_lend(struct kernel_names *k, pid_t thread,
    struct inode *dir, const char *name, struct inode *n, unsigned attr_ms,
    bool is_listed)
{
	const tally_msec ms = choose_period(k, n, attr_ms);
	struct ledger *l = ledger_of(k, dir->id);
	struct tally_attr unused;
	bool is_borrower;

	if (ms <= 0 || !thread)
		return 0;
	lock(k);
	is_borrower = borrow(k, thread, l,
	    is_listed ? &l->listers : &k->lookups[slot_of(n->id)]);
	unlock(k);
	if (!is_borrower || !inode_lend_name(k->fs->inodes, n, dir, name))
		return 0;
	/* In this order, either a change sees the loan or we see the change. */
	if (!attr_cache_get(k->fs, n, &unused) || is_in_use(n))
		return 0;
	return (unsigned)ms;
}

/* --- recalls */

static struct recall *recall_of(struct list *link)
{
	/* NOLINTNEXTLINE(bugprone-casting-through-void): idiomatic C */
	return list_of(link, struct recall, link);
}

static void begin_recall(
    struct kernel_names *k, const struct inode *n, bool is_outdated)
{
	struct ledger *l = ledger_of(k, n->parent->id);
	struct recall *r;
	bool is_lent;

	lock(k);
	is_lent = l->borrowers || tally_clock_mono_ms() <= l->until_ms;
	if (is_lent && !k->is_stopping) {
		r = tally_new(struct recall);
		*r = (struct recall){.number = ++k->last_number,
		    .dir = n->parent->id,
		    .name = tally_strdup(n->name),
		    .lookups = &k->lookups[slot_of(n->id)],
		    .lender = l,
		    .is_outdated = is_outdated};
		l->recalls++;
		list_add_tail(&k->recalls, &r->link);
		(void)pthread_cond_signal(&k->begun);
	}
	unlock(k);
}

static void on_outdated(const struct inode *n, void *k)
{
	begin_recall(k, n, true);
}

static void on_expired(const struct inode *n, void *k)
{
	begin_recall(k, n, false);
}

static void open_gate(struct kernel_names *k, struct recall *r)
{
	ledger_of(k, r->dir)->closed_gates -= r->has_closed_gate;
	r->has_closed_gate = false;
	(void)pthread_cond_broadcast(&k->ended);
}

static void end_recall(struct kernel_names *k, struct recall *r)
{
	open_gate(k, r);
	r->lender->recalls--;
	list_del(&r->link);
	free(r->name);
	free(r);
}

static bool has_run_out(const struct recall *r)
{
	return !*r->lookups && !r->lender->listers &&
	       tally_clock_mono_ms() > r->lender->until_ms;
}

/* End or send each recall that is ready. Returns the last ticket that the
 * dropper has yet to serve, or 0. */
static uint64_t advance_recalls(struct kernel_names *k)
{
	bool can_send = k->can_expire;
	uint64_t last = 0;

	list_each_safe(p, next, &k->recalls)
	{
		struct recall *r = recall_of(p);

		if (has_run_out(r) || dropper_has_expired(r->ticket)) {
			end_recall(k, r);
			continue;
		}
		if (!r->ticket && !*r->lookups && can_send) {
			r->ticket = dropper_send_name(r->dir, r->name);
			can_send = r->ticket != 0;
		}
		last = MAX(last, r->ticket);
	}
	return last;
}

static void inspect_borrowers(struct kernel_names *k)
{
	for (struct borrower *b = k->borrowers; b < k->borrowers + SLOTS; b++) {
		if (b->thread && b->replied_ms)
			inspect(k, b);
	}
}

static void *recaller_main(void *arg)
{
	struct kernel_names *k = arg;

	lock(k);
	while (!k->is_stopping) {
		uint64_t ticket;

		if (!list_empty(&k->recalls))
			inspect_borrowers(k);
		ticket = advance_recalls(k);
		if (ticket) {
			unlock(k);
			dropper_wait_for_name(ticket, POLL_MS);
			lock(k);
		} else if (!list_empty(&k->recalls)) {
			(void)tally_cond_wait_ms(&k->begun, &k->lock, POLL_MS);
		} else if (!k->is_stopping) {
			(void)pthread_cond_wait(&k->begun, &k->lock);
		}
	}
	unlock(k);
	return nullptr;
}

/* --- barriers */

static void close_gates(struct kernel_names *k)
{
	list_each(p, &k->recalls)
	{
		struct recall *r = recall_of(p);

		if (!r->is_outdated || r->has_closed_gate)
			continue;
		r->has_closed_gate = true;
		ledger_of(k, r->dir)->closed_gates++;
		/* This also cancels the replies that have found it open. */
		(void)k->fs->invalidate(r->dir);
	}
}

bool kernel_name_is_settled(struct kernel_names *k)
{
	bool is_settled;

	lock(k);
	is_settled = list_empty(&k->recalls);
	unlock(k);
	return is_settled;
}

void kernel_name_settle(struct kernel_names *k, const struct caller *c)
{
	uint64_t last;

	lock(k);
	last = k->last_number;
	if (c->holds_directory)
		close_gates(k);
	while (!c->holds_directory && !list_empty(&k->recalls) &&
	       recall_of(k->recalls.next)->number <= last) {
		channel_pass_turn();
		(void)pthread_cond_wait(&k->ended, &k->lock);
	}
	unlock(k);
}

/* Return a recall up to this number that closes dir's gate, or nullptr. */
static const struct recall *find_gate(
    struct kernel_names *k, const struct inode *dir, uint64_t last)
{
	list_each(p, &k->recalls)
	{
		const struct recall *r = recall_of(p);

		if (r->has_closed_gate && r->dir == dir->id)
			return r->number <= last ? r : nullptr;
	}
	return nullptr;
}

bool kernel_name_is_gated(struct kernel_names *k, const struct inode *dir)
{
	return ledger_of(k, dir->id)->closed_gates != 0;
}

bool kernel_name_pass_gate(
    struct kernel_names *k, const struct inode *dir, bool may_give_up)
{
	const struct recall *r;
	uint64_t last;

	if (!kernel_name_is_gated(k, dir))
		return true;
	lock(k);
	last = k->last_number;
	for (bool is_stuck = false; (r = find_gate(k, dir, last));) {
		/* fstat(2) could not start again. */
		if (is_stuck && r->ticket && may_give_up && !dir->opens)
			break;
		is_stuck = !tally_cond_wait_ms(&k->ended, &k->lock, GATE_MS);
	}
	unlock(k);
	return !r;
}

/* --- this mount's own changes */

void kernel_name_expire(
    struct kernel_names *k, const struct caller *c, struct inode *n)
{
	if (c->holds_directory) /* only a gate can do it */
		inode_recall_name(k->fs->inodes, n);
	else
		inode_visit_loan(k->fs->inodes, n, on_expired, k);
	kernel_name_settle(k, c);
	/* Only now, so that a change of the name meanwhile is recalled too. */
	inode_end_loan(k->fs->inodes, n);
}

void kernel_name_changing(struct kernel_names *k, const struct inode *dir)
{
	lock(k);
	ledger_of(k, dir->id)->changed_ms = tally_clock_mono_ms();
	unlock(k);
}

static bool is_of(
    const struct recall *r, const struct inode *dir, const char *name)
{
	return r->dir == dir->id && strcmp(r->name, name) == 0;
}

void kernel_name_removed(
    struct kernel_names *k, const struct inode *dir, const char *name)
{
	lock(k);
	list_each_safe(p, next, &k->recalls)
	{
		if (is_of(recall_of(p), dir, name))
			end_recall(k, recall_of(p));
	}
	unlock(k);
}

/* The kernel moves a loan along with the name. */
static void move_recall(struct kernel_names *k, struct recall *r,
    const struct inode *dir, const char *name)
{
	struct ledger *l = ledger_of(k, dir->id);

	open_gate(k, r);
	free(r->name);
	r->name = tally_strdup(name);
	r->dir = dir->id;
	r->ticket = 0;
	extend(k, l, tally_clock_mono_ms());
}

/* The caller holds the locks of both directories. If either name was lent, its
 * recall is therefore still in progress, however it began. */
void kernel_name_renamed(
    struct kernel_names *k, const struct inode_rename *rename, struct inode *n)
{
	const bool exchanges = rename->flags & RENAME_EXCHANGE;
	/* The inode then takes over the loan, for its next change. */
	const bool is_right =
	    n && n->loan.recalled_ms && !kernel_name_is_settled(k) &&
	    inode_lend_name(k->fs->inodes, n, rename->to_dir, rename->to);

	if (!exchanges)
		kernel_name_removed(k, rename->to_dir, rename->to);
	lock(k);
	list_each(p, &k->recalls)
	{
		struct recall *r = recall_of(p);

		if (is_of(r, rename->from_dir, rename->from)) {
			move_recall(k, r, rename->to_dir, rename->to);
			r->is_outdated = !is_right;
		} else if (exchanges && is_of(r, rename->to_dir, rename->to)) {
			move_recall(k, r, rename->from_dir, rename->from);
		}
	}
	unlock(k);
}

/* --- life cycle */

struct kernel_names *kernel_names_new(struct fs *fs)
{
	struct kernel_names *k = tally_new(struct kernel_names);

	k->fs = fs;
	(void)pthread_mutex_init(&k->lock, nullptr);
	tally_cond_init(&k->begun);
	tally_cond_init(&k->ended);
	list_init(&k->recalls);
	inode_table_on_recall(fs->inodes, on_outdated, k);
	return k;
}

void kernel_names_free(struct kernel_names *k)
{
	(void)pthread_cond_destroy(&k->ended);
	(void)pthread_cond_destroy(&k->begun);
	(void)pthread_mutex_destroy(&k->lock);
	free(k);
}

void kernel_names_start(struct kernel_names *k, bool can_expire)
{
	int err;

	k->can_expire = can_expire;
	if (process_can_inspect_all())
		k->loan_ms = can_expire ? LOAN_MS : SHORT_LOAN_MS;
	err = tally_thread_start(&k->thread, "recaller", recaller_main, k);
	tally_assert(!err);
}

void kernel_names_stop(struct kernel_names *k)
{
	lock(k);
	k->is_stopping = true;
	while (!list_empty(&k->recalls))
		end_recall(k, recall_of(k->recalls.next));
	(void)pthread_cond_signal(&k->begun);
	unlock(k);
	(void)pthread_join(k->thread, nullptr);
}

static void recall_unknown(struct inode *n, void *arg)
{
	struct kernel_names *k = arg;

	if (n->row || !k->fs->cache[n->space])
		return;
	if (!k->can_expire && n->kind != TALLY_KIND_DIR)
		return;
	n->loan.is_lent = true;
	inode_recall_name(k->fs->inodes, n);
}

void kernel_names_restore(struct kernel_names *k)
{
	lock(k);
	for (struct ledger *l = k->ledgers; l < k->ledgers + SLOTS; l++)
		extend(k, l, tally_clock_mono_ms());
	unlock(k);
	inode_each(k->fs->inodes, recall_unknown, k);
}
