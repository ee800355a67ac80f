"""Starts the servers that the benchmarks measure, waits for them, and stops them. Needs Linux.

Each group of servers is a context manager with a temporary directory. Leaving it ends the processes and removes
the directory, also after an error or Ctrl-C.
"""

import argparse
import contextlib
import json
import multiprocessing
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from redis_client import Client, ErrorReply

# Seconds. Long enough to load 1 GiB on a busy machine.
START_TIMEOUT = 120
EXIT_SIGNALS = [signal.SIGINT, signal.SIGTERM, signal.SIGHUP]


def argument_parser(description):
    """Returns a parser with the argument that all benchmarks take."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=os.path.abspath, help="the path of swimring")
    return parser


def run_benchmark(main):
    """Runs `main`. Signals raise an exception in it, so that it stops its servers before the script exits."""
    for number in EXIT_SIGNALS:
        signal.signal(number, exit_on_signal)
    try:
        main()
    except ErrorReply as error:
        sys.exit(f"cannot measure, because a server replied with an error: {error}")


def exit_on_signal(received, _frame):
    # A second Ctrl-C must not interrupt the cleanup.
    for number in EXIT_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    sys.exit(128 + received)


def require(*programs):
    """Exits unless all programs are installed, and names the missing ones."""
    missing = [program for program in programs if shutil.which(program) is None]
    if missing:
        sys.exit(f"this benchmark needs programs that were not found: {', '.join(missing)}")


def free_port(kind=socket.SOCK_STREAM):
    with socket.socket(type=kind) as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


def cpu_seconds(processes):
    """Returns the CPU time that the processes and their workers have used."""
    pids = {process.pid for process in processes}
    ticks = 0
    for pid in filter(str.isdigit, os.listdir("/proc")):
        try:
            stat = Path(f"/proc/{pid}/stat").read_text()
        except OSError:
            continue  # The process has ended meanwhile.
        # The name of the program may contain spaces, so count the fields that follow it. See proc(5).
        fields = stat.rpartition(")")[2].split()
        parent = int(fields[1])
        user_ticks = int(fields[11])
        system_ticks = int(fields[12])
        if int(pid) in pids or parent in pids:
            ticks += user_ticks + system_ticks
    return ticks / os.sysconf("SC_CLK_TCK")


def resident_mib(process):
    return status_mib(process, "VmRSS")


def peak_resident_mib(process):
    return status_mib(process, "VmHWM")


def status_mib(process, field):
    status = Path(f"/proc/{process.pid}/status").read_text()
    return int(re.search(rf"{field}:\s+(\d+) kB", status)[1]) / 1024


@contextlib.contextmanager
def in_background(function, *arguments):
    """Runs a function until the block ends. It gets its own process, so that it never waits for the caller's GIL."""
    process = multiprocessing.get_context("fork").Process(target=function, args=arguments, daemon=True)
    process.start()
    try:
        yield
    finally:
        process.kill()
        process.join()


class Servers:
    """Named processes in a temporary directory."""

    # Ends whatever still runs at the end of the block.
    final_signal = signal.SIGKILL

    def __init__(self):
        self.directory = None
        self.processes = {}
        # For each name, the TCP port for clients.
        self.ports = {}

    def __enter__(self):
        self.directory = Path(tempfile.mkdtemp(prefix="swimring-bench-"))
        return self

    def __exit__(self, *_exception):
        self.stop(self.final_signal)
        shutil.rmtree(self.directory)

    def spawn(self, name, command, stdout=None):
        """Starts a process. Its output goes to its log, unless `stdout` says otherwise."""
        with open(self.log_path(name), "a") as log:
            self.processes[name] = subprocess.Popen(command, cwd=self.directory, stdout=stdout or log, stderr=log)

    def stop(self, stop_signal, names=None):
        """Signals some or all processes and waits for their end. Returns the time at which all had the signal."""
        names = list(names or self.processes)
        for name in names:
            self.processes[name].send_signal(stop_signal)
        signalled_at = time.monotonic()
        for name in names:
            self.processes[name].communicate()
            del self.processes[name]
        return signalled_at

    def wait_until(self, name, is_ready):
        """Waits until `is_ready(port)` is true for the server `name`."""
        deadline = time.monotonic() + START_TIMEOUT
        while self.processes[name].poll() is None and time.monotonic() < deadline:
            with contextlib.suppress(ConnectionError):
                if is_ready(self.ports[name]):
                    return
            time.sleep(0.02)
        self.exit_with_log(name)

    def log_path(self, name):
        return self.directory / f"{name}.log"

    def exit_with_log(self, name):
        sys.exit(f"the server {name} did not become ready. Its log:\n{self.log_path(name).read_text()}")


