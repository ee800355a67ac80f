#!/usr/bin/env python3
"""Measures `--majority` on real processes.

rates     reads and writes beside the default mode, and with --save-sync beside three members of etcd
changes   failed calls and the longest wait in restarts, growth and crashes
large     the start of 48 nodes and a restart of one, beside the default mode
switches  lost writes when the rule is turned on and off, and in an upgrade from --earlier and back
"""

import contextlib
import resource
import signal
import time
from argparse import Namespace
from collections.abc import Iterator
from functools import partial
from typing import NamedTuple

from harness.cluster import Cluster
from harness.etcd import Etcd
from harness.hosts import on_loopback
from harness.load import Tally, repeating
from harness.redis_benchmark import Load
from harness.redis_client import Client
from harness.resp import ErrorReply
from harness.script import argument_parser, require, run_benchmark
from harness.servers import Servers

THREE = ["a", "b", "c"]
MAJORITY = ["--majority"]
JOINERS = ["d", "e", "f", "g", "h", "i", "j"]
ROUNDS = 5
WRITERS = 12
KEYS_OF_WRITER = 50


def durable_cluster(program: str) -> Cluster:
    return Cluster(program, on_loopback(THREE), [*MAJORITY, "--save-sync"], saves=True)


def rate_of(servers: Servers, load: Load) -> float:
    if isinstance(servers, Etcd):
        return servers.rate(load)
    return load.run(servers.ports["a"]).per_second


def clients_cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


class Sample(NamedTuple):
    per_second: float
    # Of the CPU time that clients and servers used together.
    clients_share: float


def measure(servers: Servers, load: Load) -> Sample:
    clients_before = clients_cpu_seconds()
    servers_before = servers.cpu_seconds()
    per_second = rate_of(servers, load)
    of_clients = clients_cpu_seconds() - clients_before
    of_servers = servers.cpu_seconds() - servers_before
    return Sample(per_second, clients_share=of_clients / (of_clients + of_servers))


