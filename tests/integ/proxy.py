# SPDX-License-Identifier: Apache-2.0
"""A TCP proxy. usage: proxy.py LISTEN TARGET [LISTEN TARGET]..., as HOST:PORT."""
import asyncio
import functools
import sys


async def copy(reader, writer):
    try:
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()
    except OSError:
        pass
    writer.close()


async def relay(target, reader, writer):
    try:
        far_reader, far_writer = await asyncio.open_connection(*target.split(":"))
    except OSError:
        writer.close()
        return
    await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))


async def main():
    servers = [await asyncio.start_server(functools.partial(relay, target), *listen.split(":"))
               for listen, target in zip(sys.argv[1::2], sys.argv[2::2])]
    await asyncio.gather(*(server.serve_forever() for server in servers))


asyncio.run(main())
