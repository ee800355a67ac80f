"""How the failover benchmark reads and writes a key in each system."""

import asyncio
import contextlib
from typing import Protocol

from harness.etcd import EtcdPool, to_base64
from harness.hosts import Host
from harness.http_client import HttpPool
from harness.pool import Connection, Failed, Refused
from harness.redis_client import RedisPool
from harness.redis_servers import REDIS_PORT
from harness.resp import as_array

SENTINEL_PORT = 26379
PRIMARY_NAME = "bench"
VALUE = "x" * 50
# Seconds. Both are short, so that the table shows the time of Sentinel and not that of its client.
SENTINEL_POLL_INTERVAL = 0.02
PRIMARY_CONNECT_TIMEOUT = 0.1


class KeyClient(Protocol):
    """Makes one attempt, which may raise `Failed`, and leaves retries to its caller."""

    async def read(self, key: str) -> bool:
        """Returns whether the key has its value."""

    async def write(self, key: str) -> None: ...

    def close(self) -> None: ...


class RedisClient(RedisPool):
    async def read(self, key: str) -> bool:
        return await self.call("GET", key) == VALUE

    async def write(self, key: str) -> None:
        await self.call("SET", key, VALUE)


class SentinelClient(RedisClient):
    """Uses the primary that the Sentinel of its host names, and drops its connections when that changes."""

    def __init__(self, host: Host, primary: Host) -> None:
        super().__init__(host, REDIS_PORT, primary.address)
        self.connecting = asyncio.Lock()
        self.follower = asyncio.create_task(self.follow_primary())

    async def follow_primary(self) -> None:
        with contextlib.closing(RedisPool(self.host, SENTINEL_PORT)) as sentinel:
            while True:
                await asyncio.sleep(SENTINEL_POLL_INTERVAL)
                primary = await sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", PRIMARY_NAME)
                address = str(as_array(primary)[0])
                if address != self.address:
                    self.address = address
                    self.disconnect()

    async def connect(self) -> Connection:
        """Waits for a primary. Commands queue here, as they do in client libraries, and do not count as failed."""
        async with self.connecting:
            while True:
                with contextlib.suppress(Refused, TimeoutError):
                    async with asyncio.timeout(PRIMARY_CONNECT_TIMEOUT):
                        return await super().connect()
                await asyncio.sleep(SENTINEL_POLL_INTERVAL)

    def close(self) -> None:
        self.follower.cancel()
        super().close()


class EtcdClient(EtcdPool):
    async def read(self, key: str) -> bool:
        reply = await self.call("kv/range", key=key)
        return [entry["value"] for entry in reply.get("kvs", [])] == [to_base64(VALUE)]

    async def write(self, key: str) -> None:
        await self.call("kv/put", key=key, value=VALUE)


class RoomsClient(HttpPool):
    """Reads with GET, which a proxy may repeat, and writes with POST, which it may not. Rooms store no values."""

    async def call(self, method: str, room: str, body: str = "") -> bytes:
        response = await self.request(method, f"/rooms/{room}", body)
        outcome = response.headers.get("x-swimring-outcome")
        if outcome == "not_executed":
            raise Refused(f"HTTP {response.status}")
        # In the example, the owner answers a GET with 400 unless it opens a WebSocket. That request has arrived too.
        if outcome or response.status not in (200, 400):
            raise Failed(f"HTTP {response.status}")
        return response.body

    async def read(self, key: str) -> bool:
        await self.call("GET", key)
        return True

    async def write(self, key: str) -> None:
        await self.call("POST", key, VALUE)

    async def count_owners(self) -> int:
        """Each owner of rooms names itself in its responses."""
        owners = {await self.call("POST", f"ready{number}") for number in range(50)}
        return len(owners)