def median_by_rate(samples: list[Sample]) -> Sample:
    by_rate = sorted(samples, key=lambda sample: sample.per_second)
    return by_rate[(len(samples) - 1) // 2]


def compare(nodes: Cluster, peer: Servers, peer_name: str, requests: int) -> None:
    for command in ["set", "get"]:
        load = Load(command, requests)
        our_samples = []
        their_samples = []
        for _ in range(ROUNDS):
            our_samples.append(measure(nodes, load))
            their_samples.append(measure(peer, load))
        ours = median_by_rate(our_samples)
        theirs = median_by_rate(their_samples)
        ratio = ours.per_second / theirs.per_second
        print(
            f"{command}: {ours.per_second:.0f}/s, {peer_name} {theirs.per_second:.0f}/s, ratio {ratio:.2f};"
            f" the clients took {ours.clients_share:.0%} and {theirs.clients_share:.0%} of the CPU time"
        )


def rates(arguments: Namespace) -> None:
    majority = Cluster(arguments.program, on_loopback(THREE), MAJORITY)
    default = Cluster(arguments.program, on_loopback(THREE))
    with majority.running(), default.running():
        compare(majority, default, "default mode", 150_000)
    durable = durable_cluster(arguments.program)
    etcd = Etcd(on_loopback(THREE))
    with durable.running(), etcd.running():
        compare(durable, etcd, "etcd", 30_000)


class Writers:
    """Increments counters at one node. A count that does not rise shows a lost write."""

    def __init__(self, nodes: Cluster) -> None:
        self.nodes = nodes
        self.counts: dict[str, int] = {}
        self.tally = Tally()
        self.lost: list[str] = []

    @contextlib.contextmanager
    def beside(self, disturbed: str | None = None) -> Iterator[None]:
        """Writes during the block, and to all counters after it."""
        entry = next(name for name in THREE if name != disturbed)
        steps = [partial(self.increment_all, writer) for writer in range(WRITERS)]
        with repeating(self.nodes.ports[entry], steps, pause=0, once_more=True):
            time.sleep(0.5)
            yield

    def increment_all(self, writer: int, client: Client) -> None:
        for number in range(KEYS_OF_WRITER):
            self.increment(client, f"{writer}.{number}")
            time.sleep(0.005)

    def increment(self, client: Client, key: str) -> None:
        reply = self.tally.call(client, "HINCRBY", key, "count", 1)
        if isinstance(reply, ErrorReply):
            return
        count = int(str(reply))
        if count <= self.counts.get(key, 0):
            self.lost.append(key)
        self.counts[key] = count

    def report(self, title: str) -> None:
        """Prints the figures since the last report."""
        errors = self.tally.errors
        example = f" (such as: {errors[0]})" if errors else ""
        print(
            f"{title}: {len(self.tally.waits)} writes, {len(self.lost)} lost, {len(errors)} failed{example},"
            f" longest wait {self.tally.longest_wait:.2f} s"
        )
        self.tally = Tally()
        self.lost.clear()


def roll(nodes: Cluster, writers: Writers, crashing: str | None = None) -> None:
    for name in THREE:
        with writers.beside(name):
            nodes.restart(name, signal.SIGKILL if name == crashing else signal.SIGTERM)


def changes(arguments: Namespace) -> None:
    with durable_cluster(arguments.program).running() as nodes:
        Load("set", 100_000).run(nodes.ports["a"])
        writers = Writers(nodes)
        roll(nodes, writers)
        writers.report("rolling restart")
        for host in on_loopback(JOINERS):
            nodes.add_host(host)
        with writers.beside():
            nodes.start(JOINERS)
            nodes.check(JOINERS[-1])
            nodes.stop(signal.SIGTERM, JOINERS)
            nodes.settle()
        writers.report("from 3 to 10 nodes and back")
        for name in THREE:
            with writers.beside(name):
                nodes.stop(signal.SIGKILL, [name])
            writers.report(f"crash of {name}")
            nodes.start([name])
            nodes.settle()


def large(arguments: Namespace) -> None:
    names = ["a", *(f"n{number}" for number in range(47))]
    for options in ([], MAJORITY):
        began = time.monotonic()
        with Cluster(arguments.program, on_loopback(names), options).running() as nodes:
            started_in = time.monotonic() - began
            Load("set", 20_000).run(nodes.ports["a"])
            began = time.monotonic()
            nodes.restart("n7")
            restarted_in = time.monotonic() - began
            print(f"{' '.join(options) or 'default mode'}: start {started_in:.1f} s, restart {restarted_in:.1f} s")


class Setup(NamedTuple):
    program: str
    options: list[str]


def status_line(nodes: Cluster) -> str:
    # With 1, it reports a problem of the cluster.
    status = nodes.ask("a", "status", exit_codes=[0, 1])
    return status.splitlines()[0]


def switch(nodes: Cluster, writers: Writers, setup: Setup, crashing: str | None, title: str) -> None:
    nodes.program = setup.program
    nodes.options = setup.options
    roll(nodes, writers, crashing)
    # The voters turn epochs on with their next poll.
    with writers.beside():
        time.sleep(4)
    writers.report(f"{title} with a crash" if crashing else title)
    print(f"  {status_line(nodes)}")


def switches(arguments: Namespace) -> None:
    target = Setup(arguments.program, MAJORITY)
    origins = {"the default mode": Setup(arguments.program, [])}
    if arguments.earlier:
        origins["the earlier release"] = Setup(arguments.earlier, MAJORITY)
    for name, origin in origins.items():
        with Cluster(origin.program, on_loopback(THREE), origin.options, saves=True).running() as nodes:
            writers = Writers(nodes)
            for crashing in [None, "b"]:
                switch(nodes, writers, target, crashing, f"from {name}")
                switch(nodes, writers, origin, crashing, f"back to {name}")


def main() -> None:
    parts = {part.__name__: part for part in (rates, changes, large, switches)}
    parser = argument_parser(__doc__)
    parser.add_argument("--only", choices=parts)
    parser.add_argument("--earlier", help="the absolute path of swimring 0.1.3")
    arguments = parser.parse_args()
    require("redis-benchmark")
    for name in [arguments.only] if arguments.only else parts:
        parts[name](arguments)


if __name__ == "__main__":
    run_benchmark(main)
