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
import os
import random
import resource
import selectors
import signal
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import Cluster, argument_parser, require, run_benchmark
from redis_client import Client, encode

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


def output_of(command):
    return subprocess.run(command.split(), check=True, stdout=subprocess.PIPE, text=True).stdout


def prepare_network():
    """Counts the UDP bytes that reach each node. Clients use TCP."""
    if output_of("ip link show up"):
        sys.exit("this benchmark changes its network: run it with `unshare --net --map-root-user`")
    output_of("ip link set lo up")
    output_of("nft add table ip bench")
    output_of("nft add chain ip bench input { type filter hook input priority 0 ; }")
    for name, address in ADDRESSES.items():
        output_of(f"nft add counter ip bench to_{name}")
        output_of(f"nft add rule ip bench input ip daddr {address} ip protocol udp counter name to_{name}")


def received_bytes(name):
    words = output_of(f"nft list counter ip bench to_{name}").split()
    return int(words[words.index("bytes") + 1])


def sent_bytes():
    return sum(received_bytes(name) for name in ADDRESSES)


@contextlib.contextmanager
def limited_links(mb_per_second):
    """Limits what each node sends to the others. A link queues 20 ms, and at least three of the largest packets."""
    rate = int(mb_per_second * MB)
    output_of("tc qdisc add dev lo root handle 1: htb")
    for number, address in enumerate(ADDRESSES.values(), 1):
        link = f"1:{number}"
        output_of(f"tc class add dev lo parent 1: classid {link} htb rate {rate}bps burst 256k cburst 256k quantum 65536")
        output_of(f"tc qdisc add dev lo parent {link} bfifo limit {max(rate // 50, 3 * 65_536)}")
        from_node = f"match ip src {address} match ip protocol {socket.IPPROTO_UDP:d} 0xff"
        output_of(f"tc filter add dev lo parent 1: protocol ip u32 {from_node} flowid {link}")
    try:
        yield
    finally:
        output_of("tc qdisc del dev lo root")


def process_figure(pid, file, field):
    """Returns a number from /proc. A process that has just ended has no figures about memory, and gives 0."""
    for line in Path(f"/proc/{pid}/{file}").read_text().splitlines():
        if line.startswith(f"{field}:"):
            return int(line.split()[1])
    return 0


class MeteredCluster(Cluster):
    """Nodes with an address each, whose use of disks and memory also counts after they have ended."""

    def __init__(self, program, options):
        super().__init__(program, [name for name in ADDRESSES if name != JOINER], options=options, saves=True)
        self.peak_of_ended = 0

    def node_command(self, name):
        command = [self.program, "node", "--identity", name, "--admin", f"./{name}.sock", "--log-format", "json"]
        command += ["--listen", f"{ADDRESSES[name]}:7946", "--redis", "127.0.0.1:0"]
        command += ["--seed", ",".join(f"{ADDRESSES[seed]}:7946" for seed in self.names)]
        return [*command, "--expect", str(len(self.names)), "--save", self.saved_directory(name), *self.options]

    def settle(self):
        # The newest node is asked first, because the others may not know of it yet.
        for name in reversed(self.processes):
            self.run("check", "--wait", "900", "--admin", f"./{name}.sock")

    def end(self, name, stop_signal):
        process = self.processes[name]
        self.peak_of_ended = self.peak_bytes()
        process.send_signal(stop_signal)
        while process.poll() is None:
            self.peak_of_ended = self.peak_bytes()
            time.sleep(0.05)
        if stop_signal == signal.SIGTERM and process.returncode != 0:
            sys.exit(f"{name} did not stop gracefully. Its log:\n{self.log_path(name).read_text()}")
        self.stop(stop_signal, [name])

    def start_and_settle(self, name):
        """Returns the figures of that node."""
        before = received_bytes(name)
        self.start([name])
        self.settle()
        received = received_bytes(name) - before
        command = [self.program, "data", "--json", "--admin", f"./{name}.sock"]
        data = subprocess.check_output(command, cwd=self.directory)
        return {"received MB": received / MB, "held MB": json.loads(data)["bytes"] / MB}

    def pids(self):
        return [process.pid for process in self.processes.values()]

    def written_bytes(self):
        # Linux adds the figures of ended processes to those of their parent.
        return sum(process_figure(pid, "io", "write_bytes") for pid in [os.getpid(), *self.pids()])

    def peak_bytes(self):
        return max(self.peak_of_ended, *(1024 * process_figure(pid, "status", "VmHWM") for pid in self.pids()))

    def reset_peak(self):
        self.peak_of_ended = 0
        for pid in self.pids():
            Path(f"/proc/{pid}/clear_refs").write_text("5")


