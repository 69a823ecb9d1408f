# SPDX-License-Identifier: Apache-2.0
"""client.conf: the same conditions for the CLI, the mount, libtally and the Python module.

In each tenant, the key "who" has that tenant's name, and so shows which settings were used."""
import ctypes
import os
import random
import re
import shlex
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

import pytest
import tallyfs
from tallytest import BUILD, DEADLINE_S, SOURCE, Node, require, run, wait_for
from tallytest.mount import Mount, install_clients, isolate_host

pytestmark = pytest.mark.root
USER = 65534
AS_USER = ["setpriv", "--reuid", USER, "--regid", USER, "--clear-groups"]
HOST_FILE = Path("/etc/tally/client.conf")
IS_SANITIZED = os.environ.get("enable_sanitizers", "no") != "no"
LIBRARIES = ["python"] if IS_SANITIZED else ["python", "libtally"]  # or Python cannot load it

# {alias} is the node at {url} under another name, so a key that is sent there would work.
HOST = "TALLY_URL={url},{dead}\nTALLY_KEY={dir}/host.key\nTALLY_CA={ca}\n"
OWN = HOST + "TALLY_KEY={dir}/own.key\n"
SHOP = "TALLY_SOCKET={socket}\nTALLY_TENANT=shop\n"
NO_KEY = "API key is required"
NO_NODE = "/run/tally/tally.sock.*tallyfs-setup"


@dataclass
class Case:
    who: str = ""
    error: str = ""  # a regular expression
    host: str = HOST
    own: str = None
    env: dict = field(default_factory=dict)
    options: dict = field(default_factory=dict)
    prepare: str = ""  # shell commands, run in the home directory
    is_root: bool = True


def bad_line(line, error):
    return Case(error=f"{HOST_FILE}:4: .*{error}", host=HOST + line)


