#!/usr/bin/env python3
"""Large hashes, lists and sorted sets at three nodes with one copy, beside Redis with one replica.

    cargo build --release && node/benches/large_collections.py target/release/swimring [--rounds N] [--only NAME]

Needs Linux and redis-server. The figures are medians of the rounds. Elements have about 50 bytes.
"""
import argparse
import multiprocessing
import os
import socket
import statistics
import sys
import tempfile
import time

sys.dont_write_bytecode = True
from redis import start_nodes, start_redis  # The benchmark beside this file.

SIZES = 1_000, 10_000, 100_000
# Each tag has its own owner, so that some keys are at the client's node and some are not.
TAGS = [f"{{{number}}}" for number in range(6)]
SLIDING_LOG = """
redis.call('ZREMRANGEBYSCORE', KEYS[1], '-inf', ARGV[1] - ARGV[2])
if redis.call('ZCARD', KEYS[1]) >= tonumber(ARGV[2]) then return redis.error_reply('over the limit') end
redis.call('ZADD', KEYS[1], ARGV[1], ARGV[3])
return redis.call('EXPIRE', KEYS[1], 3600)
"""


def encode(*command):
    words = [str(word).encode() for word in command]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


class Client:
    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.answers = self.socket.makefile("rb")

    def time(self, encoded, answers=1):
        """Returns the seconds until all answers have arrived. No text in them may have a line break."""
        begun = time.perf_counter()
        self.socket.sendall(encoded)
        while answers:
            line = self.answers.readline()
            assert line[:1] not in (b"-", b""), line
            answers -= 1
            if line[:1] == b"*":
                answers += int(line[1:])
            elif line[:1] == b"$" and line[1:2] != b"-":
                self.answers.readline()
        return time.perf_counter() - begun


def element(command, number):
    return {"HSET": [f"field:{number}", "x" * 40], "RPUSH": [f"{number:050}"], "ZADD": [number, f"{number:042}"]}[command]


def fill(client, command, key, size):
    for first in range(0, size, 1_000):
        client.time(encode(command, key, *(word for at in range(first, first + 1_000) for word in element(command, at))))


def by_size(port, command, write):
    """The mean time of `write(key, size, number)` for each size. The sizes take turns, so that noise hits all alike."""
    client, times = Client(port), {size: [] for size in SIZES}
    for tag in TAGS:
        for size in SIZES:
            fill(client, command, f"{tag}{size}", size)
        time.sleep(0.2)
        for number in range(200):
            for size in SIZES:
                times[size].append(client.time(encode(*write(f"{tag}{size}", size, size + number))))
        client.time(encode("FLUSHALL"))
    means = {f"{size}: %.0f us": statistics.mean(of) * 1e6 for size, of in times.items()}
    return {**means, "growth x%.2f": sum(times[SIZES[-1]]) / sum(times[SIZES[0]])}


def one(command):
    return lambda port: by_size(port, command, lambda key, _, number: [command, key, *element(command, number)])


def sliding_log(port):
    """Each call removes the oldest entry and adds one."""
    return by_size(port, "ZADD", lambda key, size, now: ["EVAL", SLIDING_LOG, 1, key, now, size, f"{now:042}"])


def pipeline(port):
    """20,000 new fields for a hash of 50,000."""
    client, times = Client(port), []
    for key in TAGS:
        fill(client, "HSET", key, 50_000)
        commands = b"".join(encode("HSET", key, *element("HSET", number)) for number in range(50_000, 70_000))
        times.append(client.time(commands, 20_000) * 1e3)
        client.time(encode("FLUSHALL"))
    return {"fastest key %.0f ms": min(times), "slowest key %.0f ms": max(times)}


def time_sets(port, key, pipe):
    client, slowest = Client(port), 0
    pipe.send("ready")
    while not pipe.poll(0.001):
        slowest = max(slowest, client.time(encode("SET", key, "x")))
    pipe.send(slowest)


def beside(port, size, command):
    """The slowest SET at the owner of a hash of `size` fields, during `command(key)` and for half a second after it."""
    client, rows = Client(port), []
    for key in TAGS[:3]:
        fill(client, "HSET", key, size)
        encoded, (ours, theirs) = encode(*command(key)), multiprocessing.Pipe()
        other = multiprocessing.Process(target=time_sets, args=(port, key + "other", theirs), daemon=True)
        other.start()
        theirs.close()
        ours.recv()
        took = client.time(encoded)
        time.sleep(0.5)
        ours.send("stop")
        rows.append((took, ours.recv()))
        client.time(encode("FLUSHALL"))
    took, slowest = (max(of) * 1e3 for of in zip(*rows))
    return {"itself %.0f ms": took, "slowest SET %.0f ms": slowest}


def long_hset(key):
    # Short fields, because a command has at most 15 MiB.
    return ["HSET", key, *(word for number in range(500_000) for word in (number, "x"))]


LOADS = {
    "hset": one("HSET"),
    "rpush": one("RPUSH"),
    "zadd": one("ZADD"),
    "sliding-log": sliding_log,
    "pipeline": pipeline,
    "beside-hgetall": lambda port: beside(port, 250_000, lambda key: ["HGETALL", key]),
    "beside-hset": lambda port: beside(port, 0, long_hset),
}


def compare(name, ports, rounds):
    rows = [{who: LOADS[name](port) for who, port in ports.items()} for _ in range(rounds)]
    for who in ports:
        medians = (figure % statistics.median(row[who][figure] for row in rows) for figure in rows[0][who])
        print(f"{name:<14}", f"{who:<8}", *medians, sep="   ", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=os.path.abspath)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", choices=LOADS, nargs="+", default=LOADS)
    arguments = parser.parse_args()
    processes = []
    with tempfile.TemporaryDirectory() as directory:
        try:
            ports = {"swimring": start_nodes(arguments.program, directory, processes), "redis": start_redis(directory, processes)}
            for name in arguments.only:
                compare(name, ports, arguments.rounds)
        finally:
            for process in processes:
                process.kill()
                process.wait()


if __name__ == "__main__":
    main()
