"""Runs Redis servers to compare with."""

import contextlib
from collections.abc import Iterator, Sequence

from .cluster import Cluster
from .hosts import LOOPBACK, Host, on_loopback
from .redis_client import Client
from .script import require
from .servers import Servers

REDIS_PORT = 6379


class Redis(Servers):
    """The first server is the primary, and the others are its replicas."""

    def __init__(self, hosts: Sequence[Host], options: Sequence[str] = (), saves: bool = False) -> None:
        super().__init__(hosts)
        require("redis-server")
        self.primary = hosts[0]
        self.options = options
        self.saves = saves
        self.ports = {host.name: host.port(REDIS_PORT) for host in hosts}

    def start(self, names: Sequence[str] | None = None) -> None:
        # A replica that finds no primary would try again only after a second.
        for name in names or self.names:
            super().start([name])

    def command(self, name: str) -> list[str]:
        addresses = {LOOPBACK, self.hosts[name].address}
        command = ["redis-server", "--bind", *sorted(addresses), "--port", str(self.ports[name])]
        command += ["--save", "", "--dbfilename", f"{name}.rdb", "--repl-diskless-sync-delay", "0"]
        if self.saves:
            command += ["--appendonly", "yes", "--appendfsync", "everysec", "--appenddirname", f"{name}.saved"]
        if name != self.primary.name:
            command += ["--replicaof", self.primary.address, str(self.ports[self.primary.name])]
        return [*command, *self.options]

    def wait_for_start(self, name: str) -> None:
        # Any state of loading counts, because a benchmark times the rest of it.
        expected = "loading:" if name == self.primary.name else "master_link_status:up"
        self.wait_until(name, lambda name: expected in self.info(name))

    def settle(self) -> None:
        self.wait_until(self.primary.name, lambda name: "aof_rewrite_in_progress:0" in self.info(name))

    def info(self, name: str) -> str:
        with self.hosts[name].entered(), Client(self.ports[name]) as client:
            return str(client.call("INFO"))


@contextlib.contextmanager
def swimring_and_redis(program: str, saves: bool = False) -> Iterator[dict[str, Servers]]:
    """Runs three nodes with one copy, and Redis with one replica. Clients connect to the server "a" of each."""
    swimring = Cluster(program, on_loopback(["a", "b", "c"]), saves=saves)
    redis = Redis(on_loopback(["a", "b"]), saves=saves)
    with swimring.running(), redis.running():
        yield {"swimring": swimring, "redis": redis}
