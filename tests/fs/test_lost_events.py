# SPDX-License-Identifier: Apache-2.0
"""A consumer that has missed events is told so in every form of reading, and no other is.

A case is a history of a topic, and the moment in it at which the consumer took its position. Each
form of reading then resumes from there. integ/test_ui_data.py has the web interface."""
import contextlib
import ctypes
import errno
import json
import os
import random
import sys

import pytest
import tallyfs
from lock_clients import Libtally, Login, libtally

from tallytest import FULL, SOURCE, Node, run, seed, wait_for
from tallytest.mount import Mount

RETAINED = 4
LOST, END = "lost", "end"  # a notice; the last event of a topic


class Topic:
    def __init__(self, node, name):
        self.node, self.name, self.published = node, name, []

    def publish(self, data=None):
        self.published.append(data or f"e{len(self.published)}")
        return self.node.api.post(f"events?topic={self.name}&data={self.published[-1]}")["sequence"]

    def create(self):
        self.node.api.post(f"events?topic={self.name}&create=true&data=")

    def delete(self):
        self.node.api.request("DELETE", f"events?topic={self.name}")

    def retained(self):
        page = self.node.api.request("GET", f"events?topic={self.name}").json
        return [event["data"] for event in page.get("events", [])]

    def subscribe(self, query=""):
        return self.node.api.stream(f"events/subscribe?topic={self.name}&progress=100{query}")

    def position(self):
        with self.subscribe() as lines:
            return json.loads(next(lines))["sequence"]


# --- The forms of reading. Each returns the events and notices up to END, or until it stops.


def until_end(lines):
    found = []
    for line in lines:
        if line.get("op") in (None, LOST):
            found.append(line.get("op") or line["data"])
        if END in found:
            break
    return found


def by_pages(topic, position):
    found, more = [], True
    while more:
        page = topic.node.api.get(f"events?topic={topic.name}&from={position}&limit=2")
        if LOST in page:
            found.append(LOST)
            position = page[LOST]["oldest"]
        for event in page["events"]:
            found.append(event["data"])
            position = event["sequence"]
        more = page["more"]
    return found


def by_stream(topic, position):
    with topic.subscribe(f"&from={position}") as lines:
        return until_end(map(json.loads, lines))


def by_websocket(topic, position):
    target = f"/db/api/v1/events/subscribe?topic={topic.name}&from={position}"
    output = run(sys.executable, SOURCE / "tests/lib/ws.py", topic.node.socket, target,
                 len(by_stream(topic, position))).out
    return until_end(map(json.loads, output.splitlines()))


def by_cli(*options):
    def read(topic, position):
        limit = []
        if "-f" in options:
            limit = ["--limit", len(set(by_stream(topic, position)) - {LOST})]
        result = topic.node.tally("events", topic.name, "--from", position, *options, *limit,
                                  status=None)
        losses = result.err.count("no longer retained")
        assert result.status == (losses and not limit), result
        return [LOST] * losses + [json.loads(line)["data"] if "--json" in options else line
                                  for line in result.out.splitlines()]

    read.__name__ = " ".join(["cli", *options])
    return read


def by_python(topic, position):
    found = []
    with tallyfs.Client(topic.node.url(), key_file=topic.node.key_file()) as db:
        try:
            for event in db.events(topic.name, after=position):
                found.append(event.data)
                if event.data == END:
                    break
        except tallyfs.Gap:
            found.append(LOST)
    return found


def by_libtally(topic, position):
    lines = []

    @ctypes.CFUNCTYPE(ctypes.c_int, ctypes.c_char_p, ctypes.c_char_p, ctypes.c_uint64,
                      ctypes.c_void_p)
    def on_line(line, *_):
        lines.append(json.loads(line))
        return lines[-1].get("data") == END

    with Libtally.open(Login(topic.node.url(), topic.node.key_file(), None)) as client:
        libtally().tally_client_subscribe(client.client, topic.name.encode(),
                                          ctypes.c_uint64(position), on_line, None)
    return until_end(lines)


def by_descriptor(fd):
    data = b""
    try:
        while part := os.read(fd, 4096):
            data += part
    except OSError as error:
        assert error.errno == errno.ENODATA
        data += LOST.encode()
    return data.decode().split()


FORMS = [by_pages, by_stream, by_websocket, by_python,
         by_cli(), by_cli("--json"), by_cli("-f"), by_cli("-f", "--json")]
if os.environ.get("enable_sanitizers", "no") == "no":  # or Python cannot load it
    FORMS.append(by_libtally)


@pytest.fixture(scope="module")
def shared_node(module_sandbox):
    return Node(module_sandbox, config={"events": {"max_count": RETAINED}}).start()


