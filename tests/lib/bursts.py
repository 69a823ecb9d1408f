# SPDX-License-Identifier: Apache-2.0
# bursts.py SOCKET PID COUNT ROUTE BODY [ROUTE BODY...]: send COUNT requests of
# each kind while the process PID is stopped, so that it reads them all at once.
# "@" in either stands for the request's number. Prints one line per response: the
# route, the status and, after an error, the body.
import os
import signal
import sys

from tallytest import Client

path, pid, count = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
requests = [(route.replace("@", str(i)), body.replace("@", str(i)), Client(path))
            for route, body in zip(sys.argv[4::2], sys.argv[5::2]) for i in range(count)]
for _, _, c in requests:
    c.get("ping")
os.kill(pid, signal.SIGSTOP)
try:
    for route, body, c in requests:
        c.send("POST", route, body)
finally:
    os.kill(pid, signal.SIGCONT)
for route, _, c in requests:
    response = c.receive()
    print(route, response.status, "" if response.status == 200 else response.text.strip())
