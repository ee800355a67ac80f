#!/usr/bin/env python3
"""Measures `--save`: the writes that a stop of all nodes loses, the time until they serve again, and its cost.

    cargo build --release && node/benches/saving.py target/release/swimring

Needs Linux. `rate` and `reload` compare with Redis under `appendfsync everysec`, and need redis-server.
`rate` also needs redis-benchmark.
`kill -9` leaves the page cache intact: a real power cut also loses the write that the disk has not finished.
"""

import itertools
import random
import shutil
import signal
import threading
import time
from argparse import Namespace
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from statistics import median

from harness.cluster import Cluster
from harness.hosts import on_loopback
from harness.load import in_threads
from harness.redis_benchmark import Load
from harness.redis_client import Client, batches
from harness.redis_servers import Redis, swimring_and_redis
from harness.resp import ErrorReply, Reply
from harness.script import argument_parser, require, run_benchmark
from harness.servers import Servers
from harness.usage import peak_resident_mib

NAMES = ["a", "b", "c", "d", "e"]
KEYS = 100_000
FIRST_VALUE = "first".ljust(100, ".")
WRITES_PER_SECOND = 1_000
SHARE_OF_DELETES = 0.2
RATE_LOADS = {"set": Load("set", requests=50_000), "set-16": Load("set", requests=300_000, pipeline=16)}
# 1 GiB in values of 1 KiB.
RELOADED_KEYS = 1 << 20


@dataclass
class Write:
    # None deletes the key.
    value: Reply
    # None if the client got no acknowledgement, or if the write was made before the last start.
    acknowledged_at: float | None = None


def writes_after(value: Reply, history: list[Write]) -> list[Write]:
    """Returns the writes that followed the last one with this value."""
    newest_first = itertools.takewhile(lambda write: write.value != value, reversed(history))
    return list(newest_first)[::-1]


