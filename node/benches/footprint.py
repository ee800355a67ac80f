"""Measures the resident memory that one server needs for several kinds of data."""

from collections.abc import Callable

from harness.redis_client import Client, batches
from harness.resp import Command
from harness.servers import Servers
from harness.usage import MIB, resident_mib

ITEMS = 200_000
ELEMENTS_PER_KEY = 100


def string_of(length: int) -> Callable[[int], Command]:
    return lambda number: ["SET", f"key:{number:012}", "v" * length]


def field(number: int) -> Command:
    return ["HSET", f"key:{number // ELEMENTS_PER_KEY:012}", f"field{number % ELEMENTS_PER_KEY}", f"{number:016}"]


def member(number: int) -> Command:
    return ["ZADD", f"key:{number // ELEMENTS_PER_KEY:012}", number % ELEMENTS_PER_KEY, f"m{number:07}"]


def element(number: int) -> Command:
    return ["RPUSH", "list", f"{number:016}"]


CASES = {
    "A string of 100 bytes": string_of(100),
    "A string of 1 kB": string_of(1_000),
    "A field in hashes of 100": field,
    "A member in sorted sets of 100": member,
    "An element of 16 bytes in a long list": element,
}


def bytes_per_item(servers: Servers, case: str) -> float:
    """The server is new. The first half of the data pays for what does not grow, and only the second is measured."""
    [(name, process)] = servers.processes.items()
    resident = []
    with Client(servers.ports[name]) as client:
        for half in (range(ITEMS), range(ITEMS, 2 * ITEMS)):
            for numbers in batches(half):
                client.pipeline([CASES[case](number) for number in numbers])
            resident.append(resident_mib(process))
    return (resident[1] - resident[0]) * MIB / ITEMS