CASES = {
    "host": Case("host"),
    "syntax": Case("host", host="# a\r\n\r\n; b\n export\tTALLY_URL=\"{url}\" # c\r\n"
                   "TALLY_CA=/x\nTALLY_CA= # d\n"
                   "TALLY_KEY = '{dir}/a $b#.key'\r\nTALLY_CA={ca}"),
    "unknown variable": bad_line("TALLY_ULR=x", "unknown variable"),
    "pasted key": bad_line("{secret}", "NAME=VALUE"),
    "key as a path": bad_line("TALLY_KEY={secret}", "absolute"),
    "open quote": bad_line("TALLY_CA='/a", "quote is missing"),
    "spaces": bad_line("TALLY_URL={url}, {dead}", "without spaces"),
    "expansion": bad_line('TALLY_KEY="$HOME/key"', "not expanded"),
    "relative socket": bad_line("TALLY_SOCKET=/a,b", "absolute"),
    "no scheme": bad_line("TALLY_URL=db1:8080", "https://HOST"),
    "bad tenant": bad_line("TALLY_TENANT=a/b", "tenant name"),
    "key as an address": bad_line("TALLY_URL={url},{secret}", "store the key in a file"),
    "key as a port": bad_line("TALLY_URL=https://db1:{secret}", "store the key in a file"),
    "binary": Case(error="not a text file", host=HOST + "\0"),

    "own file": Case("own", own=OWN, host="not read"),
    "no merging": Case(error=NO_KEY, own="TALLY_URL={url}\nTALLY_CA={ca}"),
    "no address": Case(error="needs TALLY_URL", own="TALLY_KEY={dir}/own.key"),
    "empty own file": Case(error=NO_NODE, own=""),
    "xdg": Case("own", own=OWN, prepare="mv .config x", env={"XDG_CONFIG_HOME": "{dir}/home/x"}),
    "relative xdg": Case("host", own=OWN, prepare="mv .config x", env={"XDG_CONFIG_HOME": "x"}),
    "no home": Case("host", own=OWN, env={"HOME": None}),
    "sudo": Case("host", own=OWN, prepare=f"chown -R {USER} ."),
    "planted file": Case(error="another user", own=OWN, prepare=f"chown -R {USER} .config"),
    "shared home": Case("host", prepare="chmod 1777 .; mkfifo .config/tally/client.conf"),
    "broken link": Case(error="home/.config", prepare="ln -s absent .config/tally/client.conf"),
    "nothing": Case(error=NO_NODE, host=None),
    "node": Case("default", host=None, prepare="ln -s {socket} /run/tally/tally.sock"),
    "test suite": Case(error=NO_NODE, own=OWN, env={"XDG_CONFIG_HOME": os.environ["XDG_CONFIG_HOME"]}),

    "subset": Case("host", options={"source": "{url}/"}),
    "bare address": Case("host", host=HOST + "TALLY_URL={dead},127.0.0.1:{port}",
                         env={"TALLY_URL": "{url},{dead}"}),
    "option without a scheme": Case(error="https://HOST", options={"source": "localhost:{port}"}),
    "URL without a scheme": Case(error="https://HOST", env={"TALLY_URL": "httpd:{port},{url}"}),
    "address as a socket": Case(error="https://HOST", env={"TALLY_SOCKET": "[::1]:{port}"}),
    "unknown scheme": Case(error="https://HOST", options={"source": "tcp://localhost:{port}"}),
    "socket with a colon": Case("default", prepare="ln -s {socket} a:1",
                                options={"source": "./a:1"}),
    "other name": Case(error=NO_KEY, env={"TALLY_URL": "{alias}", "TALLY_CA": "{ca}"}),
    "other name, no CA": Case(error="certificate verif", options={"source": "{alias}"}),
    "other port": Case(error=NO_KEY, options={"source": "{private}", "ca_file": "{ca}"}),
    "other scheme": Case(error=NO_KEY, host=HOST + "TALLY_URL=http://127.0.0.1:{port}",
                         options={"source": "{url}", "ca_file": "{ca}"}),
    "mixed list": Case(error="only some.*API key", options={"source": "{alias},{url}"}),
    "mixed list, own key": Case("own", options={
        "source": "{alias},{url}", "key_file": "{dir}/own.key", "ca_file": "{ca}"}),
    "socket variable": Case("default", host=HOST + "TALLY_TENANT=shop",
                            env={"TALLY_SOCKET": "{socket}"}),
    "socket option": Case("default", options={"source": "{socket}"}, env={"TALLY_URL": "{url}"}),
    "key variable": Case("own", env={"TALLY_KEY": "../own.key"}, options={"source": "{url}"}),
    "key option": Case("own", env={"TALLY_KEY": "/absent"}, options={"key_file": "../own.key"}),
    "empty key variable": Case(error="key file", env={"TALLY_KEY": ""}),
    "empty key option": Case(error="key.?file", options={"key_file": ""}),
    "empty key on a socket": Case(error="key file", env={"TALLY_KEY": "", "TALLY_SOCKET": "{socket}"}),
    "empty tenant option": Case(error="tenant", options={"tenant": ""}),
    **{f"empty {name}": Case(error=f"{name} is empty", env={name: ""})
       for name in ("TALLY_URL", "TALLY_SOCKET", "TALLY_TENANT")},
    **{f"empty line for {name}": bad_line(f"{name}= # a", f"{name} is empty")
       for name in ("TALLY_URL", "TALLY_SOCKET", "TALLY_KEY", "TALLY_TENANT")},
    "unused empty variable": Case("host", options={"source": "{url}"}, env={"TALLY_URL": ""}),
    "CA variable": Case("host", host=HOST + "TALLY_CA=/absent", env={"TALLY_CA": "{ca}"}),
    "tenant": Case("shop", host=SHOP),
    "tenant variable": Case("own", host=SHOP, env={"TALLY_TENANT": "own"}),
    "tenant option": Case("default", host=SHOP, options={"tenant": "default"}),
    "default tenant, other key": Case(error="belongs to", options={"tenant": "default"}),
    "mixed list, tenant": Case(error="only some.*tenant", host=SHOP,
                               options={"source": "{socket},/absent"}),

    "user": Case(error="host.key.*TALLY_KEY", is_root=False),
    "user's key": Case("own", env={"TALLY_KEY": "{dir}/own.key"}, is_root=False),
    "user's file": Case("own", own=OWN, prepare=f"chown -R {USER} .", is_root=False),
    "closed home": Case(error="host.key", own=OWN, prepare="chmod 700 .", is_root=False),
}


