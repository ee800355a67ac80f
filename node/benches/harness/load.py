"""The loops that keep servers under load while a benchmark disturbs them. The benchmark chooses the commands.

`on_schedule` is an open loop: commands start at a fixed rate, however many are waiting. `repeating` and `probing` are
closed loops: each client waits for its reply.
"""

import asyncio
import contextlib
import itertools
import multiprocessing
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple, TypeVar

from .processes import in_background
from .redis_client import Client
from .resp import ErrorReply, Reply, Word

Result = TypeVar("Result")


class Turn(NamedTuple):
    number: int
    due_at: float


async def on_schedule(rate: float, is_done: Callable[[], bool]) -> AsyncIterator[Turn]:
    """Yields `rate` turns a second, and catches up when it is late."""
    started_at = time.monotonic()
    for number in itertools.count():
        due_at = started_at + number / rate
        time_left = due_at - time.monotonic()
        if time_left > 0:
            await asyncio.sleep(time_left)
        if is_done():
            return
        yield Turn(number, due_at)


@contextlib.contextmanager
def in_threads(clients: Sequence[Callable[[threading.Event], None]]) -> Iterator[None]:
    """Runs each client in a thread. After the block, sets their event, waits for them, and raises their errors.

    After an error or Ctrl-C in the block it does not wait, because a client may be blocked until its server ends.
    """
    stop = threading.Event()
    threads = ThreadPoolExecutor(len(clients))
    try:
        futures = [threads.submit(client, stop) for client in clients]
        yield
    finally:
        stop.set()
        threads.shutdown(wait=False)
    for future in futures:
        future.result()


def repeating(
    port: int, steps: Sequence[Callable[[Client], None]], pause: float, once_more: bool = False
) -> contextlib.AbstractContextManager[None]:
    """Repeats each step on its own Redis connection during the block, and with `once_more` also after it."""

    def repeat(step: Callable[[Client], None], stop: threading.Event) -> None:
        with Client(port) as client:
            while not stop.wait(pause):
                step(client)
            if once_more:
                step(client)

    return in_threads([partial(repeat, step) for step in steps])


@dataclass
class Tally:
    """Records how Redis commands fare. Threads may share it."""

    # Seconds, for each command.
    waits: list[float] = field(default_factory=list)
    errors: list[ErrorReply] = field(default_factory=list)

    def call(self, client: Client, *command: Word) -> Reply:
        """Returns the reply, even if it is an error."""
        started_at = time.monotonic()
        [reply] = client.pipeline([command])
        self.waits.append(time.monotonic() - started_at)
        if isinstance(reply, ErrorReply):
            self.errors.append(reply)
        return reply

    @property
    def longest_wait(self) -> float:
        return max(self.waits, default=0)


@contextlib.contextmanager
def probing(probe: Callable[[], Result], pause: float) -> Iterator[Callable[[], list[Result]]]:
    """Repeats a probe in its own process. Yields a function that returns the results since it was last called."""
    our_end, their_end = multiprocessing.Pipe()

    def repeat() -> None:
        results = []
        their_end.send("ready")
        while True:
            results.append(probe())
            if their_end.poll(pause):
                their_end.recv()
                their_end.send(results)
                results.clear()

    def take_results() -> list[Result]:
        our_end.send("report")
        return our_end.recv()

    with our_end, in_background(repeat):
        their_end.close()
        our_end.recv()
        yield take_results
