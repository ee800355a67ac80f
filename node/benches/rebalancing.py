#!/usr/bin/env python3
"""Measures what a restart, a crash, a join and a leave cost three nodes with much data, and what their clients notice.

Needs Linux, ip, tc and nft. Run it in a network namespace of its own:

    unshare --net --map-root-user node/benches/rebalancing.py target/release/swimring

The defaults store 1 GB. Also try `--link 20`, `--values 1000000 --sizes 100 100`, `--tagged 200` and `--values 0`.

"sent" and "written" are sums of all nodes, and "peak" is the resident memory of the largest. "received" is what reached
a started node until the cluster had settled, and "held" is its data then. Traffic includes forwarded commands, which
`--rate 0` leaves out. The files go to $TMPDIR, which has to be on a disk for "written" to count.
"""

import collections
import contextlib
import json
import random
import selectors
import signal
import socket
import threading
import time
from argparse import Namespace
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from harness.cluster import Cluster
from harness.hosts import Host, claim_network
from harness.load import in_threads
from harness.processes import run_line
from harness.redis_client import Client, batches
from harness.resp import encode
from harness.script import (
    argument_parser,
    raise_open_files_limit,
    require,
    run_benchmark,
)
from harness.usage import (
    MIB,
    ProcessEnded,
    peak_resident_mib,
    reset_peak_resident,
    written_bytes,
)

MB = 1_000_000
MODES = {"sync": ["--majority", "--save-sync"], "default": []}
# Clients use this node, which is never stopped.
ENTRY = "a"
RESTARTED = "b"
JOINER = "d"
ADDRESSES = {name: f"127.0.1.{number}" for number, name in enumerate("abcd", 1)}
TAG = "{large}"
# The shares of the commands that write, and that go to the tag if it has data.
WRITES = 0.1
TAGGED = 0.1
WRITTEN_KEYS = 5_000
CONNECTIONS_MAX = 3_000
# Seconds that the clients wait for their last replies.
REPLY_TIMEOUT = 30
COLUMNS = ["mode", "change", "seconds", "commands", "failed", "longest s"]
COLUMNS += ["sent MB", "written MB", "peak MB", "received MB", "held MB"]

# The cells of a row, by their columns.
Figures = dict[str, float | str]


def prepare_network() -> None:
    """Counts the UDP bytes that reach each node. Clients use TCP."""
    claim_network()
    run_line("nft add table ip bench")
    run_line("nft add chain ip bench input { type filter hook input priority 0 ; }")
    for name, address in ADDRESSES.items():
        run_line(f"nft add counter ip bench to_{name}")
        run_line(f"nft add rule ip bench input ip daddr {address} ip protocol udp counter name to_{name}")


def received_bytes(name: str) -> int:
    words = run_line(f"nft list counter ip bench to_{name}").split()
    return int(words[words.index("bytes") + 1])


def sent_bytes() -> int:
    return sum(received_bytes(name) for name in ADDRESSES)


@contextlib.contextmanager
def limited_links(mb_per_second: float) -> Iterator[None]:
    """Limits what each node sends to the others. A link queues 20 ms, and at least three of the largest packets."""
    rate = int(mb_per_second * MB)
    run_line("tc qdisc add dev lo root handle 1: htb")
    for number, address in enumerate(ADDRESSES.values(), 1):
        link = f"1:{number}"
        run_line(
            f"tc class add dev lo parent 1: classid {link} htb rate {rate}bps burst 256k cburst 256k quantum 65536"
        )
        run_line(f"tc qdisc add dev lo parent {link} bfifo limit {max(rate // 50, 3 * 65_536)}")
        from_node = f"match ip src {address} match ip protocol {socket.IPPROTO_UDP:d} 0xff"
        run_line(f"tc filter add dev lo parent 1: protocol ip u32 {from_node} flowid {link}")
    try:
        yield
    finally:
        run_line("tc qdisc del dev lo root")


