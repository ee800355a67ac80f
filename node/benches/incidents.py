#!/usr/bin/env python3
"""Compares the simulated impact of incidents with that on real processes. Needs `ip` and `nft`.

    unshare --net --map-root-user node/benches/incidents.py SWIMRING SWIMRING_SIM

Both get the same cuts, and the same reads and appends of Redis lists at random nodes.
"""

import asyncio
import contextlib
import json
import random
import statistics
import subprocess
import sys
import time
from dataclasses import dataclass
from typing import NamedTuple

from harness.cluster import Cluster
from harness.hosts import Host, claim_network
from harness.load import on_schedule
from harness.pool import ConnectionLost
from harness.processes import run
from harness.redis_client import RedisPool
from harness.resp import Command, ErrorReply, as_array
from harness.script import argument_parser, program_path, require, run_benchmark

RATE = 50
KEYS = 200
BEFORE_S = 10
AFTER_S = 8
SETTLES_S = 2
SEEDS = 9


@dataclass
class Incident:
    name: str
    zones: str
    """One letter for each node. The zone `a` is cut off."""
    cut_s: int
    times: int = 1
    is_one_way: bool = False
    options: str = "--copies 1"

    def hosts(self) -> list[Host]:
        return [Host(f"n{number}", f"127.0.1.{number}") for number in range(1, len(self.zones) + 1)]

    def plan(self) -> str:
        nodes = " ; ".join(f"nodes 1 zone={zone}" for zone in self.zones)
        cut = "oneway others -> zone:a" if self.is_one_way else "cut zone:a"
        return f"""plan 2 ; {nodes} ; options {self.options}
            data rate=0 keys={KEYS} kinds=lists
            at 0s load rate={RATE} ops=read,update
            at {BEFORE_S}s {cut} for {self.cut_s}s every {2 * self.cut_s}s times {self.times}"""


INCIDENTS = [
    Incident("github-2018", "aabbcc", 43),
    Incident("github-2018 --majority", "aabbcc", 43, options="--majority --expect 6"),
    Incident("slack-2021", "bbccaa", 6, times=8),
    Incident("consul-746", "bcdae", 90, is_one_way=True),
]


@dataclass
class Operation:
    number: int
    key: int
    is_write: bool
    began: float = 0
    ended: float = 0
    has_succeeded: bool = False
    # The numbers of the writes that were in the list.
    found: frozenset[int] = frozenset()

    async def run(self, cluster: Cluster, name: str) -> None:
        """Reads the list and, for a write, appends to it in the same transaction."""
        commands: list[Command] = [["MULTI"], ["LRANGE", f"list{self.key}", 0, -1]]
        if self.is_write:
            commands.append(["RPUSH", f"list{self.key}", self.number])
        commands.append(["EXEC"])
        self.began = time.monotonic()
        with contextlib.closing(RedisPool(cluster.hosts[name], cluster.ports[name])) as pool:
            try:
                replies = await pool.pipeline(commands)
            except ConnectionLost:
                return  # It counts as failed.
            finally:
                self.ended = time.monotonic()
        results = replies[-1]
        if not isinstance(results, list) or any(isinstance(result, ErrorReply) for result in results):
            return
        self.has_succeeded = True
        self.found = frozenset(int(str(number)) for number in as_array(results[0]))


class History(NamedTuple):
    operations: list[Operation]
    # One for each key, after the incident.
    last_reads: list[Operation]
    # When each cut has healed.
    heals: list[float]

    def is_lost(self, write: Operation) -> bool:
        return write.number not in self.last_reads[write.key].found

    def is_stale(self, read: Operation, writes: list[Operation]) -> bool:
        # A write that an earlier cut has lost counts as that, and makes no further reads stale.
        settled = max((at + SETTLES_S for at in self.heals if at + SETTLES_S < read.began), default=0)
        earlier = (write for write in writes if write.key == read.key and write.ended < read.began)
        expected = (write for write in earlier if write.ended > settled or not self.is_lost(write))
        return any(write.number not in read.found for write in expected)


def drop_rule(sources: list[str], targets: list[str]) -> str:
    return f"meta l4proto udp ip saddr {{ {','.join(sources)} }} ip daddr {{ {','.join(targets)} }} drop; "


