# SPDX-License-Identifier: Apache-2.0
"""A proxy that makes a real S3 server misbehave.

usage: s3_proxy.py PORT SERVER_PORT DIRECTORY

The file DIRECTORY/fault holds "NAME [COUNT]". It applies the fault NAME to the
next COUNT requests, or to all of them. Like Amazon's buckets with Object Lock,
the proxy always refuses an upload without a checksum.

DIRECTORY/classes has lines "CLASS KEY", for the objects that a lifecycle rule
has moved. An upload removes its line. While DIRECTORY/thawed exists, those in an
archive class can be read.

It also acts as the instance metadata service, a container's endpoint (/container)
and STS (/sts), all of which return the credentials in DIRECTORY/sts.xml.
"""
import http.client
import http.server
import itertools
import json
import pathlib
import re
import sys
import threading
import urllib.parse

PORT, SERVER_PORT, DIRECTORY = int(sys.argv[1]), int(sys.argv[2]), pathlib.Path(sys.argv[3])
ROLES = "/latest/meta-data/iam/security-credentials/"
ENTRY = re.compile(rb"<Contents>.*?</Contents>")
lock, numbers = threading.Lock(), itertools.count()


def error(status, code, headers=None):
    return status, headers or {}, f"<Error><Code>{code}</Code></Error>".encode()


def page(token):
    return 200, {}, (f"<ListBucketResult><IsTruncated>true</IsTruncated><NextContinuationToken>{token}"
                     "</NextContinuationToken></ListBucketResult>").encode()


def same_object(target):
    """Return a page with a new token, but always with the same object."""
    prefix = urllib.parse.parse_qs(target)["prefix"][0]
    entry = f"<Contents><Key>{prefix}a</Key><Size>0</Size></Contents>".encode()
    return 200, {}, page(next(numbers))[2].replace(b"<IsTruncated>", entry + b"<IsTruncated>")


# Responses that replace the server's; the request does not reach it.
RESPONSES = {
    "slow-down": lambda: error(503, "SlowDown"),
    "too-many": lambda: (429, {}, b""),
    "retry-after": lambda: error(503, "SlowDown", {"Retry-After": "1"}),
    "internal": lambda: error(500, "InternalError"),
    "request-timeout": lambda: error(400, "RequestTimeout"),
    "conflict": lambda: error(409, "ConditionalRequestConflict"),
    "error-in-200": lambda: error(200, "InternalError"),
    "no-bucket": lambda: error(404, "NoSuchBucket"),
    "expired": lambda: error(400, "ExpiredToken"),
    "not-implemented": lambda: error(501, "NotImplemented"),
    "web-page": lambda: (200, {}, b"<html><body>Welcome</body></html>"),
    "no-token": lambda: page(""),
    "cyclic-tokens": lambda: page(next(numbers) % 3),
    "empty-pages": lambda: page(f"empty{next(numbers)}"),
}


def shuffle(body):
    entries = ENTRY.findall(body)
    return ENTRY.sub(lambda _: b"".join(entries[::-1]), body)


# Changes to the server's response.
EDITS = {
    "ignore-condition": lambda s, h, b: (200, {}, b"") if s == 412 else (s, h, b),
    "unsorted": lambda s, h, b: (s, h, shuffle(b)),
    "stray-key": lambda s, h, b: (s, h, b.replace(b"<Key>", b"<Key>stray", 1)),
    "dot-key": lambda s, h, b: (s, h, b.replace(b"</Key>", b"/../x</Key>", 1)),
    "short-range": lambda s, h, b: (s, h, b[:-1]),
}


def apply_classes(method, target, status, headers, body):
    """Change the server's response as the storage classes require."""
    path, key = DIRECTORY / "classes", target.split("/", 2)[-1]
    with lock:
        lines = path.read_text().splitlines() if path.exists() else []
        classes = dict(line.split()[::-1] for line in lines)
        if method == "PUT" and status == 200 and classes.pop(key, None):
            path.write_text("".join(f"{c} {k}\n" for k, c in classes.items()))

    def reclassify(entry):
        name = re.search(rb"<Key>(.*?)</Key>", entry[0])[1].decode()
        return entry[0].replace(b">STANDARD<", f">{classes.get(name, 'STANDARD')}<".encode())

    if classes and "list-type=2" in target:
        return status, headers, ENTRY.sub(reclassify, body)
    if key not in classes or status not in (200, 206):
        return status, headers, body
    if method == "GET" and classes[key] != "GLACIER_IR" and not (DIRECTORY / "thawed").exists():
        return error(403, "InvalidObjectState")
    headers["x-amz-storage-class"] = classes[key]
    if classes[key] == "INTELLIGENT_TIERING":
        headers["x-amz-archive-status"] = "ARCHIVE_ACCESS"
    return status, headers, body


def take_fault():
    path = DIRECTORY / "fault"
    with lock:
        name, _, count = (path.read_text() if path.exists() else "").strip().partition(" ")
        if count:
            path.write_text(f"{name} {int(count) - 1}" if int(count) > 1 else "")
    return name


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *args):
        pass

    def credentials(self, body):
        """Return the response of a source of credentials, or None for S3."""
        token = self.headers["X-aws-ec2-metadata-token"]
        if self.path == "/latest/api/token" and self.command == "PUT":
            return 200, {}, b"session"
        if self.path == ROLES and token == "session":
            return 200, {}, b"role"
        if self.path == "/sts/" and body.endswith(b"&WebIdentityToken=identity"):
            return 200, {}, (DIRECTORY / "sts.xml").read_bytes()
        if (self.path == ROLES + "role" and token == "session" or
                self.path == "/container" and self.headers["Authorization"] == "identity"):
            keys = dict(re.findall(r"<(\w+)>([^<]+)<", (DIRECTORY / "sts.xml").read_text()))
            return 200, {}, json.dumps({**keys, "Token": keys.pop("SessionToken")}).encode()
        return None

    def forward(self, body):
        if self.command == "PUT" and "Content-MD5" not in self.headers:
            return error(400, "InvalidRequest")
        server = http.client.HTTPConnection("127.0.0.1", SERVER_PORT)
        server.request(self.command, self.path, body, dict(self.headers))
        r = server.getresponse()
        wanted = ["ETag", "Content-Range"] + ["Content-Length"] * (self.command == "HEAD")
        response = r.status, {h: r.headers[h] for h in wanted if h in r.headers}, r.read()
        server.close()
        return apply_classes(self.command, self.path, *response)

    def serve(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        response = self.credentials(body)
        fault = "" if response else take_fault()
        if fault == "hang":
            self.rfile.read()
            return
        if fault == "same-object":
            response = same_object(self.path)
        elif fault.startswith("virtual-only:") and ".s3.test" not in self.headers["Host"]:
            response = error(403, fault.partition(":")[2])
        elif fault == "empty-pages" and not (DIRECTORY / "fault").read_text():
            response = 200, {}, same_object(self.path)[2].replace(b">true<", b">false<")
        response = response or (RESPONSES[fault]() if fault in RESPONSES else self.forward(body))
        status, headers, body = EDITS[fault](*response) if fault in EDITS else response
        if fault != "cut-without-length":
            headers.setdefault("Content-Length", len(body))
        if fault.startswith("cut"):
            body, self.close_connection = body[:-1], True
        self.send_response(status)
        for header in headers.items():
            self.send_header(*header)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = serve


http.server.ThreadingHTTPServer(("127.0.0.1", PORT), Handler).serve_forever()