class MeteredCluster(Cluster):
    """Nodes with an address each, whose use of disks and memory also counts after they have ended."""

    def __init__(self, program: str, options: list[str]) -> None:
        hosts = [Host(name, address) for name, address in ADDRESSES.items() if name != JOINER]
        super().__init__(program, hosts, options, saves=True)
        self.add_host(Host(JOINER, ADDRESSES[JOINER]))
        self.peak_of_ended = 0

    def settle(self) -> None:
        # The newest node is asked first, because the others may not know of it yet.
        for name in reversed(self.processes):
            self.check(name, seconds=900)

    def end(self, name: str, stop_signal: signal.Signals) -> None:
        process = self.processes[name]
        self.peak_of_ended = self.peak_bytes()
        process.send_signal(stop_signal)
        while process.poll() is None:
            # The node may end between the poll and this reading. Then the previous reading counts.
            with contextlib.suppress(ProcessEnded):
                self.peak_of_ended = self.peak_bytes()
            time.sleep(0.05)
        if stop_signal == signal.SIGTERM and process.returncode != 0:
            self.exit_with_log(name, "did not stop gracefully")
        self.stop(stop_signal, [name])

    def start_and_settle(self, name: str) -> Figures:
        """Returns the figures of that node."""
        before = received_bytes(name)
        self.start([name])
        self.settle()
        received = received_bytes(name) - before
        data = json.loads(self.ask(name, "data", "--json"))
        return {"received MB": received / MB, "held MB": data["bytes"] / MB}

    def written_bytes(self) -> int:
        return written_bytes(self.processes.values())

    def peak_bytes(self) -> int:
        peak_mib = max(map(peak_resident_mib, self.processes.values()))
        return max(self.peak_of_ended, round(peak_mib * MIB))

    def reset_peak(self) -> None:
        self.peak_of_ended = 0
        for process in self.processes.values():
            reset_peak_resident(process)


class Request(NamedTuple):
    encoded: bytes
    correct_reply: bytes


