# SPDX-License-Identifier: Apache-2.0
# api.py SOCKET: check the responses to unusual requests.
import json
import os
import sys

from sock import RAW, V1, Connection

JSON = "application/json"

FAR = b"2262-04-11T23:47:16.854Z"  # the latest time that fits in 64 bits
FORM = b"".join(
    b'--x\r\nContent-Disposition: form-data; name=%s\r\n\r\na\r\n' % name
    for name in (b'"key"', b'"blob"', b'"more"; filename="f"')) + b"--x--\r\n"

# Method, target, body and headers; expected status and part of the response.
CASES = [
    ("POST", "set?key=a", b"1", {}, 200, b'{"revision":'),
    # Built-in attributes are not listed, and a missing entry has none.
    ("POST", "fs/xattr?path=a&name=user.own", b"1", {}, 200, b""),
    ("GET", "fs/xattr?path=a", None, {}, 200, b"user.own\0"),
    ("GET", "fs/xattr?path=a&name=user.tally.version", None, {}, 200, b"2"),
    ("GET", "fs/xattr?path=missing", None, {}, 404, b"TALLY_ENOTFOUND"),
    ("GET", "fs/xattr?path=missing&name=user.x", None, {}, 404,
     b"TALLY_ENOTFOUND"),
    # The longest possible TTL.
    ("POST", "set?key=far&ttl=18446744073709551615", b"1", {}, 200, b""),
    ("GET", "fs/xattr?path=far&name=user.tally.expires_at", None, {}, 200,
     FAR),
    ("POST", "set?key=far&ttl=18446744073709551616", b"1", {}, 400,
     b'ttl\\" must be'),
    # Each listed attribute name is terminated by NUL.
    ("POST", "fs/xattr?path=a&name=user.a%00b", b"1", {}, 400,
     b"TALLY_EINVAL"),
    ("POST", "fs/xattr?path=a&name=user.tally.", b"1", {}, 403,
     b"TALLY_EPERM"),
    ("POST", "fs/xattr?path=a&name=user.tally." + 100 * "x", b"1", {}, 403,
     b"TALLY_EPERM"),
    ("GET", "fs/xattr?path=a&name=user.tally." + 100 * "x", None, {}, 404,
     b"TALLY_ENODATA"),
    # Query values are parsed completely or rejected.
    ("POST", "set?key=nul&ttl=5%00x", b"1", {}, 400, b'ttl\\" must be'),
    ("POST", "fs/write?path=a&excl=yes", b"2", {}, 400, b'excl\\" must be'),
    ("POST", "fs/write?path=a&excl=1", b"2", {}, 409, b"TALLY_EEXIST"),
    ("POST", "fs/write?path=a&excl=0", b"1", {}, 200, b""),
    ("POST", "fs/write?path=a&perm=10000", b"2", {}, 400,
     b'perm\\" must be'),
    ("POST", "fs/write?path=a&mode=at&offset=18446744073709551615", b"2", {},
     400, b"TALLY_EINVAL"),
    ("POST", "fs/truncate?path=a&size=18446744073709551615", b"", {}, 413,
     b"TALLY_ETOOBIG"),
    ("GET", "iterate/prefix?prefix=a&limit=18446744073709551615", None, {},
     200, b'{"data":["a"]}'),
    # A HEAD response has no body, even for a stream.
    ("HEAD", "watch?prefix=a", None, {}, 200, b""),
    ("HEAD", "get?key=a", None, {}, 200, b""),
    # A condition is either evaluated or rejected.
    ("DELETE", "delete?key=a", None, {"If_None_Match": "*"}, 400,
     b"TALLY_EINVAL"),
    ("PUT", "set?key=a", b"2", {"If_None_Match": '"1"'}, 400,
     b"TALLY_EINVAL"),
    ("PUT", "set?key=a", b"2", {"If_None_Match": "*"}, 409, b"TALLY_EEXIST"),
    ("PUT", "set?key=a", b"2", {"If_Match": '"1"'}, 412, b"TALLY_EPRECOND"),
    ("POST", "fs/mkdir?path=d", b"", {"If_Match": '"1"'}, 400,
     b"TALLY_EINVAL"),
    ("POST", "txn", b'{"then":[{"op":"delete","key":"a"}]}',
     {"If_Match": '"1"', "Content_Type": JSON}, 400, b"TALLY_EINVAL"),
    ("POST", "fs/write?path=a&revision=1", b"2", {"If_Match": '"4"'}, 400,
     b"TALLY_EINVAL"),
    ("GET", "get?key=a", None, {}, 200, b'{"data":"1"}'),
    ("POST", "cas", b'{"key":"a","old_value":"1","revision":9,"new_value":"2"}',
     {"Content_Type": JSON}, 400, b"conflict"),
    ("POST", "txn", b'{"compare":[{"key":"a","value":"1","revision":9}]}',
     {"Content_Type": JSON}, 400, b"compare, element 1"),
    ("GET", "get?key=a&revision=1", None, {}, 400, b"revision"),
    # An argument that would have no effect is rejected.
    ("POST", "fs/write?path=a&offset=1", b"2", {}, 400, b"mode=at"),
    ("POST", "fs/write?path=a&ttl=1", b"2", {}, 400, b"setattr=1"),
    ("POST", "txn", b'{"then":[{"op":"delete","key":"a","value":"2"}]}',
     {"Content_Type": JSON}, 400, b"value"),
    ("POST", "set", b'{"key":"a","value":"2","value_base64":"Mg=="}',
     {"Content_Type": JSON}, 400, b"more than once"),
    ("POST", "set?key=a&value=2", b"3", {}, 400, b"more than once"),
    ("POST", "blob/commit?size=0&ttl=1", b"", {}, 400, b"ttl"),
    ("POST", "blob/set", FORM, {"Content_Type": "multipart/form-data; boundary=x"},
     400, b"second file"),
    ("GET", "get?key=a", None, {}, 200, b'{"data":"1"}'),
    # A blob's TTL saturates, too.
    ("POST", "blob/set?key=far&ttl=18446744073709552", b"1", {}, 200, b""),
    ("GET", "fs/xattr?space=blobs&path=far&name=user.tally.expires_at", None, {},
     200, FAR),
    # Escapes are decoded, in names as well.
    ("POST", "set", rb'{"k\u0065y":"esc","value":"\u00e9\ud83d\ude00\/"}',
     {"Content_Type": JSON}, 200, b""),
    ("GET", "get?key=esc", None, {"Accept": RAW}, 200, "\u00e9\U0001f600/".encode()),
    ("POST", "set", rb'{"key":"esc","value":"\ud83d"}', {"Content_Type": JSON}, 400,
     b"surrogate"),
    # Numbers use all 64 bits.
    ("POST", "bump", b'{"key":"m","value":9007199254740993}',
     {"Content_Type": JSON}, 200, b'"data":"9007199254740993"'),
    ("POST", "bump", b'{"key":"n","value":"9223372036854775807"}',
     {"Content_Type": JSON}, 200, b'"data":"9223372036854775807"'),
    ("POST", "bump", b'{"key":"n","value":"9223372036854775808"}',
     {"Content_Type": JSON}, 400, b"TALLY_EINVAL"),
    ("POST", "bump", b'{"key":"n","value":"1"}', {"Content_Type": JSON}, 400,
     b"TALLY_ENOTINT"),
]


