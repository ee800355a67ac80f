"""The protocols of the failover benchmark. Each client runs on a host, and has `write(key)` and `read(key)`.

A read returns whether the key has its value. A client makes one attempt, and leaves retries to its caller.
"""

import asyncio
import base64
import contextlib
import json
from typing import NamedTuple

from redis_client import encode

REDIS_PORT = 6379
SENTINEL_PORT = 26379
PRIMARY_NAME = "bench"
VALUE = "x" * 50
# Seconds. Both are short, so that the table shows the time of Sentinel and not that of its client.
SENTINEL_POLL_INTERVAL = 0.02
PRIMARY_CONNECT_TIMEOUT = 0.1


class Failed(Exception):
    """The command has failed, and may have run."""


class Refused(Failed):
    """The command has certainly not run."""


class Pool:
    """Gives each command a connection to itself, so that a slow reply delays no other command."""

    def __init__(self, host, port, address="127.0.0.1"):
        self.host = host
        self.port = port
        self.address = address
        self.idle: list[tuple[asyncio.StreamReader, asyncio.StreamWriter]] = []
        self.writers: set[asyncio.StreamWriter] = set()

    async def connect(self):
        with contextlib.ExitStack() as on_failure:
            connection = on_failure.enter_context(self.host.tcp_socket())
            connection.setblocking(False)
            try:
                await asyncio.get_running_loop().sock_connect(connection, (self.address, self.port))
            except OSError as error:
                raise Refused("cannot connect") from error
            on_failure.pop_all()
        reader, writer = await asyncio.open_connection(sock=connection)
        self.writers.add(writer)
        return reader, writer

    async def take_connection(self):
        while self.idle:
            reader, writer = self.idle.pop()
            if not reader.at_eof() and not writer.is_closing():
                return reader, writer
            self.discard(writer)
        return await self.connect()

    async def exchange(self, request, read_reply):
        reader, writer = await self.take_connection()
        with contextlib.ExitStack() as on_failure:
            on_failure.callback(self.discard, writer)
            try:
                writer.write(request)
                reply = await read_reply(reader)
            except (OSError, EOFError) as error:
                raise Failed("connection lost") from error
            on_failure.pop_all()
        self.idle.append((reader, writer))
        return reply

    def discard(self, writer):
        self.writers.discard(writer)
        writer.transport.abort()

    def disconnect(self):
        """Closes all connections. The commands in flight fail."""
        for writer in list(self.writers):
            self.discard(writer)

    def close(self):
        self.disconnect()


async def read_line(reader):
    line = await reader.readuntil(b"\r\n")
    return line[:-2].decode()


async def read_redis_reply(reader):
    line = await read_line(reader)
    kind, text = line[0], line[1:]
    if line in ("$-1", "*-1"):
        return None
    if kind == "$":
        string = await reader.readexactly(int(text) + 2)
        return string[:-2].decode()
    if kind == "*":
        return [await read_redis_reply(reader) for _ in range(int(text))]
    if kind == "-":
        code = text.split()[0]
        raise Refused(code) if code in ("TRYAGAIN", "LOADING", "READONLY") else Failed(code)
    return text


class RedisClient(Pool):
    async def call(self, *command):
        return await self.exchange(encode(*command), read_redis_reply)

    async def read(self, key):
        return await self.call("GET", key) == VALUE

    async def write(self, key):
        await self.call("SET", key, VALUE)


class SentinelClient(RedisClient):
    """Uses the primary that the Sentinel of its host names, and drops its connections when that changes."""

    def __init__(self, host, primary):
        super().__init__(host, REDIS_PORT, primary.address)
        self.connecting = asyncio.Lock()
        self.follower = asyncio.create_task(self.follow_primary())

    async def follow_primary(self):
        with contextlib.closing(RedisClient(self.host, SENTINEL_PORT)) as sentinel:
            while True:
                await asyncio.sleep(SENTINEL_POLL_INTERVAL)
                address, _ = await sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", PRIMARY_NAME)
                if address != self.address:
                    self.address = address
                    self.disconnect()

    async def connect(self):
        """Waits for a primary. Commands queue here, as they do in client libraries, and do not count as failed."""
        async with self.connecting:
            while True:
                with contextlib.suppress(Refused, TimeoutError):
                    async with asyncio.timeout(PRIMARY_CONNECT_TIMEOUT):
                        return await super().connect()
                await asyncio.sleep(SENTINEL_POLL_INTERVAL)

    def close(self):
        self.follower.cancel()
        super().close()


class Response(NamedTuple):
    status: int
    headers: dict[str, str]
    body: bytes


async def read_headers(reader):
    headers = {}
    while line := await read_line(reader):
        name, _, value = line.partition(":")
        headers[name.lower()] = value.strip()
    return headers


async def read_chunks(reader):
    body = b""
    while size := int(await read_line(reader), 16):
        body += await reader.readexactly(size)
        await read_line(reader)
    await read_headers(reader)
    return body


async def read_response(reader):
    status_line = await read_line(reader)
    headers = await read_headers(reader)
    if headers.get("transfer-encoding") == "chunked":
        body = await read_chunks(reader)
    else:
        body = await reader.readexactly(int(headers.get("content-length", 0)))
    return Response(int(status_line.split()[1]), headers, body)


class HttpClient(Pool):
    async def request(self, method, path, body=""):
        request = f"{method} {path} HTTP/1.1\r\nHost: bench\r\nContent-Length: {len(body)}\r\n\r\n{body}"
        return await self.exchange(request.encode(), read_response)


def to_base64(text):
    return base64.b64encode(text.encode()).decode()


class EtcdClient(HttpClient):
    async def call(self, method, **fields):
        response = await self.request("POST", f"/v3/{method}", json.dumps(fields))
        if response.status != 200:
            raise Failed(f"HTTP {response.status}")
        return json.loads(response.body)

    async def read(self, key):
        reply = await self.call("kv/range", key=to_base64(key))
        return [entry["value"] for entry in reply.get("kvs", [])] == [to_base64(VALUE)]

    async def write(self, key):
        await self.call("kv/put", key=to_base64(key), value=to_base64(VALUE))


class RoomsClient(HttpClient):
    """Reads with GET, which a proxy may repeat, and writes with POST, which it may not. Rooms store no values."""

    async def call(self, method, room, body=""):
        response = await self.request(method, f"/rooms/{room}", body)
        outcome = response.headers.get("x-swimring-outcome")
        if outcome == "not_executed":
            raise Refused(f"HTTP {response.status}")
        # In the example, the owner answers a GET with 400 unless it opens a WebSocket. That request has arrived too.
        if outcome or response.status not in (200, 400):
            raise Failed(f"HTTP {response.status}")
        return response.body

    async def read(self, key):
        await self.call("GET", key)
        return True

    async def write(self, key):
        await self.call("POST", key, VALUE)
