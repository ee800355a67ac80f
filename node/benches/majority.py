#!/usr/bin/env python3
"""Measures `--majority` on real processes.

rates     reads and writes beside the default mode, and with --save-sync beside three members of etcd
changes   failed calls and the longest wait in restarts, growth and crashes
large     the start of 48 nodes and a restart of one, beside the default mode
switches  lost writes when the rule is turned on and off, and in an upgrade from --earlier and back
"""

import contextlib
import itertools
import json
import re
import resource
import signal
import statistics
import subprocess
import sys
import threading
import time

from cluster import Cluster, Servers, argument_parser, cpu_seconds, free_port, require, run_benchmark
from redis_client import Client, ErrorReply, Load

THREE = ["a", "b", "c"]
MAJORITY = ["--majority"]
GOSSIP_PORTS = itertools.count(21_000)
ROUNDS = 5
WRITERS = 12
KEYS_OF_WRITER = 50


class Etcd(Servers):
    """Three members with their default settings. h2load calls the leader over gRPC, with one key."""

    def start(self):
        require("etcd", "etcdctl", "h2load")
        self.ports = {name: free_port() for name in THREE}
        peers = {name: f"http://127.0.0.1:{free_port()}" for name in THREE}
        for name, peer in peers.items():
            client = f"http://127.0.0.1:{self.ports[name]}"
            command = ["etcd", "--name", name, "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]
            command += ["--listen-client-urls", client, "--advertise-client-urls", client]
            self.spawn(name, [*command, "--initial-cluster", ",".join(map("=".join, peers.items()))])
        for name in THREE:
            self.wait_until(name, lambda port: self.status(port).get("leader"))

    def status(self, port):
        command = ["etcdctl", "--endpoints", f"127.0.0.1:{port}", "endpoint", "status", "-w", "json"]
        result = subprocess.run(command, capture_output=True)
        return json.loads(result.stdout)[0]["Status"] if result.returncode == 0 else {}

    def rate(self, load):
        statuses = {port: self.status(port) for port in self.ports.values()}
        [port] = [port for port, status in statuses.items() if status["leader"] == status["header"]["member_id"]]
        writes = load.command == "set"
        # In protobuf: field 1 is the key, and field 2 a value of 128 bytes. A range is linearizable by default.
        message = b"\x0a\x03key" + (b"\x12\x80\x01" + b"x" * 128 if writes else b"")
        body = self.directory / "request"
        body.write_bytes(len(message).to_bytes(5, "big") + message)
        command = ["h2load", "-n", str(load.requests), "-c", str(load.clients), "-d", body]
        command += ["-H", "content-type: application/grpc", "-H", "te: trailers"]
        command += [f"http://127.0.0.1:{port}/etcdserverpb.KV/{'Put' if writes else 'Range'}"]
        output = subprocess.run(command, capture_output=True, text=True, check=True).stdout
        revisions = self.status(port)["header"]["revision"] - statuses[port]["header"]["revision"]
        received = int(re.search(r"\((\d+)\) data", output)[1])
        if revisions != writes * load.requests or not writes and received < load.value_bytes * load.requests:
            sys.exit(f"etcd has not served all requests:\n{output}")
        return float(re.search(r"([\d.]+) req/s", output)[1])


class Nodes(Cluster):
    def rate(self, load):
        return load.run(self.ports["a"]).per_second

    def restart(self, name, stop_signal=signal.SIGTERM):
        self.stop(stop_signal, [name])
        self.start([name])
        self.settle()

    def settle(self):
        self.run("check", "--wait", "180", "--admin", f"./{min(self.processes)}.sock")

    def node_command(self, name):
        """A node that is not among the first names is no seed of theirs."""
        if name in self.names:
            return super().node_command(name)
        self.gossip_addresses[name] = "127.0.0.1:0"
        command = [str(word).removesuffix(",127.0.0.1:0") for word in super().node_command(name)]
        del self.gossip_addresses[name]
        return command

    def summary(self):
        command = [self.program, "status", "--admin", "./a.sock"]
        return subprocess.run(command, cwd=self.directory, capture_output=True, text=True).stdout.splitlines()[0]


@contextlib.contextmanager
def running(program, options, saves=False, names=THREE):
    with Nodes(program, names, options=options, saves=saves) as nodes:
        # Below the ports that the system hands out, so that no node takes that of one which starts later.
        nodes.gossip_addresses = {name: f"127.0.0.1:{next(GOSSIP_PORTS)}" for name in names}
        nodes.start()
        nodes.settle()
        yield nodes


def clients_cpu_seconds():
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def compare(ours, theirs, peer, requests):
    for command in ["set", "get"]:
        rounds = {ours: [], theirs: []}
        for _, servers in itertools.product(range(ROUNDS), rounds):
            clients_before = clients_cpu_seconds()
            servers_before = cpu_seconds(servers.processes.values())
            rate = servers.rate(Load(command, requests))
            of_clients = clients_cpu_seconds() - clients_before
            of_servers = cpu_seconds(servers.processes.values()) - servers_before
            rounds[servers].append((rate, of_clients / (of_clients + of_servers)))
        [(rate, share), (their_rate, their_share)] = map(statistics.median_low, rounds.values())
        print(
            f"{command}: {rate:.0f}/s, {peer} {their_rate:.0f}/s, ratio {rate / their_rate:.2f};"
            f" the clients took {share:.0%} and {their_share:.0%} of the CPU time"
        )


def rates(arguments):
    with running(arguments.program, MAJORITY) as ours, running(arguments.program, []) as default:
        compare(ours, default, "default mode", 150_000)
    with running(arguments.program, [*MAJORITY, "--save-sync"], saves=True) as ours, Etcd() as etcd:
        etcd.start()
        compare(ours, etcd, "etcd", 30_000)


class Writers:
    """Increments counters at one node. A count that does not rise shows a lost write."""

    def __init__(self, nodes):
        self.nodes = nodes
        self.counts = {}
        self.waits = []
        self.errors = []
        self.lost = []

    @contextlib.contextmanager
    def beside(self, *disturbed):
        """Writes during the block, and to all counters after it."""
        port = self.nodes.ports[min(set(THREE) - set(disturbed))]
        done = threading.Event()
        threads = [threading.Thread(target=self.write, args=(port, number, done)) for number in range(WRITERS)]
        for thread in threads:
            thread.start()
        try:
            time.sleep(0.5)
            yield
        finally:
            done.set()
            for thread in threads:
                thread.join()

    def write(self, port, writer, done):
        with Client(port) as client:
            is_last = False
            while not is_last:
                is_last = done.is_set()
                for number in range(KEYS_OF_WRITER):
                    self.increment(client, f"{writer}.{number}")
                    time.sleep(0.005)

    def increment(self, client, key):
        began = time.monotonic()
        [reply] = client.pipeline([("HINCRBY", key, "count", 1)])
        self.waits.append(time.monotonic() - began)
        if isinstance(reply, ErrorReply):
            self.errors.append(str(reply))
            return
        if int(reply) <= self.counts.get(key, 0):
            self.lost.append(key)
        self.counts[key] = int(reply)

    def report(self, what):
        example = f" (such as: {self.errors[0]})" if self.errors else ""
        print(
            f"{what}: {len(self.waits)} writes, {len(self.lost)} lost, {len(self.errors)} failed{example},"
            f" longest wait {max(self.waits):.2f} s"
        )
        for records in (self.waits, self.errors, self.lost):
            records.clear()


def roll(nodes, writers, crashing=None):
    for name in THREE:
        with writers.beside(name):
            nodes.restart(name, signal.SIGKILL if name == crashing else signal.SIGTERM)


def changes(arguments):
    with running(arguments.program, [*MAJORITY, "--save-sync"], saves=True) as nodes:
        nodes.rate(Load("set", 100_000))
        writers = Writers(nodes)
        roll(nodes, writers)
        writers.report("rolling restart")
        with writers.beside():
            nodes.start(list("defghij"))
            nodes.run("check", "--wait", "60", "--admin", "./j.sock")
            nodes.stop(signal.SIGTERM, list("defghij"))
            nodes.settle()
        writers.report("from 3 to 10 nodes and back")
        for name in THREE:
            with writers.beside(name):
                nodes.stop(signal.SIGKILL, [name])
            writers.report(f"crash of {name}")
            nodes.start([name])
            nodes.settle()


def large(arguments):
    for options in ([], MAJORITY):
        began = time.monotonic()
        with running(arguments.program, options, names=["a", *(f"n{number}" for number in range(47))]) as nodes:
            started_in = time.monotonic() - began
            nodes.rate(Load("set", 20_000))
            began = time.monotonic()
            nodes.restart("n7")
            restarted_in = time.monotonic() - began
            print(f"{' '.join(options) or 'default mode'}: start {started_in:.1f} s, restart {restarted_in:.1f} s")


def switches(arguments):
    setups = {"the default mode": (arguments.program, [])}
    if arguments.earlier:
        setups["the earlier release"] = (arguments.earlier, MAJORITY)
    for name, setup in setups.items():
        with running(*setup, saves=True) as nodes:
            writers = Writers(nodes)
            for crashing, direction in itertools.product([None, "b"], ["from", "back to"]):
                nodes.program, nodes.options = (arguments.program, MAJORITY) if direction == "from" else setup
                roll(nodes, writers, crashing)
                # The voters turn epochs on with their next poll.
                with writers.beside():
                    time.sleep(4)
                writers.report(f"{direction} {name}{' with a crash' if crashing else ''}")
                print(f"  {nodes.summary()}")


def main():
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
