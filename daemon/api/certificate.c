// SPDX-License-Identifier: Apache-2.0
/* Loads the certificate, and raises an alarm before clients refuse it. */
#include <config.h>

#include "daemon/api/certificate.h"

#include <stdio.h>
#include <unistd.h>

#include "base/clock.h"
#include "daemon/http/http.h"
#include "daemon/metrics/metrics.h"
#include "daemon/util/alarm.h"
#include "daemon/util/net.h"
#include "daemon/util/tls.h"

struct certificate {
	struct tls_keys *keys; /* owned by the HTTP server; NULL without TLS */
	struct tls_validity validity;
};

static void raise_alarm(const char *what, int64_t at_s)
{
	char time[32];

	tally_clock_rfc3339(at_s * NS_PER_S, time);
	alarm_raise(ALARM_CERTIFICATE, "the TLS certificate %s %s", what, time);
}

static void check(const struct conf *c, const struct tls_validity *v)
{
	const int64_t now_s = tally_clock_real_ns() / NS_PER_S;

	if (v->end_s && v->end_s < now_s)
		raise_alarm(
		    "is refused by clients, as it expired at", v->end_s);
	else if (v->start_s > now_s)
		alarm_raise(ALARM_CERTIFICATE,
		    "the TLS certificate is refused by clients, as it is not yet valid");
	else if (v->end_s && v->end_s - now_s < c->tls.expiry_warning_s)
		raise_alarm("expires at", v->end_s);
	else
		alarm_clear(ALARM_CERTIFICATE);
}

static void on_second(struct host *h, void *state)
{
	const struct certificate *present = state;

	check(h->opts.conf, &present->validity);
}

/* Report whether other hosts can connect, but the certificate has none of the
 * names by which this node knows itself. That raises no alarm, because its
 * clients may use yet another name, such as that of a load balancer. */
static bool omits_node(const struct conf *c, struct tls_keys *keys)
{
	const struct tally_bytes public = net_external_host(c->listen.public);
	const struct tally_bytes private = net_external_host(c->listen.private);
	const struct tally_bytes names[] = {public, private,
	    net_external_host(c->listen.peer), net_external_host(c->advertise),
	    tally_bytes_str(c->name)};
	char host[256] = "";

	if (!public.len && !private.len)
		return false;
	(void)gethostname(host, sizeof(host) - 1);
	if (tls_keys_name_host(keys, host))
		return false;
	for (size_t i = 0; i < sizeof(names) / sizeof(*names); i++) {
		(void)snprintf(host, sizeof(host), "%.*s", (int)names[i].len,
		    (const char *)names[i].p);
		if (tls_keys_name_host(keys, host))
			return false;
	}
	return !tls_keys_name_local_address(keys);
}

/* Return why the dates of a certificate make clients refuse it, or NULL. */
static const char *date_problem(struct tls_validity v)
{
	const int64_t now_s = tally_clock_real_ns() / NS_PER_S;

	if (v.end_s < now_s)
		return "or one of its chain has expired";
	return v.start_s > now_s ? "or one of its chain is not yet valid"
				 : NULL;
}

/* Refuse keys, which are NULL without TLS, if they would lock out the clients
 * of a working certificate. */
static int check_successor(struct host *h, const struct conf *next,
    struct tls_keys *keys, struct tally_errmsg *msg)
{
	const struct certificate *present = host_state(h, &certificate_service);
	const char *const files[] = {h->opts.conf->tls.cert, next->tls.cert};
	struct tally_errmsg text;
	const char *problem;

	if (!present->keys || date_problem(present->validity))
		return 0;
	if (!keys)
		return tally_fail(msg, TALLY_EINVAL,
		    "tls.cert is not set, which would lock out the clients that use TLS; "
		    "only a restart turns TLS off");
	problem = date_problem(tls_keys_validity(keys));
	if (!problem &&
	    tls_keys_check_successor(present->keys, keys, files, &text))
		problem = text.text;
	if (!problem)
		return 0;
	return tally_fail(msg, TALLY_EINVAL,
	    "clients would refuse %s, as it %s; correct it, or restart the node to use it anyway",
	    next->tls.cert, problem);
}

int certificate_load(
    struct host *h, const struct conf *next, struct tally_errmsg *msg)
{
	struct certificate *present = host_state(h, &certificate_service);
	struct tls_validity *v = &present->validity;
	struct tls_keys *keys = NULL;
	int err = *next->tls.cert
		      ? tls_keys_load(next->tls.cert, next->tls.key, &keys, msg)
		      : 0;

	if (!err)
		err = check_successor(h, next, keys, msg);
	if (err) {
		tls_keys_free(keys);
		return err;
	}
	present->keys = keys;
	*v = keys ? tls_keys_validity(keys) : (struct tls_validity){0};
	metrics_set(METRIC_TLS_EXPIRY, (uint64_t)v->end_s);
	h->certificate_omits_node = keys && omits_node(h->opts.conf, keys);
	http_server_set_tls(h->http, keys);
	check(next, v);
	return 0;
}

const struct service certificate_service = {
    .size = sizeof(struct certificate),
    .on = {[SERVICE_SECOND] = on_second},
};
