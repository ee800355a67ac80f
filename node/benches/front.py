#!/usr/bin/env python3
"""The front door beside nginx and HAProxy, before a server that answers at once; and what clients that misbehave cost a node.

    cargo build --release && node/benches/front.py target/release/swimring [--rounds N] [--only speed strain sockets idle]

Needs Linux; `speed` also needs wrk, nginx and haproxy. Each round measures all in turn; the figures are medians.
`strain` takes a minute and a half. `sockets` needs a limit of 11,000 open files. `idle` takes six, and runs only if it is named.
"""
import argparse
import asyncio
import contextlib
import http.client
import json
import multiprocessing
import os
import re
import resource
import socket
import statistics
import subprocess
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor

CONNECTIONS, IDLE_CONNECTIONS, IDLE_SECONDS = 64, 10_000, 360
SOCKETS = 10_000

NGINX = """daemon off; pid {name}.pid; worker_processes {workers}; events {{ worker_connections 4096; }}
http {{
    access_log off; keepalive_requests 100000000;
    client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
    {body}
}}"""
NGINX_APP = "server {{ listen 127.0.0.1:{port}; return 200 'hello, world'; }}"
# Both proxies keep their connections to the server, and add the fields that a node adds.
NGINX_PROXY = """upstream app {{ server 127.0.0.1:{app}; keepalive 128; keepalive_requests 100000000; }}
server {{
    listen 127.0.0.1:{port} reuseport;
    location / {{
        proxy_pass http://app; proxy_http_version 1.1; proxy_set_header Connection ""; proxy_set_header Host $http_host;
        proxy_set_header Forwarded 'for=$remote_addr;proto=$scheme;host="$http_host"'; proxy_set_header X-Forwarded-For $remote_addr;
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


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as free:
        return free.getsockname()[1]


def connect(port, first=b""):
    client = socket.create_connection(("127.0.0.1", port), timeout=90)
    client.sendall(first)
    return client


def wait_for(port):
    for _ in range(200):
        with contextlib.suppress(ConnectionError), connect(port, b"GET / HTTP/1.1\r\nhost: a\r\n\r\n") as client:
            if b" 200 " in client.recv(4096):
                return port
        time.sleep(0.05)
    raise SystemExit(f"nothing answers 200 at port {port}")


class Site(contextlib.ExitStack):
    """Starts processes in a directory of their own, and ends them."""

    def __init__(self, arguments):
        super().__init__()
        self.arguments, self.directory = arguments, self.enter_context(tempfile.TemporaryDirectory())

    def start(self, *command):
        process = self.enter_context(subprocess.Popen(command, cwd=self.directory, stdout=subprocess.PIPE))
        self.callback(process.terminate)
        return process

    def write(self, name, text):
        with open(os.path.join(self.directory, name), "w") as file:
            file.write(text)
        return file.name

    def nginx(self, name, workers, body, **values):
        port = free_port()
        config = self.write(f"{name}.conf", NGINX.format(name=name, workers=workers, body=body.format(port=port, **values)))
        process = self.start(self.arguments.nginx, "-e", "stderr", "-p", self.directory, "-c", config)
        return wait_for(port), [process]

    def haproxy(self, app):
        port = free_port()
        process = self.start("haproxy", "-db", "-f", self.write("haproxy.cfg", HAPROXY.format(port=port, app=app)))
        return wait_for(port), [process]

    def certs(self, line):
        subprocess.run([self.arguments.program, "certs", *line.split()], cwd=self.directory, check=True, capture_output=True)

    def nodes(self, app):
        """Two nodes. Only `near` has the application, so the requests at `hop` cross the cluster."""
        program, doors, nodes, more = self.arguments.program, {}, [], f"--app 127.0.0.1:{app}"
        self.certs("ca --cluster bench --out ca")
        for name in ["near", "hop"]:
            self.certs(f"issue --ca ca --name {name} --out {name}")
            line = f"node --identity {name} --admin ./{name}.sock --listen 127.0.0.1:0 --front 127.0.0.1:0 --drain 0 {more}"
            nodes.append(self.start(program, *line.split(), "--log-format", "json", "--log", "error"))
            listening = json.loads(nodes[-1].stdout.readline())
            doors[name], more = (wait_for(int(listening["front"].split(":")[1])), nodes[:]), f"--seed {listening['gossip']}"
        return doors


def processor_seconds(processes):
    """Of the processes and their workers."""
    ids = [str(process.pid) for process in processes]
    fields = []
    for name in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError), open(f"/proc/{name}/stat") as file:
            fields.append([name, *file.read().rpartition(")")[2].split()])
    return sum(int(of[12]) + int(of[13]) for of in fields if of[0] in ids or of[2] in ids) / os.sysconf("SC_CLK_TCK")


def wrk(port, processes, seconds):
    """Requests a second, their 99th percentile in milliseconds, and the processor time of `processes` for one in microseconds."""
    before = processor_seconds(processes)
    out = subprocess.check_output(f"wrk -t1 -c{CONNECTIONS} -d{seconds}s --latency http://127.0.0.1:{port}/".split(), text=True)
    assert "Non-2xx" not in out and "Socket errors" not in out, out
    p99, unit = re.search(r"99%\s+([\d.]+)(\w+)", out).groups()
    rate, requests = float(re.search(r"Requests/sec:\s+(\S+)", out)[1]), int(re.search(r"(\d+) requests in", out)[1])
    return rate, float(p99) * {"us": 1e-3, "ms": 1, "s": 1e3}[unit], (processor_seconds(processes) - before) * 1e6 / requests


def speed(site):
    app, server = site.nginx("app", 1, NGINX_APP)
    contenders = {"direct": (app, server), **site.nodes(app), "nginx": site.nginx("proxy", "auto", NGINX_PROXY, app=app)}
    contenders["haproxy"] = site.haproxy(app)
    for contender in contenders.values():
        wrk(*contender, 1)
    rounds = [{who: wrk(*contender, 3) for who, contender in contenders.items()} for _ in range(site.arguments.rounds)]
    for who in contenders:
        medians = map(statistics.median, zip(*(of[who] for of in rounds)))
        ratios = sorted(of[who][0] / of["nginx"][0] for of in rounds)
        spread = f"x{statistics.median(ratios):.2f} of nginx ({ratios[0]:.2f} to {ratios[-1]:.2f})"
        print("%-8s %7.0f/s   p99 %6.2f ms   cpu %5.1f us  " % (who, *medians), spread, flush=True)


def start_application():
    """A server without limits or timeouts of its own, so that those of the node show."""

    def serve(client):
        with contextlib.suppress(OSError), client, client.makefile("rb") as reader:
            while line := reader.readline():
                while reader.readline().strip():
                    pass
                if line.startswith(b"GET /endless"):
                    client.sendall(b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n" % 2**50)
                    while True:
                        client.sendall(bytes(1 << 16))
                elif line.startswith(b"GET /socket"):
                    client.sendall(b"HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n")
                    while reader.read1():
                        client.sendall(b"\x8a\x00")
                elif line.startswith(b"POST"):
                    while reader.read1(1 << 16):
                        time.sleep(0.005)
                else:
                    client.sendall(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok")

    def accept():
        while True:
            threading.Thread(target=serve, args=[server.accept()[0]], daemon=True).start()

    server = socket.create_server(("127.0.0.1", 0), backlog=1024)
    threading.Thread(target=accept, daemon=True).start()
    return server.getsockname()[1]


def answer_of(client, since):
    try:
        head = client.recv(4096).decode()
    except OSError as problem:
        head = type(problem).__name__
    outcome = re.search(r"x-swimring-outcome: (\w+)", head)
    return f"{head.splitlines()[0] if head else 'closed'}, {outcome[1] if outcome else 'no outcome'}, after {time.monotonic() - since:.0f} s"


def slow_readers(port):
    """64 clients ask for an endless answer, and read none of it."""
    since, clients = time.monotonic(), [connect(port, b"GET /endless HTTP/1.1\r\nhost: a\r\n\r\n") for _ in range(CONNECTIONS)]
    # The node's 30 s begin once all buffers are full.
    time.sleep(50)
    # If the node has given up, the buffers of the system hold a few MiB, and then the answer ends.
    with contextlib.suppress(ConnectionError):
        if all(clients[0].recv(1 << 16) for _ in range(2_000)):
            return "still open"
    return f"cut off within {time.monotonic() - since:.0f} s"


def slow_writers(port):
    """64 clients send one byte of their head every 0.9 s."""
    since, clients = time.monotonic(), [connect(port, b"GET / HTTP/1.1\r\nhost: a\r\nx: ") for _ in range(CONNECTIONS)]
    for _ in range(10):
        time.sleep(0.9)
        for client in clients:
            client.sendall(b"x")
    return answer_of(clients[0], since)


def idle_connections(port):
    """10,000 clients stay connected after one request."""
    clients = []
    for _ in range(IDLE_CONNECTIONS):
        clients.append(connect(port, b"GET / HTTP/1.1\r\nhost: a\r\n\r\n"))
        assert clients[-1].recv(4096).endswith(b"ok")
    time.sleep(5)
    clients[0].sendall(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n")
    return "the next request: " + answer_of(clients[0], time.monotonic())


def long_heads(port):
    """64 clients send a field of 1 MB."""
    since = time.monotonic()
    clients = [connect(port, b"GET / HTTP/1.1\r\nhost: a\r\nx: %s\r\n\r\n" % (b"x" * 10**6)) for _ in range(CONNECTIONS)]
    answer = answer_of(clients[0], since)
    time.sleep(1)
    return answer


def endless_body(port):
    """A client sends chunks for 5 s, faster than the application reads them, and then nothing."""
    client = connect(port, b"POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n")
    end = time.monotonic() + 5
    while time.monotonic() < end:
        client.sendall(b"10000\r\n%s\r\n" % bytes(1 << 16))
    return answer_of(client, time.monotonic())


def mebibytes(nodes, field):
    """The node with the door comes first."""
    sizes = (re.search(rf"{field}:\s+(\d+)", open(f"/proc/{node.pid}/status").read())[1] for node in reversed(nodes))
    return " + ".join(f"{int(size) / 1024:.0f}" for size in sizes)


def at_rest(_port):
    """No client misbehaves."""
    time.sleep(3)
    return "-"


def suffer(arguments, app, case):
    """Runs one case across a hop between two new nodes, while another client sends a request every 20 ms."""
    with Site(arguments) as site, ThreadPoolExecutor() as pool:
        port, nodes = site.nodes(app)["hop"]
        other, latencies, running = http.client.HTTPConnection("127.0.0.1", port), [], pool.submit(case, port)
        while not latencies or not running.done():
            since = time.monotonic()
            other.request("GET", "/")
            assert other.getresponse().read() == b"ok"
            latencies.append((time.monotonic() - since) * 1e3)
            time.sleep(0.02)
        latency = f"median {statistics.median(latencies):.1f} ms, at most {max(latencies):.0f} ms"
        print(f"{case.__doc__}\n    {running.result()}; peak {mebibytes(nodes, 'VmHWM')} MiB; another client: {latency}", flush=True)


def strain(site):
    app = start_application()
    # The endless body mostly waits for its timeout, so the other cases run meanwhile, with nodes of their own.
    with ThreadPoolExecutor() as pool:
        suffer(site.arguments, app, at_rest)
        waiting = pool.submit(suffer, site.arguments, app, endless_body)
        time.sleep(7)
        for case in [slow_readers, slow_writers, idle_connections, long_heads]:
            suffer(site.arguments, app, case)
        waiting.result()


def serve_sockets(server):
    """An application that answers requests, and each ping on a WebSocket, without a thread for each connection."""

    class Connection(asyncio.Protocol):
        def connection_made(self, transport):
            self.transport = transport

        def data_received(self, data):
            if data.startswith(b"GET /socket"):
                self.transport.write(b"HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n")
            elif data.startswith(b"GET"):
                self.transport.write(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok")
            else:
                self.transport.write(b"\x8a\x00")

    async def serve():
        await (await asyncio.get_running_loop().create_server(Connection, sock=server, backlog=1024)).serve_forever()

    asyncio.run(serve())


def measure_requests(port, pipe):
    """Sends a request every 10 ms. Answers each message on the pipe with the latencies since the last one, in milliseconds."""
    client, latencies = http.client.HTTPConnection("127.0.0.1", port), []
    while True:
        since = time.monotonic()
        client.request("GET", "/")
        assert client.getresponse().read() == b"ok"
        latencies.append((time.monotonic() - since) * 1e3)
        if pipe.poll(0.01):
            pipe.recv()
            pipe.send(sorted(latencies))
            latencies = []


def sockets(site):
    """10,000 WebSockets across one hop. The application and the client with the other requests have processes of their own."""

    def start(function, *arguments):
        process = multiprocessing.get_context("fork").Process(target=function, args=arguments)
        process.start()
        site.callback(process.terminate)

    def report(phase):
        pipe.send(None)
        latencies = pipe.recv()
        median, p99 = statistics.median(latencies), latencies[len(latencies) * 99 // 100]
        requests = f"median {median:.1f} ms, p99 {p99:.1f} ms, at most {latencies[-1]:.0f} ms"
        print(f"{phase:<42} {mebibytes(nodes, 'VmRSS'):>10} MiB; other requests: {requests}", flush=True)

    server = socket.create_server(("127.0.0.1", 0))
    start(serve_sockets, server)
    port, nodes = site.nodes(server.getsockname()[1])["hop"]
    pipe, other_end = multiprocessing.Pipe()
    start(measure_requests, port, other_end)
    other_end.close()
    time.sleep(5)
    report("no WebSockets")

    since, clients = time.monotonic(), []
    while len(clients) < SOCKETS:
        batch = [connect(port, b"GET /socket HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n") for _ in range(50)]
        assert all(b" 101 " in client.recv(4096) for client in batch), f"a WebSocket was refused after {len(clients)}"
        clients += batch
    report(f"{SOCKETS:,} open within {time.monotonic() - since:.1f} s")
    time.sleep(5)
    report("all are idle")

    since = time.monotonic()
    for first in range(0, SOCKETS, 10):
        time.sleep(max(0, since + 5 * first / SOCKETS - time.monotonic()))
        for client in clients[first : first + 10]:
            client.sendall(b"\x89\x80mask")
    assert all(client.recv(4096) == b"\x8a\x00" for client in clients), "a WebSocket was closed"
    report(f"each answers a ping, all within {time.monotonic() - since:.1f} s")


def idle(site):
    port, _ = site.nodes(start_application())["hop"]
    with connect(port, b"GET /socket HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n") as client:
        assert b" 101 " in client.recv(4096)
        time.sleep(IDLE_SECONDS)
        client.sendall(b"\x89\x80mask")
        assert client.recv(4096) == b"\x8a\x00", "the idle WebSocket was closed"
    print(f"a WebSocket across a hop answers a ping after {IDLE_SECONDS} s of silence")


def main():
    parts = {part.__name__: part for part in [speed, strain, sockets, idle]}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=os.path.abspath)
    parser.add_argument("--nginx", default="nginx")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--only", choices=parts, nargs="+", default=["speed", "strain", "sockets"])
    arguments = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    for name in arguments.only:
        with Site(arguments) as site:
            parts[name](site)


if __name__ == "__main__":
    main()
