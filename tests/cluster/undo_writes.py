# SPDX-License-Identifier: Apache-2.0
"""Random writes for test_undo.py. Each generator returns a request with the effect that the model
predicts, or None if the state does not allow it."""
from collections import namedtuple

from undo_model import AUTOMATIC, SPACES, Entry, ancestors, below, is_under_file, type_of, within

# Prefixes of each other, continued by bytes that sort before and after the slash.
NAMES = ("a", "a.b", "ab", "b")
CHUNK = 4 << 20
Write = namedtuple("Write", "route args body ops writes moves method", defaults=((), "POST"))


class Generator:
    def __init__(self, rng):
        self.rng = rng
        self.has_large_blobs = False

    def path(self, may_be_automatic=True):
        parts = self.rng.choices(NAMES, k=self.rng.choice((1, 2, 2, 2, 3, 3)))
        if may_be_automatic and self.rng.random() < 0.2:
            parts = [AUTOMATIC, *self.rng.choices(NAMES[:2], k=2)]
        return "/".join(parts)

    def data(self):
        rng = self.rng
        if rng.random() < 0.5:
            return b"".join(b"line %d\n" % rng.randrange(9) for _ in range(rng.choice((0, 1, 3, 5, 300))))
        return rng.randbytes(rng.choice((1, 30, 300, 3000, 9000)) + rng.randrange(30))

    def pick(self, state, types, spaces=SPACES):
        names = sorted(n for n, e in state.items() if e.type in types and n[0] in spaces)
        return self.rng.choice(names) if names else None

    @staticmethod
    def may_create(state, name, uid):
        return not is_under_file(state, name) and (
            not uid or within(name[1], AUTOMATIC) or all(type_of(state, a) for a in ancestors(name)))

    def free(self, state, space, uid, may_be_automatic=False):
        name = (space, self.path(may_be_automatic))
        return name if not type_of(state, name) and self.may_create(state, name, uid) else None

    def file(self, state, space, uid):
        return self.pick(state, ["file"], [space]) if self.rng.random() < 0.5 else self.free(state, space, uid, True)

    @staticmethod
    def stored(state, name, data, uid):
        return state.get(name, Entry("file", b"", 0o644, uid, uid))._replace(data=data, expires=0)

    def set(self, state, uid):
        if name := self.file(state, "keys", uid):
            data = self.data()
            return Write("set", {"key": name[1]}, data, ["put"], {name: self.stored(state, name, data, uid)})

    def splice(self, state, uid):
        """Rewrite a value with bytes inserted or removed in its middle, as an editor does."""
        if name := self.pick(state, ["file"], ["keys"]):
            old = state[name].data
            at = self.rng.randrange(len(old) + 1)
            data = old[:at] + b"new\n" * self.rng.randrange(4) + old[at + self.rng.randrange(12):]
            return Write("set", {"key": name[1]}, data, ["put"], {name: self.stored(state, name, data, uid)})

    def edited(self, old):
        """Return the offset and bytes of a write, and its result."""
        data = self.data()[:self.rng.choice((3, 50, 5000))] or b"x"
        offset = self.rng.randrange(len(old) + 9)
        return offset, data, old[:offset].ljust(offset, b"\0") + data + old[offset + len(data):]

    def edit(self, state, _uid):
        if not (name := self.pick(state, ["file"], ["keys"])):
            return None
        old, args = state[name].data, {"path": name[1]}
        how = self.rng.choice(("append", "at", "truncate"))
        offset, data, new = self.edited(old)
        if how == "truncate":
            new = old[:offset].ljust(offset, b"\0")
            return new != old and Write("fs/truncate", {**args, "size": offset}, None, ["put", "append"],
                                        {name: state[name]._replace(data=new)})
        if how == "append":
            offset, new = None, old + data
        return Write("fs/write", {**args, "mode": how, "offset": offset}, data,
                     ["append"] if how == "append" else ["put", "append"], {name: state[name]._replace(data=new)})

    def delete(self, state, _uid):
        if name := self.pick(state, ["file", "symlink"]):
            if state[name].type == "symlink":
                return Write("fs/unlink", {"path": name[1]}, None, ["delete"], {name: None})
            route = "delete" if name[0] == "keys" else "blob/delete"
            return Write(route, {"key": name[1]}, None, ["delete"], {name: None})

    def mkdir(self, state, uid):
        if name := self.free(state, self.rng.choice(SPACES), uid):
            return Write("fs/mkdir", {"space": name[0], "path": name[1]}, None, ["mkdir"],
                         {name: Entry("dir", b"", 0o755, uid, uid)})

    def rmdir(self, state, _uid):
        if (name := self.pick(state, ["dir"])) and not below(state, name):
            return Write("fs/rmdir", {"space": name[0], "path": name[1]}, None, ["rmdir"], {name: None})

    def symlink(self, state, uid):
        if name := self.free(state, "keys", uid):
            target = self.path().encode()
            return Write("fs/symlink", {"path": name[1]}, target, ["put"],
                         {name: Entry("symlink", target, 0o777, uid, uid)})

    def rename(self, state, uid):
        space = self.rng.choice(SPACES)
        source, target = (space, self.path(False)), (space, self.path(False))
        types = type_of(state, source), type_of(state, target)
        if not types[0] or not self.may_create(state, target, uid) or within(source[1], target[1]) or \
                within(target[1], source[1]):
            return None
        exchange = bool(types[1]) and self.rng.random() < 0.4
        if types[1] and not exchange and (below(state, target) or (types[0] == "dir") != (types[1] == "dir")):
            return None
        moves = [(n, (space, b[1] + n[1][len(a[1]):]))
                 for a, b in [(source, target), (target, source)][:1 + exchange]
                 for n in state if n[0] == space and within(n[1], a[1])]
        writes = {target: None} if target in state else {}
        writes.update({old: None for old, _ in moves})
        writes.update({new: state[old] for old, new in moves})
        return Write("fs/rename", {"space": space, "from": source[1], "to": target[1],
                                   "exchange": exchange or None}, None, ["rename"], writes, moves)

    def setattr(self, state, _uid):
        if not (name := self.pick(state, ["file", "dir"])):
            return None
        old, args = state[name], {"space": name[0], "path": name[1]}
        mode, owner = self.rng.choice((0o600, 0o640, 0o755, 0o777)), self.rng.choice((0, 1001, 1002))
        args, new = self.rng.choice((({**args, "perm": f"{mode:o}"}, old._replace(mode=mode)),
                                     ({**args, "uid": owner, "gid": 7}, old._replace(uid=owner, gid=7))))
        return new != old and Write("fs/setattr", args, None, ["attr"], {name: new})

    def xattr(self, state, _uid):
        if not (name := self.pick(state, ["file", "dir"])):
            return None
        xattrs, attribute = dict(state[name].xattrs), self.rng.choice(("user.x", "user.xy"))
        value = None if xattrs.pop(attribute, None) and self.rng.random() < 0.5 else self.rng.randbytes(9)
        if value:
            xattrs[attribute] = value
        return Write("fs/xattr", {"space": name[0], "path": name[1], "name": attribute}, value, ["attr"],
                     {name: state[name]._replace(xattrs=tuple(sorted(xattrs.items())))},
                     method="POST" if value else "DELETE")

    def txn(self, state, uid):
        now, steps, names = dict(state), [], []
        for _ in range(self.rng.randrange(2, 7)):
            if not (name := self.file(now, "keys", uid)):
                continue
            names.append(name)
            if name in now and self.rng.random() < 0.4:
                steps.append({"op": "delete", "key": name[1]})
                del now[name]
            else:
                steps.append({"op": "set", "key": name[1], "value": f"step {self.rng.random()}\n"})
                now[name] = self.stored(now, name, steps[-1]["value"].encode(), uid)
        writes = {name: now.get(name) for name in names if name in now or name in state}
        return writes and Write("txn", {}, {"then": steps}, ["put", "delete"], writes)

    def blob_put(self, state, uid):
        if name := self.file(state, "blobs", uid):
            data = self.data()
            if self.has_large_blobs and self.rng.random() < 0.05:
                data += self.rng.randbytes(CHUNK - 100)
            return Write("blob/set", {"key": name[1]}, data, ["put", "append"],
                         {name: self.stored(state, name, data, uid)})

    def blob_edit(self, state, uid):
        """Append or write in place, by chunks as a mount does."""
        if name := self.pick(state, ["file"], ["blobs"]):
            old = state[name].data
            _, data, new = self.edited(old)
            new = self.rng.choice((new, old + data))
            return Write("blob/commit", {"key": name[1], "size": len(new)}, new, ["put", "append"],
                         {name: self.stored(state, name, new, uid)})

    def write(self, state, uid):
        weights = {self.set: 5, self.edit: 6, self.delete: 4, self.mkdir: 1.5, self.rmdir: 2, self.symlink: 1,
                   self.splice: 4, self.rename: 10, self.txn: 1.5, self.blob_put: 3, self.blob_edit: 3}
        if not uid:
            weights.update({self.setattr: 3, self.xattr: 2})
        while True:
            if write := self.rng.choices(list(weights), weights.values())[0](state, uid):
                return write
