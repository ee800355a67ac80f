"""Runs redis-benchmark, for the rates that Python cannot reach."""

import csv
from typing import NamedTuple

from .processes import run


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

    def command_line(self, port: int) -> list[str]:
        return (
            f"redis-benchmark --csv -p {port} -t {self.command} -n {self.requests} -c {self.clients}"
            f" -P {self.pipeline} -r {self.keys} -d {self.value_bytes}"
        ).split()

    def run(self, port: int) -> Throughput:
        output = run(*self.command_line(port))
        [row] = csv.DictReader(output.splitlines())
        return Throughput(per_second=float(row["rps"]), p99_ms=float(row["p99_latency_ms"]))
