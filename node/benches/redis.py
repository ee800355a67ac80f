#!/usr/bin/env python3
"""Three nodes with one copy, beside Redis with one replica: the processor time of all servers for a command.

    cargo build --release && node/benches/redis.py target/release/swimring [--rounds N] [--only NAME]

Needs Linux, redis-server and redis-benchmark. Each round measures both in turn; the figures are medians.
"""
import argparse
import json
import os
import selectors
import socket
import statistics
import subprocess
import tempfile
import time

CLIENTS = 50


def benchmark(port, command, requests, *options):
    """Starts redis-benchmark. Later options replace earlier ones."""
    line = f"redis-benchmark -p {port} -t {command} -n {requests} -c {CLIENTS} -r 100000 -d 128 --csv"
    return subprocess.Popen([*line.split(), *options], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)


def measure(port, command, requests, *options):
    """Returns the number of commands, their rate, and the 99th percentile of their latency in milliseconds."""
    row = benchmark(port, command, requests, *options).communicate()[0].splitlines()[-1].replace('"', "").split(",")
    return requests, float(row[1]), float(row[6])


def beside_large(port):
    """Small writes of one client while 50 others write values of 1 MB."""
    large = benchmark(port, "set", 10**6, "-d", "1000000", "-r", "100")
    try:
        time.sleep(0.5)
        return measure(port, "set", 200, "-c", "1")
    finally:
        large.kill()
        large.wait()


def confirmed(port, waits, is_pipelined=True, requests=40_000):
    """Writes that count once they have their copy. redis-benchmark cannot send WAIT after each.

    A client sends WAIT in the packet of its write, or once the write is answered.
    """
    wait, last = (b"WAIT 1 0\r\n", b":1\r\n") if waits else (b"", b"+OK\r\n")
    wait, later = (wait, b"") if is_pipelined else (b"", wait)
    clients = [socket.create_connection(("127.0.0.1", port)) for _ in range(CLIENTS)]
    selector, sent, latencies, begun = selectors.DefaultSelector(), {}, [], time.monotonic()

    def send(client):
        sent[client] = time.monotonic()
        client.sendall(b"*3\r\n$3\r\nSET\r\n$8\r\n%08d\r\n$128\r\n%s\r\n%s" % (len(latencies), b"x" * 128, wait))

    for client in clients:
        selector.register(client, selectors.EVENT_READ)
        send(client)
    while len(latencies) < requests:
        for key, _ in selector.select():
            answer = key.fileobj.recv(256)
            assert answer[:1] in (b"+", b":"), answer
            if answer.endswith(last):
                latencies.append(time.monotonic() - sent[key.fileobj])
                send(key.fileobj)
            elif later:
                key.fileobj.sendall(later)
    for client in clients:
        client.close()
    return requests, requests / (time.monotonic() - begun), sorted(latencies)[requests * 99 // 100] * 1e3


LOADS = {
    "set": lambda port, _: measure(port, "set", 100_000),
    "get": lambda port, _: measure(port, "get", 100_000),
    "set-16": lambda port, _: measure(port, "set", 400_000, "-P", "16"),
    "get-16": lambda port, _: measure(port, "get", 600_000, "-P", "16"),
    "set-wait": confirmed,
    "set-then-wait": lambda port, waits: confirmed(port, waits, is_pipelined=False),
    "large": lambda port, _: measure(port, "set", 500, "-d", "1000000", "-r", "100"),
    "beside-large": lambda port, _: beside_large(port),
}


def start_nodes(program, directory, processes):
    def run(*arguments):
        subprocess.run([program, *arguments], cwd=directory, check=True, capture_output=True)

    run("certs", "ca", "--cluster", "bench", "--out", "ca")
    seeds = []
    for name in "abc":
        run("certs", "issue", "--ca", "ca", "--name", name, "--out", name)
        line = f"node --identity {name} --admin ./{name}.sock --listen 127.0.0.1:0 --redis 127.0.0.1:0 --expect 3 --log-format json --log error"
        processes.append(subprocess.Popen([program, *line.split(), *seeds], cwd=directory, stdout=subprocess.PIPE))
        listening = json.loads(processes[-1].stdout.readline())
        seeds = seeds or ["--seed", listening["gossip"]]
    run("check", "--wait", "30", "--admin", "./c.sock")
    return int(listening["redis"].split(":")[1])


def start_redis(directory, processes):
    ports = []
    for _ in range(2):
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
        line = f"redis-server --bind 127.0.0.1 --port {port} --repl-diskless-sync-delay 0"
        line += f" --replicaof 127.0.0.1 {ports[0]}" if ports else ""
        processes.append(subprocess.Popen([*line.split(), "--save", ""], cwd=directory, stdout=subprocess.DEVNULL))
        ports.append(port)
    while b"link_status:up" not in subprocess.run(["redis-cli", "-p", str(port), "info"], capture_output=True).stdout:
        time.sleep(0.1)
    return ports[0]


def processor_seconds(processes):
    fields = [open(f"/proc/{process.pid}/stat").read().split() for process in processes]
    return sum(int(of[13]) + int(of[14]) for of in fields) / os.sysconf("SC_CLK_TCK")


def compare(name, contenders, rounds):
    rows = {who: [] for who in contenders}
    for _ in range(rounds):
        for who, (port, processes) in contenders.items():
            before = processor_seconds(processes)
            requests, rate, p99 = LOADS[name](port, who == "redis")
            rows[who].append((rate, p99, (processor_seconds(processes) - before) * 1e6 / requests))
    medians = ("%s %7.0f/s p99 %7.2f ms cpu %7.1f us" % (who, *map(statistics.median, zip(*of))) for who, of in rows.items())
    ratio = statistics.median(ours[2] / theirs[2] for ours, theirs in zip(*rows.values()))
    print(f"{name:<13}", *medians, f"cpu x{ratio:.2f}", sep="   ", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=os.path.abspath)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--only", choices=LOADS, nargs="+", default=LOADS)
    arguments = parser.parse_args()
    nodes, servers = [], []
    with tempfile.TemporaryDirectory() as directory:
        try:
            ours, theirs = start_nodes(arguments.program, directory, nodes), start_redis(directory, servers)
            for name in arguments.only:
                compare(name, {"swimring": (ours, nodes), "redis": (theirs, servers)}, arguments.rounds)
        finally:
            for process in nodes + servers:
                process.kill()
                process.wait()


if __name__ == "__main__":
    main()
