# SPDX-License-Identifier: Apache-2.0
"""A minimal client of the HTTP API, shared by the recipes.

It connects to the one address in TALLY_URL, or else to TALLY_SOCKET. TALLY_KEY
names a file with an API key.
"""
import http.client
import json
import os
import socket
import urllib.parse


class Error(Exception):
    def __init__(self, failure):
        super().__init__(failure["error"])
        self.code = failure["code"]


def connect():
    url = urllib.parse.urlsplit(os.environ.get("TALLY_URL", ""))
    if url.scheme == "https":
        return http.client.HTTPSConnection(url.netloc, timeout=30)
    connection = http.client.HTTPConnection(url.netloc or "tally", timeout=30)
    if not url.scheme:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.settimeout(30)
        connection.sock.connect(os.environ.get("TALLY_SOCKET", "/run/tally/tally.sock"))
    return connection


def request(method, route, body=None, fence=None):
    """Return the response to a request, or raise Error."""
    headers = {"X-Tally-Fence": fence} if fence else {}
    if os.environ.get("TALLY_KEY"):
        with open(os.environ["TALLY_KEY"]) as file:
            headers["Authorization"] = "Bearer " + file.read().strip()
    connection = connect()
    connection.request(method, "/db/api/v1/" + route, body, headers)
    response = connection.getresponse()
    if response.status >= 300:
        raise Error(json.load(response))
    return response


def post(route, fence=None, **args):
    return json.load(request("POST", route, json.dumps(args), fence))


def lines(route, **args):
    """Yield the JSON objects of a GET response, which may be a stream."""
    query = urllib.parse.urlencode(args, quote_via=urllib.parse.quote)
    return map(json.loads, request("GET", f"{route}?{query}"))


def get(route, **args):
    return next(lines(route, **args))


def acquire(key, ttl):
    """Wait in line for a lock. Return its session, and a fence for writes."""
    session, seen = post("lock/open", ttl=ttl)["session"], 0
    while True:
        lock = post("lock/acquire", key=key, session=session, wait=True)
        if not lock["granted"]:
            seen = get("lock/wait", session=session, seen=seen, timeout_ms=ttl * 300)["seen"]
        post("lock/renew", session=session)
        if lock["granted"]:
            return session, f"{session}:{lock['ino']}:{lock['fence']}"
