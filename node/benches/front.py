#!/usr/bin/env python3
"""Compares the front door with nginx and HAProxy, and measures what WebSockets and misbehaving clients cost a node.

    cargo build --release && node/benches/front.py target/release/swimring

Needs Linux. `speed` also needs wrk, nginx and haproxy; its figures are medians of rounds that measure all in turn.
`strain` takes two and a half minutes. `strain` and `sockets` need a limit of 11,000 open files.
"""

import asyncio
import contextlib
import http.client
import multiprocessing
import re
import resource
import signal
import socket
import subprocess
import sys
import time
from statistics import median
from typing import NamedTuple

from cluster import (
    Cluster,
    Servers,
    argument_parser,
    cpu_seconds,
    free_port,
    in_background,
    peak_resident_mib,
    require,
    resident_mib,
    run_benchmark,
)

CONNECTIONS = 64
IDLE_CONNECTIONS = 10_000
WEBSOCKETS = 10_000
OPEN_FILES = 11_000

GET = b"GET / HTTP/1.1\r\nhost: a\r\n\r\n"
UPGRADE_HEADERS = b"connection: upgrade\r\nupgrade: websocket\r\n"
PING = b"\x89\x80mask"
PONG = b"\x8a\x00"

NGINX = """daemon off; pid {name}.pid; worker_processes {workers}; events {{ worker_connections 4096; }}
http {{
    access_log off; keepalive_requests 100000000;
    client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
    {body}
}}"""
NGINX_APP = "server {{ listen 127.0.0.1:{port}; return 200 'hello, world'; }}"
# Both proxies keep their connections to the server, and add the headers that a node adds.
NGINX_PROXY = """upstream app {{ server 127.0.0.1:{app}; keepalive 128; keepalive_requests 100000000; }}
server {{
    listen 127.0.0.1:{port} reuseport;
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


def connect(port, first_bytes):
    client = socket.create_connection(("127.0.0.1", port), timeout=90)
    client.sendall(first_bytes)
    return client


def responds_with_200(port):
    with connect(port, GET) as client:
        return b" 200 " in client.recv(4096)


@contextlib.contextmanager
def two_nodes(program, app_port):
    """Runs the nodes "near" and "hop". Only "near" has the application, so requests to "hop" cross the cluster."""
    with Cluster(program, ["near", "hop"], client_port="front", options=["--drain", "0"]) as cluster:
        cluster.start(options_of={"near": ["--app", f"127.0.0.1:{app_port}"]})
        for name in cluster.names:
            cluster.wait_until(name, responds_with_200)
        yield cluster


# Requests a second


class WebServers(Servers):
    """Processes of nginx and HAProxy."""

    # SIGKILL would leave the workers of nginx running.
    final_signal = signal.SIGTERM

    def start_nginx(self, program, name, workers, server_config):
        self.ports[name] = free_port()
        body = server_config.format(port=self.ports[name], app=self.ports.get("direct"))
        config = self.directory / f"{name}.conf"
        config.write_text(NGINX.format(name=name, workers=workers, body=body))
        self.spawn(name, [program, "-e", "stderr", "-p", self.directory, "-c", config])
        self.wait_until(name, responds_with_200)

    def start_haproxy(self):
        self.ports["haproxy"] = free_port()
        config = self.directory / "haproxy.cfg"
        config.write_text(HAPROXY.format(port=self.ports["haproxy"], app=self.ports["direct"]))
        self.spawn("haproxy", ["haproxy", "-db", "-f", config])
        self.wait_until("haproxy", responds_with_200)


class Route(NamedTuple):
    """A way to the application."""

    port: int
    # The processes whose CPU time counts.
    processes: list


class Sample(NamedTuple):
    per_second: float
    p99_ms: float
    cpu_us: float


def run_wrk(route, seconds):
    command = ["wrk", "-t1", f"-c{CONNECTIONS}", f"-d{seconds}s", "--latency", f"http://127.0.0.1:{route.port}/"]
    cpu_before = cpu_seconds(route.processes)
    output = subprocess.check_output(command, text=True)
    cpu_used = cpu_seconds(route.processes) - cpu_before
    if "Non-2xx" in output or "Socket errors" in output:
        sys.exit(f"cannot measure, because requests failed:\n{output}")
    requests = int(re.search(r"(\d+) requests in", output)[1])
    p99, unit = re.search(r"99%\s+([\d.]+)(\w+)", output).groups()
    return Sample(
        per_second=float(re.search(r"Requests/sec:\s+(\S+)", output)[1]),
        p99_ms=float(p99) * {"us": 1e-3, "ms": 1, "s": 1e3}[unit],
        cpu_us=cpu_used * 1e6 / requests,
    )


def compare_routes(routes, rounds):
    for route in routes.values():
        run_wrk(route, seconds=1)  # Warms up.
    samples = {name: [] for name in routes}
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


def measure_speed(arguments):
    with WebServers() as web:
        web.start_nginx(arguments.nginx, "direct", workers=1, server_config=NGINX_APP)
        web.start_nginx(arguments.nginx, "nginx", workers="auto", server_config=NGINX_PROXY)
        web.start_haproxy()
        with two_nodes(arguments.program, web.ports["direct"]) as cluster:
            routes = {
                "direct": Route(web.ports["direct"], [web.processes["direct"]]),
                "near": Route(cluster.ports["near"], [cluster.processes["near"]]),
                "hop": Route(cluster.ports["hop"], [cluster.processes["hop"], cluster.processes["near"]]),
                "nginx": Route(web.ports["nginx"], [web.processes["nginx"]]),
                "haproxy": Route(web.ports["haproxy"], [web.processes["haproxy"]]),
            }
            compare_routes(routes, arguments.rounds)


# The application and the well-behaved client of `strain` and `sockets`


@contextlib.contextmanager
def application():
    """Runs a server without limits or timeouts of its own, so that those of the node show. Yields its port."""

    async def serve(listener):
        server = await asyncio.start_server(serve_connection, sock=listener, backlog=1024)
        await server.serve_forever()

    with socket.create_server(("127.0.0.1", 0)) as listener, in_background(lambda: asyncio.run(serve(listener))):
        yield listener.getsockname()[1]


async def serve_connection(reader, writer):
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


async def send_endless_response(writer):
    writer.write(b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n" % 2**50)
    while True:
        writer.write(bytes(1 << 16))
        await writer.drain()
        # `drain` does not yield while the socket has room.
        await asyncio.sleep(0)


async def answer_pings(reader, writer):
    writer.write(b"HTTP/1.1 101 Switching Protocols\r\n%s\r\n" % UPGRADE_HEADERS)
    while await reader.read(4096):
        writer.write(PONG)


async def read_slowly(reader):
    while await reader.read(1 << 16):
        await asyncio.sleep(0.005)


@contextlib.contextmanager
def other_client(port, interval):
    """Runs a client that pauses for `interval` seconds between requests.

    Yields a function that describes the requests since it was last called.
    """

    def describe_requests():
        pipe.send("report")
        return pipe.recv()

    pipe, other_end = multiprocessing.Pipe()
    with in_background(send_requests, port, interval, other_end):
        other_end.close()
        yield describe_requests


def send_requests(port, interval, pipe):
    connection = http.client.HTTPConnection("127.0.0.1", port)
    latencies_ms = []
    failures = 0
    while True:
        started_at = time.monotonic()
        if not request_succeeds(connection):
            failures += 1
        latencies_ms.append((time.monotonic() - started_at) * 1e3)
        if pipe.poll(interval):
            pipe.recv()
            pipe.send(f"{describe_latencies(latencies_ms)}, {failures} failed")
            latencies_ms = []
            failures = 0


def request_succeeds(connection):
    try:
        connection.request("GET", "/")
        return connection.getresponse().read() == b"ok"
    except (OSError, http.client.HTTPException):
        connection.close()  # The next request connects again.
        return False


def describe_latencies(latencies_ms):
    p99 = sorted(latencies_ms)[len(latencies_ms) * 99 // 100]
    return f"median {median(latencies_ms):.1f} ms, p99 {p99:.1f} ms, at most {max(latencies_ms):.0f} ms"


def describe_memory(cluster, mib_of):
    return f"{mib_of(cluster.processes['hop']):.0f} + {mib_of(cluster.processes['near']):.0f} MiB"


# Clients that misbehave. Each case returns what its clients got, and its docstring is printed.


def describe_response(client, started_at):
    try:
        head = client.recv(4096).decode() or "closed"
    except OSError as error:
        head = type(error).__name__
    status_line = head.splitlines()[0]
    outcome = re.search(r"x-swimring-outcome: (\w+)", head)
    return f"{status_line}, {outcome[1] if outcome else 'no outcome'}, after {time.monotonic() - started_at:.0f} s"


def at_rest(_port):
    """No client misbehaves."""
    time.sleep(3)
    return "-"


def slow_readers(port):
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


def slow_writers(port):
    """64 clients send one byte of their request head every 0.9 s."""
    started_at = time.monotonic()
    clients = [connect(port, b"GET / HTTP/1.1\r\nhost: a\r\nx: ") for _ in range(CONNECTIONS)]
    for _ in range(10):
        time.sleep(0.9)
        for client in clients:
            client.sendall(b"x")
    return describe_response(clients[0], started_at)


def idle_connections(port):
    """10,000 clients stay connected after one request."""
    clients = []
    for _ in range(IDLE_CONNECTIONS):
        client = connect(port, GET)
        client.recv(4096)
        clients.append(client)
    time.sleep(5)
    clients[0].sendall(GET)
    return f"the next request: {describe_response(clients[0], time.monotonic())}"


def long_headers(port):
    """64 clients send a header of 1 MB."""
    started_at = time.monotonic()
    request = b"GET / HTTP/1.1\r\nhost: a\r\nx: %s\r\n\r\n" % (b"x" * 1_000_000)
    clients = [connect(port, request) for _ in range(CONNECTIONS)]
    response = describe_response(clients[0], started_at)
    # The node is still reading from the other clients.
    time.sleep(1)
    return response


def endless_body(port):
    """A client sends chunks for 5 s, faster than the application reads them, and then nothing."""
    client = connect(port, b"POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n")
    deadline = time.monotonic() + 5
    while time.monotonic() < deadline:
        client.sendall(b"10000\r\n%s\r\n" % bytes(0x10000))
    return describe_response(client, time.monotonic())


STRAIN_CASES = [at_rest, slow_readers, slow_writers, idle_connections, long_headers, endless_body]


def measure_strain(arguments):
    """Runs each case across a hop between two new nodes, so that their peak memory is that of the case."""
    for case in STRAIN_CASES:
        with application() as app_port, two_nodes(arguments.program, app_port) as cluster:
            with other_client(cluster.ports["hop"], interval=0.02) as describe_requests:
                result = case(cluster.ports["hop"])
                memory = describe_memory(cluster, peak_resident_mib)
                print(case.__doc__)
                print(f"    {result}; peak {memory}; another client: {describe_requests()}", flush=True)


# WebSockets


def open_websockets(port):
    """Returns the WebSockets that the node has accepted."""
    request = b"GET /socket HTTP/1.1\r\nhost: a\r\n%s\r\n" % UPGRADE_HEADERS
    websockets = []
    for _ in range(WEBSOCKETS // 50):
        batch = [connect(port, request) for _ in range(50)]
        websockets += [client for client in batch if b" 101 " in client.recv(4096)]
    return websockets


def ping_all(websockets):
    """Spreads a ping for each WebSocket over 5 s, and returns the number of pongs."""
    started_at = time.monotonic()
    for first in range(0, len(websockets), 10):
        due = started_at + 5 * first / len(websockets)
        time.sleep(max(0, due - time.monotonic()))
        for websocket in websockets[first : first + 10]:
            websocket.sendall(PING)
    return sum(websocket.recv(4096) == PONG for websocket in websockets)


def measure_websockets(arguments):
    def report(phase):
        memory = describe_memory(cluster, resident_mib)
        print(f"{phase:<42} {memory:>14}; other requests: {describe_requests()}", flush=True)

    with application() as app_port, two_nodes(arguments.program, app_port) as cluster:
        with other_client(cluster.ports["hop"], interval=0.01) as describe_requests:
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


def raise_limit_of_open_files():
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    return hard_limit


def main():
    parts = {"speed": measure_speed, "strain": measure_strain, "sockets": measure_websockets}
    parser = argument_parser(__doc__)
    parser.add_argument("--only", choices=parts, nargs="+", default=list(parts))
    parser.add_argument("--rounds", type=int, default=5, help="for speed")
    parser.add_argument("--nginx", default="nginx", help="the path of nginx, for speed")
    parser.add_argument("--idle", type=int, default=5, metavar="SECONDS", help="the time before the pings of sockets")
    arguments = parser.parse_args()
    if "speed" in arguments.only:
        require("wrk", arguments.nginx, "haproxy")
    open_files = raise_limit_of_open_files()
    if arguments.only != ["speed"] and open_files < OPEN_FILES:
        sys.exit(f"strain and sockets need {OPEN_FILES:,} open files, but `ulimit -Hn` is {open_files:,}")
    for name in arguments.only:
        parts[name](arguments)


if __name__ == "__main__":
    run_benchmark(main)
