#!/usr/bin/env python3
"""Measures a job queue on three nodes with `--majority --save --save-sync`.

    npm install --prefix target/bullmq bullmq ioredis
    NODE_PATH=target/bullmq/node_modules node/benches/queues.py target/release/swimring

bullmq   jobs a second of one queue through each node, beside Redis with a replica and `appendfsync always`
backlog  a rolling restart with one long list, while clients push and pop
blocked  the rate of other commands, without and with many blocked clients

Needs Linux, Node.js, redis-server and redis-benchmark.
"""

import contextlib
import signal
import subprocess
import sys
import time
from argparse import Namespace
from collections.abc import Iterator
from pathlib import Path
from statistics import median
from typing import NamedTuple

from harness.cluster import Cluster
from harness.hosts import on_loopback
from harness.load import Tally, repeating
from harness.redis_benchmark import Load
from harness.redis_client import Client
from harness.redis_servers import Redis
from harness.resp import encode
from harness.script import (
    argument_parser,
    raise_open_files_limit,
    require,
    run_benchmark,
)
from harness.servers import Servers
from harness.usage import peak_resident_mib

NAMES = ["a", "b", "c"]
JOB = "x" * 1_000
JOBS_PER_PUSH = 500


class JobSample(NamedTuple):
    per_second: float
    # Of all servers, for each job.
    cpu_us: float


def run_bullmq(servers: Servers, name: str, arguments: Namespace) -> JobSample:
    words = [Path(__file__).with_suffix(".js"), servers.ports[name], "{q}", arguments.jobs, arguments.concurrency]
    cpu_before = servers.cpu_seconds()
    output = subprocess.check_output(["node", *map(str, words)])
    cpu_used = servers.cpu_seconds() - cpu_before
    return JobSample(per_second=float(output), cpu_us=cpu_used * 1e6 / arguments.jobs)


def bullmq(cluster: Cluster, arguments: Namespace) -> None:
    require("node")
    with Redis(on_loopback(["primary", "replica"]), ["--appendfsync", "always"], saves=True).running() as redis:
        entries = {"primary": redis} | dict.fromkeys(NAMES, cluster)
        rounds = []
        for _ in range(arguments.rounds):
            rounds.append({name: run_bullmq(servers, name, arguments) for name, servers in entries.items()})
    for name in entries:
        rate = median(samples[name].per_second for samples in rounds)
        cpu_us = median(samples[name].cpu_us for samples in rounds)
        ratio = median(samples[name].per_second / samples["primary"].per_second for samples in rounds)
        print(f"bullmq at {name:<8} {rate:6.0f} jobs/s   cpu {cpu_us:5.0f} us   rate x{ratio:.2f}", flush=True)


def restart_under_load(cluster: Cluster, name: str, port: int) -> None:
    queue = Tally()
    other_keys = Tally()

    def push_and_pop(client: Client) -> None:
        queue.call(client, "RPUSH", "backlog", JOB)
        queue.call(client, "LPOP", "backlog")

    def set_other_keys(client: Client) -> None:
        for number in range(9):
            other_keys.call(client, "SET", f"other:{number}", "x")

    began = time.monotonic()
    with repeating(port, [push_and_pop, set_other_keys], pause=0.01):
        cluster.stop(signal.SIGTERM, [name])
        cluster.start([name])
        cluster.check(name, seconds=300)
    peak = max(map(peak_resident_mib, cluster.processes.values()))
    print(f"backlog: {name} restarts in {time.monotonic() - began:.0f} s, peak {peak:.0f} MiB")
    print_tally("queue", queue)
    print_tally("other keys", other_keys)


def print_tally(title: str, tally: Tally) -> None:
    figures = f"{len(tally.errors)} failed, longest wait {tally.longest_wait:.2f} s"
    print(f"  {title}: {figures}", *tally.errors[:1], flush=True)


def backlog(cluster: Cluster, arguments: Namespace) -> None:
    with Client(cluster.ports["a"]) as client:
        for _ in range(arguments.backlog // JOBS_PER_PUSH):
            client.call("RPUSH", "backlog", *[JOB] * JOBS_PER_PUSH)
        length = client.call("LLEN", "backlog")
    for name, entry in zip(NAMES, NAMES[1:] + NAMES[:1]):
        restart_under_load(cluster, name, cluster.ports[entry])
    with Client(cluster.ports["a"]) as client:
        if (left := client.call("LLEN", "backlog")) != length:
            sys.exit(f"the list has {left} jobs instead of {length}")


@contextlib.contextmanager
def blocked_clients(port: int, count: int) -> Iterator[None]:
    """Half of them wait for one list, and the others for a list each."""
    with contextlib.ExitStack() as connections:
        for number in range(count):
            client = connections.enter_context(Client(port))
            client.socket.sendall(encode("BRPOP", f"idle:{number if number % 2 else 'shared'}", 0))
        observer = connections.enter_context(Client(port))
        while f"blocked_clients:{count}\r" not in str(observer.call("INFO", "clients")):
            time.sleep(0.1)
        time.sleep(1)
        yield


class BlockedSample(NamedTuple):
    idle_cpu_percent: float
    reads_per_second: float
    writes_per_second: float


def measure_beside_blocked(cluster: Cluster, count: int) -> BlockedSample:
    port = cluster.ports["a"]
    idle_seconds = 2
    with blocked_clients(port, count):
        cpu_before = cluster.cpu_seconds()
        time.sleep(idle_seconds)
        cpu_used = cluster.cpu_seconds() - cpu_before
        reads = Load("get", 50_000).run(port)
        writes = Load("set", 20_000).run(port)
    return BlockedSample(cpu_used / idle_seconds * 100, reads.per_second, writes.per_second)


def blocked(cluster: Cluster, arguments: Namespace) -> None:
    require("redis-benchmark")
    counts = [0, arguments.blocked]
    rounds = []
    for _ in range(arguments.rounds):
        rounds.append({count: measure_beside_blocked(cluster, count) for count in counts})
    for count in counts:
        idle = median(samples[count].idle_cpu_percent for samples in rounds)
        reads = median(samples[count].reads_per_second for samples in rounds)
        writes = median(samples[count].writes_per_second for samples in rounds)
        print(f"{count:5} blocked: idle {idle:.1f} % of a core   GET {reads:.0f}/s   SET {writes:.0f}/s", flush=True)


PARTS = {"bullmq": bullmq, "backlog": backlog, "blocked": blocked}


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--only", choices=PARTS, nargs="+", default=list(PARTS))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--jobs", type=int, default=5_000, help="of BullMQ, in each round")
    parser.add_argument("--concurrency", type=int, default=32, help="of BullMQ's producer, and of its worker")
    parser.add_argument("--backlog", type=int, default=500_000, help="jobs of 1 kB")
    parser.add_argument("--blocked", type=int, default=5_000, help="clients")
    arguments = parser.parse_args()
    raise_open_files_limit()
    options = ["--majority", "--save-sync", "--max-memory", "1GiB"]
    for name in arguments.only:
        with Cluster(arguments.program, on_loopback(NAMES), options, saves=True).running() as cluster:
            PARTS[name](cluster, arguments)


if __name__ == "__main__":
    run_benchmark(main)
