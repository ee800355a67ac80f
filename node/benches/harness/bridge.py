"""Simulates hosts as network namespaces at a bridge. Needs Linux and ip.

Unlike addresses on loopback, such hosts have the kernel's rate limit for ICMP, and can be disconnected.
"""

import contextlib
import ctypes
import os
import sys
from collections.abc import Iterator
from pathlib import Path

from .hosts import Host
from .processes import run_line

CLONE_NEWUSER = 0x1000_0000
CLONE_NEWNET = 0x4000_0000
# The module os has unshare and setns only from Python 3.12.
LIBC = ctypes.CDLL(None, use_errno=True)


def check(result: int) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def isolate_process() -> None:
    """Does what `unshare --net --map-root-user` does. Call it before any thread starts."""
    maps = {"setgroups": "deny", "uid_map": f"0 {os.geteuid()} 1", "gid_map": f"0 {os.getegid()} 1"}
    try:
        check(LIBC.unshare(CLONE_NEWUSER | CLONE_NEWNET))
        for name, text in maps.items():
            Path("/proc/self", name).write_text(text)
    except OSError as error:
        sys.exit(f"this benchmark needs permission to create user and network namespaces: {error}")


def open_current_namespace() -> int:
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY)


@contextlib.contextmanager
def restoring_namespace() -> Iterator[None]:
    original = open_current_namespace()
    try:
        yield
    finally:
        check(LIBC.setns(original, CLONE_NEWNET))
        os.close(original)


class Namespace:
    """A network namespace. Linux removes it once it is closed, and its processes and sockets are gone."""

    def __init__(self) -> None:
        with restoring_namespace():
            check(LIBC.unshare(CLONE_NEWNET))
            self.descriptor = open_current_namespace()

    def close(self) -> None:
        os.close(self.descriptor)

    @contextlib.contextmanager
    def entered(self) -> Iterator[None]:
        """Moves this thread into the namespace until the block ends."""
        with restoring_namespace():
            check(LIBC.setns(self.descriptor, CLONE_NEWNET))
            yield


class BridgedHost(Host):
    def __init__(self, switch: Namespace, namespace: Namespace, number: int) -> None:
        super().__init__(f"host{number}", f"10.0.0.{number}")
        self.switch = switch
        self.namespace = namespace
        namespace_path = f"/proc/{os.getpid()}/fd/{namespace.descriptor}"
        with switch.entered():
            run_line(f"ip link add {self.name} up type veth peer name eth0 netns {namespace_path}")
        with self.entered():
            run_line(f"ip address add {self.address}/24 dev eth0")
            run_line("ip link set eth0 up")
            run_line("ip link set lo up")
        self.plug_in()

    def plug_in(self) -> None:
        with self.switch.entered():
            run_line(f"ip link set {self.name} master bridge0")

    def unplug(self) -> None:
        """Drops all packets to and from this host. Its link stays up, so its processes are not told."""
        with self.switch.entered():
            run_line(f"ip link set {self.name} nomaster")

    def entered(self) -> contextlib.AbstractContextManager[None]:
        return self.namespace.entered()


@contextlib.contextmanager
def bridged_hosts(count: int) -> Iterator[list[BridgedHost]]:
    with contextlib.ExitStack() as stack:
        switch = stack.enter_context(contextlib.closing(Namespace()))
        with switch.entered():
            run_line("ip link add bridge0 up type bridge")
        hosts = []
        for number in range(1, count + 1):
            namespace = stack.enter_context(contextlib.closing(Namespace()))
            hosts.append(BridgedHost(switch, namespace, number))
        yield hosts