class Host:
    """A node, and copies of the clients that any user can run."""

    def __init__(self, sandbox):
        self.sandbox, self.dir, self.home = sandbox, sandbox.dir, sandbox.dir / "home"
        isolate_host(sandbox)
        ca, key = sandbox.certificate("cert")
        self.node = node = Node(sandbox, config={
            "listen": {"public": "127.0.0.1:0", "private": "127.0.0.1:0"},
            "tls": {"cert": ca, "key": key}}, socket_only=True).start()
        node.tally("set", "who", "default")
        for tenant in "host", "own", "shop":
            node.tally("tenant", "create", tenant)
            node.tally("-t", tenant, "set", "who", tenant)
        self.secret = node.create_key("-t", "host")
        sandbox.write("host.key", self.secret)
        sandbox.write("a $b#.key", self.secret)
        sandbox.write("own.key", node.create_key("-t", "own"), 0o644)
        install_clients(sandbox)
        self.names = {"dir": self.dir, "ca": ca, "socket": node.socket, "secret": self.secret,
                      "url": node.url(), "private": node.url("private"),
                      "port": node.url().split(":")[-1],
                      "alias": node.url().replace("127.0.0.1", "localhost"),
                      "dead": f"https://127.0.0.1:{sandbox.free_port()}"}

    def expand(self, text):
        return text and text.format(**self.names)

    def prepare(self, case):
        """Create the files of a case, and return the options of run() for its clients."""
        run("rm", "-rf", self.home, HOST_FILE, "/run/tally/tally.sock")
        own = self.home / ".config/tally/client.conf"
        own.parent.mkdir(parents=True)
        for path, text in (HOST_FILE, case.host), (own, case.own):
            if text is not None:
                path.write_text(self.expand(text))
        run("sh", "-ec", self.expand(case.prepare), cwd=self.home)
        env = {"XDG_CONFIG_HOME": None, "XDG_RUNTIME_DIR": None, "TALLY_CA": None,
               "HOME": self.home}
        return {"cwd": self.home, "env": env | {k: self.expand(v) for k, v in case.env.items()}}

    def command(self, client, options, timeout_s=DEADLINE_S):
        """Return a command that prints "who"."""
        if client in LIBRARIES:
            return [sys.executable, "-S", self.dir / "python/conf_client.py",
                    client if client == "python" else self.dir / "libtally.so.0.0.0",
                    f"timeout_ms={timeout_s * 1000:.0f}", *map("=".join, options.items())]
        if client == "mount":
            forms = {"source": "", "key_file": "-okeyfile=", "ca_file": "-oca=",
                     "tenant": "-otenant="}
            # After a warning, reading would only wait for the daemon.
            return ["sh", "-ec", """m=$(mktemp -d -p /run); "$@" "$m" 2>"$m.err" || :
                    trap 'fusermount3 -uqz "$m"' EXIT
                    ! grep . "$m.err" >&2 && cat "$m/keys/who" """,
                    "sh", self.dir / "tallyfs", *(forms[k] + v for k, v in options.items())]
        forms = {"source": "--url=" if "://" in options.get("source", "") else "--socket=",
                 "key_file": "--api-key-file=", "tenant": "--tenant="}
        ca = [f"TALLY_CA={options['ca_file']}"] if "ca_file" in options else []
        return ["env", *ca, self.dir / "tally", f"--timeout={max(timeout_s, 1):.0f}", "get", "who",
                *(forms[k] + v for k, v in options.items() if k in forms)]


@pytest.fixture(scope="module")
def host(module_sandbox):
    return Host(module_sandbox)


