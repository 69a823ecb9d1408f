# SPDX-License-Identifier: Apache-2.0
"""A proxy. usage: proxy.py LISTEN TARGET [LISTEN TARGET]..., as HOST:PORT or as
the absolute path of a Unix socket. PROXY_DELAY_MS delays data to the target, and
PROXY_FEED_DELAY_MS the change feeds of mounts, whose URLs are printed. Requests
that contain PROXY_HOLD_TEXT wait while the file PROXY_HOLD exists, and add a line to it.
While the file PROXY_DROP exists, they end their connection instead.
PROXY_REPLACE="OLD NEW" replaces that text in requests."""
import asyncio
import contextlib
import functools
import os
import sys

DELAY_S = int(os.environ.get("PROXY_DELAY_MS", 0)) / 1000
FEED_DELAY_S = int(os.environ.get("PROXY_FEED_DELAY_MS", 0)) / 1000
HOLD = os.environ.get("PROXY_HOLD")
DROP = os.environ.get("PROXY_DROP")
HOLD_TEXT = os.environb.get(b"PROXY_HOLD_TEXT")
REPLACE = os.environb.get(b"PROXY_REPLACE", b"").split()


async def hold():
    with contextlib.suppress(FileNotFoundError), open(HOLD, "r+") as f:
        f.seek(0, os.SEEK_END)
        f.write("held\n")
    while os.path.exists(HOLD):
        await asyncio.sleep(0.01)


async def copy(reader, writer, before_forwarding, replace=()):
    try:
        while data := await reader.read(1 << 16):
            await before_forwarding(data)
            writer.write(data.replace(*replace) if replace else data)
            await writer.drain()
    except OSError:
        pass
    writer.close()


async def delay(reader, late):
    """Pass data on to the reader `late`. As on a long link, the delays of packets overlap."""
    call_later = asyncio.get_running_loop().call_later
    with contextlib.suppress(OSError):
        while data := await reader.read(1 << 16):
            call_later(DELAY_S, late.feed_data, data)
    call_later(DELAY_S, late.feed_eof)


async def relay(target, reader, writer):
    try:
        far_reader, far_writer = await (asyncio.open_unix_connection(target) if target[0] == "/"
                                        else asyncio.open_connection(*target.split(":")))
    except OSError:
        writer.close()
        return
    is_feed = False

    async def on_request(data):
        nonlocal is_feed
        if HOLD and HOLD_TEXT in data:
            await hold()
        if DROP and HOLD_TEXT in data and os.path.exists(DROP):
            raise ConnectionResetError
        # A watch may use a connection that has served other requests.
        if FEED_DELAY_S and data.startswith(b"GET /db/api/v1/watch?") and b"&feed=" in data:
            is_feed = True
            print(data.split()[1].decode(), flush=True)

    async def on_response(_data):
        if is_feed:
            await asyncio.sleep(FEED_DELAY_S)

    tasks, requests = [copy(far_reader, writer, on_response)], reader
    if DELAY_S:
        requests = asyncio.StreamReader()
        tasks.append(delay(reader, requests))
    await asyncio.gather(copy(requests, far_writer, on_request, REPLACE), *tasks)


def serve(listen, handler):
    if listen[0] == "/":
        return asyncio.start_unix_server(handler, listen)
    return asyncio.start_server(handler, *listen.split(":"))


async def main():
    servers = [await serve(listen, functools.partial(relay, target))
               for listen, target in zip(sys.argv[1::2], sys.argv[2::2])]
    await asyncio.gather(*(server.serve_forever() for server in servers))


asyncio.run(main())
