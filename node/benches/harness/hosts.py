"""Where a server runs: its address, its ports and its network namespace."""

import contextlib
import errno
import itertools
import random
import socket
import sys
from collections.abc import Iterable

from .processes import run_line

LOOPBACK = "127.0.0.1"
# Below the ports that Linux assigns, so that no socket takes the port of a server that starts later.
CANDIDATE_PORTS = itertools.count(random.randrange(20_000, 30_000))


class Host:
    """An address that no other server has."""

    def __init__(self, name: str, address: str) -> None:
        self.name = name
        self.address = address

    def port(self, standard: int) -> int:
        """Returns this host's port for the service with that standard port. It stays the same through restarts."""
        return standard

    def endpoint(self, standard_port: int) -> str:
        return f"{self.address}:{self.port(standard_port)}"

    def entered(self) -> contextlib.AbstractContextManager[None]:
        """Sockets and processes that the block creates are on this host. Do not await in it."""
        return contextlib.nullcontext()


class LoopbackHost(Host):
    """Shares 127.0.0.1 with the rest of the machine, so it avoids the standard ports."""

    def __init__(self, name: str) -> None:
        super().__init__(name, LOOPBACK)
        self.ports: dict[int, int] = {}

    def port(self, standard: int) -> int:
        if standard not in self.ports:
            self.ports[standard] = next(filter(is_free, CANDIDATE_PORTS))
        return self.ports[standard]


def on_loopback(names: Iterable[str]) -> list[Host]:
    return [LoopbackHost(name) for name in names]


def is_free(port: int) -> bool:
    try:
        for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
            with socket.socket(type=kind) as probe:
                probe.bind((LOOPBACK, port))
    except OSError as error:
        if error.errno != errno.EADDRINUSE:
            raise
        return False
    return True


def claim_network() -> None:
    """Brings loopback up in a new network namespace. Exits in any other, to protect the machine's network."""
    if run_line("ip link show up"):
        sys.exit("this benchmark changes its network: run it with `unshare --net --map-root-user`")
    run_line("ip link set lo up")
