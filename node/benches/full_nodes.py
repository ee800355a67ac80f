#!/usr/bin/env python3
"""Fills four nodes under real memory limits, takes one away and brings it back, and fails if that gets a node killed.

    cargo build --release && sudo node/benches/full_nodes.py target/release/swimring

Needs Linux and root. Short values are the hard case, because the tables that find them take most of the memory.
"""

import itertools
import signal
import sys
import time
from argparse import Namespace

from harness.cgroups import LimitedCluster
from harness.hosts import on_loopback
from harness.redis_client import Client
from harness.resp import ErrorReply
from harness.script import argument_parser, run_benchmark
from harness.usage import ProcessEnded, peak_resident_mib

NAMES = ["a", "b", "c", "d"]
MODES = {"default": [], "majority": ["--majority"]}
WRITTEN_AT_ONCE = 500
# Nothing tells when a takeover has ended if the other nodes lack the room for all replicas.
TAKEOVER_SECONDS = 15


def fill(cluster: LimitedCluster, value_bytes: int) -> None:
    value = "v" * value_bytes
    with Client(cluster.ports["a"]) as client:
        for batch in itertools.count():
            replies = client.pipeline([["SET", f"{batch}:{number}", value] for number in range(WRITTEN_AT_ONCE)])
            if any(isinstance(reply, ErrorReply) and reply.code == "OOM" for reply in replies):
                return


def count_keys(cluster: LimitedCluster) -> int:
    with Client(cluster.ports["a"]) as client:
        return int(str(client.pipeline_with_retries([["DBSIZE"]])[0]))


def report(cluster: LimitedCluster, event: str) -> None:
    try:
        peak_mib = max(map(peak_resident_mib, cluster.processes.values()))
    except ProcessEnded:
        sys.exit(f"a node was killed by: {event}")
    print(f"  {event}: peak {peak_mib:.0f} MiB", flush=True)


def run(cluster: LimitedCluster, arguments: Namespace) -> None:
    fill(cluster, arguments.value_bytes)
    cluster.settle()
    keys = count_keys(cluster)
    report(cluster, f"{keys} keys")
    for name, stop_signal in [("b", signal.SIGKILL), ("c", signal.SIGTERM), ("d", signal.SIGTERM)]:
        cluster.stop(stop_signal, [name])
        time.sleep(TAKEOVER_SECONDS)
        report(cluster, f"{stop_signal.name} for {name}")
        cluster.start([name])
        time.sleep(TAKEOVER_SECONDS)
        report(cluster, f"the return of {name}")
        cluster.settle()
    if count_keys(cluster) != keys:
        sys.exit(f"{count_keys(cluster)} of {keys} keys are left")


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--memory", type=int, default=256, help="the limit of each node, in MiB")
    parser.add_argument("--value-bytes", type=int, default=20)
    arguments = parser.parse_args()
    for mode, options in MODES.items():
        print(f"{mode} mode", flush=True)
        cluster = LimitedCluster(arguments.program, on_loopback(NAMES), options, saves=True)
        with cluster.limited_to(arguments.memory), cluster.running():
            run(cluster, arguments)


if __name__ == "__main__":
    run_benchmark(main)
