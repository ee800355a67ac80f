#!/usr/bin/env python3
"""Measures what one failing server costs the clients on other hosts: in Swimring, etcd, Redis with Sentinel and nginx.

Needs Linux, Python 3.11, ip, and the compared servers. It creates its own network namespaces, and needs no root:

    node/benches/failover.py target/release/swimring --rooms target/release/examples/rooms

Each round has a new cluster, with its files in $TMPDIR. Clients send reads and writes in turn, at a fixed rate, and
repeat a command until it succeeds. So a system gains nothing by failing quickly. For shards, `run` and the lock in etcd,
a command only waits until all tasks run.

faults:
  kill            the process gets SIGKILL, and its host stays
  vanish          all packets to and from the host are dropped, and the process ends
  restart         the process gets SIGKILL, and starts again at once
  cut:SECONDS     all packets to and from the host are dropped for that long
  pause:SECONDS   the process is stopped for that long

columns:
  longest wait    from when a command was due until it succeeded, retries included
  disrupted for   from the fault until the last command was due that failed or took over 0.1 s; median of the rounds
  failed reads    reads with a failed attempt
  unknown writes  writes with a failed attempt that may have run
  lost writes     acknowledged writes that are missing after the round
  stale reads     reads that missed an acknowledged write

The counts are those of the worst round.
"""

import argparse
import asyncio
import collections
import contextlib
import os
import random
import re
import signal
import statistics
import sys
import time
from argparse import Namespace
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from failover_leases import LEASE_SYSTEMS
from failover_load import GIVE_UP_AFTER, Load
from failover_systems import REQUEST_SYSTEMS, System
from harness.bridge import BridgedHost, bridged_hosts, isolate_process
from harness.script import (
    argument_parser,
    number_in,
    raise_open_files_limit,
    require,
    run_benchmark,
)

SYSTEMS = REQUEST_SYSTEMS | LEASE_SYSTEMS
EXAMPLES = {kind.example: name for name, kind in SYSTEMS.items() if kind.example}
# Seconds of load before the fault. They vary, so that the fault meets the timers of the servers in any phase.
WARM_UP = (0.5, 1.5)
# Seconds of load after the fault. It continues beyond them while a command is slow.
OBSERVATION = 3
# Seconds above which a command is slow.
SLOW = 0.1
COLUMNS = ["system", "nodes", "fault", "longest wait, median", "longest wait, worst", "disrupted for"]
COLUMNS += ["failed reads", "unknown writes", "lost writes", "stale reads"]


def kill(system: System, host: BridgedHost) -> None:
    system.servers.stop(signal.SIGKILL, [host.name])


def vanish(system: System, host: BridgedHost) -> None:
    host.unplug()
    kill(system, host)


def restart(system: System, host: BridgedHost) -> None:
    kill(system, host)
    system.servers.spawn(host.name)


def cut(_system: System, host: BridgedHost, seconds: float) -> None:
    host.unplug()
    time.sleep(seconds)
    host.plug_in()


def pause(system: System, host: BridgedHost, seconds: float) -> None:
    process = system.servers.processes[host.name]
    process.send_signal(signal.SIGSTOP)
    time.sleep(seconds)
    process.send_signal(signal.SIGCONT)


FAULTS = {"kill": kill, "vanish": vanish, "restart": restart}
TIMED_FAULTS: dict[str, Callable[[System, BridgedHost, float], None]] = {"cut": cut, "pause": pause}


def inject(fault: str, system: System, host: BridgedHost) -> None:
    name, _, seconds = fault.partition(":")
    if seconds:
        TIMED_FAULTS[name](system, host, float(seconds))
    else:
        FAULTS[name](system, host)


class Round(NamedTuple):
    longest_wait: float
    disrupted_for: float
    failed_reads: int
    unknown_writes: int
    lost_writes: int
    stale_reads: int
    failures: collections.Counter[str]
    lag: float


def summarize(load: Load, fault_at: float, lost_writes: int) -> Round:
    commands = [command for command in load.commands if command.due_at + command.wait >= fault_at]
    disrupted = [command for command in commands if command.failures or command.wait > SLOW]
    return Round(
        longest_wait=max(command.wait for command in commands),
        disrupted_for=max([0, *(command.due_at - fault_at for command in disrupted)]),
        failed_reads=sum(command.is_failed_read for command in commands),
        unknown_writes=sum(command.is_unknown_write for command in commands),
        lost_writes=lost_writes,
        stale_reads=sum(command.is_stale for command in commands),
        failures=collections.Counter(str(failure) for command in commands for failure in command.failures),
        lag=load.lag,
    )


async def inject_and_observe(fault: str, system: System, victim: BridgedHost, load: Load) -> float:
    """Returns the time of the fault, once the system has recovered."""
    await asyncio.sleep(random.uniform(*WARM_UP))
    fault_at = time.monotonic()
    await asyncio.to_thread(inject, fault, system, victim)
    deadline = time.monotonic() + GIVE_UP_AFTER
    await asyncio.sleep(OBSERVATION)
    while load.longest_open_wait() > SLOW and time.monotonic() < deadline:
        await asyncio.sleep(0.5)
    return fault_at