class Values:
    """Numbered values under one prefix. Each begins with its number, so that a short read can check it."""

    def __init__(self, prefix: str, count: int, sizes: list[int]) -> None:
        self.prefix = prefix
        self.count = count
        self.sizes = sizes

    def fill(self, port: int) -> None:
        batch = max(1, min(1_000, MB // max(self.sizes)))

        def write_batch(numbers: Sequence[int]) -> None:
            draw = random.Random(numbers[0])
            commands = []
            for number in numbers:
                value = f"{number:08}".ljust(draw.randint(*self.sizes), "x")
                commands.append(["SET", f"{self.prefix}:{number}", value])
            with Client(port) as client:
                client.pipeline_with_retries(commands)

        with ThreadPoolExecutor(8) as pool:
            list(pool.map(write_batch, batches(range(self.count), batch)))

    def draw_request(self) -> Request:
        if random.random() < WRITES:
            key = f"{self.prefix}:small:{random.randrange(WRITTEN_KEYS)}"
            return Request(encode("SET", key, "x" * 50), b"+OK\r\n")
        if self.count == 0:
            return Request(encode("EXISTS", f"{self.prefix}:{random.random()}"), b":0\r\n")
        number = random.randrange(self.count)
        return Request(encode("GETRANGE", f"{self.prefix}:{number}", 0, 7), b"$8\r\n%08d\r\n" % number)


class Pending(NamedTuple):
    connection: socket.socket
    sent_at: float
    correct_reply: bytes


class Users:
    """Sends commands at a fixed rate. Each takes an idle connection, so that a slow reply delays no other command.

    The harness's asyncio pool needs almost three times the CPU time, which the nodes would lack at this rate.
    """

    def __init__(self, port: int, rate: int, plain: Values, tagged: Values) -> None:
        self.port = port
        self.rate = rate
        self.plain = plain
        self.tagged = tagged
        self.commands = 0
        self.longest_wait = 0.0
        self.failures: collections.Counter[str] = collections.Counter()
        self.idle: list[socket.socket] = []
        self.waiting = selectors.DefaultSelector()

    def run(self, stop: threading.Event) -> None:
        started_at = time.monotonic()
        while not stop.is_set():
            for _ in range(int((time.monotonic() - started_at) * self.rate) - self.commands):
                self.send()
            self.receive()
        deadline = time.monotonic() + REPLY_TIMEOUT
        while self.waiting.get_map() and time.monotonic() < deadline:
            self.receive()
        for key in list(self.waiting.get_map().values()):
            self.finish(key.data, "no reply")
        for connection in self.idle:
            connection.close()
        self.waiting.close()

    def send(self) -> None:
        self.commands += 1
        if len(self.waiting.get_map()) >= CONNECTIONS_MAX:
            self.failures["no idle connection"] += 1
            return
        values = self.tagged if self.tagged.count and random.random() < TAGGED else self.plain
        request = values.draw_request()
        sent_at = time.monotonic()
        connection = self.idle.pop() if self.idle else socket.create_connection(("127.0.0.1", self.port), REPLY_TIMEOUT)
        connection.sendall(request.encoded)
        self.waiting.register(connection, selectors.EVENT_READ, Pending(connection, sent_at, request.correct_reply))

    def receive(self) -> None:
        for key, _ in self.waiting.select(0.005):
            pending: Pending = key.data
            try:
                # Replies are short, so each arrives in one piece.
                reply = pending.connection.recv(4096)
            except ConnectionError:
                reply = b""
            self.finish(pending, None if reply == pending.correct_reply else failure_of(reply))

    def finish(self, pending: Pending, failure: str | None) -> None:
        connection = pending.connection
        self.waiting.unregister(connection)
        self.longest_wait = max(self.longest_wait, time.monotonic() - pending.sent_at)
        if failure:
            self.failures[failure] += 1
            connection.close()
        else:
            self.idle.append(connection)


def failure_of(reply: bytes) -> str:
    if reply.startswith(b"-"):
        return reply[1:].split()[0].decode()
    return "wrong value" if reply else "closed"


def restart(cluster: MeteredCluster) -> Figures:
    cluster.end(RESTARTED, signal.SIGTERM)
    return cluster.start_and_settle(RESTARTED)


def crash(cluster: MeteredCluster) -> Figures:
    cluster.end(RESTARTED, signal.SIGKILL)
    time.sleep(1)
    return cluster.start_and_settle(RESTARTED)


def join(cluster: MeteredCluster) -> Figures:
    return cluster.start_and_settle(JOINER)


def leave(cluster: MeteredCluster) -> Figures:
    cluster.end(JOINER, signal.SIGTERM)
    cluster.settle()
    return {}


# Each returns once the cluster has settled, with its own figures.
CHANGES = {"restart": restart, "crash": crash, "join": join, "leave": leave}


def measure(cluster: MeteredCluster, change: Callable[[MeteredCluster], Figures], users: Users) -> Figures:
    cluster.reset_peak()
    sent = sent_bytes()
    written = cluster.written_bytes()
    started_at = time.monotonic()
    with in_threads([users.run]):
        figures = change(cluster)
        figures["seconds"] = time.monotonic() - started_at
        # Without --save-sync, the files are up to a second behind.
        time.sleep(1.5)
    return figures | {
        "commands": users.commands,
        "failed": users.failures.total(),
        "longest s": f"{users.longest_wait:.2f}",
        "sent MB": (sent_bytes() - sent) / MB,
        "written MB": (cluster.written_bytes() - written) / MB,
        "peak MB": cluster.peak_bytes() // MB,
    }


def print_row(cells: Sequence[float | str], remarks: Sequence[str] = ()) -> None:
    texts = [f"{cell:.1f}" if isinstance(cell, float) else str(cell) for cell in cells]
    print(*(text.rjust(max(8, len(column) + 1)) for text, column in zip(texts, COLUMNS)), *remarks, flush=True)


def measure_mode(mode: str, arguments: Namespace) -> None:
    sizes = sorted(arguments.sizes)
    plain = Values("plain", arguments.values, sizes)
    tagged = Values(TAG, round(arguments.tagged * MB * 2 / sum(sizes)), sizes)
    entries_max = max(2_000_000, 2 * (plain.count + tagged.count))
    options = [*MODES[mode], "--max-memory", arguments.max_memory, "--max-entries", str(entries_max)]
    with MeteredCluster(arguments.program, options).running() as cluster:
        plain.fill(cluster.ports[ENTRY])
        tagged.fill(cluster.ports[ENTRY])
        cluster.settle()
        with limited_links(arguments.link) if arguments.link else contextlib.nullcontext():
            for name in [name for name in CHANGES if name in arguments.only]:
                if name == "leave" and JOINER not in cluster.processes:
                    join(cluster)
                users = Users(cluster.ports[ENTRY], arguments.rate, plain, tagged)
                figures = {"mode": mode, "change": name} | measure(cluster, CHANGES[name], users)
                failures = [f" {kind}: {count}" for kind, count in users.failures.items()]
                print_row([figures.get(column, "-") for column in COLUMNS], failures)


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--modes", choices=MODES, nargs="+", default=list(MODES))
    parser.add_argument("--only", choices=CHANGES, nargs="+", default=list(CHANGES))
    parser.add_argument("--values", type=int, default=18_000, help="how many values have no tag")
    parser.add_argument("--sizes", type=int, nargs=2, default=[10_000, 100_000], help="least and most bytes of a value")
    parser.add_argument(
        "--tagged", type=float, default=0, help="MB under one {tag}, which gets a tenth of the commands"
    )
    parser.add_argument("--link", type=float, default=100, help="MB/s that each node can send; 0 is no limit")
    parser.add_argument("--rate", type=int, default=1_000, help="commands a second, of which a tenth write")
    parser.add_argument("--max-memory", default="1GiB", help="of each node; it has to hold all data during a restart")
    arguments = parser.parse_args()
    require("ip", "tc", "nft")
    raise_open_files_limit()
    prepare_network()
    print_row(COLUMNS)
    for mode in arguments.modes:
        measure_mode(mode, arguments)


if __name__ == "__main__":
    run_benchmark(main)
