#!/usr/bin/env python3
"""Fills five nodes that have a memory budget, and reports their peak memory in restarts, a crash and an export.

    cargo build --release && node/benches/budget.py target/release/swimring

Needs Linux, and about 10 GB in $TMPDIR. The nodes run with --majority --save --save-sync. A client overwrites values all
the time. "full" counts its OOM errors, and "failed" the others.
"""

import contextlib
import itertools
import random
import signal
import threading
import time
from argparse import Namespace
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from harness.cluster import Cluster
from harness.hosts import on_loopback
from harness.load import in_threads
from harness.redis_client import Client, batches
from harness.resp import Command, ErrorReply
from harness.script import argument_parser, run_benchmark
from harness.usage import ProcessEnded, peak_resident_mib, reset_peak_resident

NAMES = ["a", "b", "c", "d", "e"]
CRASHED = "c"
WRITES_AT_ONCE = 100


class Run:
    def __init__(self, cluster: Cluster, arguments: Namespace) -> None:
        self.cluster = cluster
        self.value_bytes: int = arguments.value_bytes
        self.numbers = range(arguments.megabytes * 1_000_000 // self.value_bytes)
        # These are reset for each step.
        self.peak_mib = 0.0
        self.outcomes: Counter[str] = Counter()

    def key(self, number: int) -> str:
        return f"key:{number:012}"

    def value(self, number: int) -> str:
        return random.Random(number).randbytes(self.value_bytes // 2).hex()

    def write(self, number: int) -> Command:
        return ["SET", self.key(number), self.value(number)]

    def send(self, client: Client, commands: list[Command]) -> None:
        for reply in client.pipeline(commands):
            if not isinstance(reply, ErrorReply):
                self.outcomes["written"] += 1
            else:
                self.outcomes["full" if reply.code == "OOM" else "failed"] += 1

    def keep_writing(self, stop: threading.Event) -> None:
        """Moves to the next node when its own one stops."""
        for name in itertools.cycle(NAMES):
            with contextlib.suppress(ConnectionError), Client(self.cluster.ports[name]) as client:
                while not stop.wait(0.01):
                    self.send(client, [self.write(random.choice(self.numbers))])
            if stop.wait(0.1):
                return

    def watch_peaks(self, stop: threading.Event) -> None:
        while not stop.wait(0.02):
            for process in list(self.cluster.processes.values()):
                with contextlib.suppress(ProcessEnded, FileNotFoundError, ProcessLookupError):
                    self.peak_mib = max(self.peak_mib, peak_resident_mib(process))

    def fill(self) -> None:
        def fill_through(index: int) -> None:
            with Client(self.cluster.ports[NAMES[index]]) as client:
                for numbers in batches(self.numbers[index :: len(NAMES)], WRITES_AT_ONCE):
                    self.send(client, list(map(self.write, numbers)))

        with ThreadPoolExecutor(len(NAMES)) as threads:
            list(threads.map(fill_through, range(len(NAMES))))

    def restart_each(self) -> None:
        for name in NAMES:
            self.cluster.restart(name)

    def crash(self) -> None:
        """The others take over all its replicas before it returns."""
        self.cluster.stop(signal.SIGKILL, [CRASHED])
        time.sleep(6)
        for name in self.cluster.processes:
            self.cluster.wait_until(name, lambda name: "need copies" not in self.cluster.ask(name, "data"))
        self.cluster.start([CRASHED])
        self.cluster.settle()

    def restart_all(self) -> None:
        self.cluster.stop(signal.SIGTERM)
        self.cluster.start()
        self.cluster.settle()

    def read_all(self) -> None:
        with Client(self.cluster.ports[NAMES[0]]) as client:
            for numbers in batches(self.numbers, WRITES_AT_ONCE):
                replies = client.pipeline([["GET", self.key(number)] for number in numbers])
                self.outcomes["wrong"] += sum(reply != self.value(number) for number, reply in zip(numbers, replies))

    def measure(self, name: str, step: Callable[[], object]) -> None:
        for process in self.cluster.processes.values():
            reset_peak_resident(process)
        self.peak_mib = 0
        self.outcomes.clear()
        started_at = time.monotonic()
        with in_threads([self.keep_writing, self.watch_peaks]):
            step()
        seconds = time.monotonic() - started_at
        outcomes = ", ".join(f"{self.outcomes[kind]} {kind}" for kind in ["written", "full", "failed", "wrong"])
        print(f"{name:<16} {seconds:4.0f} s   peak {self.peak_mib:5.0f} MiB   {outcomes}", flush=True)


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--memory", default="1GiB", help="the budget of each node")
    parser.add_argument("--megabytes", type=int, default=1_200, help="the size of all values, without replicas")
    parser.add_argument("--value-bytes", type=int, default=2_000)
    arguments = parser.parse_args()
    options = ["--majority", "--save-sync", "--memory", arguments.memory]
    with Cluster(arguments.program, on_loopback(NAMES), options, saves=True).running() as cluster:
        run = Run(cluster, arguments)
        run.measure("fill", run.fill)
        run.measure("rolling restart", run.restart_each)
        run.measure("crash", run.crash)
        run.measure("export", partial(cluster.ask, NAMES[0], "data", "export", "backup"))
        run.measure("restart of all", run.restart_all)
        run.measure("read all", run.read_all)


if __name__ == "__main__":
    run_benchmark(main)
