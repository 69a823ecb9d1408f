# SPDX-License-Identifier: Apache-2.0
"""Programs, and the sandbox that owns a test's files, ports and processes."""
import contextlib
import json
import os
import random
import resource
import shutil
import socket
import subprocess
import tempfile
from pathlib import Path

SOURCE = Path(__file__).resolve().parents[3]
BUILD = Path(os.environ.get("top_builddir", "."))
FULL = os.environ.get("TEST_FULL") == "1"
LOG_LINES = 200


def skip(reason):
    import pytest  # the tools in tests/lib use this package without it
    pytest.skip(reason)


def require(*programs):
    """Skip the test unless all the programs are installed."""
    for program in programs:
        if not shutil.which(program):
            skip(f"{program} is not installed")


def require_open_files(count):
    if resource.getrlimit(resource.RLIMIT_NOFILE)[0] < count:
        skip("the limit on open files is too low")


def seed(fixed=1):
    """Return TEST_SEED or else the fixed seed, and print it for the report of a failure."""
    value = int(os.environ.get("TEST_SEED") or fixed)
    print(f"TEST_SEED={value}", flush=True)
    return value


def environment(changes):
    """Return our environment with these changes. None removes a variable."""
    return {k: str(v) for k, v in {**os.environ, **(changes or {})}.items() if v is not None}


def tail(path):
    return "\n".join(path.read_text(errors="replace").splitlines()[-LOG_LINES:])


class Result:
    """What a program did. stdout is bytes; out and err are text."""

    def __init__(self, process):
        self.status, self.stdout = process.returncode, process.stdout
        self.out = process.stdout.decode(errors="replace")
        self.err = process.stderr.decode(errors="replace")

    @property
    def json(self):
        return json.loads(self.stdout)

    def __repr__(self):
        return f"<status {self.status}, output {self.out[:1000]!r}, errors {self.err[-2000:]!r}>"


def run(*command, status=0, input=b"", env=None, **options):
    """Run a program and return its Result. It must exit with `status`, which may be a
    tuple of alternatives, or None for any."""
    command = [word if isinstance(word, bytes) else str(word) for word in command]
    result = Result(subprocess.run(
        command, input=input.encode() if isinstance(input, str) else input,
        env=environment(env), capture_output=True, check=False, **options))
    if status is not None and result.status not in (status if type(status) is tuple else [status]):
        raise AssertionError(f"{command}: expected status {status}, got {result}")
    return result


def tally(*arguments, **options):
    """Run the client, with the options of run()."""
    return run("tally", *arguments, **options)


def operations():
    """Return the rows of the operation table by name."""
    return {op["name"]: op for op in run(BUILD / "tests/lint/op_dump").json}


class Sandbox(contextlib.ExitStack):
    """A temporary directory, `dir`, and what was started in it. Leaving the sandbox
    undoes everything in reverse order; callback() adds a step."""

    active = []
    is_interrupted = False  # by a signal, so there is no time to stop gracefully

    def __init__(self):
        super().__init__()
        # Not pytest's tmp_path: socket paths must be short, and the shell tests
        # look for reserved ports and for mounts under this name.
        self.dir = Path(tempfile.mkdtemp(prefix="tally-integ-"))
        self.callback(run, "rm", "-rf", "--one-file-system", self.dir, status=None)
        self.active.append(self)
        self.callback(self.active.remove, self)
        os.environ["TALLY_MIRROR_STATE"] = str(self.active[0].dir / ".mirrors")

    def write(self, name, content, mode=0o600):
        """Create a file from text or bytes, and return its path."""
        path = self.dir / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        path.chmod(mode)
        return path

    def certificate(self, name, serial=1, hosts=("localhost",)):
        """Create a self-signed certificate for this host that is valid for two days.
        Return the paths of NAME.pem and NAME.key."""
        require("openssl")
        pem, key = self.dir / f"{name}.pem", self.dir / f"{name}.key"
        names = ",".join(f"DNS:{host}" for host in hosts)
        run(*"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2".split(),
            "-subj", "/CN=tally", "-addext", f"subjectAltName={names},IP:127.0.0.1",
            "-set_serial", serial, "-keyout", key, "-out", pem)
        return pem, key

    def spawn(self, *command, log=None, env=None, **options):
        """Start a program that is killed at the end, and return its Popen. With `log`,
        its output is appended to LOG/log, which is shown after a failure."""
        with contextlib.ExitStack() as files:
            if log:
                (self.dir / log).mkdir(parents=True, exist_ok=True)
                file = files.enter_context(open(self.dir / log / "log", "ab"))
                options = {"stdout": file, "stderr": file, **options}
            process = subprocess.Popen([str(word) for word in command], env=environment(env),
                                       **{"stdin": subprocess.DEVNULL, **options})
        self.callback(process.wait)
        self.callback(process.kill)
        return process

    def free_port(self):
        """Return a loopback port below the ephemeral range. As with free_ports in the
        shell library, a file reserves it against concurrent tests."""
        while True:
            port = random.SystemRandom().randrange(10000, 32768)
            name = f".port-{port}"
            with contextlib.suppress(OSError), socket.socket() as probe:
                (self.dir / name).touch(exist_ok=False)
                if sum(os.path.exists(d / name) for d in self.dir.parent.glob("tally-integ-*")) == 1:
                    probe.bind(("127.0.0.1", port))
                    return port

    def logs(self):
        """Return the name and the end of each log."""
        # Not glob, which would look into mounts that may hang.
        mounts = {line.split()[1] for line in Path("/proc/self/mounts").read_text().splitlines()}
        paths = [d / "log" for d in sorted(self.dir.iterdir()) if str(d) not in mounts]
        return [(str(path), tail(path)) for path in paths if os.path.isfile(path)]
