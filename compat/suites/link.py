"""A slow or faulty network on loopback, for the Python scripts of compat/ and bench/."""
from __future__ import annotations

import asyncio
import threading
from contextlib import suppress

from launcher import free_address


class Link:
    """A proxy that delays the answers of a server. A change of `server` affects only new connections."""

    def __init__(self, server: str, seconds: float = 0) -> None:
        self.server, self.address, self.seconds = server, free_address(), seconds
        self.loop, self.is_up = asyncio.new_event_loop(), asyncio.Event()
        self.is_up.set()
        self.loop.run_until_complete(asyncio.start_server(self.serve, *self.address.split(":"), limit=1 << 20))
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    def cut(self) -> None:
        """Holds all bytes back. They arrive after `mend`, even if their sender has given up."""
        self.loop.call_soon_threadsafe(self.is_up.clear)

    def mend(self) -> None:
        self.loop.call_soon_threadsafe(self.is_up.set)

    async def serve(self, from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        try:
            from_server, to_server = await asyncio.open_connection(*self.server.split(":"), limit=1 << 20)
        except OSError:
            return to_client.close()
        await asyncio.gather(self.copy(from_client, to_server, 0), self.copy(from_server, to_client, self.seconds))

    async def copy(self, source: asyncio.StreamReader, target: asyncio.StreamWriter, seconds: float) -> None:
        with suppress(OSError):
            while data := await source.read(1 << 20):
                await self.is_up.wait()
                if seconds:
                    self.loop.call_later(seconds, target.write, data)
                else:
                    target.write(data)
                await target.drain()
        await self.is_up.wait()
        self.loop.call_later(seconds, target.close)