class Cluster(Servers):
    """Swimring nodes on loopback. Each listens for clients on its `client_port`: "redis" or "front"."""

    def __init__(self, program, names, client_port="redis", options=(), saves=False):
        super().__init__()
        require(program)
        self.program = program
        self.names = list(names)
        self.client_port = client_port
        self.options = options
        self.saves = saves
        # A node keeps its address through restarts, so that any node can be the seed of the others.
        self.gossip_addresses = {name: f"127.0.0.1:{free_port(socket.SOCK_DGRAM)}" for name in names}

    def start(self, names=None, options_of=None):
        """Starts some or all nodes, and waits until they listen. `options_of` has further options for single nodes."""
        names = names or self.names
        options_of = options_of or {}
        for name in names:
            self.issue_certificate(name)
        for name in names:
            self.spawn(name, [*self.node_command(name), *options_of.get(name, [])], stdout=subprocess.PIPE)
        for name in names:
            addresses = self.processes[name].stdout.readline()
            if not addresses:
                self.exit_with_log(name)
            address = json.loads(addresses)[self.client_port]
            self.ports[name] = int(address.rpartition(":")[2])

    def settle(self):
        """Waits until the nodes agree on the members, and all values have their copies."""
        if len(self.names) > 1:
            self.run("check", "--wait", "60", "--admin", f"./{min(self.processes)}.sock")

    def saved_directory(self, name):
        return self.directory / f"{name}.saved"

    def issue_certificate(self, name):
        """Does nothing if the node has one already."""
        if not (self.directory / "ca").exists():
            self.run("certs", "ca", "--cluster", "bench", "--out", "ca")
        if not (self.directory / name).exists():
            self.run("certs", "issue", "--ca", "ca", "--name", name, "--out", name)

    def node_command(self, name):
        command = [self.program, "node", "--identity", name, "--admin", f"./{name}.sock", "--log-format", "json"]
        command += ["--listen", self.gossip_addresses[name], "--listen-calls", "127.0.0.1:0"]
        command += [f"--{self.client_port}", "127.0.0.1:0"]
        if len(self.names) > 1:
            command += ["--seed", ",".join(self.gossip_addresses.values()), "--expect", str(len(self.names))]
        if self.saves:
            command += ["--save", self.saved_directory(name)]
        return [*command, *self.options]

    def run(self, *arguments):
        result = subprocess.run([self.program, *arguments], cwd=self.directory, capture_output=True, text=True)
        if result.returncode != 0:
            sys.exit(f"`swimring {' '.join(arguments)}` failed:\n{result.stdout}{result.stderr}")


class Redis(Servers):
    """Redis servers to compare with. The first is the primary, and the others are its replicas."""

    def __init__(self, names, saves=False):
        super().__init__()
        require("redis-server")
        self.primary = names[0]
        self.saves = saves
        self.ports = {name: free_port() for name in names}

    def start(self):
        """Starts all servers, and waits until they listen."""
        for name in self.ports:
            self.spawn(name, self.server_command(name))
            self.wait_for_info(name, "loading:" if name == self.primary else "master_link_status:up")

    def settle(self):
        """Waits until the primary has finished rewriting its file."""
        self.wait_for_info(self.primary, "aof_rewrite_in_progress:0")

    def server_command(self, name):
        command = ["redis-server", "--bind", "127.0.0.1", "--port", str(self.ports[name])]
        command += ["--save", "", "--repl-diskless-sync-delay", "0"]
        if self.saves:
            command += ["--appendonly", "yes", "--appendfsync", "everysec", "--appenddirname", f"{name}.saved"]
        if name != self.primary:
            command += ["--replicaof", "127.0.0.1", str(self.ports[self.primary])]
        return command

    def wait_for_info(self, name, text):
        def has_text(port):
            with Client(port) as client:
                return text in client.call("INFO")

        self.wait_until(name, has_text)


@contextlib.contextmanager
def swimring_and_redis(program, saves=False):
    """Runs three nodes with one copy, and Redis with one replica. Clients connect to the server "a" of each."""
    with Cluster(program, ["a", "b", "c"], saves=saves) as swimring, Redis(["a", "b"], saves=saves) as redis:
        for servers in (swimring, redis):
            servers.start()
            servers.settle()
        yield {"swimring": swimring, "redis": redis}
