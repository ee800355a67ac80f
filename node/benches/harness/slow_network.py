"""A network with delay and loss between processes of one machine. Needs Linux, and a network namespace of its own.

A host listens on 10.77.ZONE.HOST, and others reach it at 10.78.ZONE.HOST. That address leads into a TUN device. A
process reads each packet there, and writes it back later with the two prefixes swapped, which keeps all checksums.
"""

import collections
import contextlib
import fcntl
import multiprocessing
import os
import random
import select
import struct
import time
from collections.abc import Iterator
from typing import NamedTuple

from .hosts import claim_network
from .processes import in_background, run_line

# From linux/if_tun.h.
TUNSETIFF = 0x400454CA
IFF_TUN_WITHOUT_HEADER = 0x1001

OWN = 77
REMOTE = 78
# Offsets in an IPv4 header.
SOURCE = 12
DESTINATION = 16


def own_address(zone: int, host: int) -> str:
    return f"10.{OWN}.{zone}.{host}"


def as_remote(own: str) -> str:
    return own.replace(f"10.{OWN}.", f"10.{REMOTE}.", 1)


class Conditions:
    """What happens to packets between two zones. Changes take effect at once."""

    def __init__(self) -> None:
        self.round_trip_s = multiprocessing.RawValue("d", 0)
        self.loss = multiprocessing.RawValue("d", 0)


@contextlib.contextmanager
def slow_network() -> Iterator[Conditions]:
    claim_network()
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH", b"slow", IFF_TUN_WITHOUT_HEADER))
    run_line("ip link set slow up txqueuelen 20000")
    run_line(f"ip route add local 10.{OWN}.0.0/16 dev lo")
    run_line(f"ip route add 10.{REMOTE}.0.0/16 dev slow")
    conditions = Conditions()
    with in_background(lambda: relay(device, conditions)):
        yield conditions


class Delayed(NamedTuple):
    due_at: float
    packet: bytearray


def relay(device: int, conditions: Conditions) -> None:
    delayed: collections.deque[Delayed] = collections.deque()
    while True:
        timeout = max(0, delayed[0].due_at - time.monotonic()) if delayed else None
        select.select([device], [], [], timeout)
        for packet in waiting_packets(device):
            packet[SOURCE + 1] = REMOTE
            packet[DESTINATION + 1] = OWN
            if packet[SOURCE + 2] == packet[DESTINATION + 2]:
                os.write(device, packet)
            elif random.random() >= conditions.loss.value:
                due_at = time.monotonic() + conditions.round_trip_s.value / 2
                delayed.append(Delayed(due_at, packet))
        now = time.monotonic()
        while delayed and delayed[0].due_at <= now:
            os.write(device, delayed.popleft().packet)


def waiting_packets(device: int, most: int = 64) -> Iterator[bytearray]:
    with contextlib.suppress(BlockingIOError):
        for _ in range(most):
            packet = bytearray(os.read(device, 2048))
            is_ipv4 = packet[0] >> 4 == 4
            if is_ipv4 and packet[SOURCE + 1] == OWN:
                yield packet
