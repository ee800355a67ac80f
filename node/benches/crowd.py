#!/usr/bin/env python3
"""Draws greedy clients at random against three nodes under real memory limits, and fails if that harms a node or a modest client.

    cargo build --release && sudo node/benches/crowd.py target/release/swimring --seed 1

Needs Linux and root. Half of the time is in each mode. No node may be killed, no acknowledged value may be lost, and a
client with small commands must get each reply. A greedy client may be refused or dropped.
"""

import contextlib
import http.client
import itertools
import random
import signal
import sys
import threading
import time
from argparse import Namespace
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

from harness.cgroups import LimitedCluster
from harness.hosts import LOOPBACK, on_loopback
from harness.load import in_threads
from harness.redis_client import Client, batches
from harness.resp import Command, ErrorReply, encode_all
from harness.script import argument_parser, run_benchmark
from harness.usage import ProcessEnded, peak_resident_mib

NAMES = ["a", "b", "c"]
# The modest client uses this node, which is never restarted.
STEADY = "a"
MODES = {"default": [], "majority": ["--majority"]}
MB = 1_000_000
SESSION = "s" * 20_000
LARGE_KEYS = [f"large:{number}" for number in range(4)]
HASH_FIELDS = 50_000
SCRIPT = "local parts = {} for i = 1, ARGV[1] do parts[i] = string.rep('x', 1000) .. i end return #parts"
# It needs little memory in Lua, and much outside of it.
REPEATING_SCRIPT = "local parts = {} for i = 1, ARGV[1] do parts[i] = ARGV[2] end return #cjson.encode(parts)"
READ_BY_SCRIPT: Command = ["EVAL", "return redis.call('GET', KEYS[1])", 1, LARGE_KEYS[0]]


