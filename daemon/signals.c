// SPDX-License-Identifier: Apache-2.0
/* Reloading the configuration and stopping, on a signal or a request. */
#include <config.h>

#include "daemon/signals.h"

#include <signal.h>

#include "base/log.h"
#include "base/log_output.h"
#include "base/notify.h"
#include "daemon/api/certificate.h"
#include "daemon/service/audit_node.h"
#include "daemon/util/restart.h"

enum { RELOAD_MAX = 65536 /* bytes in the report of a reload */ };

struct signals {
	uv_loop_t *loop;
	struct conf *conf;
	int argc;
	char **argv;
	struct api *api;
	struct host *host;
	uv_signal_t sigterm;
	uv_signal_t sigint;
	uv_signal_t sighup;
	uv_async_t left; /* signalled after the leadership transfer */
	bool is_stopping;
};

/* --- reloading */

/* No setting may change if the certificate is refused, so that comes first. Its
 * files may have been replaced even if their names are the same. */
static int reload(
    struct signals *s, struct tally_buf *out, struct tally_errmsg *msg)
{
	struct conf now;
	int err = conf_from_args(s->argc, s->argv, &now, msg) == CONF_RUN
		      ? certificate_load(s->host, &now, msg)
		      : TALLY_EINVAL;

	if (!err)
		err = conf_reload(s->conf, &now, out);
	conf_fini(&now);
	return err;
}

int signals_on_reload(
    void *arg, struct tally_buf *out, struct tally_errmsg *msg)
{
	struct signals *s = arg;
	int err;

	(void)notify_send("RELOADING=1");
	log_output_reopen(); /* even if the configuration is invalid */
	err = reload(s, out, msg);
	api_load_limits(s->api);
	audit_node_settings(s->host);
	tally_log_setup(s->conf->log.level, s->conf->log.format);
	tally_buf_u8(out, 0);
	if (err)
		tally_log(TALLY_LOG_ERROR,
		    "reload failed; keeping the previous configuration",
		    F_STR("reason", msg->text), F_END);
	else
		tally_log_event(TALLY_LOG_INFO, "config_reloaded",
		    "configuration reloaded", F_STR("result", out->p), F_END);
	out->len--;
	(void)notify_send("READY=1");
	return err;
}

int signals_on_change(
    void *arg, const char *name, const char *text, struct tally_errmsg *msg)
{
	struct signals *s = arg;
	int err = conf_change(s->conf, name, text, msg);

	api_load_limits(s->api);
	audit_node_settings(s->host);
	tally_log_setup(s->conf->log.level, s->conf->log.format);
	if (!err)
		tally_log_event(TALLY_LOG_INFO, "config_changed",
		    "configuration changed by a request", F_STR("field", name),
		    F_STR("value", text), F_END);
	return err;
}

/* --- stopping */

static void on_drained(void *arg)
{
	struct signals *s = arg;

	uv_stop(s->loop);
}

/* Runs on the Raft thread. */
static void on_leave(void *arg)
{
	struct signals *s = arg;

	(void)uv_async_send(&s->left);
}

static void on_left(uv_async_t *h)
{
	struct signals *s = h->data;

	host_drain(s->host, on_drained, s);
}

static void begin_stop(struct signals *s)
{
	if (s->is_stopping)
		return;
	s->is_stopping = true;
	restart_disable();
	(void)notify_send("STOPPING=1");
	s->host->is_stopping = true; /* fails readiness from now on */
	if (s->host->parts
		.cluster) /* transfer leadership while still serving requests */
		node_leave(s->host->parts.node, on_leave, s);
	else
		host_drain(s->host, on_drained, s);
}

static void on_signal(uv_signal_t *h, int signum)
{
	struct signals *s = h->data;

	tally_log(TALLY_LOG_INFO, "stopping",
	    F_STR("signal", signum == SIGTERM ? "SIGTERM" : "SIGINT"), F_END);
	(void)uv_signal_stop(&s->sigterm);
	(void)uv_signal_stop(&s->sigint);
	begin_stop(s);
}

void signals_on_shutdown(void *arg)
{
	tally_log(TALLY_LOG_INFO, "stopping",
	    F_STR("reason", "shutdown request"), F_END);
	begin_stop(arg);
}

static void on_hangup(uv_signal_t *h, int signum)
{
	struct tally_errmsg msg = {""};
	struct tally_buf out = tally_buf(RELOAD_MAX);

	(void)signum;
	(void)signals_on_reload(h->data, &out, &msg);
	tally_buf_fini(&out);
}

struct signals *signals_start(
    uv_loop_t *loop, struct conf *conf, int argc, char **argv)
{
	static struct signals
	    only; /* the loop retains its handles until exit */
	struct signals *s = &only;

	*s = (struct signals){
	    .loop = loop, .conf = conf, .argc = argc, .argv = argv};
	(void)signal(SIGPIPE, SIG_IGN);
	(void)uv_async_init(s->loop, &s->left, on_left);
	s->left.data = s;
	(void)uv_signal_init(s->loop, &s->sigterm);
	(void)uv_signal_init(s->loop, &s->sigint);
	s->sigterm.data = s->sigint.data = s;
	(void)uv_signal_start(&s->sigterm, on_signal, SIGTERM);
	(void)uv_signal_start(&s->sigint, on_signal, SIGINT);
	(void)uv_signal_init(s->loop, &s->sighup);
	s->sighup.data = s;
	(void)uv_signal_start(&s->sighup, on_hangup, SIGHUP);
	uv_unref((uv_handle_t *)&s->sighup); /* it outlives the drain */
	return s;
}

void signals_connect(struct signals *s, struct api *api)
{
	s->api = api;
	s->host = api_host(api);
}
