"""Simulates hosts as network namespaces at a bridge. Needs Linux and ip.

Unlike addresses on loopback, such hosts have the kernel's rate limit for ICMP, and can be disconnected.
"""

import contextlib
import ctypes
import os
import socket
import subprocess
import sys
from pathlib import Path

CLONE_NEWUSER = 0x1000_0000
CLONE_NEWNET = 0x4000_0000
# The module os has unshare and setns only from Python 3.12.
LIBC = ctypes.CDLL(None, use_errno=True)


def check(result):
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def ip(command):
    subprocess.run(["ip", *command.split()], check=True)


def isolate_process():
    """Does what `unshare --net --map-root-user` does, so the machine's network is out of reach. Call it before any thread starts."""
    maps = {"setgroups": "deny", "uid_map": f"0 {os.geteuid()} 1", "gid_map": f"0 {os.getegid()} 1"}
    try:
        check(LIBC.unshare(CLONE_NEWUSER | CLONE_NEWNET))
        for name, text in maps.items():
            Path("/proc/self", name).write_text(text)
    except OSError as error:
        sys.exit(f"this benchmark needs permission to create user and network namespaces: {error}")


def open_current_namespace():
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY)


@contextlib.contextmanager
def restoring_namespace():
    original = open_current_namespace()
    try:
        yield
    finally:
        check(LIBC.setns(original, CLONE_NEWNET))
        os.close(original)


class Namespace:
    """A network namespace. Linux removes it once it is closed, and its processes and sockets are gone."""

    def __init__(self):
        with restoring_namespace():
            check(LIBC.unshare(CLONE_NEWNET))
            self.descriptor = open_current_namespace()

    def close(self):
        os.close(self.descriptor)

    @contextlib.contextmanager
    def entered(self):
        """Sockets and processes that the block creates stay in this namespace. It moves the thread, so do not await in it."""
        with restoring_namespace():
            check(LIBC.setns(self.descriptor, CLONE_NEWNET))
            yield


class Host(Namespace):
    def __init__(self, switch, number):
        super().__init__()
        self.switch = switch
        self.name = f"host{number}"
        self.address = f"10.0.0.{number}"
        with switch.entered():
            ip(f"link add {self.name} up type veth peer name eth0 netns /proc/{os.getpid()}/fd/{self.descriptor}")
        with self.entered():
            ip(f"address add {self.address}/24 dev eth0")
            ip("link set eth0 up")
            ip("link set lo up")
        self.plug_in()

    def plug_in(self):
        with self.switch.entered():
            ip(f"link set {self.name} master bridge0")

    def unplug(self):
        """Drops all packets to and from this host. Its link stays up, so its processes are not told."""
        with self.switch.entered():
            ip(f"link set {self.name} nomaster")

    def tcp_socket(self):
        with self.entered():
            return socket.socket(proto=socket.IPPROTO_TCP)


@contextlib.contextmanager
def bridged_hosts(count):
    with contextlib.ExitStack() as stack:
        switch = stack.enter_context(contextlib.closing(Namespace()))
        with switch.entered():
            ip("link add bridge0 up type bridge")
        yield [stack.enter_context(contextlib.closing(Host(switch, number))) for number in range(1, count + 1)]
