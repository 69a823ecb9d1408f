#!/usr/bin/python3 -IS
# SPDX-License-Identifier: Apache-2.0
"""A stand-in for systemctl, on the hosts of tests/lib/sh/hosts.sh.

It starts the installed units with their commands, user, umask, directories and environment,
and waits until they report that they are ready. It has no sandbox, dependencies or store of
descriptors, and does not restart a service that fails; the gate `ship` uses the real systemd.
"""

import contextlib
import os
import re
import select
import shlex
import shutil
import signal
import socket
import subprocess
import sys
from pathlib import Path

UNITS = Path("/usr/local/lib/systemd/system")
STATE = Path("/run/systemd/system")
JOURNAL = Path("/run/journal")
DIRECTORIES = {"Configuration": "/etc", "State": "/var/lib", "Runtime": "/run", "Logs": "/var/log"}
INHERITED = ("PATH", "AWS_EC2_METADATA_DISABLED", "ASAN_OPTIONS", "TSAN_OPTIONS", "UBSAN_OPTIONS")
STATUS_INACTIVE = 3
STOP_TIMEOUT_S = 90


class Service:
    """A unit, or an instance of a template."""

    def __init__(self, name: str) -> None:
        """Read the unit's file."""
        self.name = name.removesuffix(".service")
        template, at, instance = self.name.partition("@")
        text = (UNITS / f"{template}{at}.service").read_text()
        self.text = text.replace("%i", instance).replace("%f", "/" + instance.replace("-", "/"))
        self.pid_file = STATE / f"{self.name}.pid"
        self.enabled_file = STATE / f"{self.name}.enabled"
        self.user = self.setting("User", "root")
        self.group = self.setting("Group", "root")

    def settings(self, key: str) -> list[str]:
        """Return the value of each line that sets the key."""
        return re.findall(rf"^{key}=(.*)$", self.text, re.MULTILINE)

    def setting(self, key: str, default: str = "") -> str:
        """Return the value that takes effect."""
        return [default, *self.settings(key)][-1]

    def main_pid(self) -> int | None:
        """Return the main process, if it runs. The host's init reaps those that have ended."""
        pid = int(self.pid_file.read_text()) if self.pid_file.exists() else None
        return pid if pid and Path(f"/proc/{pid}").exists() else None

    def prepare(self) -> dict[str, str]:
        """Create the service's directories, and return its environment."""
        env = {name: os.environ[name] for name in INHERITED if name in os.environ}
        for kind, parent in DIRECTORIES.items():
            for name in self.settings(f"{kind}Directory"):
                path = Path(parent, name)
                path.mkdir(exist_ok=True)
                if kind != "Configuration":
                    path.chmod(int(self.setting(f"{kind}DirectoryMode", "755"), 8))
                    shutil.chown(path, self.user, self.group)
                env[f"{kind.upper()}_DIRECTORY"] = str(path)
        for assignment in shlex.split(" ".join(self.settings("Environment"))):
            name, _, env[name] = assignment.partition("=")
        return env

    def spawn(self, command: str, env: dict[str, str]) -> subprocess.Popen[bytes]:
        """Start a command of the unit, in which $NAME stands for any number of words."""
        words = []
        for word in shlex.split(command):
            words += env.get(word[1:], "").split() if word.startswith("$") else [word]
        with JOURNAL.open("ab") as journal:
            return subprocess.Popen(
                words,
                env=env,
                cwd="/",
                user=self.user,
                group=self.group,
                extra_groups=[],
                umask=int(self.setting("UMask", "022"), 8),
                stdin=subprocess.DEVNULL,
                stdout=journal,
                stderr=journal,
                start_new_session=True,
            )

    def start(self) -> None:
        """Start the service unless it runs, and wait until it is ready."""
        if self.main_pid():
            return
        env = self.prepare()
        for command in self.settings("ExecStartPre"):
            if self.spawn(command, env).wait() != 0:
                sys.exit(f"systemctl: {command} failed")
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notifications:
            address = f"notify-{os.getpid()}"
            notifications.bind(f"\0{address}")
            process = self.spawn(self.setting("ExecStart"), env | {"NOTIFY_SOCKET": f"@{address}"})
            self.pid_file.write_text(str(process.pid))
            ended = os.pidfd_open(process.pid)
            while ended not in select.select([ended, notifications.fileno()], [], [])[0]:
                if b"READY=1" in notifications.recv(4096).splitlines():
                    return
        sys.exit(f"systemctl: {self.name} exited with status {process.wait()}")

    def stop(self) -> None:
        """Stop the service if it runs, and wait until it has ended."""
        if pid := self.main_pid():
            with contextlib.suppress(ProcessLookupError):
                ended = os.pidfd_open(pid)
                os.kill(pid, signal.SIGTERM)
                if not select.select([ended], [], [], STOP_TIMEOUT_S)[0]:
                    sys.exit(f"systemctl: {self.name} does not stop")
        self.pid_file.unlink(missing_ok=True)


def main() -> int:
    """Execute one command, and return its exit status."""
    match [word for word in sys.argv[1:] if word != "-q"]:
        case ["is-active", name]:
            return 0 if Service(name).main_pid() else STATUS_INACTIVE
        case ["is-enabled", name]:
            return 0 if Service(name).enabled_file.exists() else 1
        case ["enable", name]:
            Service(name).enabled_file.touch()
        case ["start", name]:
            Service(name).start()
        case ["stop", name]:
            Service(name).stop()
        case ["restart", name]:
            Service(name).stop()
            Service(name).start()
        case words:
            sys.exit(f"systemctl: the stand-in does not implement {shlex.join(words)}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
