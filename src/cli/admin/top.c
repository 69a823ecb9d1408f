// SPDX-License-Identifier: Apache-2.0
/* `tally top`. The daemon draws the screen, and this command repaints
 * it with the control sequences of ECMA-48 and xterm. */
#include <config.h>

#include "cli/cli.h"

#include <langinfo.h>
#include <locale.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <termios.h>
#include <unistd.h>

/* Switch the alternate screen, the cursor and automatic wrapping. */
#define SCREEN_ENTER "\033[?1049h\033[?25l\033[?7l"
#define SCREEN_LEAVE "\033[?7h\033[?25h\033[?1049l"

enum { REQUEST_MS = 2000, INTERVAL_MAX_S = 3600, SCREEN_MAX = 1 << 20 };

static volatile sig_atomic_t top_is_stopping;

static const char *preferred_format(const struct cli *c)
{
	bool is_utf8;

	if (c->given[CLI_JSON])
		return "json";
	is_utf8 =
	    setlocale(LC_CTYPE, "") && !strcmp(nl_langinfo(CODESET), "UTF-8");
	(void)setlocale(LC_CTYPE, "C");
	return is_utf8 ? "text" : "ascii";
}

static int print_once(struct cli *c)
{
	call_put_text(&c->call, "format", preferred_format(c));
	return cli_execute(c);
}

/* Print a line. A leading verdict or severity is colored, unless NO_COLOR is
 * set, and control characters are replaced. */
static void paint_line(struct tally_bytes line, bool is_stale)
{
	static const struct {
		const char *word, *color;
	} words[] = {{"HEALTHY", "1;32"}, {"DEGRADED", "1;33"},
	    {"UNAVAILABLE", "1;31"}, {"DISCONNECTED", "1;31"},
	    {"warning", "33"}, {"critical", "31"}};

	(void)fputs(is_stale ? "\033[K\033[2m" : "\033[K", stdout);
	for (size_t i = 0; i < sizeof(words) / sizeof(*words); i++) {
		const struct tally_bytes word = tally_bytes_str(words[i].word);

		if (is_stale || cli_getenv("NO_COLOR") ||
		    !tally_bytes_starts(line, word))
			continue;
		(void)printf("\033[%sm%s\033[m", words[i].color, words[i].word);
		line = tally_bytes(line.p + word.len, line.len - word.len);
	}
	cli_print_name(line);
	(void)fputs("\033[m", stdout);
}

/* error is NULL if the screen is current. */
static void paint(struct tally_bytes screen, const char *error)
{
	struct winsize size = {0};
	int row = 1;

	if (ioctl(STDOUT_FILENO, TIOCGWINSZ, &size) || !size.ws_row)
		size.ws_row = 24;
	if (error) {
		char line[sizeof(struct tally_errmsg) + 32];

		(void)snprintf(line, sizeof(line), "DISCONNECTED  %s", error);
		(void)printf("\033[%dH", row++);
		paint_line(tally_bytes_str(line), false);
	}
	while (screen.len && row <= size.ws_row) {
		(void)printf("\033[%dH", row++);
		paint_line(tally_bytes_cut(&screen, '\n'), error != NULL);
	}
	if (row <= size.ws_row)
		(void)printf("\033[%dH\033[JPress q to quit.", row);
	(void)fflush(stdout);
}

static void on_signal(int number)
{
	top_is_stopping |= number != SIGWINCH;
}

static bool is_stopping(void *arg)
{
	(void)arg;
	return top_is_stopping;
}

/* Wait for the next refresh. Any key or a resized window brings it forward. */
static void wait_for_refresh(bool has_keyboard, uint64_t seconds)
{
	struct pollfd in = {.fd = STDIN_FILENO, .events = POLLIN};
	char key;

	if (top_is_stopping ||
	    poll(&in, has_keyboard, (int)seconds * MS_PER_S) <= 0)
		return;
	if (read(STDIN_FILENO, &key, 1) != 1 || key == 'q' || key == 'Q')
		top_is_stopping = 1;
}

/* Repaint until the user quits. c->response holds the first screen. */
static void repaint(struct cli *c, bool has_keyboard, uint64_t seconds)
{
	const struct tally_request settings = {
	    .deadline_ms = c->given[CLI_TIMEOUT] ? 0 : REQUEST_MS,
	    .interrupted = is_stopping};
	struct tally_buf last = tally_buf(SCREEN_MAX);
	int err = 0;

	while (!top_is_stopping) {
		if (!err) {
			tally_buf_reset(&last);
			tally_buf_put(
			    &last, c->response.body.p, c->response.body.len);
		}
		paint(tally_buf_bytes(&last),
		    err ? c->response.error.text : NULL);
		wait_for_refresh(has_keyboard, seconds);
		if (!top_is_stopping)
			err = cli_request(c, &settings);
	}
	tally_buf_fini(&last);
}

static void run_on_terminal(struct cli *c, uint64_t seconds)
{
	static const int signals[] = {
	    SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGWINCH};
	const struct sigaction action = {.sa_handler = on_signal};
	struct termios saved = {0}, raw;
	const bool has_keyboard = tcgetattr(STDIN_FILENO, &saved) == 0;

	for (size_t i = 0; i < sizeof(signals) / sizeof(*signals); i++)
		(void)sigaction(signals[i], &action, NULL);
	raw = saved;
	raw.c_lflag &= ~(tcflag_t)(ICANON | ECHO);
	raw.c_cc[VMIN] = 1;
	raw.c_cc[VSUSP] = _POSIX_VDISABLE; /* it would leave the screen set */
	if (has_keyboard)
		(void)tcsetattr(STDIN_FILENO, TCSANOW, &raw);
	(void)fputs(SCREEN_ENTER, stdout);
	repaint(c, has_keyboard, seconds);
	(void)fputs(SCREEN_LEAVE, stdout);
	(void)fflush(stdout);
	if (has_keyboard)
		(void)tcsetattr(STDIN_FILENO, TCSAFLUSH, &saved);
}

int cli_top(struct cli *c)
{
	const char *term = getenv("TERM");
	uint64_t seconds = 1;
	int status;

	if (c->n_args && (!cli_to_number(c->args[0], &seconds) || !seconds ||
			     seconds > INTERVAL_MAX_S))
		return cli_misuse(
		    c, c->args[0], "SECONDS must be a number from 1 to 3600");
	if (c->given[CLI_ONCE])
		return c->n_args ? cli_misuse(c, c->args[0],
				       "SECONDS does not apply with --once")
				 : print_once(c);
	c->subject = NULL;
	call_put_text(&c->call, "activity", "true");
	if (c->given[CLI_JSON] || !isatty(STDOUT_FILENO) || !term ||
	    strcmp(term, "dumb") == 0)
		return print_once(c);
	call_put_text(&c->call, "format", preferred_format(c));
	status = cli_send(c, NULL);
	if (!status)
		run_on_terminal(c, seconds);
	return status;
}
