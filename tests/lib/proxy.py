# SPDX-License-Identifier: Apache-2.0
"""A proxy. usage: proxy.py LISTEN TARGET [LISTEN TARGET]..., as HOST:PORT or as
the absolute path of a Unix socket. PROXY_DELAY_MS delays data to the target, and
PROXY_FEED_DELAY_MS the responses to watches, whose URLs are printed. Requests
for chunks wait while the file PROXY_HOLD_CHUNKS exists, and write to it."""
import asyncio
import contextlib
import functools
import os
import sys

DELAY_S = int(os.environ.get("PROXY_DELAY_MS", 0)) / 1000
FEED_DELAY_S = int(os.environ.get("PROXY_FEED_DELAY_MS", 0)) / 1000
HOLD = os.environ.get("PROXY_HOLD_CHUNKS")


async def hold():
    with contextlib.suppress(FileNotFoundError), open(HOLD, "r+") as f:
        f.write("held\n")
    while os.path.exists(HOLD):
        await asyncio.sleep(0.01)


async def copy(reader, writer, delay_s=0):
    try:
        while data := await reader.read(1 << 16):
            if delay_s:
                await asyncio.sleep(delay_s)
            if HOLD and data.startswith(b"GET /db/api/v1/blob/chunk?"):
                await hold()
            writer.write(data)
            await writer.drain()
    except OSError:
        pass
    writer.close()


async def relay(target, reader, writer):
    try:
        far_reader, far_writer = await (asyncio.open_unix_connection(target) if target[0] == "/"
                                        else asyncio.open_connection(*target.split(":")))
    except OSError:
        writer.close()
        return
    first = await reader.read(1 << 16) if FEED_DELAY_S else b""
    far_writer.write(first)
    if b"/watch?" in first:
        print(first.split()[1].decode(), flush=True)
    await asyncio.gather(copy(reader, far_writer, DELAY_S),
                         copy(far_reader, writer, FEED_DELAY_S if b"/watch?" in first else 0))


def serve(listen, handler):
    if listen[0] == "/":
        return asyncio.start_unix_server(handler, listen)
    return asyncio.start_server(handler, *listen.split(":"))


async def main():
    servers = [await serve(listen, functools.partial(relay, target))
               for listen, target in zip(sys.argv[1::2], sys.argv[2::2])]
    await asyncio.gather(*(server.serve_forever() for server in servers))


asyncio.run(main())