async def cut_repeatedly(incident: Incident) -> list[float]:
    """Returns when each cut has healed."""
    inside = [host.address for host, zone in zip(incident.hosts(), incident.zones) if zone == "a"]
    outside = [host.address for host in incident.hosts() if host.address not in inside]
    rules = drop_rule(outside, inside)
    if not incident.is_one_way:
        rules += drop_rule(inside, outside)
    heals = []
    for repetition in range(incident.times):
        await asyncio.sleep(incident.cut_s if repetition else BEFORE_S)
        run("nft", f"table ip incident {{ chain cut {{ type filter hook input priority 0; {rules} }}; }}")
        await asyncio.sleep(incident.cut_s)
        run("nft", "delete table ip incident")
        heals.append(time.monotonic())
    await asyncio.sleep(AFTER_S)
    return heals


async def record(cluster: Cluster, incident: Incident) -> History:
    operations = [Operation(number=key, key=key, is_write=True) for key in range(KEYS)]
    for first_write in operations:
        await first_write.run(cluster, cluster.names[0])

    async with asyncio.TaskGroup() as tasks:
        cuts = tasks.create_task(cut_repeatedly(incident))
        async for turn in on_schedule(RATE, cuts.done):
            key = random.randrange(KEYS)
            # As in the simulator.
            share_of_writes = 2 / 3 if key % 2 else 1 / 4
            operation = Operation(KEYS + turn.number, key, is_write=random.random() < share_of_writes)
            operations.append(operation)
            tasks.create_task(operation.run(cluster, random.choice(cluster.names)))

    last_reads = [Operation(number=0, key=key, is_write=False) for key in range(KEYS)]
    for read in last_reads:
        await read.run(cluster, cluster.names[0])
        if not read.has_succeeded:
            sys.exit(f"cannot count the lost writes, because reads still fail {AFTER_S} s after the incident")
    return History(operations, last_reads, heals=cuts.result())


@dataclass
class Outage:
    began: float
    ended: float


def unavailable_seconds(failures: list[Operation]) -> float:
    """Failures that are at most a second apart belong to one outage."""
    outages: list[Outage] = []
    for failure in failures:
        if outages and failure.began <= outages[-1].ended + 1:
            outages[-1].ended = max(outages[-1].ended, failure.ended)
        else:
            outages.append(Outage(failure.began, failure.ended))
    return sum(outage.ended - outage.began for outage in outages)


# Figures by the names that the simulator gives them.
Impact = dict[str, int]


def impact(history: History) -> Impact:
    successes = [operation for operation in history.operations if operation.has_succeeded]
    failures = [operation for operation in history.operations if not operation.has_succeeded]
    writes = [operation for operation in successes if operation.is_write]
    return {
        "failed": len(failures),
        "unavailable_ms": round(unavailable_seconds(failures) * 1000),
        "stale_reads": sum(history.is_stale(read, writes) for read in successes),
        "lost_writes": sum(history.is_lost(write) for write in writes),
    }


class IncidentCluster(Cluster):
    def __init__(self, program: str, incident: Incident) -> None:
        super().__init__(program, incident.hosts(), incident.options.split())
        self.seeds = self.names[:3]
        # Only the incident's options may set --expect, because the simulator gets the same ones.
        self.expected_members = 1
        self.options_of = {name: ["--zone", zone] for name, zone in zip(self.names, incident.zones)}

    def settle(self) -> None:
        # Without --expect, the check can pass before all nodes have joined.
        time.sleep(5)
        super().settle()


def real(program: str, incident: Incident) -> Impact:
    with IncidentCluster(program, incident).running() as cluster:
        history = asyncio.run(record(cluster, incident))
    return impact(history)


def simulated(simulator: str, incident: Incident, seed: int) -> Impact:
    command = [simulator, "run", "-", "--json", "--seed", str(seed)]
    # A run that violates a property fails, and still reports its impact.
    result = subprocess.run(command, input=incident.plan(), stdout=subprocess.PIPE, text=True, check=False)
    if not result.stdout:
        sys.exit(f"`{' '.join(command)}` printed no report for {incident.name}")
    return json.loads(result.stdout)["impact"]


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("simulator", type=program_path, help="the path of swimring-sim")
    arguments = parser.parse_args()
    require("ip", "nft", arguments.simulator)
    claim_network()
    for incident in INCIDENTS:
        measured = real(arguments.program, incident)
        simulations = [simulated(arguments.simulator, incident, seed) for seed in range(SEEDS)]
        for figure, real_value in measured.items():
            values = [simulation[figure] for simulation in simulations]
            spread = f"{statistics.median(values)} ({min(values)} to {max(values)})"
            print(f"{incident.name:24} {figure:15} real {real_value:6}  simulated {spread}", flush=True)


if __name__ == "__main__":
    run_benchmark(main)
