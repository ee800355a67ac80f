#!/usr/bin/env python3
"""Compares the simulated impact of incidents with that on real processes. Needs `ip` and `nft`.

    unshare --net --map-root-user node/benches/incidents.py SWIMRING SWIMRING_SIM

Both get the same cuts, and the same reads and appends of Redis lists at random nodes.
"""
import asyncio
import json
import random
import re
import statistics
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass

RATE = 50
KEYS = 200
BEFORE_S = 10
AFTER_S = 8
SETTLES_S = 2
SEEDS = 9
MEASURES = ["failed", "unavailable_ms", "stale_reads", "lost_writes"]


@dataclass
class Incident:
    name: str
    zones: str
    """One letter for each node. The zone `a` is cut off."""
    cut_s: int
    times: int = 1
    is_one_way: bool = False
    options: str = "--copies 1"

    def plan(self):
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
    found: set = None
    """None if it has failed."""

    async def run(self, address):
        write = f"RPUSH list{self.key} <{self.number}>\r\n" if self.is_write else ""
        self.began = time.monotonic()
        reader, writer = await asyncio.open_connection(address, 6379)
        writer.write(f"MULTI\r\nLRANGE list{self.key} 0 -1\r\n{write}EXEC\r\nQUIT\r\n".encode())
        reply = await reader.read()
        writer.close()
        self.ended = time.monotonic()
        if b"\r\n*" in reply and b"\r\n-" not in reply:
            self.found = {int(number) for number in re.findall(rb"<(\d+)>", reply)}
        return self


def run(*command, **settings):
    return subprocess.run(command, check=True, capture_output=True, text=True, **settings).stdout


async def cut_repeatedly(incident, addresses):
    inside = ",".join(address for address, zone in zip(addresses, incident.zones) if zone == "a")
    outside = ",".join(address for address, zone in zip(addresses, incident.zones) if zone != "a")
    ways = [(outside, inside)] + ([] if incident.is_one_way else [(inside, outside)])
    rules = "".join(f"meta l4proto udp ip saddr {{ {source} }} ip daddr {{ {target} }} drop; " for source, target in ways)
    heals = []
    for repetition in range(incident.times):
        await asyncio.sleep(incident.cut_s if repetition else BEFORE_S)
        run("nft", f"table ip incident {{ chain cut {{ type filter hook input priority 0; {rules} }}; }}")
        await asyncio.sleep(incident.cut_s)
        run("nft", "delete table ip incident")
        heals.append(time.monotonic())
    await asyncio.sleep(AFTER_S)
    return heals


async def load(addresses, faults):
    """Returns all operations, the last read of each key, and when the cuts have healed."""
    first = [await Operation(key, key, True).run(addresses[0]) for key in range(KEYS)]
    faults = asyncio.create_task(faults)
    began = time.monotonic()
    tasks = []
    while not faults.done():
        key = random.randrange(KEYS)
        # The simulator's shares of writes.
        operation = Operation(KEYS + len(tasks), key, random.random() < (2 / 3 if key % 2 else 1 / 4))
        tasks.append(asyncio.create_task(operation.run(random.choice(addresses))))
        await asyncio.sleep(began + len(tasks) / RATE - time.monotonic())
    operations = first + await asyncio.gather(*tasks)
    return operations, [await Operation(0, key, False).run(addresses[0]) for key in range(KEYS)], await faults


def impact(operations, last_reads, heals):
    done = [operation for operation in operations if operation.found is not None]
    writes = [operation for operation in done if operation.is_write]

    def is_stale(read):
        # A write that an earlier cut has lost counts as that, and makes no further reads stale.
        settled = max((at + SETTLES_S for at in heals if at + SETTLES_S < read.began), default=0)
        earlier = (write for write in writes if write.key == read.key and write.ended < read.began)
        expected = (write for write in earlier if write.ended > settled or write.number in last_reads[read.key].found)
        return any(write.number not in read.found for write in expected)

    outages = []
    for failure in (operation for operation in operations if operation.found is None):
        if not outages or failure.began > outages[-1][1] + 1:
            outages.append([failure.began, failure.ended])
        outages[-1][1] = max(outages[-1][1], failure.ended)
    return {
        "failed": len(operations) - len(done),
        "unavailable_ms": round(sum(end - start for start, end in outages) * 1000),
        "stale_reads": sum(is_stale(read) for read in done),
        "lost_writes": sum(write.number not in last_reads[write.key].found for write in writes),
    }


def real(program, incident, directory):
    addresses = [f"127.0.1.{number + 1}" for number in range(len(incident.zones))]
    run(program, "certs", "ca", "--cluster", "incident", "--out", f"{directory}/ca")
    seeds = ",".join(f"{address}:7946" for address in addresses[:3])
    nodes = []
    try:
        for number, (address, zone) in enumerate(zip(addresses, incident.zones), 1):
            home = f"{directory}/n{number}"
            run(program, "certs", "issue", "--ca", f"{directory}/ca", "--name", f"n{number}", "--out", home)
            flags = f"--listen {address}:7946 --redis {address}:6379 --seed {seeds} --zone {zone} {incident.options}"
            command = [program, "node", "--identity", home, "--admin", f"{home}.sock", *flags.split()]
            nodes.append(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
        time.sleep(5)
        run(program, "check", "--wait", "60", "--admin", f"{directory}/n1.sock")
        return impact(*asyncio.run(load(addresses, cut_repeatedly(incident, addresses))))
    finally:
        for node in nodes:
            node.kill()
            node.wait()


def simulated(simulator, incident):
    def of_seed(seed):
        command = [simulator, "run", "-", "--json", "--seed", str(seed)]
        return json.loads(subprocess.run(command, input=incident.plan(), stdout=subprocess.PIPE, text=True).stdout)["impact"]

    return [of_seed(seed) for seed in range(SEEDS)]


def main():
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    if run("ip", "-oneline", "link", "show", "up"):
        sys.exit("this changes the packet filter: run it under `unshare --net --map-root-user`")
    run("ip", "link", "set", "lo", "up")
    for incident in INCIDENTS:
        with tempfile.TemporaryDirectory() as directory:
            measured = real(sys.argv[1], incident, directory)
        runs = simulated(sys.argv[2], incident)
        for measure in MEASURES:
            values = [one[measure] for one in runs]
            spread = f"{statistics.median(values)} ({min(values)} to {max(values)})"
            print(f"{incident.name:24} {measure:15} real {measured[measure]:6}  simulated {spread}", flush=True)


if __name__ == "__main__":
    main()