def check(c, case):
    method, target, body, headers, status, text = case
    got = c.ask(method, target, body, **{"Content_Type": RAW, **headers})
    if got[0] != status or text not in got[1]:
        sys.exit(f"{method} {target} {headers}: {got[0]} {got[1]}, not "
                 f"{status} {text}")


def check_limits(c):
    """A read that waits for a write retains its arguments."""
    for tenant in "one", "other":
        check(c, ("POST", "admin/tenant/create", json.dumps({"tenant": tenant}),
                  {"Content_Type": JSON}, 200, b""))
    for i in range(50):
        for tenant in "one", "other":
            limits = {"bytes_on_disk": 0, "entries": ord(tenant[1]) + i}
            body = json.dumps({"tenant": tenant, "limits": limits})
            check(c, ("POST", "admin/limits/set", body,
                      {"Content_Type": JSON}, 200, b""))
            body = json.dumps({"tenant": tenant})
            check(c, ("POST", "admin/limits/get", body,
                      {"Content_Type": JSON}, 200,
                      b'"max_limits":{"bytes_on_disk":0,"entries":%d,'
                      % limits["entries"]))


def check_binary_type(c):
    c.request("POST", V1 + "fs/write?path=a", b"1", {"Accept": RAW})
    response = c.getresponse()
    response.read()
    if response.headers["Content-Type"] != RAW:
        sys.exit(f"binary attributes have type {response.headers['Content-Type']}")


# (uid, gid) of another user who may use the socket
OTHER = 65534
OTHER_CASES = [
    ("PUT", "set?key=theirs", b"1", {"X_Tally_Caller": "0:0"}, 200, b""),
    ("POST", "fs/write?path=theirs&uid=0&gid=0", b"2", {}, 403, b"TALLY_EPERM"),
    ("POST", "fs/write?path=theirs", b"2", {}, 200,
     b'"uid":65534,"gid":65534'),
    # Only root may change the owner of an entry.
    ("POST", "fs/setattr?path=theirs&uid=0", b"", {}, 403, b"TALLY_EPERM"),
    ("POST", "fs/setattr?path=theirs&gid=0", b"", {}, 403, b"TALLY_EPERM"),
    ("POST", "fs/write?path=theirs&setattr=1&uid=0", b"2", {}, 403,
     b"TALLY_EPERM"),
    ("POST", "fs/write?path=theirs&setattr=1&perm=600", b"2", {}, 200,
     b'"mode":"0600","uid":65534'),
    ("POST", "fs/setattr?path=a&uid=65534", b"", {}, 403, b"TALLY_EPERM"),
    ("GET", "backups/latest/data", None, {}, 403, b"TALLY_EPERM"),
    ("POST", "backups", b"{}", {}, 403, b"TALLY_EPERM"),
    ("POST", "admin/limits/set", b"{}", {}, 403, b"TALLY_EPERM"),
]


def check_other(path):
    """The daemon takes the peer's credentials at connect time."""
    os.setgroups([])  # sudo adds group 0
    os.setegid(OTHER)
    os.seteuid(OTHER)
    c = Connection(path, timeout=60)
    c.connect()
    os.seteuid(0)
    os.setegid(0)
    for case in OTHER_CASES:
        check(c, case)


def main(path):
    c = Connection(path, timeout=60)
    for case in CASES:
        check(c, case)
    check_limits(c)
    check_binary_type(c)
    if os.geteuid() == 0:
        check_other(path)


main(sys.argv[1])
