"""The parts of `headline.py`. Each measures one round of another benchmark, for some builds and for their peer."""

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from statistics import median
from typing import NamedTuple

import footprint
import front
import pipelines
import rebalancing
import redis
from harness.cluster import Cluster
from harness.etcd import Etcd
from harness.hosts import on_loopback
from harness.redis_benchmark import Load
from harness.redis_servers import Redis
from harness.servers import Servers
from headline_builds import CURRENT, Build

HERE = Path(__file__).parent
PEER = "peer"
LINK_MB_PER_SECOND = 100


class Figure(NamedTuple):
    title: str
    peer: str = ""
    is_cost: bool = False


class Sample(NamedTuple):
    figure: Figure
    # The name of a build, or PEER.
    contender: str
    value: float


def output_of(*command: str | Path) -> str:
    """Runs another benchmark, and passes its full report on to standard error."""
    # The Rust benchmarks do not remove their files after a signal.
    with tempfile.TemporaryDirectory(prefix="swimring-bench-") as directory:
        # If root starts nginx, its workers run as another user.
        os.chmod(directory, 0o755)
        environment = os.environ | {"TMPDIR": directory}
        process = subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True, start_new_session=True)
        try:
            output, _ = process.communicate()
        finally:
            # After a complete run, no process is left in the group.
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGTERM)
            process.wait()
    print(output, file=sys.stderr)
    if process.returncode != 0:
        sys.exit(f"`{' '.join(map(str, command))}` failed")
    return output


ROUTER_ROWS = {
    "forwarded, 128 bytes, to nginx": Figure("Forwarded `GET`, requests/s", "nginx without TLS"),
    "forwarded POST, 128 bytes, to nginx": Figure("Forwarded `POST`, requests/s", "nginx without TLS"),
    "forwarded, 100 kB, to nginx with TLS": Figure("Forwarded `GET` of 100 kB, requests/s", "nginx with TLS"),
    "one connection, to nginx with TLS": Figure("Forwarded `GET`, one connection, requests/s", "nginx with TLS"),
    "local, to plain axum": Figure("Local `GET`, requests/s", "plain axum"),
}


def measure_router(builds: list[Build]) -> Iterator[Sample]:
    for build in builds:
        report = output_of(build.path)
        for row, figure in ROUTER_ROWS.items():
            # The benchmark of a release may lack a row.
            for ours, theirs in re.findall(rf"{row} +(\d+) +(\d+)", report):
                yield Sample(figure, build.name, float(ours))
                if build.name == CURRENT:
                    yield Sample(figure, PEER, float(theirs))


CALL_PEERS = {"tonic": "tonic without TLS", "futures": "bare quinn"}


def measure_calls(builds: list[Build]) -> Iterator[Sample]:
    options = ["--bench", "--json", "--rounds", "1", *(f"--only={name}" for name in ["swimring", *CALL_PEERS])]
    for build in builds:
        report = output_of(build.path, *options, "--in-flight", "1", "--in-flight", "64")
        for row in json.loads(report)["rows"]:
            for name, peer in CALL_PEERS.items():
                figure = Figure(f"{row['in_flight']} in flight, calls/s", peer)
                yield Sample(figure, build.name, median(result["per_second"] for result in row["swimring"]))
                if build.name == CURRENT:
                    yield Sample(figure, PEER, median(result["per_second"] for result in row[name]))


class FailoverMode(NamedTuple):
    title: str
    system: str
    peer: str
    system_of_peer: str
    column: str


FAILOVER_MODES = [
    FailoverMode("Default mode", "default", "Redis with Sentinel", "sentinel", "longest wait"),
    # The longest wait of etcd is only the timeout of the requests that went to its old leader.
    FailoverMode("Majority mode", "majority", "etcd", "etcd", "disrupted for"),
]
FAULTS = {"kill": "process killed", "vanish": "host vanishes"}


