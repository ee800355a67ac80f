"""The loops that keep servers under load while a benchmark disturbs them. The benchmark chooses the commands.

`on_schedule` is an open loop: commands start at a fixed rate, however many are waiting.
"""

import asyncio
import contextlib
import itertools
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple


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
