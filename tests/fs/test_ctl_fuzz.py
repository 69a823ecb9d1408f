# SPDX-License-Identifier: Apache-2.0
"""No well-formed command in a control file harms a node or the mount, or reveals data that its
caller may not read. See "The API fuzzer" in doc/dev/TESTING.md."""
import errno
import json
import os
import shlex

from tallytest import JSON, files, operations
from tallytest.fuzzer import Fuzzer, all_callers, parse_response
from tallytest.generator import to_bytes, to_json, to_text
from tallytest.mount import Mount

CALLERS = "root", "app-writer", "app-reader", "acme-admin"
FAULTS = errno.EIO, errno.ENOTCONN, errno.ECONNABORTED


def as_words(row, arguments):
    """Write a command as for `tally`: its operands in order, and then its options."""
    operands = [a["name"] for a in row["args"] if a["positional"] and a["name"] in arguments]
    words = [to_text(arguments[name]) for name in operands]
    for name, value in arguments.items():
        option = "--" + name.replace("_", "-")
        if name not in operands and value is not False:
            words.append(option if value is True else f"{option}={to_text(value)}")
    return shlex.join(words).replace("\n", " ") or "1"


class ControlFuzzer(Fuzzer):
    def __init__(self, sandbox):
        self.rows = {name: row for name, row in operations().items() if row["ctl"]}
        del self.rows["disconnect"]  # no control file lists the connections
        super().__init__(sandbox, [c for c in all_callers() if c.name in CALLERS], self.rows)
        self.mounts = {}
        for number, caller in enumerate(self.callers):
            node = self.cluster.nodes[number % 3]
            options = []
            if caller.key:
                options.append(f"keyfile={sandbox.write(f'{caller.name}.key', caller.key)}")
            self.mounts[caller.name] = Mount(sandbox, node, caller.name, *options,
                                             source=self.connect(caller, node).address).start()
        self.workers = self.find_workers()

    def find_workers(self):
        return [mount.worker for mount in self.mounts.values()]

    def send(self, caller, request):
        row, mount = self.rows.get(request.route.name), self.mounts[caller.name]
        if not row:  # a prelude without a control file
            with self.connect(caller, mount.node) as client:
                client.request(*request.encode()[:3])
            return
        arguments = request.placed("path", "query", "json")
        arguments.pop("min_revision", None)  # it would only wait
        if request.route.has_json and self.random.random() < 0.5:
            line = json.dumps(to_json(arguments))
        else:
            line = as_words(row, arguments)
        try:
            with files.opened(mount.path / row["ctl"], os.O_RDWR) as fd:
                os.write(fd, to_bytes(line + "\n"))
                body = b"".join(iter(lambda: os.read(fd, 1 << 20), b""))
        except OSError as error:
            body = files.get(mount.path / "ctl/last_error")
            self.recent[-1] += f"\n    {ascii(line[:400])}: {error.strerror}: {body[:400]}"
            assert error.errno not in FAULTS
            self.judge(caller, request, False, body, [])
        else:
            self.recent[-1] += f"\n    {ascii(line[:400])}: {body[:400]}"
            self.judge(caller, request, True, body, parse_response(request.route, True, JSON, body))

    def finish_round(self):
        assert self.find_workers() == self.workers, "a worker has crashed"
        super().finish_round()


def test_random_commands(sandbox):
    ControlFuzzer(sandbox).run(1500)
