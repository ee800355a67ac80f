"""The Redis clients of the benchmarks: a small one in Python, and redis-benchmark."""

import csv
import socket
import subprocess
import sys
import time
from typing import NamedTuple

# Seconds. A server that loads its files refuses commands until it has finished.
TIMEOUT = 120


class ErrorReply(Exception):
    """A server has replied with an error."""


def encode(*command):
    words = [str(word).encode() for word in command]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


class Client:
    """One connection. A command is a sequence of words."""

    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=TIMEOUT)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.replies = self.socket.makefile("rb")

    def __enter__(self):
        return self

    def __exit__(self, *_exception):
        self.replies.close()
        self.socket.close()

    def call(self, *command):
        """Returns the reply, or raises it if it is an error."""
        [reply] = self.pipeline([command])
        if isinstance(reply, ErrorReply):
            raise reply
        return reply

    def pipeline(self, commands):
        """Returns the replies, errors included."""
        self.socket.sendall(b"".join(encode(*command) for command in commands))
        return [self.read_reply() for _ in commands]

    def pipeline_with_retries(self, commands):
        """Repeats each command until the server accepts it, and returns the replies."""
        deadline = time.monotonic() + TIMEOUT
        replies = self.pipeline(commands)
        while refused := [index for index, reply in enumerate(replies) if isinstance(reply, ErrorReply)]:
            if time.monotonic() > deadline:
                raise replies[refused[0]]
            time.sleep(0.02)
            new_replies = self.pipeline([commands[index] for index in refused])
            for index, reply in zip(refused, new_replies):
                replies[index] = reply
        return replies

    def time(self, encoded, replies=1):
        """Sends encoded commands, and returns the seconds until their replies have arrived.

        It skips the replies without decoding them, so no string in them may contain a line break.
        """
        started_at = time.perf_counter()
        self.socket.sendall(encoded)
        while replies:
            line = self.read_line()
            replies -= 1
            kind = line[:1]
            if kind == b"$" and line != b"$-1":
                self.replies.readline()
            elif kind == b"*":
                replies += int(line[1:])
            elif kind == b"-":
                raise ErrorReply(line[1:].decode())
        return time.perf_counter() - started_at

    def read_reply(self):
        """Reads any reply but an array."""
        line = self.read_line().decode()
        if line == "$-1":
            return None
        if line.startswith("$"):
            return self.replies.read(int(line[1:]) + 2)[:-2].decode()
        if line.startswith("-"):
            return ErrorReply(line[1:])
        return line[1:]

    def read_line(self):
        line = self.replies.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionResetError("the server has closed the connection")
        return line[:-2]


class Throughput(NamedTuple):
    per_second: float
    p99_ms: float


class Load(NamedTuple):
    """What redis-benchmark sends."""

    command: str
    requests: int
    clients: int = 50
    pipeline: int = 1
    keys: int = 100_000
    value_bytes: int = 128

    def command_line(self, port):
        return (
            f"redis-benchmark --csv -p {port} -t {self.command} -n {self.requests} -c {self.clients}"
            f" -P {self.pipeline} -r {self.keys} -d {self.value_bytes}"
        ).split()

    def run(self, port):
        result = subprocess.run(self.command_line(port), capture_output=True, text=True)
        if result.returncode != 0:
            sys.exit(f"redis-benchmark failed:\n{result.stderr}")
        [row] = csv.DictReader(result.stdout.splitlines())
        return Throughput(per_second=float(row["rps"]), p99_ms=float(row["p99_latency_ms"]))
