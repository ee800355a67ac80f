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
import resource
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median

from cluster import (
    Cluster,
    Redis,
    argument_parser,
    cpu_seconds,
    peak_resident_mib,
    require,
    run_benchmark,
)
from redis_client import Client, ErrorReply, Load, encode

NAMES = ["a", "b", "c"]
JOB = "x" * 1_000
JOBS_PER_PUSH = 500


class SyncedRedis(Redis):
    def server_command(self, name):
        return [*super().server_command(name), "--appendfsync", "always"]


def run_bullmq(servers, name, arguments):
    """Returns jobs a second, and the CPU time of all servers for each job, in microseconds."""
    words = [Path(__file__).with_suffix(".js"), servers.ports[name], "{q}", arguments.jobs, arguments.concurrency]
    cpu_before = cpu_seconds(servers.processes.values())
    rate = float(subprocess.check_output(["node", *map(str, words)]))
    return rate, (cpu_seconds(servers.processes.values()) - cpu_before) * 1e6 / arguments.jobs


def bullmq(cluster, arguments):
    require("node")
    with SyncedRedis(["primary", "replica"], saves=True) as redis:
        redis.start()
        entries = {"primary": redis} | dict.fromkeys(NAMES, cluster)
        rounds = []
        for _ in range(arguments.rounds):
            rounds.append({name: run_bullmq(servers, name, arguments) for name, servers in entries.items()})
    for name in entries:
        rate, cpu_us = map(median, zip(*(samples[name] for samples in rounds)))
        ratio = median(samples[name][0] / samples["primary"][0] for samples in rounds)
        print(f"bullmq at {name:<8} {rate:6.0f} jobs/s   cpu {cpu_us:5.0f} us   rate x{ratio:.2f}", flush=True)


def repeat(port, commands, stop):
    """Returns the errors, and the longest wait."""
    errors = []
    longest = 0.0
    with Client(port) as client:
        while not stop.wait(0.01):
            for command in commands:
                began = time.monotonic()
                errors += [reply for reply in client.pipeline([command]) if isinstance(reply, ErrorReply)]
                longest = max(longest, time.monotonic() - began)
    return errors, longest


def restart_under_load(cluster, name, port):
    loads = {
        "queue": [("RPUSH", "backlog", JOB), ("LPOP", "backlog")],
        "other keys": [("SET", f"other:{number}", "x") for number in range(9)],
    }
    stop = threading.Event()
    began = time.monotonic()
    with ThreadPoolExecutor(len(loads)) as pool:
        running = {load: pool.submit(repeat, port, commands, stop) for load, commands in loads.items()}
        try:
            cluster.stop(signal.SIGTERM, [name])
            cluster.start([name])
            cluster.run("check", "--wait", "300", "--admin", f"./{name}.sock")
        finally:
            stop.set()
    peak = max(map(peak_resident_mib, cluster.processes.values()))
    print(f"backlog: {name} restarts in {time.monotonic() - began:.0f} s, peak {peak:.0f} MiB")
    for load, future in running.items():
        errors, longest = future.result()
        print(f"  {load}: {len(errors)} failed, longest wait {longest:.2f} s", *errors[:1], flush=True)


def backlog(cluster, arguments):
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
def blocked_clients(port, count):
    """Half of them wait for one list, and the others for a list each."""
    with contextlib.ExitStack() as connections:
        for number in range(count):
            client = connections.enter_context(Client(port))
            client.socket.sendall(encode("BRPOP", f"idle:{number if number % 2 else 'shared'}", 0))
        observer = connections.enter_context(Client(port))
        while f"blocked_clients:{count}\r" not in observer.call("INFO", "clients"):
            time.sleep(0.1)
        time.sleep(1)
        yield


def blocked(cluster, arguments):
    require("redis-benchmark")
    port = cluster.ports["a"]

    def sample(count):
        with blocked_clients(port, count):
            cpu_before = cpu_seconds(cluster.processes.values())
            time.sleep(2)
            idle_percent = (cpu_seconds(cluster.processes.values()) - cpu_before) / 2 * 100
            return idle_percent, Load("get", 50_000).run(port).per_second, Load("set", 20_000).run(port).per_second

    counts = [0, arguments.blocked]
    rounds = [{count: sample(count) for count in counts} for _ in range(arguments.rounds)]
    for count in counts:
        idle, reads, writes = map(median, zip(*(samples[count] for samples in rounds)))
        print(f"{count:5} blocked: idle {idle:.1f} % of a core   GET {reads:.0f}/s   SET {writes:.0f}/s", flush=True)


PARTS = {"bullmq": bullmq, "backlog": backlog, "blocked": blocked}


def main():
    parser = argument_parser(__doc__)
    parser.add_argument("--only", choices=PARTS, nargs="+", default=list(PARTS))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--jobs", type=int, default=5_000, help="of BullMQ, in each round")
    parser.add_argument("--concurrency", type=int, default=32, help="of BullMQ's producer, and of its worker")
    parser.add_argument("--backlog", type=int, default=500_000, help="jobs of 1 kB")
    parser.add_argument("--blocked", type=int, default=5_000, help="clients")
    arguments = parser.parse_args()
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    options = ["--majority", "--save-sync", "--max-memory", "1GiB"]
    for name in arguments.only:
        with Cluster(arguments.program, NAMES, options=options, saves=True) as cluster:
            cluster.start()
            cluster.settle()
            PARTS[name](cluster, arguments)


if __name__ == "__main__":
    run_benchmark(main)
