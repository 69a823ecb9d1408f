# SPDX-License-Identifier: Apache-2.0
# own_writes.py SOCKET CLIENTS ROUNDS: each client writes a value and reads it
# back locally with min_revision. Fails if it reads a different value.
import sys
import threading

from sock import RAW, Connection


def ask(c, method, target, body=None):
    status, data, headers = c.ask(method, target, body, Content_Type=RAW,
                                  Accept=RAW)
    if status != 200:
        sys.exit(f"{method} {target}: {status} {data}")
    return data, headers["X-Tally-Revision"]


def client(path, key, rounds, stale):
    c = Connection(path)
    for i in range(rounds):
        value = str(i).encode()
        _, revision = ask(c, "POST", f"set?key={key}", value)
        got, _ = ask(c, "GET", f"get?key={key}&consistency=local"
                     f"&min_revision={revision}")
        if got != value:
            stale.append((key, revision, value, got))
    stale.append(None)


def main(path, clients, rounds):
    stale = []
    threads = [threading.Thread(target=client,
                                args=(path, f"own/{n}", rounds, stale))
               for n in range(clients)]
    for t in threads:
        t.start()
    for t in threads:
        t.join()
    wrong = [s for s in stale if s]
    if wrong or len(stale) != clients:
        sys.exit(f"{len(stale) - len(wrong)} of {clients} clients went "
                 f"through; stale reads: {wrong[:5]}")


main(sys.argv[1], int(sys.argv[2]), int(sys.argv[3]))
