// SPDX-License-Identifier: Apache-2.0
/* Reports that the audit trail has discarded lines younger than audit.min_age,
 * and names the client that wrote the most.
 *
 * The heaviest clients are tracked by the Space-Saving algorithm (Metwally,
 * Agrawal and El Abbadi, ICDT 2005), which finds any client with more than
 * 1/CLIENTS of the bytes. The counts are halved whenever they reach
 * audit.max_bytes, so they describe roughly the lines that are retained. */
#include <config.h>

#include "daemon/api/audit.h"

#include <inttypes.h>
#include <stdio.h>
#include <sys/param.h>

#include "daemon/service/audit_node.h"
#include "daemon/util/alarm.h"

enum { CLIENTS = 16, CLIENT_TEXT_MAX = NET_TEXT_MAX + 16 };

struct writer {
	uint8_t id[1 + NET_LEN]; /* a letter for its kind, and its identity */
	uint64_t bytes;          /* including those of its predecessors */
	uint64_t inherited;
};

struct overrun {
	struct writer writers[CLIENTS];
	uint64_t bytes;
	tally_nsec discarded_ns; /* as last reported; 0 without an alarm */
};

/* The aliases of an API key count as that key. */
static void identify(const struct request *r, uint8_t id[1 + NET_LEN])
{
	const struct client *c = &r->client;

	if (c->has_key) {
		*id = 'k';
		memcpy(id + 1, c->root_key.bytes, APIKEY_ID_LEN);
	} else if (c->has_user) {
		*id = 'u';
		put_le32(id + 1, audit_user(r));
	} else {
		*id = 'a';
		memcpy(id + 1, c->address, NET_LEN);
	}
}

static void describe(const struct writer *w, char out[CLIENT_TEXT_MAX])
{
	if (*w->id == 'k')
		(void)snprintf(out, CLIENT_TEXT_MAX, "key %016" PRIx64,
		    get_be64(w->id + 1));
	else if (*w->id == 'u')
		(void)snprintf(
		    out, CLIENT_TEXT_MAX, "user %" PRIu32, get_le32(w->id + 1));
	else if (*w->id == 'a')
		net_text(w->id + 1, out);
	else
		(void)snprintf(out, CLIENT_TEXT_MAX, "the node itself");
}

static struct writer *find(struct overrun *s, const uint8_t id[1 + NET_LEN])
{
	struct writer *least = s->writers;

	for (struct writer *w = s->writers; w < s->writers + CLIENTS; w++) {
		if (memcmp(w->id, id, sizeof(w->id)) == 0)
			return w;
		if (w->bytes < least->bytes)
			least = w;
	}
	memcpy(least->id, id, sizeof(least->id));
	least->inherited = least->bytes;
	return least;
}

void audit_overrun_charge(const struct request *r, size_t bytes)
{
	struct overrun *s = host_state(r->host, &audit_overrun_service);
	uint8_t id[1 + NET_LEN] = {0};

	identify(r, id);
	find(s, id)->bytes += bytes;
	s->bytes += bytes;
	if (s->bytes < r->host->opts.conf->audit.max_bytes)
		return;
	s->bytes /= 2;
	for (size_t i = 0; i < CLIENTS; i++) {
		s->writers[i].bytes /= 2;
		s->writers[i].inherited /= 2;
	}
}

static uint64_t own_bytes(const struct writer *w)
{
	return w->bytes - w->inherited;
}

static void report(const struct overrun *s, struct audit *trail, uint64_t age_s)
{
	const struct writer *most = s->writers;
	struct json_writer *line = audit_begin(trail, "overrun");
	char client[CLIENT_TEXT_MAX];
	uint64_t percent;

	for (size_t i = 1; i < CLIENTS; i++)
		if (own_bytes(&s->writers[i]) > own_bytes(most))
			most = &s->writers[i];
	describe(most, client);
	percent = 100 * own_bytes(most) / MAX(s->bytes, 1);
	json_time(line, "discarded_until", s->discarded_ns);
	json_str(line, "client", client);
	json_u64(line, "percent", percent);
	audit_end(trail);
	tally_log_security(TALLY_LOG_WARN, "audit_overrun",
	    "the audit trail has discarded recent lines", F_U64("age_s", age_s),
	    F_STR("client", client), F_U64("percent", percent), F_END);
	alarm_raise(ALARM_AUDIT_OVERRUN,
	    "the audit trail has discarded lines that were %" PRIu64
	    " s old; %s wrote %" PRIu64 "%% of it",
	    age_s, client, percent);
}

static void check(struct host *h, void *state)
{
	struct audit *trail = audit_node_trail(h);
	const tally_nsec discarded_ns = trail ? audit_discarded_ns(trail) : 0;
	const tally_nsec age_ns = MAX(tally_clock_real_ns() - discarded_ns, 0);
	const uint64_t age_s = (uint64_t)(age_ns / NS_PER_S);
	struct overrun *s = state;

	if (!discarded_ns || age_s >= h->opts.conf->audit.min_age_s) {
		if (s->discarded_ns)
			alarm_clear(ALARM_AUDIT_OVERRUN);
		s->discarded_ns = 0;
	} else if (discarded_ns != s->discarded_ns) {
		s->discarded_ns = discarded_ns;
		report(s, trail, age_s);
	}
}

const struct service audit_overrun_service = {
    .size = sizeof(struct overrun),
    .on = {[SERVICE_SECOND] = check, [SERVICE_CLOSE] = check},
};
