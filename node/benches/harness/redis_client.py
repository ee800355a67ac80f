"""Sends Redis commands: over one blocking connection, or concurrently over a pool."""

import asyncio
import io
import socket
import time
from collections.abc import Iterator, Sequence
from typing import Self, TypeVar

from .hosts import LOOPBACK
from .pool import Failed, Pool, Refused
from .resp import (
    Command,
    ErrorReply,
    Reply,
    Truncated,
    Word,
    decode,
    encode,
    encode_all,
    skip,
)

# Seconds. A server that loads its files refuses commands until it has finished.
TIMEOUT = 120
# After these errors, the command has certainly not run.
REFUSALS = ["TRYAGAIN", "LOADING", "READONLY"]

Item = TypeVar("Item")


def batches(items: Sequence[Item], size: int = 1_000) -> Iterator[Sequence[Item]]:
    for first in range(0, len(items), size):
        yield items[first : first + size]


class Client:
    """One blocking connection."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection((LOOPBACK, port), timeout=TIMEOUT)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.replies = self.socket.makefile("rb")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.replies.close()
        self.socket.close()

    def call(self, *command: Word) -> Reply:
        """Returns the reply, or raises it if it is an error."""
        [reply] = self.pipeline([command])
        if isinstance(reply, ErrorReply):
            raise reply
        return reply

    def pipeline(self, commands: Sequence[Command]) -> list[Reply]:
        """Returns the replies, errors included."""
        self.socket.sendall(encode_all(commands))
        return [decode(self.replies) for _ in commands]

    def pipeline_with_retries(self, commands: Sequence[Command]) -> list[Reply]:
        """Repeats each command until the server accepts it, and returns the replies."""
        deadline = time.monotonic() + TIMEOUT
        replies = self.pipeline(commands)
        while refused := {index: reply for index, reply in enumerate(replies) if isinstance(reply, ErrorReply)}:
            if time.monotonic() > deadline:
                raise refused[min(refused)]
            time.sleep(0.02)
            new_replies = self.pipeline([commands[index] for index in refused])
            for index, reply in zip(refused, new_replies):
                replies[index] = reply
        return replies

    def time(self, encoded: bytes, replies: int = 1) -> float:
        """Sends encoded commands, and returns the seconds until their replies have arrived."""
        started_at = time.perf_counter()
        self.socket.sendall(encoded)
        skip(self.replies, replies)
        return time.perf_counter() - started_at


class RedisPool(Pool):
    async def call(self, *command: Word) -> Reply:
        """Raises `Failed` for an error reply."""
        return await self.exchange(encode(*command), read_success)

    async def pipeline(self, commands: Sequence[Command]) -> list[Reply]:
        """Returns the replies, errors included."""
        return await self.exchange(encode_all(commands), lambda reader: read_replies(reader, len(commands)))


async def read_success(reader: asyncio.StreamReader) -> Reply:
    [reply] = await read_replies(reader, 1)
    if not isinstance(reply, ErrorReply):
        return reply
    if reply.code in REFUSALS:
        raise Refused(reply.code)
    raise Failed(reply.code)


async def read_replies(reader: asyncio.StreamReader, count: int) -> list[Reply]:
    """For short replies, because it decodes from the start whenever more bytes arrive."""
    received = b""
    while chunk := await reader.read(1 << 16):
        received += chunk
        stream = io.BytesIO(received)
        try:
            return [decode(stream) for _ in range(count)]
        except Truncated:
            continue  # The rest is still on its way.
    raise Truncated