def failover_seconds(program: Path, system: str, fault: str, column: str) -> float:
    options = ["--systems", system, "--faults", fault, "--nodes", "3", "--rounds", "1"]
    options += ["--workers", str(program.with_name("workers"))]
    report = output_of(HERE / "failover.py", program, *options)
    [(longest, disrupted)] = re.findall(rf"\| {fault} +\| ([\d.]+) s +\| [\d.]+ s +\| ([\d.]+) s", report)
    return float({"longest wait": longest, "disrupted for": disrupted}[column])


def measure_failover(builds: list[Build]) -> Iterator[Sample]:
    for mode in FAILOVER_MODES:
        for fault, event in FAULTS.items():
            figure = Figure(f"{mode.title}, {event}: {mode.column}, s", mode.peer, is_cost=True)
            for build in builds:
                yield Sample(figure, build.name, failover_seconds(build.path, mode.system, fault, mode.column))
            yield Sample(figure, PEER, failover_seconds(builds[0].path, mode.system_of_peer, fault, mode.column))


LEASE_USES = {"front": "Front door", "shards": "Shards", "run": "`swimring run`"}


def measure_leases(builds: list[Build]) -> Iterator[Sample]:
    for fault, event in FAULTS.items():
        of_lock = failover_seconds(builds[0].path, "etcd-lock", fault, "longest wait")
        for system, use in LEASE_USES.items():
            figure = Figure(f"{use}, {event}: longest wait, s", "a lock in etcd", is_cost=True)
            for build in builds:
                yield Sample(figure, build.name, failover_seconds(build.path, system, fault, "longest wait"))
            yield Sample(figure, PEER, of_lock)


def measure_rebalancing(builds: list[Build]) -> Iterator[Sample]:
    options = ["--modes", "sync", "--only", "restart", "join", "leave", "--link", str(LINK_MB_PER_SECOND)]
    for build in builds:
        report = output_of("unshare", "--net", "--map-root-user", HERE / "rebalancing.py", build.path, *options)
        for line in report.splitlines()[1:]:
            row = dict(zip(rebalancing.COLUMNS, line.split()))
            change = row["change"].capitalize()
            duration = Figure(f"{change}: duration, s", "its bytes on one link", is_cost=True)
            yield Sample(duration, build.name, float(row["seconds"]))
            if build.name == CURRENT:
                yield Sample(duration, PEER, float(row["sent MB"]) / LINK_MB_PER_SECOND)
            yield Sample(Figure(f"{change}: longest wait, s", is_cost=True), build.name, float(row["longest s"]))
            yield Sample(Figure(f"{change}: failed commands", is_cost=True), build.name, float(row["failed"]))


@contextlib.contextmanager
def clusters_beside(
    peer: Servers, builds: list[Build], cluster_of: Callable[[str], Cluster]
) -> Iterator[dict[str, Servers]]:
    """Runs a cluster of each build, and the servers of the peer."""
    contenders: dict[str, Servers] = {build.name: cluster_of(str(build.path)) for build in builds}
    contenders[PEER] = peer
    with contextlib.ExitStack() as stack:
        for servers in contenders.values():
            stack.enter_context(servers.running())
        yield contenders


def default_cluster(program: str) -> Cluster:
    return Cluster(program, on_loopback(["a", "b", "c"]))


REDIS_CASES = {"set": "`SET`", "get": "`GET`", "set-16": "Pipelined `SET`", "get-16": "Pipelined `GET`"}


def measure_redis(builds: list[Build]) -> Iterator[Sample]:
    with clusters_beside(Redis(on_loopback(["a", "b"])), builds, default_cluster) as contenders:
        for case, title in REDIS_CASES.items():
            for name, servers in contenders.items():
                result = redis.measure(redis.CASES[case], servers)
                yield Sample(Figure(f"{title}, commands/s", "Redis"), name, result.per_second)
                yield Sample(Figure(f"{title}, CPU µs", "Redis", is_cost=True), name, result.cpu_us)


def measure_lone_requests(builds: list[Build]) -> Iterator[Sample]:
    for build in builds:
        report = output_of("unshare", "--net", "--map-root-user", HERE / "lone_requests.py", build.path)
        rows = [json.loads(line) for line in report.splitlines()]
        compared = {row["title"] for row in rows if row["system"] == "redis"}
        for row in rows:
            figure = Figure(f"{row['title']}, CPU µs", "Redis" if row["title"] in compared else "", is_cost=True)
            if row["system"] == "swimring":
                yield Sample(figure, build.name, row["cpu_us"])
            elif build.name == CURRENT:
                yield Sample(figure, PEER, row["cpu_us"])


