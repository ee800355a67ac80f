"""Starts a group of servers, waits for them, and stops them. Knows no particular server."""

import abc
import contextlib
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import NoReturn, Self

from .hosts import Host
from .pool import Failed
from .script import uninterrupted
from .usage import Process, cpu_seconds

# Seconds. Long enough to load 1 GiB on a busy machine.
START_TIMEOUT = 120


class Servers(abc.ABC):
    """One server on each host, with the name of that host. They share a temporary directory."""

    directory: Path
    # Ends the servers that still run at the end of `running`.
    final_signal = signal.SIGKILL
    # None sends it to the log.
    stdout: int | None = None

    def __init__(self, hosts: Sequence[Host]) -> None:
        self.hosts = {host.name: host for host in hosts}
        # The first servers, without those on hosts that are added later.
        self.names = list(self.hosts)
        self.processes: dict[str, Process] = {}
        # For each name, the TCP port for clients on that host's 127.0.0.1.
        self.ports: dict[str, int] = {}

    def prepare(self, name: str) -> None:
        """Writes the files that a server needs."""

    @abc.abstractmethod
    def command(self, name: str) -> list[str]: ...

    @abc.abstractmethod
    def wait_for_start(self, name: str) -> None:
        """Waits until the server accepts clients at its entry in `ports`."""

    def settle(self) -> None:
        """Waits until the servers have no work left from their start, or from the last change."""

    @contextlib.contextmanager
    def running(self) -> Iterator[Self]:
        """Runs settled servers. Ends them and removes their directory after the block, an error or Ctrl-C."""
        directory = tempfile.TemporaryDirectory(prefix="swimring-bench-")
        self.directory = Path(directory.name)
        try:
            self.start()
            self.settle()
            yield self
        finally:
            with uninterrupted():
                self.stop(self.final_signal)
                directory.cleanup()

    def add_host(self, host: Host) -> None:
        self.hosts[host.name] = host

    def start(self, names: Sequence[str] | None = None) -> None:
        """Starts the named servers or else the first ones, all at once, and waits until they accept clients."""
        names = names or self.names
        for name in names:
            self.prepare(name)
        for name in names:
            self.spawn(name)
        for name in names:
            self.wait_for_start(name)

    def spawn(self, name: str) -> None:
        """Starts a server whose files exist, and does not wait for it."""
        command = self.command(name)
        with uninterrupted(), self.hosts[name].entered(), self.log_path(name).open("a") as log:
            self.processes[name] = subprocess.Popen(command, cwd=self.directory, stdout=self.stdout or log, stderr=log)

    def stop(self, stop_signal: signal.Signals, names: Sequence[str] | None = None) -> float:
        """Signals some or all servers and waits for their end. Returns the time at which all had the signal."""
        names = list(names or self.processes)
        for name in names:
            self.processes[name].send_signal(stop_signal)
        signalled_at = time.monotonic()
        for name in names:
            process = self.processes[name]
            process.wait()
            if process.stdout:
                process.stdout.close()
            del self.processes[name]
        return signalled_at

    def restart(self, name: str, stop_signal: signal.Signals = signal.SIGTERM) -> None:
        self.stop(stop_signal, [name])
        self.start([name])
        self.settle()

    def wait_until(self, name: str, is_ready: Callable[[str], bool]) -> None:
        """Waits until `is_ready(name)` is true. Meanwhile, its requests may fail."""
        deadline = time.monotonic() + START_TIMEOUT
        while self.processes[name].poll() is None and time.monotonic() < deadline:
            with contextlib.suppress(ConnectionError, Failed, TimeoutError):
                if is_ready(name):
                    return
            time.sleep(0.02)
        self.exit_with_log(name)

    def cpu_seconds(self) -> float:
        return cpu_seconds(self.processes.values())

    def log_path(self, name: str) -> Path:
        return self.directory / f"{name}.log"

    def exit_with_log(self, name: str, problem: str = "did not become ready") -> NoReturn:
        sys.exit(f"the server {name} {problem}. Its log:\n{self.log_path(name).read_text()}")