class Trial:
    """Stops a cluster under load, starts it again, and records which acknowledged writes are lost."""

    def __init__(self, cluster: Cluster, seed: int) -> None:
        self.cluster = cluster
        self.random = random.Random(seed)
        # For each key, its value at the last start and the writes since.
        self.histories = [[Write(FIRST_VALUE)] for _ in range(KEYS)]
        self.stopped_at = 0.0
        self.seconds_of_writing = 0.0
        self.acknowledged_writes = 0
        self.lost_writes = 0
        # These two have an entry for each start.
        self.oldest_loss_seconds: list[float] = []
        self.start_seconds: list[float] = []

    def fill(self) -> None:
        with Client(self.cluster.ports["a"]) as client:
            for keys in batches(range(KEYS)):
                client.pipeline_with_retries([("SET", key, FIRST_VALUE) for key in keys])

    def stop_under_load(self, stop_signal: signal.Signals, one_by_one: bool = False) -> None:
        names = list(self.cluster.processes)
        started_at = time.monotonic()
        with in_threads(self.writers(names)):
            time.sleep(self.random.uniform(1.5, 2.5))
            if one_by_one:
                self.random.shuffle(names)
                for name in names:
                    self.stopped_at = self.cluster.stop(stop_signal, [name])
            else:
                self.stopped_at = self.cluster.stop(stop_signal)
        self.seconds_of_writing += self.stopped_at - started_at

    def writers(self, names: list[str]) -> Sequence[Callable[[threading.Event], None]]:
        """Returns one for each node. No two share a key, so that the writes to a key have a known order."""
        interval = len(names) / WRITES_PER_SECOND
        writers = []
        for index, name in enumerate(names):
            keys = range(index, KEYS, len(names))
            rng = random.Random(self.random.random())
            writers.append(partial(self.write_until_closed, self.cluster.ports[name], keys, interval, rng))
        return writers

    def write_until_closed(
        self, port: int, keys: range, interval: float, rng: random.Random, stop: threading.Event
    ) -> None:
        due = time.monotonic()
        with Client(port) as client:
            while not stop.is_set():
                try:
                    self.write_once(client, rng.choice(keys), rng)
                except ErrorReply:
                    pass  # A stopping node refuses writes. They stay unacknowledged.
                except ConnectionError:
                    return
                due += interval
                time.sleep(max(0, due - time.monotonic()))

    def write_once(self, client: Client, key: int, rng: random.Random) -> None:
        is_delete = rng.random() < SHARE_OF_DELETES
        value = None if is_delete else f"{rng.getrandbits(64):.<100}"
        write = Write(value)
        self.histories[key].append(write)
        if value is None:
            client.call("DEL", key)
        else:
            client.call("SET", key, value)
        write.acknowledged_at = time.monotonic()

    def restart(self, names: Sequence[str] = NAMES) -> None:
        started_at = time.monotonic()
        self.cluster.start(names)
        values = []
        with Client(self.cluster.ports[self.random.choice(names)]) as client:
            client.pipeline_with_retries([("GET", 0)])
            self.start_seconds.append(time.monotonic() - started_at)
            for keys in batches(range(KEYS)):
                values += client.pipeline_with_retries([("GET", key) for key in keys])
        self.record_losses(values)

    def record_losses(self, values: list[Reply]) -> None:
        ages = []
        for key, value in enumerate(values):
            history = self.histories[key]
            self.acknowledged_writes += sum(write.acknowledged_at is not None for write in history)
            missing = writes_after(value, history)
            for write in missing:
                if write.acknowledged_at is not None:
                    ages.append(self.stopped_at - write.acknowledged_at)
            # A missing write may be on the disk of a node that starts later. It is still the newest version then.
            self.histories[key] = [Write(value)] + [Write(write.value) for write in missing]
        self.lost_writes += len(ages)
        self.oldest_loss_seconds.append(max(ages, default=0))

    def report(self, name: str) -> None:
        rate = self.acknowledged_writes / self.seconds_of_writing
        ages = " ".join(f"{age:.2f}" for age in self.oldest_loss_seconds)
        print(f"{name:<17}{rate:.0f} writes/s, {self.lost_writes} of {self.acknowledged_writes} lost")
        print(f"    oldest lost write at each start, s: {ages}")
        starts = self.start_seconds
        print(f"    served after {median(starts):.1f} s, at most {max(starts):.1f} s", flush=True)


def kill(trial: Trial) -> None:
    trial.stop_under_load(signal.SIGKILL)
    trial.restart()


def terminate(trial: Trial) -> None:
    trial.stop_under_load(signal.SIGTERM)
    trial.restart()


def terminate_in_turn(trial: Trial) -> None:
    trial.stop_under_load(signal.SIGTERM, one_by_one=True)
    trial.restart()


def wipe_one_directory(trial: Trial) -> None:
    trial.cluster.settle()
    trial.stop_under_load(signal.SIGKILL)
    shutil.rmtree(trial.cluster.saved_directory(trial.random.choice(NAMES)))
    trial.restart()


def change_weights(trial: Trial) -> None:
    trial.stop_under_load(signal.SIGKILL)
    trial.cluster.options_of = {name: ["--weight", str(trial.random.randint(1, 8))] for name in NAMES}
    trial.restart()


def continue_with(trial: Trial, count: int, copies_files: bool = False) -> None:
    """Only `count` nodes start. The others return after the next stop, with files that are out of date."""
    present = NAMES[:count]
    absent = NAMES[count:]
    cluster = trial.cluster
    cluster.settle()
    trial.stop_under_load(signal.SIGKILL)
    if copies_files:
        for source, target in zip(absent, present):
            shutil.copytree(cluster.saved_directory(source), cluster.saved_directory(target), dirs_exist_ok=True)
    trial.restart(present)
    kill(trial)


SCENARIOS: dict[str, Callable[[Trial], None]] = {
    "kill": kill,
    "term": terminate,
    "term-in-turn": terminate_in_turn,
    "wiped": wipe_one_directory,
    "weights": change_weights,
    "four": lambda trial: continue_with(trial, 4),
    "three-two-copies": lambda trial: continue_with(trial, 3),
    "three-with-files": lambda trial: continue_with(trial, 3, copies_files=True),
}