@pytest.mark.parametrize("name", CASES)
def test_all_clients_agree(host, name):
    case = CASES[name]
    context = host.prepare(case)
    options = {k: host.expand(v) for k, v in case.options.items()}
    timeout_s = 0.1 if case.error == NO_NODE else DEADLINE_S

    def check(client):
        result = run(*([] if case.is_root else AS_USER), *host.command(client, options, timeout_s),
                     input="who\n", status=None, **context)
        assert (result.out.strip(), result.status == 0) == (case.who, not case.error), result
        assert re.search(case.error, result.err) and host.secret not in result.err, client

    with ThreadPoolExecutor() as pool:
        list(pool.map(check, ["cli", "mount", *LIBRARIES]))


@pytest.fixture(scope="module")
def javascript(host):
    """A command that prints "who" with the JavaScript example."""
    require("node")
    examples = shutil.copytree(SOURCE / "doc/examples/javascript", host.dir / "javascript")
    return [shutil.which("node"), "--input-type=module", "-e", f"""
        import {{ get }} from "{examples}/tally.mjs";
        console.log((await get("get", {{ key: "who" }})).data);"""]


# Without a node, the example would retry for half a minute.
@pytest.mark.parametrize("name", [name for name in CASES if CASES[name].error != NO_NODE])
def test_the_javascript_example_agrees(host, javascript, name):
    case = CASES[name]
    context = host.prepare(case)
    variables = {"source": "URL", "key_file": "KEY", "ca_file": "CA", "tenant": "TENANT"}
    context["env"] |= {f"TALLY_{variables[k]}": host.expand(v) for k, v in case.options.items()}
    result = run(*([] if case.is_root else AS_USER), *javascript, status=None, **context)
    assert (result.out.strip(), result.status == 0) == (case.who, not case.error), result
    assert host.secret not in result.err


def test_the_javascript_example_works_for_an_ordinary_user(host, javascript, sandbox):
    require("getfattr")
    context = host.prepare(Case())
    sandbox.dir.chmod(0o755)
    for name in "own", "host":  # the first mount has another key, and so another tenant
        options = host.expand(f"allow_other,keyfile={{dir}}/{name}.key,ca={{ca}}")
        Mount(sandbox, host.node, name, options, source=host.node.url()).start()
    assert run(*AS_USER, *javascript, **context).out == "host\n"

    context = host.prepare(Case(host=None, env={"XDG_RUNTIME_DIR": "/run/own"}))
    script = f'console.log(...(await import("{host.dir}/javascript/settings.mjs")).addresses)'
    assert run(*AS_USER, *javascript[:-1], script, **context).out == "/run/own/tally/tally.sock\n"


def test_the_javascript_example_uses_the_settings_of_its_lock(host, javascript):
    assert run("tally", "-k", "../own.key", "lock", "job", "--", *javascript,
               **host.prepare(Case())).out == "own\n"


def test_both_parsers_agree_on_generated_files(host, monkeypatch):
    """The key's file is missing, so an error shows which one would be sent to a source."""
    if IS_SANITIZED:
        pytest.skip("Python cannot load a sanitized libtally")
    library = ctypes.CDLL(host.dir / "libtally.so.0.0.0")
    library.tally_last_error.restype = ctypes.c_char_p
    draw = random.Random(os.environ.get("TEST_SEED", "1"))
    pieces = [*" \t\r\n\v\"'#;=,:/[]@?%$0A", "", "export ", "http://", "unix:", ":8080"]
    addresses = ["http://a", "http://a:80,b:8", "http://[::1]:8/", "http://b:8,/s"]

    def mutate(text):
        for _ in range(draw.randrange(3)):
            at = draw.randrange(len(text) + 1)
            text = text[:at] + draw.choice(pieces) + text[at + draw.randrange(2):]
        return text

    def in_c(source):
        client = ctypes.c_void_p()
        if not library.tally_client_open(source and source.encode(), None, ctypes.byref(client)):
            library.tally_client_close(client)
            return "no key"
        key = re.match("cannot open key file (.*): No such", library.tally_last_error().decode())
        return key[1] if key else "refused"

    def in_python(source):
        try:
            tallyfs.Client(source).close()
        except FileNotFoundError as error:
            return error.filename
        except (ValueError, OSError):
            return "refused"
        return "no key"

    for name in [*host.prepare(Case())["env"], "TALLY_SOCKET"]:
        monkeypatch.delenv(name, raising=False)
    outcomes, differences = set(), []
    for _ in range(int(os.environ.get("TEST_FUZZ_RUNS", 2000))):
        address = draw.choice(addresses)
        parts = ["TALLY_URL", f"='{address}'", "\nexport TALLY_KEY", "=/key # c",
                 "\nTALLY_TENANT=t"]
        n = draw.randrange(len(parts))
        parts[n] = mutate(parts[n])
        HOST_FILE.write_text("".join(parts))
        source = draw.choice([None, mutate(address)])
        c, python = in_c(source), in_python(source)
        outcomes.add(c)
        if "name withheld" in c and python.startswith("/"):  # it resembles a password
            continue
        if c != python:
            differences.append(repr(("".join(parts), source, c, python)))
    assert not differences, "\n".join(differences[:40])
    assert outcomes > {"/key", "no key", "refused"}


