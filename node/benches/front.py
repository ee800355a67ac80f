#!/usr/bin/env python3
"""Compares the front door with nginx and HAProxy, and measures what WebSockets and misbehaving clients cost a node.

    cargo build --release && node/benches/front.py target/release/swimring

Needs Linux. `speed` also needs wrk, nginx and haproxy; its figures are medians of rounds that measure all in turn.
`strain` takes two and a half minutes. `strain` and `sockets` need a limit of 11,000 open files.
"""

import asyncio
import contextlib
import http.client
import re
import socket
import sys
import time
from argparse import Namespace
from collections.abc import Callable, Iterator
from functools import partial
from statistics import median
from typing import NamedTuple

from harness.cluster import Cluster
from harness.hosts import LoopbackHost, on_loopback
from harness.http_client import responds_with_200
from harness.load import probing
from harness.nginx import Nginx
from harness.processes import find, in_background, run
from harness.script import (
    argument_parser,
    raise_open_files_limit,
    require,
    run_benchmark,
)
from harness.servers import Servers
from harness.usage import Process, cpu_seconds, peak_resident_mib, resident_mib

CONNECTIONS = 64
IDLE_CONNECTIONS = 10_000
WEBSOCKETS = 10_000
OPEN_FILES = 11_000

GET = b"GET / HTTP/1.1\r\nhost: a\r\n\r\n"
UPGRADE_HEADERS = b"connection: upgrade\r\nupgrade: websocket\r\n"
PING = b"\x89\x80mask"
PONG = b"\x8a\x00"

NGINX_MAIN = "worker_processes {workers}; events {{ worker_connections 4096; }}"
NGINX_APP = "server { listen 127.0.0.1:$port; return 200 'hello, world'; }"
# Both proxies keep their connections to the server, and add the headers that a node adds.
NGINX_PROXY = """upstream app {{ server 127.0.0.1:{app}; keepalive 128; keepalive_requests 100000000; }}
server {{
    listen 127.0.0.1:$port reuseport;
    location / {{
        proxy_pass http://app; proxy_http_version 1.1; proxy_set_header Connection "";
        proxy_set_header Host $http_host;
        proxy_set_header Forwarded 'for=$remote_addr;proto=$scheme;host="$http_host"';
        proxy_set_header X-Forwarded-For $remote_addr;
        proxy_set_header X-Forwarded-Proto $scheme; proxy_set_header X-Forwarded-Host $http_host;
        proxy_set_header Via "1.1 nginx"; add_header Via "1.1 nginx";
    }}
}}"""
HAPROXY = """global
    maxconn 4000
listen app
    mode http
    bind 127.0.0.1:{port}
    timeout connect 2s
    timeout client 60s
    timeout server 60s
    http-reuse always
    http-request set-header Forwarded 'for=%[src];proto=http;host="%[req.hdr(host)]"'
    http-request set-header X-Forwarded-For %[src]
    http-request set-header X-Forwarded-Proto http
    http-request set-header X-Forwarded-Host %[req.hdr(host)]
    http-request add-header Via "1.1 haproxy"
    http-response add-header Via "1.1 haproxy"
    server app 127.0.0.1:{app}
"""


def connect(port: int, first_bytes: bytes) -> socket.socket:
    client = socket.create_connection(("127.0.0.1", port), timeout=90)
    client.sendall(first_bytes)
    return client


class TwoNodes(Cluster):
    """The nodes "near" and "hop". Only "near" has the application, so requests to "hop" cross the cluster."""

    client_port = "front"

    def __init__(self, program: str, app_port: int) -> None:
        super().__init__(program, on_loopback(["near", "hop"]), ["--drain", "0"])
        self.options_of["near"] = ["--app", f"127.0.0.1:{app_port}"]

    def settle(self) -> None:
        for name in self.names:
            self.wait_until(name, lambda name: responds_with_200(self.hosts[name], self.ports[name]))


# Requests a second


def nginx_app(program: str = "nginx") -> Nginx:
    return Nginx(on_loopback(["direct"]), NGINX_MAIN.format(workers=1), NGINX_APP, program=program)


def nginx_proxy(app_port: int, program: str = "nginx") -> Nginx:
    proxy = NGINX_PROXY.format(app=app_port)
    return Nginx(on_loopback(["nginx"]), NGINX_MAIN.format(workers="auto"), proxy, program=program)