async def measure_round(system: System, victim: BridgedHost, fault: str, rate: int) -> Round:
    survivors = [host for host in system.hosts if host is not victim]
    with contextlib.ExitStack() as stack:
        load = Load([stack.enter_context(contextlib.closing(system.client(host))) for host in survivors])
        await load.fill()
        observation = asyncio.create_task(inject_and_observe(fault, system, victim, load))
        await load.run_until(observation.done, rate)
        fault_at = await observation
        lost_writes = await load.count_lost_writes() if system.stores_values else 0
    return summarize(load, fault_at, lost_writes)


def cells_of(rounds: list[Round], stores_values: bool) -> list[str | int]:
    waits = [result.longest_wait for result in rounds]
    return [
        f"{statistics.median(waits):.2f} s",
        f"{max(waits):.2f} s",
        f"{statistics.median(result.disrupted_for for result in rounds):.2f} s",
        max(result.failed_reads for result in rounds),
        max(result.unknown_writes for result in rounds),
        max(result.lost_writes for result in rounds) if stores_values else "-",
        max(result.stale_reads for result in rounds) if stores_values else "-",
    ]


def remarks_on(rounds: list[Round]) -> Iterator[str]:
    failures: collections.Counter[str] = sum((result.failures for result in rounds), collections.Counter())
    if failures:
        yield "failed attempts of all rounds: " + ", ".join(
            f"{kind} ({count})" for kind, count in failures.most_common()
        )
    lag = max(result.lag for result in rounds)
    if lag > SLOW / 2:
        yield f"the clients themselves were up to {lag:.2f} s late, which adds to the waits"


def print_row(cells: Sequence[str | int]) -> None:
    texts = [str(cell).ljust(max(9, len(column))) for cell, column in zip(cells, COLUMNS)]
    print(f"| {' | '.join(texts)} |", flush=True)


def measure_system(name: str, arguments: Namespace) -> list[str]:
    """Prints the rows of a system, and returns its lines for below the table."""
    kind = SYSTEMS[name]
    notes = [f"- **{name}**: {kind([], arguments).version()}; {kind.settings}."]
    for nodes in arguments.nodes if kind.is_resizable else [3]:
        for fault in arguments.faults:
            if kind.faults and fault not in kind.faults:
                continue
            rounds = []
            for _ in range(arguments.rounds):
                with bridged_hosts(nodes) as hosts, contextlib.closing(kind(hosts, arguments)) as system:
                    system.start()
                    victim = system.choose_victim()
                    rounds.append(asyncio.run(measure_round(system, victim, fault, arguments.rate)))
            print_row([name, nodes, fault, *cells_of(rounds, kind.stores_values)])
            notes += [f"  - {nodes} nodes, {fault}: {remark}" for remark in remarks_on(rounds)]
    return notes


def system_name(text: str) -> str:
    if text not in SYSTEMS:
        raise argparse.ArgumentTypeError(f"'{text}' is none of {', '.join(SYSTEMS)}")
    return text


def fault_name(text: str) -> str:
    name, _, seconds = text.partition(":")
    if text in FAULTS or (name in TIMED_FAULTS and re.fullmatch(r"\d*\.?\d+", seconds)):
        return text
    known = [*FAULTS, *(f"{timed}:SECONDS" for timed in TIMED_FAULTS)]
    raise argparse.ArgumentTypeError(f"'{text}' is none of {', '.join(known)}")


def list_of(parse: Callable[[str], object]) -> Callable[[str], object]:
    return lambda text: [parse(part) for part in text.split(",")]


def parse_arguments() -> Namespace:
    parser = argument_parser(__doc__)
    for example, name in EXAMPLES.items():
        meaning = f"the path of the example `{example}`, for the system `{name}`"
        parser.add_argument(f"--{example}", type=os.path.abspath, help=meaning)
    for flag, parse, default, meaning in [
        ("--systems", list_of(system_name), ",".join(SYSTEMS), "the first two are the values of Swimring in each mode"),
        ("--nodes", list_of(number_in(3, 254)), "3,5", "cluster sizes of Swimring; the router and the peers have 3"),
        ("--faults", list_of(fault_name), "kill,vanish", "see above"),
        ("--rounds", number_in(1, 1_000), "3", "for each row"),
        ("--rate", number_in(1, 5_000), "100", "commands a second, of all clients together"),
    ]:
        parser.add_argument(flag, type=parse, default=default, help=f"{meaning} (default: {default})")
    return parser.parse_args()


def main() -> None:
    arguments = parse_arguments()
    names = arguments.systems
    for example, user in EXAMPLES.items():
        if user in names and not os.path.isfile(getattr(arguments, example) or ""):
            print(f"skipping {user}: build the example `{example}`, and pass its path with --{example}", file=sys.stderr)
            names = [name for name in names if name != user]
    require("ip", arguments.program, *(program for name in names for program in SYSTEMS[name].needs))
    raise_open_files_limit()
    isolate_process()
    print_row(COLUMNS)
    print_row(["---"] * len(COLUMNS))
    notes = []
    for name in names:
        notes += measure_system(name, arguments)
    print(
        f"\n{arguments.rate} commands a second, of which half write."
        f" Counts are of the worst round of {arguments.rounds}.\n"
    )
    print(*notes, sep="\n")


if __name__ == "__main__":
    run_benchmark(main)
