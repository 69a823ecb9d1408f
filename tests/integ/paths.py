# SPDX-License-Identifier: Apache-2.0
# paths.py SOCKET ROUNDS SEED: change a small tree at random and read one path
# after each change. The client must see its own writes, whether or not they
# have been committed to LMDB.
import json
import random
import sys

from sock import RAW, Connection

NAMES = ["a", "b", "a/b", "a/c", "b/a", "a/b/a", "a/b/c", "b/a/b", "c"]


class Tree:
    def __init__(self):
        self.values = {}
        self.dirs = set()

    def is_dir(self, path):
        below = path + "/"
        return (path in self.dirs or
                any(p.startswith(below) for p in [*self.values, *self.dirs]))

    def move(self, old, new):
        def moved(path):
            if path == old or path.startswith(old + "/"):
                return new + path[len(old):]
            return path

        self.values = {moved(p): v for p, v in self.values.items()}
        self.dirs = {moved(p) for p in self.dirs}


def change(c, tree, path, other, value):
    """Make one change, which the daemon may refuse."""
    kind = random.choice(["set", "set", "set", "delete", "rename", "mkdir",
                          "rmdir"])
    target = {"set": f"set?key={path}", "delete": f"delete?key={path}",
              "rename": f"fs/rename?from={path}&to={other}",
              "mkdir": f"fs/mkdir?path={path}",
              "rmdir": f"fs/rmdir?path={path}"}[kind]
    status, answer, _ = c.ask("POST", target, value if kind == "set" else None,
                              Content_Type=RAW)
    if status >= 500:
        sys.exit(f"{target}: {status} {answer}")
    if status != 200:
        return f"{target}: {status}"
    if kind == "set":
        tree.values[path] = value
    elif kind == "delete":
        tree.values.pop(path, None)
    elif kind == "mkdir":
        tree.dirs.add(path)
    elif kind == "rmdir":
        tree.dirs.discard(path)
    elif path != other:
        tree.values.pop(other, None)
        tree.dirs.discard(other)
        tree.move(path, other)
    return target


def look(c, tree, path):
    """Describe how the entry at path differs from the model, or return None."""
    value = tree.values.get(path)
    how = random.choice(["", "&consistency=local"])
    status, got, _ = c.ask("GET", f"get?key={path}{how}", Accept=RAW)
    if (status == 200) != (value is not None) or (value or got) != got:
        return f"value {status} {got}, not {value}"
    kind = ("file" if value is not None else
            "dir" if tree.is_dir(path) else None)
    status, got, _ = c.ask("GET", f"fs/stat?path={path}{how}")
    if (status == 200) != (kind is not None):
        return f"stat {status} {got}, not {kind}"
    if kind and f'"{kind}"'.encode() not in got:
        return f"stat {got}, not {kind}"
    return None


def look_in(c, tree, path):
    """Likewise for a directory listing."""
    names = {p[len(path) + 1:].split("/")[0]
             for p in [*tree.values, *tree.dirs] if p.startswith(path + "/")}
    how = random.choice(["", "&consistency=local"])
    status, got, _ = c.ask("GET", f"fs/list?path={path}{how}")
    listed = {e["name"] for e in json.loads(got).get("entries", [])}
    if (status == 200) != tree.is_dir(path) or listed != names:
        return f"list {status} {got}, not {names}"
    return None


def look_in_renamed_directory(c):
    """A directory's inode number leads to its current path."""
    ino = json.loads(c.ask("POST", "fs/mkdir?path=old")[1])["ino"]
    c.ask("GET", "iterate/prefix?limit=1")  # commits it
    c.ask("POST", "fs/rename?from=old&to=new")
    c.ask("POST", "fs/write?path=new/file", b"x")
    status, got, _ = c.ask("GET", f"fs/stat?at={ino}&path=file")
    if status != 200:
        sys.exit(f"a file in a renamed directory: {status} {got}")


def verify_old_name(c):
    """A mount checks a cached name with the newest attributes that it has."""
    ino = json.loads(c.ask("POST", "fs/write?path=temporary", b"x")[1])["ino"]
    c.ask("GET", "iterate/prefix?limit=1")
    c.ask("POST", "fs/rename?from=temporary&to=final")
    status, got, _ = c.ask("GET", f"fs/stat?path=temporary&ino={ino}")
    if status != 404:
        sys.exit(f"the old name of a file: {status} {got}")


def main(socket, rounds, seed):
    print("seed", seed)
    random.seed(seed)
    c = Connection(socket)
    look_in_renamed_directory(c)
    verify_old_name(c)
    tree = Tree()
    done = []
    for i in range(rounds):
        path, other = random.choices(NAMES, k=2)
        done.append(change(c, tree, path, other, str(i).encode()))
        for name in random.choices(NAMES, k=2):
            wrong = random.choice([look, look, look_in])(c, tree, name)
            if wrong:
                sys.exit(f"{name}: {wrong}, after {done[-8:]}")


main(sys.argv[1], int(sys.argv[2]), int(sys.argv[3]))
