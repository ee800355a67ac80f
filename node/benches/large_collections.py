#!/usr/bin/env python3
"""Times commands on large hashes, lists and sorted sets: three nodes with one copy, and Redis with one replica.

    cargo build --release && node/benches/large_collections.py target/release/swimring

Needs Linux and redis-server. The figures are medians of the rounds. Elements have about 50 bytes.
"""

import time
from collections.abc import Callable, Sequence
from functools import partial
from statistics import mean, median

from harness.load import probing
from harness.redis_client import Client, batches
from harness.redis_servers import swimring_and_redis
from harness.resp import Command, Word, encode
from harness.script import argument_parser, run_benchmark
from harness.servers import Servers

SIZES = [1_000, 10_000, 100_000]
WRITES_PER_KEY = 200
# Hash tags spread over the nodes, so that some keys are at the client's node and some are not.
TAGS = ["{0}", "{1}", "{2}", "{3}", "{4}", "{5}"]
SLIDING_LOG = """
redis.call('ZREMRANGEBYSCORE', KEYS[1], '-inf', ARGV[1] - ARGV[2])
if redis.call('ZCARD', KEYS[1]) >= tonumber(ARGV[2]) then return redis.error_reply('over the limit') end
redis.call('ZADD', KEYS[1], ARGV[1], ARGV[3])
return redis.call('EXPIRE', KEYS[1], 3600)
"""

# The key of a figure is the format that prints it.
Figures = dict[str, float]


def element(command: str, number: int) -> list[Word]:
    """Returns the arguments with which `command` adds one element."""
    match command:
        case "HSET":
            return [f"field:{number}", "x" * 40]
        case "RPUSH":
            return [f"{number:050}"]
        case "ZADD":
            return [number, f"{number:042}"]
    raise ValueError(f"{command} adds no element")


def fill(client: Client, command: str, key: str, size: int) -> None:
    for numbers in batches(range(size)):
        elements = []
        for number in numbers:
            elements += element(command, number)
        client.call(command, key, *elements)


def time_by_size(port: int, fill_command: str, make_write: Callable[[str, int, int], Command]) -> Figures:
    """Times the command `make_write(key, size, number)`. The sizes take turns, so that noise affects all alike."""
    seconds: dict[int, list[float]] = {size: [] for size in SIZES}
    with Client(port) as client:
        for tag in TAGS:
            for size in SIZES:
                fill(client, fill_command, f"{tag}{size}", size)
            time.sleep(0.2)
            for written in range(WRITES_PER_KEY):
                for size in SIZES:
                    write = make_write(f"{tag}{size}", size, size + written)
                    seconds[size].append(client.time(encode(*write)))
            client.call("FLUSHALL")
    figures = {f"{size}: %.0f us": mean(seconds[size]) * 1e6 for size in SIZES}
    figures["growth x%.2f"] = mean(seconds[max(SIZES)]) / mean(seconds[min(SIZES)])
    return figures


def add_elements(command: str, port: int) -> Figures:
    def add_one(key: str, _size: int, number: int) -> Command:
        return [command, key, *element(command, number)]

    return time_by_size(port, command, add_one)


def sliding_log(port: int) -> Figures:
    def replace_oldest(key: str, size: int, now: int) -> Command:
        return ["EVAL", SLIDING_LOG, 1, key, now, size, f"{now:042}"]

    return time_by_size(port, "ZADD", replace_oldest)


def pipeline(port: int) -> Figures:
    """Adds 20,000 fields to a hash of 50,000."""
    seconds = []
    with Client(port) as client:
        for key in TAGS:
            fill(client, "HSET", key, 50_000)
            commands = [encode("HSET", key, *element("HSET", number)) for number in range(50_000, 70_000)]
            seconds.append(client.time(b"".join(commands), replies=len(commands)))
            client.call("FLUSHALL")
    return {"fastest key %.0f ms": min(seconds) * 1e3, "slowest key %.0f ms": max(seconds) * 1e3}


def time_sets_beside(port: int, hash_size: int, command: str, arguments: Sequence[Word] = ()) -> Figures:
    """Times a long command on a hash, and another client's SETs at the same owner until half a second after it."""
    command_seconds = []
    set_seconds = []
    with Client(port) as client:
        for key in TAGS[:3]:
            fill(client, "HSET", key, hash_size)
            encoded = encode(command, key, *arguments)
            other_set = encode("SET", f"{key}other", "x")
            with Client(port) as other, probing(partial(other.time, other_set), pause=0.001) as take_seconds:
                command_seconds.append(client.time(encoded))
                time.sleep(0.5)
                set_seconds += take_seconds()
            client.call("FLUSHALL")
    return {"itself %.0f ms": max(command_seconds) * 1e3, "slowest SET %.0f ms": max(set_seconds) * 1e3}


def beside_hgetall(port: int) -> Figures:
    return time_sets_beside(port, hash_size=250_000, command="HGETALL")


def beside_hset(port: int) -> Figures:
    # The fields are short, because a command has at most 15 MiB.
    fields: list[Word] = []
    for number in range(500_000):
        fields += [number, "x"]
    return time_sets_beside(port, hash_size=0, command="HSET", arguments=fields)


# Each case takes a port.
CASES: dict[str, Callable[[int], Figures]] = {
    "hset": partial(add_elements, "HSET"),
    "rpush": partial(add_elements, "RPUSH"),
    "zadd": partial(add_elements, "ZADD"),
    "sliding-log": sliding_log,
    "pipeline": pipeline,
    "beside-hgetall": beside_hgetall,
    "beside-hset": beside_hset,
}


def compare(name: str, contenders: dict[str, Servers], rounds: int) -> None:
    samples: dict[str, list[Figures]] = {contender: [] for contender in contenders}
    for _ in range(rounds):
        for contender, servers in contenders.items():
            samples[contender].append(CASES[name](servers.ports["a"]))
    for contender in contenders:
        columns = [f"{name:<14}", f"{contender:<8}"]
        for figure in samples[contender][0]:
            columns.append(figure % median(sample[figure] for sample in samples[contender]))
        print("   ".join(columns), flush=True)


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", choices=CASES, nargs="+", default=list(CASES))
    arguments = parser.parse_args()
    with swimring_and_redis(arguments.program) as contenders:
        for name in arguments.only:
            compare(name, contenders, arguments.rounds)


if __name__ == "__main__":
    run_benchmark(main)
