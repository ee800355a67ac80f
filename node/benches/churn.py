"""Lets short-lived members pass through three nodes, and checks that the memory and idle traffic of these stop growing.

Half of the members leave gracefully. The others are killed, and their addresses answer nothing afterwards.

    unshare --net --map-root-user python3 node/benches/churn.py target/release/swimring
"""

import shutil
import signal
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from harness.cluster import Cluster
from harness.hosts import Host, claim_network
from harness.processes import run, run_line
from harness.script import argument_parser, number_in, require, run_benchmark
from harness.usage import resident_mib

NODES = ["a", "b", "c"]
AT_ONCE = 4
# Seconds. A view drops a member a minute after it has gone.
SETTLES_WITHIN = 75
MEASURED_FOR = 120
GROWTH_MAX = 1.2


@dataclass
class Idle:
    """What the three nodes take together while nothing happens."""

    memory_mib: float
    bytes_per_second: float


def host(name: str, number: int) -> Host:
    return Host(name, f"127.1.{number // 250}.{number % 250 + 1}")


def silence_closed_ports() -> None:
    run_line("nft add table ip churn")
    run("nft", "add chain ip churn leaving { type filter hook output priority 0; }")
    run_line("nft add rule ip churn leaving icmp type destination-unreachable drop")


def pass_through(cluster: Cluster, numbers: range) -> None:
    for first in numbers[::AT_ONCE]:
        names = []
        for number in range(first, min(first + AT_ONCE, numbers.stop)):
            names.append(f"m{number}")
            cluster.add_host(host(names[-1], len(NODES) + number))
        cluster.start(names)
        for name in names:
            await_join(cluster, name)
        cluster.stop(signal.SIGKILL if first // AT_ONCE % 2 else signal.SIGTERM, names)
        for name in names:
            shutil.rmtree(cluster.directory / name)


def await_join(cluster: Cluster, name: str) -> None:
    deadline = time.monotonic() + 60
    while "this node is in its cluster" not in cluster.log_path(name).read_text():
        if time.monotonic() > deadline:
            cluster.exit_with_log(name)
        time.sleep(0.02)


def sent_bytes() -> int:
    [line] = [line for line in Path("/proc/net/dev").read_text().splitlines() if line.split(":")[0].strip() == "lo"]
    return int(line.split(":")[1].split()[0])


def measure(cluster: Cluster) -> Idle:
    time.sleep(SETTLES_WITHIN)
    before = sent_bytes()
    time.sleep(MEASURED_FOR)
    memory_mib = sum(resident_mib(cluster.processes[name]) for name in NODES)
    return Idle(memory_mib, (sent_bytes() - before) / MEASURED_FOR)


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--members", type=number_in(20, 60_000), default=2_000)
    arguments = parser.parse_args()
    require("ip", "nft")
    claim_network()
    silence_closed_ports()
    first_part = arguments.members // 10
    figures = []
    with Cluster(arguments.program, [host(name, number) for number, name in enumerate(NODES)]).running() as cluster:
        for numbers in (range(first_part), range(first_part, arguments.members)):
            pass_through(cluster, numbers)
            idle = measure(cluster)
            print(f"after {numbers.stop}: {idle.memory_mib:.0f} MiB, {idle.bytes_per_second / 1e3:.1f} kB/s", flush=True)
            figures.append(idle)
    [early, late] = figures
    if late.memory_mib > GROWTH_MAX * early.memory_mib or late.bytes_per_second > GROWTH_MAX * early.bytes_per_second:
        sys.exit("the memory or the idle traffic has grown by more than a fifth")


if __name__ == "__main__":
    run_benchmark(main)
