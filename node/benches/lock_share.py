#!/usr/bin/env python3
"""Measures which share of three nodes' CPU time runs under the lock of a store. Its inverse bounds the cores of a node.

    CARGO_PROFILE_RELEASE_STRIP=false CARGO_PROFILE_RELEASE_DEBUG=line-tables-only cargo build --release
    node/benches/lock_share.py target/release/swimring

Needs Linux, perf with the right to sample the kernel, readelf, llvm-symbolizer and redis-benchmark. A sample counts if
its stack has a function that holds the lock, whether inlined or not. Prints one line of JSON for each load.
"""

import json
import re
import subprocess
import sys
from typing import NamedTuple

from harness.cluster import Cluster
from harness.hosts import on_loopback
from harness.processes import find, run
from harness.redis_benchmark import Load
from harness.script import argument_parser, require, run_benchmark

LOADS = {
    "Pipelined `SET`": Load("set", requests=1_000_000, pipeline=16),
    "Pipelined `GET`": Load("get", requests=2_000_000, pipeline=16),
    "`SET`": Load("set", requests=200_000),
}
# The functions that hold the lock, by the end of their file's path. The last two run in the task that sends copies.
LOCK_HOLDERS = {
    "/store.rs": {"with", "change", "release"},
    "/store/operations.rs": {"attempt"},
    "/store/driver.rs": {"handle_timeout"},
    "/replica/delegation.rs": {"poll_request", "handle_answer"},
}


class Frame(NamedTuple):
    function: str
    path: str

    def holds_lock(self) -> bool:
        # The name is a whole path, or only its last part with generic arguments.
        name = re.sub(r"::h[0-9a-f]{16}.*", "", self.function)
        last_part = name.rpartition("::")[2] if name.startswith("swimring") else name.partition("<")[0]
        return any(self.path.endswith(file) and last_part in names for file, names in LOCK_HOLDERS.items())


def record(cluster: Cluster, load: Load) -> list[list[int]]:
    """Returns the stack of each sample, as offsets in the program's file."""
    profile = str(cluster.directory / "perf.data")
    nodes = ",".join(str(process.pid) for process in cluster.processes.values())
    sampling = ["--freq", "700", "--call-graph", "dwarf,16384", "--pid", nodes, "--output", profile]
    run("perf", "record", *sampling, "--", *load.command_line(cluster.ports["a"]))
    samples = run("perf", "script", "--input", profile, "--fields", "ip,dso", "--no-inline").split("\n\n")
    own_frame = re.compile(rf"([0-9a-f]+) \({re.escape(cluster.program)}\)")
    return [[int(offset, 16) for offset in own_frame.findall(sample)] for sample in samples if sample.strip()]


def frames_at(program: str, offsets: list[int]) -> dict[int, list[Frame]]:
    """An offset has several frames where functions were inlined."""
    code = find(r"LOAD +(\w+) (\w+) .* R E ", run("readelf", "--segments", "--wide", program))
    shift = int(code[2], 16) - int(code[1], 16)
    addresses = "".join(f"{offset + shift:#x}\n" for offset in offsets)
    command = ["llvm-symbolizer", "--output-style=JSON", f"--obj={program}"]
    lines = subprocess.run(command, input=addresses, stdout=subprocess.PIPE, text=True, check=True).stdout.splitlines()
    return {
        offset: [Frame(symbol["FunctionName"], symbol["FileName"]) for symbol in json.loads(line)["Symbol"]]
        for offset, line in zip(offsets, lines, strict=True)
    }


def lock_share(program: str, stacks: list[list[int]]) -> float:
    frames = frames_at(program, list({offset for stack in stacks for offset in stack}))
    locked = {offset for offset, inlined in frames.items() if any(frame.holds_lock() for frame in inlined)}
    if not locked:
        sys.exit(f"{program} lacks line tables: build it as `--help` says")
    return sum(not locked.isdisjoint(stack) for stack in stacks) / len(stacks)


def main() -> None:
    arguments = argument_parser(__doc__).parse_args()
    require("perf", "readelf", "llvm-symbolizer", "redis-benchmark")
    with Cluster(arguments.program, on_loopback(["a", "b", "c"])).running() as cluster:
        # Opens the connections, and creates the keys.
        Load("set", requests=500_000, pipeline=16).run(cluster.ports["a"])
        for title, load in LOADS.items():
            stacks = record(cluster, load)
            share = round(lock_share(cluster.program, stacks), 3)
            print(json.dumps({"title": title, "lock_share": share, "samples": len(stacks)}), flush=True)


if __name__ == "__main__":
    run_benchmark(main)