class HaProxy(Servers):
    def __init__(self, app_port: int) -> None:
        host = LoopbackHost("haproxy")
        super().__init__([host])
        self.ports[host.name] = host.port(80)
        self.app_port = app_port

    def prepare(self, name: str) -> None:
        config = HAPROXY.format(port=self.ports[name], app=self.app_port)
        (self.directory / f"{name}.cfg").write_text(config)

    def command(self, name: str) -> list[str]:
        return ["haproxy", "-db", "-f", f"{name}.cfg"]

    def wait_for_start(self, name: str) -> None:
        self.wait_until(name, lambda name: responds_with_200(self.hosts[name], self.ports[name]))


class Route(NamedTuple):
    """A way to the application."""

    port: int
    # The processes whose CPU time counts.
    processes: list[Process]


class Sample(NamedTuple):
    per_second: float
    p99_ms: float
    cpu_us: float


def run_wrk(route: Route, seconds: int) -> Sample:
    command = ["wrk", "-t1", f"-c{CONNECTIONS}", f"-d{seconds}s", "--latency", f"http://127.0.0.1:{route.port}/"]
    cpu_before = cpu_seconds(route.processes)
    output = run(*command)
    cpu_used = cpu_seconds(route.processes) - cpu_before
    if "Non-2xx" in output or "Socket errors" in output:
        sys.exit(f"cannot measure, because requests failed:\n{output}")
    requests = int(find(r"(\d+) requests in", output)[1])
    p99, unit = find(r"99%\s+([\d.]+)(\w+)", output).groups()
    return Sample(
        per_second=float(find(r"Requests/sec:\s+(\S+)", output)[1]),
        p99_ms=float(p99) * {"us": 1e-3, "ms": 1, "s": 1e3}[unit],
        cpu_us=cpu_used * 1e6 / requests,
    )


def compare_routes(routes: dict[str, Route], rounds: int) -> None:
    for route in routes.values():
        run_wrk(route, seconds=1)  # Warms up.
    samples: dict[str, list[Sample]] = {name: [] for name in routes}
    for _ in range(rounds):
        for name, route in routes.items():
            samples[name].append(run_wrk(route, seconds=3))
    for name in routes:
        per_second = median(sample.per_second for sample in samples[name])
        p99_ms = median(sample.p99_ms for sample in samples[name])
        cpu_us = median(sample.cpu_us for sample in samples[name])
        ratios = [sample.per_second / nginx.per_second for sample, nginx in zip(samples[name], samples["nginx"])]
        ratio = f"x{median(ratios):.2f} of nginx ({min(ratios):.2f} to {max(ratios):.2f})"
        print(f"{name:<8} {per_second:7.0f}/s   p99 {p99_ms:6.2f} ms   cpu {cpu_us:5.1f} us   {ratio}", flush=True)


def measure_speed(arguments: Namespace) -> None:
    app = nginx_app(arguments.nginx)
    app_port = app.ports["direct"]
    nginx = nginx_proxy(app_port, arguments.nginx)
    haproxy = HaProxy(app_port)
    cluster = TwoNodes(arguments.program, app_port)
    with app.running(), nginx.running(), haproxy.running(), cluster.running():
        routes = {
            "direct": Route(app_port, [app.processes["direct"]]),
            "near": Route(cluster.ports["near"], [cluster.processes["near"]]),
            "hop": Route(cluster.ports["hop"], [cluster.processes["hop"], cluster.processes["near"]]),
            "nginx": Route(nginx.ports["nginx"], [nginx.processes["nginx"]]),
            "haproxy": Route(haproxy.ports["haproxy"], [haproxy.processes["haproxy"]]),
        }
        compare_routes(routes, arguments.rounds)


# The application and the well-behaved client of `strain` and `sockets`


@contextlib.contextmanager
def application() -> Iterator[int]:
    """Runs a server without limits or timeouts of its own, so that those of the node show. Yields its port."""

    async def serve(listener: socket.socket) -> None:
        server = await asyncio.start_server(serve_connection, sock=listener, backlog=1024)
        await server.serve_forever()

    with socket.create_server(("127.0.0.1", 0)) as listener, in_background(lambda: asyncio.run(serve(listener))):
        yield listener.getsockname()[1]


async def serve_connection(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer), contextlib.suppress(ConnectionError, asyncio.IncompleteReadError):
        while True:
            head = await reader.readuntil(b"\r\n\r\n")
            if head.startswith(b"GET /endless"):
                await send_endless_response(writer)
            elif head.startswith(b"GET /socket"):
                await answer_pings(reader, writer)
            elif head.startswith(b"POST"):
                await read_slowly(reader)
            else:
                writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok")


