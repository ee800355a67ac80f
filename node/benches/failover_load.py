"""Sends the commands of the failover benchmark, and records what becomes of each. Knows neither systems nor faults."""

import asyncio
import contextlib
import dataclasses
import random
import sys
import time
from collections.abc import Callable

from failover_clients import KeyClient
from harness.load import on_schedule
from harness.pool import Failed, Refused

# Seconds.
RETRY_DELAY = 0.05
GIVE_UP_AFTER = 30
# Enough that each node owns some keys that can be read from the start.
INITIAL_KEYS = 60


@dataclasses.dataclass
class Command:
    key: str
    is_write: bool
    due_at: float
    ended_at: float | None = None
    has_succeeded: bool = False
    # Whether a read did not find the value of an acknowledged write.
    is_stale: bool = False
    failures: list[Failed] = dataclasses.field(default_factory=list)

    @property
    def wait(self) -> float:
        return (self.ended_at or time.monotonic()) - self.due_at

    @property
    def is_failed_read(self) -> bool:
        return not self.is_write and bool(self.failures)

    @property
    def is_unknown_write(self) -> bool:
        return self.is_write and any(not isinstance(failure, Refused) for failure in self.failures)


class Load:
    """Each write has a new key, so repeating it is harmless. Each read asks for a key whose write was acknowledged."""

    def __init__(self, clients: list[KeyClient]) -> None:
        self.clients = clients
        self.commands: list[Command] = []
        self.acknowledged: list[str] = []
        # The most seconds by which this script has been behind its schedule.
        self.lag = 0.0

    async def fill(self) -> None:
        # Concurrent writes would leave many idle connections, and a vanished host fails one command on each.
        for number in range(INITIAL_KEYS):
            await self.execute_or_exit(f"initial{number}", is_write=True)

    async def count_lost_writes(self) -> int:
        reads = [await self.execute_or_exit(key, is_write=False) for key in self.acknowledged]
        return sum(read.is_stale for read in reads)

    async def run_until(self, is_done: Callable[[], bool], rate: int) -> None:
        """Starts commands on schedule, however many are waiting. Returns once all have ended."""
        async with asyncio.TaskGroup() as tasks:
            async for number, due_at in on_schedule(rate, is_done):
                self.lag = max(self.lag, time.monotonic() - due_at)
                is_write = number % 2 == 0
                key = f"key{number}" if is_write else random.choice(self.acknowledged)
                command = Command(key, is_write, due_at)
                self.commands.append(command)
                tasks.create_task(self.execute(command))

    def longest_open_wait(self) -> float:
        return max((command.wait for command in self.commands if command.ended_at is None), default=0)

    async def execute_or_exit(self, key: str, is_write: bool) -> Command:
        command = Command(key, is_write, time.monotonic())
        await self.execute(command)
        if not command.has_succeeded:
            sys.exit(f"cannot measure, because the system has not served for {GIVE_UP_AFTER} s: {command.failures[0]}")
        return command

    async def execute(self, command: Command) -> None:
        client = random.choice(self.clients)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(GIVE_UP_AFTER):
                while not command.has_succeeded:
                    await self.attempt(client, command)
        if not command.has_succeeded:
            command.failures.append(Failed("given up"))
        command.ended_at = time.monotonic()

    async def attempt(self, client: KeyClient, command: Command) -> None:
        try:
            if command.is_write:
                await client.write(command.key)
                self.acknowledged.append(command.key)
            else:
                command.is_stale = not await client.read(command.key)
            command.has_succeeded = True
        except Failed as failure:
            command.failures.append(failure)
            await asyncio.sleep(RETRY_DELAY)
