#!/usr/bin/env python3
"""Nodes that are far apart, with 0.5 % loss: reads, writes with a copy, a rolling restart, a crash, and a join.

Run it in a network namespace of its own:

    unshare --net --map-root-user node/benches/long_links.py target/release/swimring
"""

import random
import signal
import statistics
import time
from collections.abc import Callable, Sequence
from typing import NamedTuple

from harness.cluster import Cluster
from harness.hosts import Host
from harness.load import Tally, repeating
from harness.redis_client import Client, batches
from harness.script import argument_parser, run_benchmark
from harness.slow_network import Conditions, as_remote, own_address, slow_network
from harness.usage import resident_mib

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
    zone_of: dict[str, int]


LAYOUTS = {
    "zones": Layout(0.002, "lan", {"a": 1, "b": 2, "c": 3, "d": 2, JOINER: 1}),
    "regions": Layout(0.080, "wan", {"a": 1, "b": 2, "c": 2, "d": 1, JOINER: 1}),
}


class SpreadCluster(Cluster):
    def __init__(self, program: str, layout: Layout) -> None:
        hosts = {}
        for number, name in enumerate(layout.zone_of, 1):
            hosts[name] = Host(name, own_address(layout.zone_of[name], number))
        joiner = hosts.pop(JOINER)
        super().__init__(program, list(hosts.values()), ["--preset", layout.preset])
        self.add_host(joiner)
        self.layout = layout
        for name, zone in layout.zone_of.items():
            self.options_of[name] = ["--zone", f"zone{zone}", "--advertise", self.gossip_address(name)]

    def gossip_address(self, name: str) -> str:
        return as_remote(super().gossip_address(name))

    def settle(self) -> None:
        newest = list(self.processes)[-1]
        self.check(newest, seconds=900)


class Users:
    """Reads or writes small values."""

    def __init__(self, commands: Sequence[str]) -> None:
        self.commands = commands
        self.tally = Tally()
        self.missing_keys: list[str] = []

    def send_command(self, client: Client) -> None:
        key = f"small{random.randrange(SMALL_KEYS)}"
        if random.choice(self.commands) == "GET":
            reply = self.tally.call(client, "GET", key)
        else:
            reply = self.tally.call(client, "SET", key, key, "XX")
        if reply is None:
            self.missing_keys.append(key)

    def __str__(self) -> str:
        failures = len(self.tally.errors) + len(self.missing_keys)
        times_ms = [wait * 1_000 for wait in self.tally.waits]
        percentiles = statistics.quantiles(times_ms, n=100, method="inclusive")
        times = f"median {percentiles[49]:.1f} ms, p99 {percentiles[98]:.0f} ms, slowest {max(times_ms):.0f} ms"
        return f"{failures} of {len(times_ms)} commands failed; {times}"


def report(cluster: Cluster, title: str, action: Callable[[], None], commands: Sequence[str] = ("GET", "SET")) -> None:
    users = Users(commands)
    with repeating(cluster.ports[ENTRY], [users.send_command] * CLIENTS, pause=0.02):
        began = time.monotonic()
        action()
        took = time.monotonic() - began
    print(f"  {title}: {took:.1f} s; {users}", flush=True)


def fill(cluster: Cluster, values: dict[str, str]) -> None:
    with Client(cluster.ports[ENTRY]) as client:
        for keys in batches(list(values), size=100):
            client.pipeline_with_retries([("SET", key, values[key]) for key in keys])


def count_lost(cluster: Cluster, values: dict[str, str]) -> int:
    lost = 0
    with Client(cluster.ports[ENTRY]) as client:
        for keys in batches(list(values), size=100):
            replies = client.pipeline_with_retries([("GET", key) for key in keys])
            lost += sum(reply != values[key] for key, reply in zip(keys, replies))
    return lost


def restart_all(cluster: Cluster) -> None:
    for name in cluster.names:
        if name != ENTRY:
            cluster.restart(name)


def crash(cluster: SpreadCluster) -> None:
    cluster.stop(signal.SIGKILL, ["b"])
    time.sleep(60 if cluster.layout.preset == "wan" else 10)


def join(cluster: Cluster) -> None:
    cluster.start([JOINER])
    cluster.settle()


def measure(program: str, layout: Layout, conditions: Conditions, megabytes: int) -> None:
    def set_far(is_far: bool) -> None:
        conditions.round_trip_s.value = layout.round_trip_s if is_far else 0
        conditions.loss.value = LOSS if is_far else 0

    small = {f"small{number}": f"small{number}" for number in range(SMALL_KEYS)}
    large = {f"large{number}": LARGE_VALUE for number in range(megabytes * 1_000_000 // len(LARGE_VALUE))}
    set_far(True)
    with SpreadCluster(program, layout).running() as cluster:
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
        print(f"{count_lost(cluster, small | large)} values are lost")


def main() -> None:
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
