#!/usr/bin/python3 -u
# SPDX-License-Identifier: Apache-2.0
"""The site's service: it registers itself, and updates a list under a lock.

It reports each round as job.sh does. One client has to last through every mishap.
"""
import socket
import sys
import time

import tallyfs

host = socket.gethostname()
with tallyfs.Client() as db:
    while True:
        name = f"{host}-{time.time_ns()}"
        print("started", name, int(time.time()))
        try:
            db.set(f"/cache/web/{host}", "80", ttl=15)
            with db.lock("team/service.lock") as held:
                names = db.get("team/service")
                if names is None:
                    raise FileNotFoundError("team/service is missing")
                held.set("team/service", names + f"{name}\n".encode())
            print("ok", name, int(time.time()))
        except (tallyfs.Error, FileNotFoundError) as error:
            print("failed", name, int(time.time()))
            print(time.strftime("%T"), repr(error), file=sys.stderr)
        time.sleep(3)