def histories():
    """Return the steps before and after the consumer takes its position: p publishes an event,
    c creates the topic, and d deletes it."""
    rng = random.Random(seed())
    edges = [(before, "p" * count) for before in ("", "c", "p", "pppppp")
             for count in (RETAINED - 1, RETAINED)]
    drawn = [(rng.choice(["", "c"]) + "p" * rng.randrange(7),
              "".join(rng.choices("ppppcd", k=rng.randrange(8))))
             for _ in range(200 if FULL else 12)]
    return [*edges, ("", "cp"), ("p", "pd"), *(h for h in drawn if h[0] or "d" not in h[1])]


def perform(topic, steps):
    for step in steps:
        {"p": topic.publish, "c": topic.create, "d": topic.delete}[step]()


def test_generated_histories(shared_node, here):
    problems = []
    for number, (before, after) in enumerate(histories()):
        topic = Topic(shared_node, f"t{number}")
        perform(topic, before)
        position, seen = topic.position(), len(topic.published)
        with contextlib.ExitStack() as stack:
            if before:
                fd = stack.enter_context(open(f"{here}/events/{topic.name}", "rb", 0)).fileno()
                assert by_descriptor(fd) == topic.retained()
            perform(topic, after)
            topic.publish(END)
            here.catch_up()
            found = {form.__name__: form(topic, position) for form in FORMS}
            if before:
                found["mount"] = by_descriptor(fd)
                assert (here.path / "events" / topic.name).read_text().split() == topic.retained()
        events = [data for data in topic.published[seen:] if data in topic.retained()]
        # Where a deleted topic ended is unknown, so its readers must assume a loss.
        is_lost = events != topic.published[seen:] or "d" in after
        for name, result in found.items():
            stops = name in ("by_python", "mount")
            if result != ([LOST, *([] if stops else events)] if is_lost else events):
                problems.append(f"{before}|{after}: {name} has {result}")
    assert not problems, "\n".join(problems)


@pytest.mark.parametrize("before", ["", "p"])
def test_a_deleted_topic(shared_node, here, before):
    topic = Topic(shared_node, f"deleted-{before}")
    perform(topic, before)
    with topic.subscribe() as lines:
        next(lines)
        position = topic.publish()
        here.catch_up()
        with open(f"{here}/events/{topic.name}", "rb", 0) as file:
            perform(topic, "pd")
            here.catch_up()
            assert by_descriptor(file.fileno()) == [LOST]
        notice = next(line for line in map(json.loads, lines) if line.get("op") == LOST)
        topic.publish(END)
        assert until_end(map(json.loads, lines)) == by_stream(topic, notice["oldest"]) == [END]
    topic.delete()
    for options in [], ["-f"]:
        assert "deleted" in shared_node.tally("events", topic.name, "--from", position, *options,
                                              status=1).err


def test_a_burst_that_creates_the_topic(shared_node):
    topic = Topic(shared_node, "burst")
    with topic.subscribe() as lines, contextlib.ExitStack() as stack:
        next(lines)
        clients = [stack.enter_context(shared_node.client()) for _ in range(5 * RETAINED)]
        with shared_node.paused():
            for client in clients:
                client.send("POST", "events", {"topic": topic.name, "data": "x"})
        for client in clients:
            assert client.receive().status == 200
        topic.publish(END)
        found = until_end(map(json.loads, lines))
    assert LOST in found or found.count("x") == len(clients)


def test_events_that_expire_before_earlier_ones(sandbox):
    """A lower events.max_age applies only to new events."""
    node = Node(sandbox).start()
    middle, last, only = (Topic(node, name) for name in ("middle", "last", "only"))
    only.create()
    positions = {middle: middle.publish("old"), last: last.publish("old"), only: only.position()}
    node.stop()
    node.start(env={"TALLY_EVENTS_MAX_AGE": 1})
    for topic in positions:
        topic.publish("brief")
    wait_for(lambda: not any("brief" in topic.retained() for topic in positions), "the expiry")
    node.stop()
    node.start()
    for topic in last, only:
        assert by_pages(topic, positions[topic]) == by_python(topic, positions[topic]) == [LOST]
        assert by_cli()(topic, positions[topic]) == [LOST]
    middle.publish(END)
    for form in FORMS:
        assert form(middle, positions[middle]) == ([LOST] if form is by_python else [LOST, END])
        assert form(middle, 0) == ["old", END]
    assert by_pages(middle, positions[middle] - 1) == ["old", LOST, END]
    mount = Mount(sandbox, node, "mount").start()
    assert (mount.path / "events/middle").read_text() == "old\nend\n"
