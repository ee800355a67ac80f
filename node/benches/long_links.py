#!/usr/bin/env python3
"""Nodes that are far apart, with 0.5 % loss: reads, writes with a copy, a rolling restart, a crash, and a join.

Run it in a network namespace of its own:

    unshare --net --map-root-user node/benches/long_links.py target/release/swimring
"""

import random
import signal
import statistics
import threading
import time
from typing import NamedTuple

from cluster import Cluster, argument_parser, resident_mib, run_benchmark
from redis_client import Client, ErrorReply
from slow_network import own_address, remote_address, slow_network

LOSS = 0.005
SMALL_KEYS = 2_000
LARGE_VALUE = "x" * 20_000
CLIENTS = 8
# Clients use this node, which is never stopped.
ENTRY = "a"
JOINER = "joiner"


class Layout(NamedTuple):
    round_trip_s: float
    preset: str
    zone_of: dict


LAYOUTS = {
    "zones": Layout(0.002, "lan", {"a": 1, "b": 2, "c": 3, "d": 2, JOINER: 1}),
    "regions": Layout(0.080, "wan", {"a": 1, "b": 2, "c": 2, "d": 1, JOINER: 1}),
}


class SpreadCluster(Cluster):
    def __init__(self, program, layout):
        super().__init__(program, [name for name in layout.zone_of if name != JOINER])
        self.layout = layout

    def address(self, address_of, name):
        host = 1 + list(self.layout.zone_of).index(name)
        return f"{address_of(self.layout.zone_of[name], host)}:7946"

    def node_command(self, name):
        command = [self.program, "node", "--identity", name, "--admin", f"./{name}.sock", "--log-format", "json"]
        command += ["--listen", self.address(own_address, name), "--advertise", self.address(remote_address, name)]
        command += ["--seed", ",".join(self.address(remote_address, seed) for seed in self.names)]
        command += ["--zone", f"zone{self.layout.zone_of[name]}", "--preset", self.layout.preset]
        return [*command, "--expect", str(len(self.names)), "--redis", "127.0.0.1:0"]

    def settle(self):
        newest = list(self.processes)[-1]
        self.run("check", "--wait", "900", "--admin", f"./{newest}.sock")


class Users:
    """Clients that read or write small values, one command after the other, until the block ends."""

    def __init__(self, cluster, commands):
        self.port = cluster.ports[ENTRY]
        self.commands = commands
        self.times_ms = []
        self.failures = 0
        self.stop = threading.Event()
        self.threads = [threading.Thread(target=self.run, daemon=True) for _ in range(CLIENTS)]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_exception):
        self.stop.set()
        for thread in self.threads:
            thread.join()

    def run(self):
        with Client(self.port) as client:
            while not self.stop.wait(0.02):
                key = f"small{random.randrange(SMALL_KEYS)}"
                command = ("GET", key) if random.choice(self.commands) == "GET" else ("SET", key, key, "XX")
                began = time.monotonic()
                [reply] = client.pipeline([command])
                self.times_ms.append((time.monotonic() - began) * 1_000)
                self.failures += reply is None or isinstance(reply, ErrorReply)

    def __str__(self):
        percentiles = statistics.quantiles(self.times_ms, n=100, method="inclusive")
        times = f"median {percentiles[49]:.1f} ms, p99 {percentiles[98]:.0f} ms, slowest {max(self.times_ms):.0f} ms"
        return f"{self.failures} of {len(self.times_ms)} commands failed; {times}"


def report(cluster, title, action, commands=("GET", "SET")):
    with Users(cluster, commands) as users:
        began = time.monotonic()
        action()
        took = time.monotonic() - began
    print(f"  {title}: {took:.1f} s; {users}", flush=True)


def fill(cluster, values):
    with Client(cluster.ports[ENTRY]) as client:
        for start in range(0, len(values), 100):
            client.pipeline_with_retries([("SET", key, value) for key, value in values[start : start + 100]])


def count_lost(cluster, values):
    with Client(cluster.ports[ENTRY]) as client:
        batches = (values[start : start + 100] for start in range(0, len(values), 100))
        return sum(
            found != value
            for batch in batches
            for (_, value), found in zip(batch, client.pipeline_with_retries([("GET", key) for key, _ in batch]))
        )


def restart_all(cluster):
    for name in cluster.names:
        if name != ENTRY:
            cluster.stop(signal.SIGTERM, [name])
            cluster.start([name])
            cluster.settle()


def crash(cluster):
    cluster.stop(signal.SIGKILL, ["b"])
    time.sleep(60 if cluster.layout.preset == "wan" else 10)


def join(cluster):
    cluster.start([JOINER])
    cluster.settle()


def measure(program, layout, conditions, megabytes):
    def set_far(is_far):
        conditions.round_trip_s.value = layout.round_trip_s if is_far else 0
        conditions.loss.value = LOSS if is_far else 0

    small = [(f"small{number}", f"small{number}") for number in range(SMALL_KEYS)]
    large = [(f"large{number}", LARGE_VALUE) for number in range(megabytes * 1_000_000 // len(LARGE_VALUE))]
    with SpreadCluster(program, layout) as cluster:
        set_far(True)
        cluster.start()
        cluster.settle()
        fill(cluster, small)
        report(cluster, "reads", lambda: time.sleep(10), ["GET"])
        report(cluster, "writes", lambda: time.sleep(10), ["SET"])
        report(cluster, "three restarts", lambda: restart_all(cluster))
        report(cluster, "a crash", lambda: crash(cluster))
        cluster.start(["b"])
        cluster.settle()
        set_far(False)
        fill(cluster, large)
        set_far(True)
        report(cluster, "a join", lambda: join(cluster))
        set_far(False)
        print(f"  the joiner has {resident_mib(cluster.processes[JOINER]):.0f} MiB;", end=" ")
        print(f"{count_lost(cluster, small + large)} values are lost")


def main():
    parser = argument_parser(__doc__)
    parser.add_argument("--only", choices=LAYOUTS)
    parser.add_argument("--megabytes", type=int, default=600, help="the values before the join, which moves a third")
    arguments = parser.parse_args()
    with slow_network() as conditions:
        for name in [arguments.only] if arguments.only else LAYOUTS:
            print(f"{name}, {LAYOUTS[name].round_trip_s * 1_000:.0f} ms apart", flush=True)
            measure(arguments.program, LAYOUTS[name], conditions, arguments.megabytes)


if __name__ == "__main__":
    run_benchmark(main)
