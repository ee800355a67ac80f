#!/usr/bin/env python3
"""Fills four nodes under real memory limits, takes one away and brings it back, and fails if that gets a node killed.

    cargo build --release && sudo node/benches/full_nodes.py target/release/swimring

Needs Linux and root. Short values are the hard case, because the tables that find them take most of the memory.
Then the same with long lists, and with the longest values, whose copies take most of what a full node has left.
"""

import contextlib
import itertools
import signal
import sys
import threading
import time
from argparse import Namespace
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from random import Random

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
LONG_LISTS = 16
HASHES = 40
FIELDS_AT_ONCE = 20
LONGEST_BYTES = 15_000_000
LONG_CLIENTS = 12
MIXED_BYTES = [100_000, 500_000, 1_500_000, 4_000_000, 10_000_000, LONGEST_BYTES]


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


def stop_beside_long_lists(cluster: LimitedCluster, _: Namespace) -> None:
    with Client(cluster.ports["a"]) as client:
        for _turn in itertools.count():
            replies = client.pipeline([["RPUSH", f"list:{number}", "v" * 20_000] for number in range(LONG_LISTS)])
            if all(isinstance(reply, ErrorReply) for reply in replies):
                break
    report(cluster, f"{LONG_LISTS} long lists")
    cluster.stop(signal.SIGTERM, ["d"])
    time.sleep(TAKEOVER_SECONDS)
    report(cluster, "SIGTERM for d")


def overwrite_longest_value(cluster: LimitedCluster, _: Namespace) -> None:
    value = "v" * LONGEST_BYTES

    def write(name: str) -> None:
        with Client(cluster.ports[name]) as client:
            (reply,) = client.pipeline([["SET", "longest", value]])
        if isinstance(reply, ErrorReply):
            sys.exit(f"the longest value got {reply}")

    write("a")
    fill(cluster, 20_000)
    with ThreadPoolExecutor(len(NAMES)) as threads:
        list(threads.map(write, NAMES * 3))
    report(cluster, "the longest value through all nodes at once")


def fill_with_holes(cluster: LimitedCluster, deleted_every: int) -> None:
    """The deletions are scattered, so that the allocator returns none of their memory by itself."""
    fill(cluster, 20_000)
    with Client(cluster.ports["a"]) as client:
        for batch in range(count_keys(cluster) // WRITTEN_AT_ONCE):
            client.pipeline([["DEL", f"{batch}:{number}"] for number in range(0, WRITTEN_AT_ONCE, deleted_every)])


def write_and_read_long_values(cluster: LimitedCluster, _: Namespace) -> None:
    def write_and_read(number: int) -> None:
        key = f"long:{number}"
        value = "v" * (LONGEST_BYTES // (1 + number % 3))
        with contextlib.suppress(ConnectionError), Client(cluster.ports[NAMES[number % len(NAMES)]]) as client:
            (written,) = client.pipeline([["SET", key, value]])
            (read,) = client.pipeline([["GET", key]])
            client.pipeline([["DEL", key]])
            if written == "OK" and not isinstance(read, ErrorReply) and read != value:
                sys.exit(f"{key} is lost")

    fill_with_holes(cluster, deleted_every=6)
    with ThreadPoolExecutor(LONG_CLIENTS) as threads:
        list(threads.map(write_and_read, range(2 * LONG_CLIENTS)))
    report(cluster, f"{LONG_CLIENTS} clients that write and read long values")


def lose_a_member_beside_long_writes(cluster: LimitedCluster, _: Namespace) -> None:
    has_ended = threading.Event()

    def keep_writing(number: int) -> None:
        random = Random(number)
        while not has_ended.wait(0.05):
            key = f"long:{number}:{random.randrange(4)}"
            write: list[str] = ["SET", key, "v" * random.choice(MIXED_BYTES)]
            with contextlib.suppress(OSError), Client(cluster.ports[NAMES[number % 3]]) as client:
                client.pipeline([random.choice([write, write, ["GET", key], ["DEL", key]])])

    fill_with_holes(cluster, deleted_every=4)
    with ThreadPoolExecutor(LONG_CLIENTS) as threads:
        writers = threads.map(keep_writing, range(LONG_CLIENTS))
        time.sleep(5)
        cluster.stop(signal.SIGKILL, ["d"])
        time.sleep(TAKEOVER_SECONDS)
        has_ended.set()
        list(writers)
    report(cluster, "SIGKILL for d beside long writes")


def refill_after_deletions_in_hashes(cluster: LimitedCluster, _: Namespace) -> None:
    value = "v" * 1_000
    with Client(cluster.ports["a"]) as client:
        for batch in itertools.count():
            fields = [part for number in range(FIELDS_AT_ONCE) for part in (f"{batch}:{number}", value)]
            replies = client.pipeline([["HSET", f"hash{key}", *fields] for key in range(HASHES)])
            if all(isinstance(reply, ErrorReply) for reply in replies):
                break
        for filled in range(batch):
            names = [f"{filled}:{number}" for number in range(0, FIELDS_AT_ONCE, 2)]
            client.pipeline([["HDEL", f"hash{key}", *names] for key in range(HASHES)])
    fill(cluster, 100_000)
    report(cluster, "long values after deletions in hashes")
    cluster.stop(signal.SIGKILL, ["d"])
    time.sleep(TAKEOVER_SECONDS)
    report(cluster, "a takeover of those")
    cluster.stop(signal.SIGTERM)
    cluster.start()
    time.sleep(TAKEOVER_SECONDS)
    report(cluster, "a start from files with those deletions")


def lose_and_regain_members(cluster: LimitedCluster, arguments: Namespace) -> None:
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


TRIALS: list[Callable[[LimitedCluster, Namespace], None]] = [
    lose_and_regain_members,
    stop_beside_long_lists,
    overwrite_longest_value,
    write_and_read_long_values,
    lose_a_member_beside_long_writes,
    refill_after_deletions_in_hashes,
]


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--memory", type=int, default=256, help="the limit of each node, in MiB")
    parser.add_argument("--value-bytes", type=int, default=20)
    arguments = parser.parse_args()
    for mode, options in MODES.items():
        print(f"{mode} mode", flush=True)
        for trial in TRIALS:
            cluster = LimitedCluster(arguments.program, on_loopback(NAMES), options, saves=True)
            with cluster.limited_to(arguments.memory), cluster.running():
                trial(cluster, arguments)


if __name__ == "__main__":
    run_benchmark(main)