def measure_scenario(name: str, arguments: Namespace) -> None:
    options = ["--copies", "2"] if name == "three-two-copies" else []
    default_rounds = 20 if name == "kill" else 2
    with Cluster(arguments.program, on_loopback(NAMES), options, saves=True).running() as cluster:
        trial = Trial(cluster, arguments.seed)
        trial.fill()
        for _ in range(arguments.rounds or default_rounds):
            SCENARIOS[name](trial)
    trial.report(name)


def measure_rate(arguments: Namespace) -> None:
    """Measures the rate of SET with and without saving. All four contenders take turns in each round."""
    with swimring_and_redis(arguments.program) as plain, swimring_and_redis(arguments.program, saves=True) as saving:
        for name, load in RATE_LOADS.items():
            plain_rates: dict[str, list[float]] = {contender: [] for contender in plain}
            saving_rates: dict[str, list[float]] = {contender: [] for contender in saving}
            for _ in range(arguments.rounds or 5):
                for contender in plain:
                    plain_rates[contender].append(load.run(plain[contender].ports["a"]).per_second)
                    saving_rates[contender].append(load.run(saving[contender].ports["a"]).per_second)
            for contender in plain:
                comparison = compare_rates(plain_rates[contender], saving_rates[contender])
                print(f"{name:<7}{contender:<9}{comparison}", flush=True)


def compare_rates(plain_rates: list[float], saving_rates: list[float]) -> str:
    ratios = [saving / plain for plain, saving in zip(plain_rates, saving_rates)]
    rates = f"{median(plain_rates):7.0f}/s   saving {median(saving_rates):7.0f}/s"
    return f"{rates}   x{median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"


def measure_reload(arguments: Namespace) -> None:
    """Measures how long one server takes to load its files, which stay in the page cache."""
    limits = ["--max-memory", "2GiB", "--max-entries", "2000000"]
    with Cluster(arguments.program, on_loopback(["a"]), limits, saves=True).running() as swimring:
        reload("swimring", swimring, arguments)
    with Redis(on_loopback(["a"]), saves=True).running() as redis:
        reload("redis", redis, arguments)


def reload(contender: str, servers: Servers, arguments: Namespace) -> None:
    value = random.Random(arguments.seed).randbytes(512).hex()
    with Client(servers.ports["a"]) as client:
        for keys in batches(range(RELOADED_KEYS)):
            client.pipeline_with_retries([("SET", f"{key:07}", value) for key in keys])
    servers.settle()
    # Both servers save a write within a second.
    time.sleep(2)

    start_seconds = []
    for _ in range(arguments.rounds or 3):
        servers.stop(signal.SIGKILL)
        started_at = time.monotonic()
        servers.start()
        with Client(servers.ports["a"]) as client:
            client.pipeline_with_retries([("GET", f"{RELOADED_KEYS - 1:07}")])
            start_seconds.append(time.monotonic() - started_at)
            loaded = client.call("DBSIZE")
    times = " ".join(f"{seconds:.2f}" for seconds in start_seconds)
    peak = peak_resident_mib(servers.processes["a"])
    print(f"reload {contender:<9}served {loaded} values after {times} s, peak memory {peak:.0f} MiB", flush=True)


def main() -> None:
    parts = [*SCENARIOS, "rate", "reload"]
    parser = argument_parser(__doc__)
    parser.add_argument("--only", choices=parts, nargs="+", default=parts)
    parser.add_argument("--rounds", type=int, help="default: 20 for kill, 5 for rate, 3 for reload, 2 for the others")
    parser.add_argument("--seed", type=int, default=1)
    arguments = parser.parse_args()
    if "rate" in arguments.only:
        require("redis-server", "redis-benchmark")
    if "reload" in arguments.only:
        require("redis-server")
    for name in arguments.only:
        if name == "rate":
            measure_rate(arguments)
        elif name == "reload":
            measure_reload(arguments)
        else:
            measure_scenario(name, arguments)


if __name__ == "__main__":
    run_benchmark(main)
