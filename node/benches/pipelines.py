#!/usr/bin/env python3
"""Sends durable writes over one pipelined connection: to three nodes, and to Redis with a replica and appendfsync always.

    cargo build --release && node/benches/pipelines.py target/release/swimring

Needs Linux and redis-server. The files go to $TMPDIR, which has to be on a disk. The figures are medians of the rounds.
"""

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from statistics import median

from harness.cluster import Cluster
from harness.hosts import on_loopback
from harness.redis_client import Client
from harness.redis_servers import Redis
from harness.resp import Command, ErrorReply, encode, encode_all
from harness.script import argument_parser, run_benchmark
from harness.servers import Servers

REQUESTS = 20_000
LIMITER = "return redis.call('INCR', KEYS[1])"
END = "end of the pipeline"


def session(number: int, _digest: str) -> list[Command]:
    return [["SET", f"session:{number}", "s" * 1_000]]


def transaction(number: int, _digest: str) -> list[Command]:
    return [["MULTI"], ["SET", f"order:{number}", "o" * 16], ["EXEC"]]


def script_and_read(number: int, digest: str) -> list[Command]:
    return [["EVALSHA", digest, 1, f"limit:{number}"], ["GET", f"order:{number}"]]


CASES: dict[str, Callable[[int, str], list[Command]]] = {
    "`SET` of 1 kB": session,
    "Transactions": transaction,
    "Scripts and reads in turns": script_and_read,
}


def durable_cluster(program: str) -> Cluster:
    return Cluster(program, on_loopback(["a", "b", "c"]), ["--majority", "--save-sync"], saves=True)


def durable_redis() -> Redis:
    return Redis(on_loopback(["a", "b"]), ["--appendfsync", "always"], saves=True)


def writes_per_second(servers: Servers, case: str) -> float:
    """The client only looks for the last reply, so that it is not the bottleneck."""
    with Client(servers.ports["a"]) as client, ThreadPoolExecutor(1) as sender:
        digest = str(client.call("SCRIPT", "LOAD", LIMITER))
        commands = b"".join(encode_all(CASES[case](number, digest)) for number in range(REQUESTS))
        replies = bytearray(b"\n")
        started_at = time.perf_counter()
        sent = sender.submit(client.socket.sendall, commands + encode("ECHO", END))
        while not replies.endswith(f"{END}\r\n".encode()):
            received = client.socket.recv(1 << 20)
            if not received:
                raise ConnectionError("the server has closed the connection")
            replies += received
        seconds = time.perf_counter() - started_at
        sent.result()
    if b"\n-" in replies:
        raise ErrorReply(replies.partition(b"\n-")[2].partition(b"\r")[0].decode())
    return REQUESTS / seconds


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    arguments = parser.parse_args()
    with durable_cluster(arguments.program).running() as cluster, durable_redis().running() as redis:
        for case in CASES:
            rounds = [(writes_per_second(cluster, case), writes_per_second(redis, case)) for _ in range(arguments.rounds)]
            ours, theirs = (median(rates) for rates in zip(*rounds))
            ratios = sorted(one / other for one, other in rounds)
            spread = f"{median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f})"
            print(f"{case:<28} {ours:8.0f} writes/s   Redis {theirs:8.0f}   ratio {spread}", flush=True)


if __name__ == "__main__":
    run_benchmark(main)