def measure_memory(builds: list[Build]) -> Iterator[Sample]:
    def one_node(program: str) -> Cluster:
        return Cluster(program, on_loopback(["a"]))

    for case in footprint.CASES:
        with clusters_beside(Redis(on_loopback(["a"])), builds, one_node) as contenders:
            for name, servers in contenders.items():
                figure = Figure(f"{case}, bytes", "Redis", is_cost=True)
                yield Sample(figure, name, footprint.bytes_per_item(servers, case))


def rate_of(servers: Servers, load: Load) -> float:
    if isinstance(servers, Etcd):
        return servers.rate(load)
    return load.run(servers.ports["a"]).per_second


def measure_etcd(builds: list[Build]) -> Iterator[Sample]:
    with clusters_beside(Etcd(on_loopback(["a", "b", "c"])), builds, pipelines.durable_cluster) as contenders:
        for command, title in {"set": "Durable writes/s", "get": "Linearizable reads/s"}.items():
            for name, servers in contenders.items():
                yield Sample(Figure(title, "etcd"), name, rate_of(servers, Load(command, requests=30_000)))


def measure_pipelines(builds: list[Build]) -> Iterator[Sample]:
    with clusters_beside(pipelines.durable_redis(), builds, pipelines.durable_cluster) as contenders:
        for case in pipelines.CASES:
            for name, servers in contenders.items():
                yield Sample(Figure(f"{case}, writes/s", "Redis"), name, pipelines.writes_per_second(servers, case))


def request_rate(port: int) -> float:
    front.requests_per_second(port, seconds=1)  # Warms up.
    return front.requests_per_second(port, seconds=2)


def measure_front_door(builds: list[Build]) -> Iterator[Sample]:
    figures = {"near": Figure("One node, requests/s", "nginx"), "hop": Figure("Two nodes, requests/s", "nginx")}
    with front.nginx_app().running() as app, front.nginx_proxy(app.ports["direct"]).running() as proxy:
        for build in builds:
            with front.TwoNodes(str(build.path), app.ports["direct"]).running() as cluster:
                for node, figure in figures.items():
                    yield Sample(figure, build.name, request_rate(cluster.ports[node]))
        of_nginx = request_rate(proxy.ports["nginx"])
        for figure in figures.values():
            yield Sample(figure, PEER, of_nginx)


class Part(NamedTuple):
    measure: Callable[[list[Build]], Iterator[Sample]]
    rounds: int
    needs: list[str]
    program: str = "swimring"
    # Further programs, which it finds beside that one.
    examples: tuple[str, ...] = ()


PARTS = {
    "router": Part(measure_router, rounds=3, needs=["nginx", "wrk", "h2load"], program="router"),
    "calls": Part(measure_calls, rounds=7, needs=[], program="forward"),
    "failover": Part(measure_failover, rounds=3, needs=["ip", "redis-server", "redis-sentinel", "etcd"]),
    "leases": Part(measure_leases, rounds=3, needs=["ip", "nginx", "etcd", "etcdctl"], examples=("workers",)),
    "rebalancing": Part(measure_rebalancing, rounds=1, needs=["unshare", "ip", "tc", "nft"]),
    "redis": Part(measure_redis, rounds=5, needs=["redis-server", "redis-benchmark"]),
    "lone": Part(measure_lone_requests, rounds=3, needs=["unshare", "ip", "redis-server", "redis-benchmark"]),
    "memory": Part(measure_memory, rounds=1, needs=["redis-server"]),
    "etcd": Part(measure_etcd, rounds=5, needs=["etcd", "h2load", "redis-benchmark"]),
    "pipelines": Part(measure_pipelines, rounds=5, needs=["redis-server"]),
    "front": Part(measure_front_door, rounds=5, needs=["nginx", "wrk"]),
}