async def send_endless_response(writer: asyncio.StreamWriter) -> None:
    writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n" % 2**50)
    while True:
        writer.write(bytes(1 << 16))
        await writer.drain()
        # `drain` does not yield while the socket has room.
        await asyncio.sleep(0)


async def answer_pings(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    writer.write(b"HTTP/1.1 101 Switching Protocols\r\n%s\r\n" % UPGRADE_HEADERS)
    while await reader.read(4096):
        writer.write(PONG)


async def read_slowly(reader: asyncio.StreamReader) -> None:
    while await reader.read(1 << 16):
        await asyncio.sleep(0.005)


class Attempt(NamedTuple):
    has_succeeded: bool
    latency_ms: float


@contextlib.contextmanager
def other_client(port: int, interval: float) -> Iterator[Callable[[], str]]:
    """Runs a client that pauses for `interval` seconds between requests.

    Yields a function that describes the requests since it was last called.
    """
    connection = http.client.HTTPConnection("127.0.0.1", port)
    with probing(partial(time_request, connection), pause=interval) as take_attempts:
        yield lambda: describe_attempts(take_attempts())


def time_request(connection: http.client.HTTPConnection) -> Attempt:
    started_at = time.monotonic()
    has_succeeded = request_succeeds(connection)
    return Attempt(has_succeeded, latency_ms=(time.monotonic() - started_at) * 1e3)


def request_succeeds(connection: http.client.HTTPConnection) -> bool:
    try:
        connection.request("GET", "/")
        return connection.getresponse().read() == b"ok"
    except (OSError, http.client.HTTPException):
        connection.close()  # The next request connects again.
        return False


def describe_attempts(attempts: list[Attempt]) -> str:
    latencies_ms = sorted(attempt.latency_ms for attempt in attempts)
    p99 = latencies_ms[len(latencies_ms) * 99 // 100]
    latencies = f"median {median(latencies_ms):.1f} ms, p99 {p99:.1f} ms, at most {max(latencies_ms):.0f} ms"
    failures = sum(not attempt.has_succeeded for attempt in attempts)
    return f"{latencies}, {failures} failed"


def describe_memory(cluster: Cluster, mib_of: Callable[[Process], float]) -> str:
    return f"{mib_of(cluster.processes['hop']):.0f} + {mib_of(cluster.processes['near']):.0f} MiB"


# Clients that misbehave. Each case returns what its clients got, and its docstring is printed.


def describe_response(client: socket.socket, started_at: float) -> str:
    try:
        head = client.recv(4096).decode() or "closed"
    except OSError as error:
        head = type(error).__name__
    status_line = head.splitlines()[0]
    outcome = re.search(r"x-swimring-outcome: (\w+)", head)
    return f"{status_line}, {outcome[1] if outcome else 'no outcome'}, after {time.monotonic() - started_at:.0f} s"


def at_rest(_port: int) -> str:
    """No client misbehaves."""
    time.sleep(3)
    return "-"


def slow_readers(port: int) -> str:
    """64 clients ask for an endless response, and read none of it."""
    started_at = time.monotonic()
    clients = [connect(port, b"GET /endless HTTP/1.1\r\nhost: a\r\n\r\n") for _ in range(CONNECTIONS)]
    # The node's timeout of 30 s begins once all buffers are full.
    time.sleep(50)
    # If the node has closed the connection, the response ends after the few MiB in the kernel's buffers.
    with contextlib.suppress(ConnectionError):
        if all(clients[0].recv(1 << 16) for _ in range(2_000)):
            return "still open"
    return f"closed within {time.monotonic() - started_at:.0f} s"


def slow_writers(port: int) -> str:
    """64 clients send one byte of their request head every 0.9 s."""
    started_at = time.monotonic()
    clients = [connect(port, b"GET / HTTP/1.1\r\nhost: a\r\nx: ") for _ in range(CONNECTIONS)]
    for _ in range(10):
        time.sleep(0.9)
        for client in clients:
            client.sendall(b"x")
    return describe_response(clients[0], started_at)


def idle_connections(port: int) -> str:
    """10,000 clients stay connected after one request."""
    clients = []
    for _ in range(IDLE_CONNECTIONS):
        client = connect(port, GET)
        client.recv(4096)
        clients.append(client)
    time.sleep(5)
    clients[0].sendall(GET)
    return f"the next request: {describe_response(clients[0], time.monotonic())}"


def long_headers(port: int) -> str:
    """64 clients send a header of 1 MB."""
    started_at = time.monotonic()
    request = b"GET / HTTP/1.1\r\nhost: a\r\nx: %s\r\n\r\n" % (b"x" * 1_000_000)
    clients = [connect(port, request) for _ in range(CONNECTIONS)]
    response = describe_response(clients[0], started_at)
    # The node is still reading from the other clients.
    time.sleep(1)
    return response


def endless_body(port: int) -> str:
    """A client sends chunks for 5 s, faster than the application reads them, and then nothing."""
    client = connect(port, b"POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n")
    deadline = time.monotonic() + 5
    while time.monotonic() < deadline:
        client.sendall(b"10000\r\n%s\r\n" % bytes(0x10000))
    return describe_response(client, time.monotonic())


STRAIN_CASES: list[Callable[[int], str]] = [
    at_rest,
    slow_readers,
    slow_writers,
    idle_connections,
    long_headers,
    endless_body,
]


def measure_strain(arguments: Namespace) -> None:
    """Runs each case across a hop between two new nodes, so that their peak memory is that of the case."""
    for case in STRAIN_CASES:
        with (
            application() as app_port,
            TwoNodes(arguments.program, app_port).running() as cluster,
            other_client(cluster.ports["hop"], interval=0.02) as describe_requests,
        ):
            result = case(cluster.ports["hop"])
            memory = describe_memory(cluster, peak_resident_mib)
            print(case.__doc__)
            print(f"    {result}; peak {memory}; another client: {describe_requests()}", flush=True)


# WebSockets


def open_websockets(port: int) -> list[socket.socket]:
    """Returns the WebSockets that the node has accepted."""
    request = b"GET /socket HTTP/1.1\r\nhost: a\r\n%s\r\n" % UPGRADE_HEADERS
    websockets = []
    for _ in range(WEBSOCKETS // 50):
        batch = [connect(port, request) for _ in range(50)]
        websockets += [client for client in batch if b" 101 " in client.recv(4096)]
    return websockets


def ping_all(websockets: list[socket.socket]) -> int:
    """Spreads a ping for each WebSocket over 5 s, and returns the number of pongs."""
    started_at = time.monotonic()
    for first in range(0, len(websockets), 10):
        due = started_at + 5 * first / len(websockets)
        time.sleep(max(0, due - time.monotonic()))
        for websocket in websockets[first : first + 10]:
            websocket.sendall(PING)
    return sum(websocket.recv(4096) == PONG for websocket in websockets)


def measure_websockets(arguments: Namespace) -> None:
    def report(phase: str) -> None:
        memory = describe_memory(cluster, resident_mib)
        print(f"{phase:<42} {memory:>14}; other requests: {describe_requests()}", flush=True)

    with (
        application() as app_port,
        TwoNodes(arguments.program, app_port).running() as cluster,
        other_client(cluster.ports["hop"], interval=0.01) as describe_requests,
    ):
        time.sleep(5)
        report("no WebSockets")

        started_at = time.monotonic()
        websockets = open_websockets(cluster.ports["hop"])
        report(f"{len(websockets):,} open within {time.monotonic() - started_at:.1f} s")

        time.sleep(arguments.idle)
        report(f"all are idle for {arguments.idle} s")

        started_at = time.monotonic()
        pongs = ping_all(websockets)
        report(f"{pongs:,} answer a ping within {time.monotonic() - started_at:.1f} s")


def main() -> None:
    parts = {"speed": measure_speed, "strain": measure_strain, "sockets": measure_websockets}
    parser = argument_parser(__doc__)
    parser.add_argument("--only", choices=parts, nargs="+", default=list(parts))
    parser.add_argument("--rounds", type=int, default=5, help="for speed")
    parser.add_argument("--nginx", default="nginx", help="the path of nginx, for speed")
    parser.add_argument("--idle", type=int, default=5, metavar="SECONDS", help="the time before the pings of sockets")
    arguments = parser.parse_args()
    if "speed" in arguments.only:
        require("wrk", arguments.nginx, "haproxy")
    open_files = raise_open_files_limit()
    if arguments.only != ["speed"] and open_files < OPEN_FILES:
        sys.exit(f"strain and sockets need {OPEN_FILES:,} open files, but `ulimit -Hn` is {open_files:,}")
    for name in arguments.only:
        parts[name](arguments)


if __name__ == "__main__":
    run_benchmark(main)
