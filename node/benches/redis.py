#!/usr/bin/env python3
"""Compares three nodes with one copy to Redis with one replica: rate, latency, and CPU time of all servers per command.

    cargo build --release && node/benches/redis.py target/release/swimring

Needs Linux, redis-server and redis-benchmark. Each round measures both in turn. The figures are medians of the rounds.
"""

import contextlib
import subprocess
import time
from collections.abc import Iterator
from statistics import median
from typing import NamedTuple

from harness.redis_benchmark import Load
from harness.redis_servers import swimring_and_redis
from harness.script import argument_parser, require, run_benchmark
from harness.servers import Servers

LARGE_WRITES = Load("set", requests=500, keys=100, value_bytes=1_000_000)


class Case(NamedTuple):
    load: Load
    # Runs meanwhile. Only its CPU time shows in the figures.
    background: Load | None = None
    # Runs before, so that reads find their keys.
    fill: Load | None = None


def large_values(command: str, value_bytes: int) -> Case:
    load = Load(command, requests=1_000_000_000 // value_bytes, clients=20, keys=100, value_bytes=value_bytes)
    fill = load._replace(command="set", requests=1_000) if command == "get" else None
    return Case(load, fill=fill)


CASES = {
    "set": Case(Load("set", requests=100_000)),
    "get": Case(Load("get", requests=100_000)),
    "set-16": Case(Load("set", requests=400_000, pipeline=16)),
    "get-16": Case(Load("get", requests=600_000, pipeline=16)),
    "large": Case(LARGE_WRITES),
    "beside-large": Case(Load("set", requests=200, clients=1), background=LARGE_WRITES._replace(requests=1_000_000)),
    "set-100kB": large_values("set", 100_000),
    "get-100kB": large_values("get", 100_000),
    "set-1MB": large_values("set", 1_000_000),
    "get-1MB": large_values("get", 1_000_000),
}


class Sample(NamedTuple):
    per_second: float
    p99_ms: float
    cpu_us: float


@contextlib.contextmanager
def under_load(load: Load, port: int) -> Iterator[None]:
    with subprocess.Popen(load.command_line(port), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            time.sleep(0.5)
            yield
        finally:
            process.kill()


def measure(case: Case, servers: Servers) -> Sample:
    port = servers.ports["a"]
    if case.fill:
        case.fill.run(port)
    cpu_before = servers.cpu_seconds()
    if case.background:
        with under_load(case.background, port):
            throughput = case.load.run(port)
    else:
        throughput = case.load.run(port)
    cpu_used = servers.cpu_seconds() - cpu_before
    return Sample(throughput.per_second, throughput.p99_ms, cpu_us=cpu_used * 1e6 / case.load.requests)


def describe(samples: list[Sample]) -> str:
    per_second = median(sample.per_second for sample in samples)
    p99_ms = median(sample.p99_ms for sample in samples)
    cpu_us = median(sample.cpu_us for sample in samples)
    return f"{per_second:7.0f}/s p99 {p99_ms:7.2f} ms cpu {cpu_us:7.1f} us"


def compare(name: str, contenders: dict[str, Servers], rounds: int) -> None:
    swimring = []
    redis = []
    for _ in range(rounds):
        swimring.append(measure(CASES[name], contenders["swimring"]))
        redis.append(measure(CASES[name], contenders["redis"]))
    cpu_ratio = median(ours.cpu_us / theirs.cpu_us for ours, theirs in zip(swimring, redis))
    rate_ratio = median(ours.per_second / theirs.per_second for ours, theirs in zip(swimring, redis))
    ratios = f"cpu x{cpu_ratio:.2f}   rate x{rate_ratio:.2f}"
    print(f"{name:<13}   swimring {describe(swimring)}   redis {describe(redis)}   {ratios}", flush=True)


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--only", choices=CASES, nargs="+", default=list(CASES))
    arguments = parser.parse_args()
    require("redis-server", "redis-benchmark")
    with swimring_and_redis(arguments.program) as contenders:
        for name in arguments.only:
            compare(name, contenders, arguments.rounds)


if __name__ == "__main__":
    run_benchmark(main)