def test_a_set_id_program_ignores_the_user(host):
    if IS_SANITIZED:
        pytest.skip("the sanitizers cannot inspect a set-ID process")
    source = host.sandbox.write("setid.c", """#include <stdio.h>
        #include <tally.h>
        int main(void) {
            struct tally_client *c;
            char *who;
            return tally_client_open(NULL, NULL, &c) ||
                tally_client_get(c, "who", &who, NULL, NULL) || puts(who) < 0;
        }""")
    (host.dir / "libtally.so.0").symlink_to("libtally.so.0.0.0")
    run(*os.environ["CC"].split(), source, f"-I{SOURCE}/src/libtally", host.dir / "libtally.so.0",
        f"-Wl,-rpath,{host.dir}", "-o", "/run/setid")
    os.chmod("/run/setid", 0o4755)
    context = host.prepare(Case(own=OWN, env={"TALLY_SOCKET": "{socket}", "TALLY_CA": "/absent"}))
    assert run(*AS_USER, "/run/setid", **context).out == "host\n"


def test_commands_that_need_no_key_work_without_it(host):
    context, tally = host.prepare(Case()), [*AS_USER, host.dir / "tally"]
    assert run(*tally, "health", **context).out == "ready\n"
    for command in "doctor", "backup list", "history who", "lock who -- true", "mirror a /run/a":
        result = run(*tally, *command.split(), status=None, **context)
        assert result.status and "mount of root" in result.out + result.err, command
    host.node.tally("backup", "create")
    backup = host.sandbox.write("copy", host.node.tally("backup", "download", "latest", "-").stdout)
    context = host.prepare(Case(host="invalid"))
    run("tally", "backup", "verify", "--from", backup, **context)
    run("tally", "restore", "--from", backup, "--data-dir", host.dir / "restored", **context)


JOBS = {
    **{name: CASES[name] for name in (
        "host", "socket variable", "socket option", "key variable", "key option",
        "tenant", "tenant option", "mixed list, own key")},
    "own file": Case("own", own=OWN),
    "other cluster": Case("own", host=SHOP, options={
        "source": "{alias}", "key_file": "../own.key", "ca_file": "../cert.pem"}),
    "relative sockets": Case("default", host=HOST + "TALLY_TENANT=shop",
                             options={"source": "absent,../node/sock"}),
}


@pytest.mark.parametrize("name", JOBS)
def test_a_job_uses_the_settings_of_its_lock(host, name):
    case = JOBS[name]
    context = host.prepare(case)
    locker = host.command("cli", {k: host.expand(v) for k, v in case.options.items()})
    at = locker.index("get")
    locker[at:at + 2] = "lock", "job"
    job = "".join(f"echo who | {shlex.join(map(str, host.command(client, {})))}; echo; "
                  for client in ["cli", *LIBRARIES])
    out = run(*locker, "--", "sh", "-ec", f"cd /; HOME=/; {job} env", **context).out
    assert out.split()[:1 + len(LIBRARIES)] == [case.who] * (1 + len(LIBRARIES))
    assert not re.search(r"tally_[\w-]{32}", out)


