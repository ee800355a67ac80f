#!/usr/bin/env python3
"""Measures what a request costs if few share a packet: with one client, and in clusters of several sizes.

    cargo build --release && unshare --net --map-root-user node/benches/lone_requests.py target/release/swimring

Needs Linux, ip, redis-server and redis-benchmark. Packets have at most 1,500 bytes, as on ordinary Ethernet. The CPU
time is that of all servers together, for one command. Prints one line of JSON for each figure.
"""

import json
from concurrent.futures import ThreadPoolExecutor

from harness.cluster import Cluster
from harness.hosts import Host, claim_network, on_loopback
from harness.processes import run_line
from harness.redis_benchmark import Load
from harness.redis_servers import Redis
from harness.script import argument_parser, require, run_benchmark
from harness.servers import Servers

COMMANDS = ["set", "get"]
SIZES = [3, 6, 12]
CLIENTS_PER_NODE = 24
KEYS = 10_000


def hosts_of(size: int) -> list[Host]:
    """On 127.0.0.1, nodes would not search for the largest packet."""
    return [Host(chr(ord("a") + index), f"10.76.0.{index + 1}") for index in range(size)]


def cpu_us(servers: Servers, load: Load, names: list[str]) -> float:
    """Sends the load to each of the named servers at the same time."""
    before = servers.cpu_seconds()
    with ThreadPoolExecutor(len(names)) as clients:
        list(clients.map(load.run, [servers.ports[name] for name in names]))
    return (servers.cpu_seconds() - before) * 1e6 / (load.requests * len(names))


def print_figure(title: str, system: str, value: float) -> None:
    print(json.dumps({"title": title, "system": system, "cpu_us": round(value, 1)}), flush=True)


def measure_one_client(system: str, servers: Servers) -> None:
    for command in COMMANDS:
        load = Load(command, requests=10_000, clients=1, keys=KEYS)
        print_figure(f"`{command.upper()}`, one client", system, cpu_us(servers, load, ["a"]))


def measure_size(cluster: Cluster) -> None:
    size = len(cluster.names)
    for command in COMMANDS:
        load = Load(command, requests=48_000 // size, clients=CLIENTS_PER_NODE, keys=KEYS)
        print_figure(f"`{command.upper()}`, {size} nodes", "swimring", cpu_us(cluster, load, cluster.names))


def main() -> None:
    arguments = argument_parser(__doc__).parse_args()
    require("ip", "redis-server", "redis-benchmark")
    claim_network()
    run_line("ip link set lo mtu 1500")
    run_line("ip address add 10.76.0.1/24 dev lo")
    with Redis(on_loopback(["a", "b"])).running() as redis:
        measure_one_client("redis", redis)
    for size in SIZES:
        with Cluster(arguments.program, hosts_of(size)).running() as cluster:
            # Opens the connections.
            cpu_us(cluster, Load("set", requests=1_000, keys=KEYS), cluster.names)
            if size == SIZES[0]:
                measure_one_client("swimring", cluster)
            measure_size(cluster)


if __name__ == "__main__":
    run_benchmark(main)
