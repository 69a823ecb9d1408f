# SPDX-License-Identifier: Apache-2.0
# directory.py SOCKET MOUNT ENTRIES: large directories, and listings during
# concurrent changes.
import ctypes, errno, http.client, json, os, socket, subprocess, sys, threading

sock, mount, count = sys.argv[1], sys.argv[2], int(sys.argv[3])
os.chdir(mount)


class Dirent(ctypes.Structure):
    _fields_ = [("ino", ctypes.c_uint64), ("off", ctypes.c_int64),
                ("reclen", ctypes.c_uint16), ("type", ctypes.c_uint8),
                ("name", ctypes.c_char * 256)]


libc = ctypes.CDLL(None)
libc.opendir.restype = ctypes.c_void_p
libc.readdir.restype = ctypes.POINTER(Dirent)
libc.telldir.restype = ctypes.c_long
for f in (libc.readdir, libc.telldir, libc.rewinddir, libc.closedir):
    f.argtypes = [ctypes.c_void_p]
libc.seekdir.argtypes = [ctypes.c_void_p, ctypes.c_long]


def after(d):
    e = libc.readdir(d)
    return e.contents.name.decode() if e else None


def rest(d):
    names = []
    while name := after(d):
        names.append(name)
    return names


def touch(name):
    os.close(os.open(name, os.O_CREAT | os.O_WRONLY))


# --- directory offsets stay valid when entries are removed
os.mkdir("seek")
names = {"f%03d" % i for i in range(400)}
for n in names:
    touch("seek/" + n)
d = libc.opendir(b"seek")
at = []
while True:
    pos = libc.telldir(d)
    name = after(d)
    if not name:
        break
    at.append((pos, name))
assert {n for _, n in at} == names | {".", ".."}
for n in sorted(names)[:200]:
    os.unlink("seek/" + n)
for pos, name in at[::-7]:
    libc.seekdir(d, pos)
    assert after(d) == name, (pos, name)
touch("seek/new")
libc.rewinddir(d)
got = rest(d)
assert len(got) == 203 and "new" in got, len(got)
libc.closedir(d)

# --- a new file is listed exactly once from its creation on
fd = os.open("seek/open", os.O_CREAT | os.O_WRONLY)
assert os.listdir("seek").count("open") == 1
ino = {e.name: e.inode() for e in os.scandir("seek")}["open"]
assert ino == os.fstat(fd).st_ino != 0
os.write(fd, b"x")
assert os.listdir("seek").count("open") == 1
assert os.fstat(fd).st_ino == ino  # SQLite and others rely on this
os.close(fd)
assert os.stat("seek/open").st_ino == ino
assert os.listdir("seek").count("open") == 1
fd = os.open("seek/open2", os.O_CREAT | os.O_WRONLY)
os.unlink("seek/open2")
assert "open2" not in os.listdir("seek")
os.close(fd)
assert "open2" not in os.listdir("seek")

# --- unchanged entries are listed exactly once while others change
os.mkdir("busy")
stable = ["s%03d" % i for i in range(0, 300, 3)]
for n in stable:
    touch("busy/" + n)
ends = threading.Event()


def change():
    i = 0
    while not ends.is_set():
        n = "busy/s%03d" % (i % 300 // 3 * 3 + 1)
        touch(n)
        os.rename(n, n + "x")
        os.unlink(n + "x")
        i += 7


t = threading.Thread(target=change)
t.start()
try:
    for _ in range(60):
        got = os.listdir("busy")
        assert len(got) == len(set(got)), "a name is listed twice"
        assert set(stable) <= set(got), set(stable) - set(got)
finally:
    ends.set()
    t.join()

server = http.client.HTTPConnection("tally")
server.sock = socket.socket(socket.AF_UNIX)
server.sock.connect(sock)


def fill(name, first, last, below="", prefix=""):
    for at in range(first, last, 128):
        then = [{"op": "set", "key": "%s/%s%06d%s" % (name, prefix, i, below),
                 "value": "x"}
                for i in range(at, min(last, at + 128))]
        server.request("POST", "/db/api/v1/txn",
                       json.dumps({"compare": [], "then": then}),
                       {"Content-Type": "application/json"})
        r = server.getresponse()
        body = r.read()
        assert r.status == 200, body


# --- implicit directories
fill("implicit/a", 0, 2)
implicit = os.stat("implicit").st_ino
os.chdir("implicit")
os.chmod(".", 0o700)  # makes it explicit
assert os.stat(".").st_mode & 0o777 == 0o700 and os.listdir(".") == ["a"]
assert os.stat("../implicit").st_ino == os.stat(".").st_ino == implicit
os.chdir("a")
os.unlink("000000")
os.unlink("000001")  # the working directory must remain
assert os.listdir(".") == []
touch("new")
os.unlink("new")
os.chdir("../..")
os.rmdir("implicit/a")
os.rmdir("implicit")
fill("implicit/a/b", 0, 3)
subprocess.run(["rm", "-r", "implicit"], check=True)
assert not os.path.exists("implicit")
fill("implicit", 0, 1)
fd = os.open("implicit", os.O_RDONLY)
server.request("POST", "/db/api/v1/fs/mkdir?path=implicit")  # by another client
server.getresponse().read()
assert os.stat(fd).st_mode == os.stat("implicit").st_mode
assert os.listdir(fd) == ["000000"]
os.close(fd)
os.rename("implicit/000000", "taken")
assert os.listdir("implicit") == []
fill("pages", 0, 5000, "/x")  # more than one page
assert len(os.listdir("pages")) == 5000

# --- a directory is listed once even if it becomes explicit between two pages
fill("paged", 0, 5000, prefix="job-")
server.request("POST", "/db/api/v1/txn", json.dumps({"then": [
    {"op": "set", "key": "paged/job/a", "value": "x"}]}))
assert server.getresponse().read()


def page(query):
    server.request("GET", "/db/api/v1/fs/list?path=paged" + query)
    return [e["name"] for e in json.loads(server.getresponse().read())["entries"]]


listed = page("")
assert len(listed) < 5001
touch("paged/job/b")
while more := page("&after=" + listed[-1]):
    listed += more
assert len(listed) == 5001 and listed.count("job") == 1, len(listed)

# --- the largest directory that moves in one step
fill("big", 0, count)
assert len(set(os.listdir("big"))) == count
os.rename("big", "moved")
assert not os.path.exists("big") and len(os.listdir("moved")) == count
assert open("moved/%06d" % (count - 1)).read() == "x"
if count == 100000:
    fill("moved", count, count + 1)
    try:
        os.rename("moved", "big")
        raise SystemExit("more than 100000 entries moved at once")
    except OSError as e:
        assert e.errno == errno.EXDEV, e  # mv(1) copies then
    assert not os.path.exists("big")