@pytest.mark.parametrize("client", ["cli", *LIBRARIES])
def test_a_job_sends_each_key_only_to_its_own_cluster(host, client):
    context = host.prepare(Case(env={"TALLY_CA": "{ca}"}))

    def job(options, source):
        return run("tally", *host.expand(options).split(), "lock", "job", "--",
                   *host.command(client, {"source": host.expand(source)}), input="who\n",
                   status=None, **context)

    assert NO_KEY in job("--timeout=60", "{alias}").err
    assert NO_KEY in job("-k ../own.key", "{alias}").err
    assert job("-u {alias} -k ../own.key", "{url}").out.strip() == "host"


def test_lock_identifies_a_hung_mount_with_the_ca_of_the_file(host, sandbox):
    mount = Mount(sandbox, host.node, "mount", host.expand("keyfile={dir}/host.key,ca={ca}"),
                  source=host.node.url()).start()
    context = host.prepare(Case())
    with mount.paused():
        result = run("tally", "--timeout=1", "lock", "job", "--", "true", status=None, **context)
    assert result.status and "cannot catch up" in result.err


def test_a_printed_command_overrides_the_tenant_of_the_file(host):
    context = host.prepare(Case(host=SHOP))
    for value in "old", "new":
        host.node.tally("set", "color", value)
    printed = run("tally", "-t", "default", "revert", "color", "--yes", **context).out
    run("sh", "-c", re.search("to undo this: (.*)", printed)[1], **context)
    assert host.node.tally("get", "color").out == "new"


def test_running_clients_follow_a_new_key_and_ca(host, sandbox):
    pem, private = sandbox.certificate("cert")
    node = Node(sandbox, config={"listen": {"public": f"127.0.0.1:{sandbox.free_port()}"},
                                 "tls": {"cert": pem, "key": private}}, socket_only=True).start()
    old = node.tally("--json", "key", "create", "old").json
    key, ca = sandbox.write("key", old["key"]), sandbox.write("ca", pem.read_text())
    context = host.prepare(Case(host=f"TALLY_URL={node.url()}\nTALLY_KEY={key}\nTALLY_CA={ca}"))
    node.tally("set", "app/start", "")
    sandbox.spawn("tally", "mirror", "app", sandbox.dir / "copy", log="mirror", **context)
    sandbox.spawn("tally", "watch", "app", "--from", node.api.get("/status")["revision"],
                  log="watch", **context)
    readers = [sandbox.spawn(*host.command(name, {}), stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                             text=True, log=name, **context) for name in LIBRARIES]

    def check(step):
        node.tally("set", f"app/{step}", step)
        wait_for((sandbox.dir / "copy" / step).exists, "the mirror")
        wait_for(lambda: f"app/{step}" in (sandbox.dir / "watch/log").read_text(), "the watch")
        for reader in readers:
            print(f"app/{step}", file=reader.stdin, flush=True)
            assert reader.stdout.readline() == step + "\n"

    check("before")
    sandbox.write("new", node.create_key()).rename(key)
    node.tally("key", "revoke", old["id"])
    check("key")
    node.stop()
    sandbox.certificate("cert", 2)
    sandbox.write("new", pem.read_text()).rename(ca)
    node.start()
    check("ca")


@pytest.mark.parametrize("name", LIBRARIES)
def test_a_lock_that_is_taken_after_a_rotation_outlasts_the_old_key(host, sandbox, name):
    old = host.node.tally("--json", "key", "create", "old").json
    key = sandbox.write("key", old["key"])
    host.node.tally("set", "lock", "default")
    program = sandbox.spawn(*host.command(name, {"key_file": str(key)}), stdin=subprocess.PIPE,
                            stdout=subprocess.PIPE, text=True, log=name,
                            **host.prepare(Case(host=HOST)))

    def read(path):
        print(path, file=program.stdin, flush=True)
        assert program.stdout.readline() == "default\n"

    read("who")
    sandbox.write("new", host.node.create_key()).rename(key)
    read("lock")
    host.node.tally("key", "revoke", old["id"])
    program.stdin.close()
    assert program.wait() == 0
