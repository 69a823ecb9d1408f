# SPDX-License-Identifier: Apache-2.0
"""A minimal sd_notify(3) service manager for one tallyfs.

usage: service.py NOTIFY_SOCKET CONTROL TALLYFS_ARGUMENTS...

Commands are read from the FIFO CONTROL. "restart" kills all processes of the
service and starts it again with the stored descriptors, "crash" kills only the
main process, and "stop" sends SIGTERM. Progress is printed on standard output.
"""
import array
import fcntl
import os
import signal
import socket
import subprocess
import sys
import time

notify, control, *args = sys.argv[1:]
sock = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
sock.bind(notify)
sock.settimeout(120)
store = {}


def receive(until):
    """Process notifications until one contains this field."""
    while True:
        size = socket.CMSG_SPACE(array.array("i").itemsize)
        text, extra, _, _ = sock.recvmsg(4096, size)
        fields = dict(l.split("=", 1) for l in text.decode().splitlines())
        name = fields.get("FDNAME")
        if "FDSTORE" in fields:
            fds = array.array("i", extra[0][2])
            if name in store:
                os.close(store[name])
            store[name] = fcntl.fcntl(fds[0], fcntl.F_DUPFD_CLOEXEC, 10)
            os.close(fds[0])
        if "FDSTOREREMOVE" in fields:
            os.close(store.pop(name))
        if until in fields:
            return


def start():
    moves = " ".join(f"{3 + i}<&{fd}" for i, fd in enumerate(store.values()))
    script = f"{'exec ' + moves if moves else ':'}; " \
        "LISTEN_PID=$$ exec tallyfs \"$@\""
    env = dict(os.environ, NOTIFY_SOCKET=notify, LISTEN_FDS=str(len(store)),
               LISTEN_FDNAMES=":".join(store), FDSTORE="2")
    p = subprocess.Popen(["bash", "-c", script, "bash", "-f", *args], env=env,
                         pass_fds=list(store.values()), start_new_session=True)
    receive("READY")
    print("ready", *store, flush=True)
    return p


def runs(group):
    """Return whether the process group has a member that is not a zombie."""
    ps = subprocess.run(["ps", "-eo", "pgid=,stat="], stdout=subprocess.PIPE,
                        check=True, text=True).stdout
    return any(int(g) == group and s[0] != "Z"
               for g, s in map(str.split, ps.splitlines()))


process = start()
while True:
    with open(control, encoding="ascii") as f:
        word = f.read().strip()
    if word in ("restart", "crash"):
        kill = os.killpg if word == "restart" else os.kill
        kill(process.pid, signal.SIGKILL)
        process.wait()
        while runs(process.pid):
            time.sleep(0.01)
        process = start()
    elif word == "stop":
        process.terminate()
        receive("FDSTOREREMOVE")
        receive("FDSTOREREMOVE")
        print("ended with", process.wait(), *store, flush=True)
        break
