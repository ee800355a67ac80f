"""The frame of a benchmark script: its arguments, its requirements, and how it ends."""

import argparse
import contextlib
import os
import resource
import shutil
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from types import FrameType

from .resp import ErrorReply

EXIT_SIGNALS = [signal.SIGINT, signal.SIGTERM, signal.SIGHUP]


def argument_parser(description: str) -> argparse.ArgumentParser:
    """Returns a parser with the argument that all benchmarks take."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=program_path, help="the path of swimring")
    return parser


def program_path(text: str) -> str:
    """Makes the path absolute, because servers run in their own directory. Searches $PATH if there is no such file."""
    if os.path.isfile(text):
        return os.path.abspath(text)
    return shutil.which(text) or text


def number_in(least: int, most: int) -> Callable[[str], int]:
    def parse(text: str) -> int:
        if not text.isdecimal() or not least <= int(text) <= most:
            raise argparse.ArgumentTypeError(f"'{text}' is not a whole number from {least} to {most}")
        return int(text)

    return parse


def require(*programs: str) -> None:
    """Exits unless all programs are installed, and names the missing ones."""
    missing = [program for program in programs if shutil.which(program) is None]
    if missing:
        sys.exit(f"this benchmark needs programs that were not found: {', '.join(missing)}")


def raise_open_files_limit() -> int:
    """Returns the new limit."""
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    return hard_limit


def run_benchmark(main: Callable[[], None]) -> None:
    """Runs `main`. Signals raise an exception in it, so that it stops its servers before the script exits."""
    for number in EXIT_SIGNALS:
        signal.signal(number, exit_on_signal)
    try:
        main()
    except ErrorReply as error:
        sys.exit(f"cannot measure, because a server replied with an error: {error}")


def exit_on_signal(received: int, _frame: FrameType | None) -> None:
    # A second Ctrl-C must not interrupt the cleanup.
    for number in EXIT_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    sys.exit(128 + received)


@contextlib.contextmanager
def uninterrupted() -> Iterator[None]:
    """Delays Ctrl-C and the other exit signals until the block ends."""
    if threading.current_thread() is not threading.main_thread():
        yield  # Signals interrupt only the main thread.
        return
    received = []
    handlers = {}
    for number in EXIT_SIGNALS:
        handlers[number] = signal.signal(number, lambda delayed, _frame: received.append(delayed))
    try:
        yield
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)
        if received:
            signal.raise_signal(received[0])