class Values:
    """Numbered values under one prefix. Each begins with its number, so that a short read can check it."""

    def __init__(self, prefix, count, sizes):
        self.prefix = prefix
        self.count = count
        self.sizes = sizes

    def fill(self, port):
        batch = max(1, min(1_000, MB // max(self.sizes)))

        def write_batch(first):
            draw = random.Random(first)
            commands = []
            for number in range(first, min(first + batch, self.count)):
                value = f"{number:08}".ljust(draw.randint(*self.sizes), "x")
                commands.append(["SET", f"{self.prefix}:{number}", value])
            with Client(port) as client:
                client.pipeline_with_retries(commands)

        with ThreadPoolExecutor(8) as pool:
            list(pool.map(write_batch, range(0, self.count, batch)))

    def draw_command(self):
        """Returns an encoded command and its correct reply."""
        if random.random() < WRITES:
            return encode("SET", f"{self.prefix}:small:{random.randrange(WRITTEN_KEYS)}", "x" * 50), b"+OK\r\n"
        if self.count == 0:
            return encode("EXISTS", f"{self.prefix}:{random.random()}"), b":0\r\n"
        number = random.randrange(self.count)
        return encode("GETRANGE", f"{self.prefix}:{number}", 0, 7), b"$8\r\n%08d\r\n" % number


class Users:
    """Sends commands at a fixed rate. Each takes an idle connection, so that a slow reply delays no other command."""

    def __init__(self, port, rate, plain, tagged):
        self.port = port
        self.rate = rate
        self.plain = plain
        self.tagged = tagged
        self.commands = 0
        self.longest_wait = 0.0
        self.failures: collections.Counter[str] = collections.Counter()
        self.idle: list[socket.socket] = []
        self.waiting = selectors.DefaultSelector()
        self.stop = threading.Event()

    @contextlib.contextmanager
    def running(self):
        with ThreadPoolExecutor(1) as pool:
            thread = pool.submit(self.run)
            try:
                yield
            finally:
                self.stop.set()
            thread.result()

    def run(self):
        started_at = time.monotonic()
        while not self.stop.is_set():
            for _ in range(int((time.monotonic() - started_at) * self.rate) - self.commands):
                self.send()
            self.receive()
        deadline = time.monotonic() + REPLY_TIMEOUT
        while self.waiting.get_map() and time.monotonic() < deadline:
            self.receive()
        for key in list(self.waiting.get_map().values()):
            self.finish(key, "no reply")
        for connection in self.idle:
            connection.close()
        self.waiting.close()

    def send(self):
        self.commands += 1
        if len(self.waiting.get_map()) >= CONNECTIONS_MAX:
            self.failures["no idle connection"] += 1
            return
        values = self.tagged if self.tagged.count and random.random() < TAGGED else self.plain
        command, expected = values.draw_command()
        sent_at = time.monotonic()
        connection = self.idle.pop() if self.idle else socket.create_connection(("127.0.0.1", self.port), REPLY_TIMEOUT)
        connection.sendall(command)
        self.waiting.register(connection, selectors.EVENT_READ, (connection, sent_at, expected))

    def receive(self):
        for key, _ in self.waiting.select(0.005):
            connection, _, expected = key.data
            try:
                # Replies are short, so each arrives in one piece.
                reply = connection.recv(4096)
            except ConnectionError:
                reply = b""
            self.finish(key, None if reply == expected else failure_of(reply))

    def finish(self, key, failure):
        connection, sent_at, _ = key.data
        self.waiting.unregister(connection)
        self.longest_wait = max(self.longest_wait, time.monotonic() - sent_at)
        if failure:
            self.failures[failure] += 1
            connection.close()
        else:
            self.idle.append(connection)


def failure_of(reply):
    if reply.startswith(b"-"):
        return reply[1:].split()[0].decode()
    return "wrong value" if reply else "closed"


def restart(cluster):
    cluster.end(RESTARTED, signal.SIGTERM)
    return cluster.start_and_settle(RESTARTED)


def crash(cluster):
    cluster.end(RESTARTED, signal.SIGKILL)
    time.sleep(1)
    return cluster.start_and_settle(RESTARTED)


def join(cluster):
    return cluster.start_and_settle(JOINER)


def leave(cluster):
    cluster.end(JOINER, signal.SIGTERM)
    cluster.settle()
    return {}


# Each returns once the cluster has settled, with its own figures.
CHANGES = {"restart": restart, "crash": crash, "join": join, "leave": leave}


def measure(cluster, change, users):
    cluster.reset_peak()
    sent = sent_bytes()
    written = cluster.written_bytes()
    started_at = time.monotonic()
    with users.running():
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


def print_row(cells, remarks=()):
    texts = [f"{cell:.1f}" if isinstance(cell, float) else str(cell) for cell in cells]
    print(*(text.rjust(max(8, len(column) + 1)) for text, column in zip(texts, COLUMNS)), *remarks, flush=True)


def measure_mode(mode, arguments):
    sizes = sorted(arguments.sizes)
    plain = Values("plain", arguments.values, sizes)
    tagged = Values(TAG, round(arguments.tagged * MB * 2 / sum(sizes)), sizes)
    entries_max = max(2_000_000, 2 * (plain.count + tagged.count))
    options = [*MODES[mode], "--max-memory", arguments.max_memory, "--max-entries", str(entries_max)]
    with MeteredCluster(arguments.program, options) as cluster:
        cluster.start()
        cluster.settle()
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


def main():
    parser = argument_parser(__doc__)
    parser.add_argument("--modes", choices=MODES, nargs="+", default=list(MODES))
    parser.add_argument("--only", choices=CHANGES, nargs="+", default=list(CHANGES))
    parser.add_argument("--values", type=int, default=18_000, help="how many values have no tag")
    parser.add_argument("--sizes", type=int, nargs=2, default=[10_000, 100_000], help="least and most bytes of a value")
    parser.add_argument("--tagged", type=float, default=0, help="MB under one {tag}, which gets a tenth of the commands")
    parser.add_argument("--link", type=float, default=100, help="MB/s that each node can send; 0 is no limit")
    parser.add_argument("--rate", type=int, default=1_000, help="commands a second, of which a tenth write")
    parser.add_argument("--max-memory", default="1GiB", help="of each node; it has to hold all data during a restart")
    arguments = parser.parse_args()
    require("ip", "tc", "nft")
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    prepare_network()
    print_row(COLUMNS)
    for mode in arguments.modes:
        measure_mode(mode, arguments)


if __name__ == "__main__":
    run_benchmark(main)
