// SPDX-License-Identifier: Apache-2.0
/* Loads the certificate, and raises an alarm before clients refuse it. */
#include <config.h>

#include "daemon/api/certificate.h"

#include "base/clock.h"
#include "daemon/http/http.h"
#include "daemon/metrics/metrics.h"
#include "daemon/util/alarm.h"
#include "daemon/util/tls.h"

static void raise_alarm(const char *what, int64_t at_s)
{
	char time[32];

	tally_clock_rfc3339(at_s * NS_PER_S, time);
	alarm_raise(ALARM_CERTIFICATE, "the TLS certificate %s %s", what, time);
}

static void check(struct host *h, void *state)
{
	const struct tls_validity *v = state;
	const int64_t now_s = tally_clock_real_ns() / NS_PER_S;

	if (v->end_s && v->end_s < now_s)
		raise_alarm(
		    "is refused by clients, as it expired at", v->end_s);
	else if (v->start_s > now_s)
		alarm_raise(ALARM_CERTIFICATE,
		    "the TLS certificate is refused by clients, as it is not "
		    "yet valid");
	else if (v->end_s &&
		 v->end_s - now_s < h->opts.conf->tls.expiry_warning_s)
		raise_alarm("expires at", v->end_s);
	else
		alarm_clear(ALARM_CERTIFICATE);
}

int certificate_load(struct host *h, struct tally_errmsg *msg)
{
	struct tls_validity *v = host_state(h, &certificate_service);
	const struct conf *c = h->opts.conf;
	struct tls_keys *keys = NULL;
	int err = *c->tls.cert
		      ? tls_keys_load(c->tls.cert, c->tls.key, &keys, msg)
		      : 0;

	if (err)
		return err;
	*v = keys ? tls_keys_validity(keys) : (struct tls_validity){0};
	metrics_set(METRIC_TLS_EXPIRY, (uint64_t)v->end_s);
	http_server_set_tls(h->http, keys);
	check(h, v);
	return 0;
}

const struct service certificate_service = {
    .size = sizeof(struct tls_validity),
    .on = {[SERVICE_SECOND] = check},
};
