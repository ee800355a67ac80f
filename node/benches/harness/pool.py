"""A pool of asyncio connections to one server. Knows no protocol, and leaves retries to its caller."""

import asyncio
import contextlib
import socket
from collections.abc import Awaitable, Callable
from typing import NamedTuple, TypeVar

from .hosts import LOOPBACK, Host

# Seconds. Longer than etcd's own request timeout.
BLOCKING_TIMEOUT = 10

Reply = TypeVar("Reply")


class Failed(Exception):
    """The command has failed, and may have run."""


class Refused(Failed):
    """The command has certainly not run."""


class ConnectionLost(Failed):
    """The connection has ended before the reply."""


class Connection(NamedTuple):
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter


class Pool:
    """Gives each command a connection to itself, so that a slow reply delays no other command."""

    def __init__(self, host: Host, port: int, address: str = LOOPBACK) -> None:
        self.host = host
        self.port = port
        self.address = address
        self.idle: list[Connection] = []
        self.writers: set[asyncio.StreamWriter] = set()

    async def connect(self) -> Connection:
        with contextlib.ExitStack() as on_failure:
            with self.host.entered():
                connection = on_failure.enter_context(socket.socket(proto=socket.IPPROTO_TCP))
            connection.setblocking(False)
            try:
                await asyncio.get_running_loop().sock_connect(connection, (self.address, self.port))
            except OSError as error:
                raise Refused("cannot connect") from error
            on_failure.pop_all()
        reader, writer = await asyncio.open_connection(sock=connection)
        self.writers.add(writer)
        return Connection(reader, writer)

    async def take_connection(self) -> Connection:
        while self.idle:
            reader, writer = self.idle.pop()
            if not reader.at_eof() and not writer.is_closing():
                return Connection(reader, writer)
            self.discard(writer)
        return await self.connect()

    async def exchange(self, request: bytes, read_reply: Callable[[asyncio.StreamReader], Awaitable[Reply]]) -> Reply:
        reader, writer = await self.take_connection()
        with contextlib.ExitStack() as on_failure:
            on_failure.callback(self.discard, writer)
            try:
                writer.write(request)
                reply = await read_reply(reader)
            except (OSError, EOFError) as error:
                raise ConnectionLost("connection lost") from error
            on_failure.pop_all()
        self.idle.append(Connection(reader, writer))
        return reply

    def discard(self, writer: asyncio.StreamWriter) -> None:
        self.writers.discard(writer)
        writer.transport.abort()

    def disconnect(self) -> None:
        """Closes all connections. The commands in flight fail."""
        for writer in list(self.writers):
            self.discard(writer)

    def close(self) -> None:
        self.disconnect()

    def run_and_close(self, requests: Awaitable[Reply]) -> Reply:
        """Blocks until requests of this pool have ended. For callers without an event loop."""

        async def run() -> Reply:
            with contextlib.closing(self):
                return await asyncio.wait_for(requests, BLOCKING_TIMEOUT)

        return asyncio.run(run())