class Crowd:
    def __init__(self, cluster: LimitedCluster, arguments: Namespace) -> None:
        self.cluster = cluster
        self.random = random.Random(arguments.seed)
        self.value_bytes_max: int = arguments.value_bytes
        # Together with the other values, about half of the budget of each node.
        self.sessions = [f"session:{number}" for number in range((arguments.memory - 64) * 30)]
        self.last_count = 0
        self.outcomes: Counter[str] = Counter()
        self.peak_mib = 0.0

    def connect(self) -> Client:
        return Client(self.cluster.ports[self.random.choice(NAMES)])

    def fill(self) -> None:
        with self.connect() as client:
            for keys in batches(self.sessions, 20):
                client.pipeline_with_retries([["SET", key, SESSION] for key in keys])
            for numbers in batches(range(HASH_FIELDS)):
                client.call("HSET", "hash", *(word for number in numbers for word in (number, "f" * 100)))

    def together(self, count: int, commands: Sequence[Command]) -> None:
        """So many clients send these commands at the same time, and read their replies."""

        def run(client: Client) -> None:
            try:
                with client:
                    for reply in client.pipeline(commands):
                        self.outcomes[reply.code if isinstance(reply, ErrorReply) else "answered"] += 1
            except ConnectionError:
                self.outcomes["dropped"] += 1

        with ThreadPoolExecutor(count) as threads:
            list(threads.map(run, [self.connect() for _ in range(count)]))

    def read_hash(self) -> None:
        self.together(self.random.randint(5, 30), [["HGETALL", "hash"]])

    def write_large_values(self) -> None:
        value = "v" * self.random.randint(MB // 10, self.value_bytes_max)
        self.together(self.random.randint(2, 16), [["SET", key, value] for key in self.random.sample(LARGE_KEYS, 2)])

    def read_large_values(self) -> None:
        self.together(self.random.randint(5, 40), [["MGET", *LARGE_KEYS]])

    def read_in_pipelines(self) -> None:
        self.together(self.random.randint(5, 40), [["GET", key] for key in self.random.sample(self.sessions, 500)])

    def run_scripts(self) -> None:
        script = self.random.choice([SCRIPT, REPEATING_SCRIPT])
        command: Command = ["EVAL", script, 1, "script", self.random.randint(100, 15_000), SESSION]
        self.together(self.random.randint(2, 10), [command])

    def read_by_scripts(self) -> None:
        self.together(self.random.randint(5, 40), [READ_BY_SCRIPT])

    def connect_over_http(self) -> http.client.HTTPConnection:
        return http.client.HTTPConnection(LOOPBACK, self.cluster.port_of(self.random.choice(NAMES), "http"))

    def use_http(self) -> None:
        """Each client writes and reads a large value. Beside them, others never read their response."""
        value = b"v" * self.random.randint(MB // 10, self.value_bytes_max)

        def run(client: http.client.HTTPConnection) -> None:
            with contextlib.closing(client):
                for method, body in [("PUT", value), ("GET", None)]:
                    client.request(method, "/kv/large", body)
                    response = client.getresponse()
                    response.read()
                    self.outcomes[f"HTTP {response.status}"] += 1

        with contextlib.ExitStack() as stalled:
            for _ in range(self.random.randint(0, 12)):
                stalled.enter_context(contextlib.closing(self.connect_over_http())).request("GET", "/kv/large")
            clients = [self.connect_over_http() for _ in range(self.random.randint(5, 30))]
            with ThreadPoolExecutor(len(clients)) as threads:
                list(threads.map(run, clients))

    def stall_readers(self) -> None:
        with contextlib.ExitStack() as clients:
            for _ in range(self.random.randint(1, 12)):
                commands = [["MGET", *self.random.sample(self.sessions, 400)], ["HGETALL", "hash"], READ_BY_SCRIPT]
                clients.enter_context(self.connect()).socket.sendall(encode_all([self.random.choice(commands)]))
            time.sleep(self.random.uniform(1, 5))

    def stall_subscribers(self) -> None:
        channels = [f"channel:{number}" for number in range(self.random.randint(1, 8))]
        with contextlib.ExitStack() as clients:
            for channel in channels * self.random.randint(1, 20):
                clients.enter_context(self.connect()).call("SUBSCRIBE", channel)
            message = "m" * self.random.randint(MB // 10, 2 * MB)
            rounds = range(10 * MB // len(message))
            self.together(1, [["PUBLISH", channel, message] for _ in rounds for channel in channels])

    def export(self) -> None:
        self.cluster.ask(self.random.choice(NAMES), "data", "export", "backup")

    def restart(self) -> None:
        name = self.random.choice([name for name in NAMES if name != STEADY])
        self.cluster.restart(name, self.random.choice([signal.SIGTERM, signal.SIGKILL]))

    def count_modestly(self, stop: threading.Event) -> None:
        """An error is a reply too: a restart can leave the outcome of a command unknown."""
        with Client(self.cluster.ports[STEADY]) as client:
            for count in itertools.takewhile(lambda _: not stop.wait(0.02), itertools.count(1)):
                [reply] = client.pipeline([["SET", f"count:{count % 100}", count]])
                if isinstance(reply, ErrorReply):
                    self.outcomes[f"modest {reply.code}"] += 1
                else:
                    self.last_count = count

    def check_nodes(self, after: str) -> None:
        for name, process in self.cluster.processes.items():
            try:
                self.peak_mib = max(self.peak_mib, peak_resident_mib(process))
            except ProcessEnded:
                sys.exit(f"the node {name} was killed by: {after}")

    def check_values(self) -> None:
        with self.connect() as client:
            lengths = Counter(map(str, client.pipeline_with_retries([["STRLEN", key] for key in self.sessions])))
            count = client.call("GET", f"count:{self.last_count % 100}")
            is_whole = list(lengths) == [str(len(SESSION))] and client.call("HLEN", "hash") == str(HASH_FIELDS)
            if not is_whole or int(str(count)) < self.last_count:
                sys.exit(f"acknowledged values are lost: lengths {lengths}, count {count} of {self.last_count}")

    def run(self, seconds: float) -> None:
        greedy: list[Callable[[], None]] = [
            self.read_hash,
            self.write_large_values,
            self.read_large_values,
            self.read_in_pipelines,
            self.run_scripts,
            self.read_by_scripts,
            self.use_http,
            self.stall_readers,
            self.stall_subscribers,
        ]
        self.fill()
        end = time.monotonic() + seconds
        with in_threads([self.count_modestly]), ThreadPoolExecutor(3) as threads:
            while time.monotonic() < end:
                is_restart = self.random.randrange(8) == 0
                drawn = [self.restart] if is_restart else self.random.sample([*greedy, self.export], 3)
                running = [threads.submit(action) for action in drawn]
                errors = [future.exception() for future in running]
                self.check_nodes(", ".join(action.__name__ for action in drawn))
                for error in filter(None, errors):
                    raise error
        self.check_values()


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--seconds", type=int, default=600)
    parser.add_argument("--memory", type=int, default=256, help="the limit of each node, in MiB")
    parser.add_argument("--value-bytes", type=int, default=4 * MB, help="the longest value")
    arguments = parser.parse_args()
    for mode, options in MODES.items():
        cluster = LimitedCluster(arguments.program, on_loopback(NAMES), [*options, "--http", f"{LOOPBACK}:0"], saves=True)
        with cluster.limited_to(arguments.memory), cluster.running():
            crowd = Crowd(cluster, arguments)
            crowd.run(arguments.seconds / len(MODES))
        print(f"{mode} mode: peak {crowd.peak_mib:.0f} MiB, replies {dict(crowd.outcomes)}", flush=True)


if __name__ == "__main__":
    run_benchmark(main)
