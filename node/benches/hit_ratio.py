#!/usr/bin/env python3
"""Compares the hit ratio of a full cache to that of one Redis that holds as many keys, under a Zipf load.

    cargo build --release && node/benches/hit_ratio.py target/release/swimring

Needs Linux and redis-server. Both evict by allkeys-lru. A client of one node reads keys, and writes those that it misses.
"""

import itertools
import random
from collections.abc import Sequence
from typing import NamedTuple

from harness.cluster import Cluster
from harness.hosts import on_loopback
from harness.redis_client import Client, batches
from harness.redis_servers import Redis
from harness.script import argument_parser, run_benchmark

KEYS = 300_000
EXPONENT = 0.9
VALUE = "v" * 4_000
# Of the warm-up, and of the measurement.
READS = 200_000
READS_AT_ONCE = 50
# The nodes of each cluster, and its --copies.
CLUSTERS = [(["a", "b"], 1), (["a", "b", "c"], 2), (["a", "b", "c"], 1)]


class Result(NamedTuple):
    hit_ratio: float
    keys: int


def draw_keys(seed: int) -> list[str]:
    weights = list(itertools.accumulate(rank**-EXPONENT for rank in range(1, KEYS + 1)))
    ranks = random.Random(seed).choices(range(KEYS), cum_weights=weights, k=READS)
    return [f"key:{rank:06}" for rank in ranks]


def read_through(client: Client, keys: Sequence[str]) -> Result:
    """Exits if the cache refuses a write."""
    misses = 0
    for some in batches(keys, READS_AT_ONCE):
        replies = client.pipeline([["GET", key] for key in some])
        missed = [key for key, reply in zip(some, replies) if reply is None]
        misses += len(missed)
        refusals = [reply for reply in client.pipeline([["SET", key, VALUE] for key in missed]) if reply != "OK"]
        if refusals:
            raise SystemExit(f"the cache has refused a write: {refusals[0]}")
    return Result(1 - misses / len(keys), int(str(client.call("DBSIZE"))))


def measure(client: Client, seed: int) -> Result:
    read_through(client, draw_keys(seed))
    return read_through(client, draw_keys(seed + 1))


def limit_redis(client: Client, keys: int) -> None:
    """Sets maxmemory to what so many keys take."""
    for numbers in batches(range(keys), READS_AT_ONCE):
        client.pipeline([["SET", f"key:{number:06}", VALUE] for number in numbers])
    fields = dict(line.split(":") for line in str(client.call("INFO", "memory")).split() if ":" in line)
    client.call("FLUSHALL")
    client.call("CONFIG", "SET", "maxmemory", fields["used_memory"], "maxmemory-policy", "allkeys-lru")


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--memory", default="160MiB", help="the budget of each node")
    parser.add_argument("--seed", type=int, default=1)
    arguments = parser.parse_args()
    for names, copies in CLUSTERS:
        options = ["--memory", arguments.memory, "--eviction", "allkeys-lru", "--copies", str(copies)]
        cluster = Cluster(arguments.program, on_loopback(names), options)
        with cluster.running(), Client(cluster.ports["a"]) as client:
            ours = measure(client, arguments.seed)
        with Redis(on_loopback(["a"])).running() as redis, Client(redis.ports["a"]) as client:
            limit_redis(client, ours.keys)
            theirs = measure(client, arguments.seed)
        print(
            f"{len(names)} nodes, --copies {copies}   swimring {ours.hit_ratio:.3f} with {ours.keys} keys   "
            f"redis {theirs.hit_ratio:.3f} with {theirs.keys} keys   x{ours.hit_ratio / theirs.hit_ratio:.3f}",
            flush=True,
        )


if __name__ == "__main__":
    run_benchmark(main)
