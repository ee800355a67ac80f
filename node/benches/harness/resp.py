"""Encodes Redis commands and decodes their replies, in RESP2. Knows no sockets."""

from collections.abc import Sequence
from typing import BinaryIO, TypeAlias


class ErrorReply(Exception):
    """A server has replied with an error."""

    @property
    def code(self) -> str:
        return str(self).split()[0]


class Truncated(ConnectionError):
    """The stream has ended before the reply."""

    def __init__(self) -> None:
        super().__init__("the server has closed the connection")


Word: TypeAlias = str | int
Command: TypeAlias = Sequence[Word]
# An integer arrives as its digits.
Reply: TypeAlias = str | ErrorReply | list["Reply"] | None


def encode(*command: Word) -> bytes:
    words = [str(word).encode() for word in command]
    strings = [b"$%d\r\n%s\r\n" % (len(word), word) for word in words]
    return b"*%d\r\n" % len(words) + b"".join(strings)


def encode_all(commands: Sequence[Command]) -> bytes:
    return b"".join(encode(*command) for command in commands)


def decode(stream: BinaryIO) -> Reply:
    line = read_line(stream).decode()
    if line in ("$-1", "*-1"):
        return None
    text = line[1:]
    match line[0]:
        case "$":
            return read_string(stream, int(text))
        case "*":
            return [decode(stream) for _ in range(int(text))]
        case "-":
            return ErrorReply(text)
        case _:
            return text


def skip(stream: BinaryIO, replies: int) -> None:
    """Is faster than `decode`, but no string may contain a line break. Raises an error reply."""
    while replies:
        line = read_line(stream)
        replies -= 1
        kind = line[:1]
        if kind == b"$" and line != b"$-1":
            stream.readline()
        elif kind == b"*":
            replies += int(line[1:])
        elif kind == b"-":
            raise ErrorReply(line[1:].decode())


def read_line(stream: BinaryIO) -> bytes:
    line = stream.readline()
    if not line.endswith(b"\r\n"):
        raise Truncated
    return line[:-2]


def read_string(stream: BinaryIO, length: int) -> str:
    terminated = stream.read(length + 2)
    if len(terminated) < length + 2:
        raise Truncated
    return terminated[:length].decode()


def as_array(reply: Reply) -> list[Reply]:
    if not isinstance(reply, list):
        raise TypeError(f"the server replied with {reply!r} instead of an array")
    return reply
