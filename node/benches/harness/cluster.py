"""Runs Swimring nodes."""

import json
import subprocess
from collections.abc import Sequence
from pathlib import Path

from .hosts import LOOPBACK, Host, LoopbackHost
from .processes import run
from .script import require
from .servers import Servers

GOSSIP_PORT = 7946


class Cluster(Servers):
    """Changes of the program and the options apply from a node's next start."""

    # A node prints its addresses there.
    stdout: int | None = subprocess.PIPE
    # The option that opens the port for clients.
    client_port = "redis"

    def __init__(self, program: str, hosts: Sequence[Host], options: Sequence[str] = (), saves: bool = False) -> None:
        super().__init__(hosts)
        require(program)
        self.program = program
        self.options = options
        # Further options for single nodes.
        self.options_of: dict[str, list[str]] = {}
        self.saves = saves
        # What each node has printed at its last start, by the option that opens the port.
        self.addresses: dict[str, dict[str, str]] = {}
        self.seeds = self.names
        self.expected_members = len(hosts)

    def prepare(self, name: str) -> None:
        if not (self.directory / "ca").exists():
            run(self.program, "certs", "ca", "--cluster", "bench", "--out", "ca", directory=self.directory)
        if not (self.directory / name).exists():
            run(self.program, "certs", "issue", "--ca", "ca", "--name", name, "--out", name, directory=self.directory)

    def command(self, name: str) -> list[str]:
        command = [self.program, "node", "--admin", f"./{name}.sock", "--log-format", "json"]
        command += [f"--{self.client_port}", f"{LOOPBACK}:0"]
        for option, value in self.membership_options(name).items():
            command += [f"--{option}", value]
        if self.saves:
            command += ["--save", str(self.saved_directory(name))]
        return [*command, *self.options, *self.options_of.get(name, [])]

    def membership_options(self, name: str) -> dict[str, str]:
        """Returns what a standalone or an embedded node needs to join."""
        host = self.hosts[name]
        options = {"identity": name, "listen": host.endpoint(GOSSIP_PORT)}
        if isinstance(host, LoopbackHost):
            # The default is the next port, which may be taken.
            options["listen-calls"] = f"{LOOPBACK}:0"
        if len(self.hosts) > 1:
            options["seed"] = ",".join(map(self.gossip_address, self.seeds))
        if self.expected_members > 1:
            options["expect"] = str(self.expected_members)
        return options

    def gossip_address(self, name: str) -> str:
        """Returns where the other nodes reach this one."""
        return self.hosts[name].endpoint(GOSSIP_PORT)

    def wait_for_start(self, name: str) -> None:
        output = self.processes[name].stdout
        assert output is not None
        addresses = output.readline()
        if not addresses:
            self.exit_with_log(name)
        self.addresses[name] = json.loads(addresses)
        self.ports[name] = self.port_of(name, self.client_port)

    def port_of(self, name: str, option: str) -> int:
        return int(self.addresses[name][option].rpartition(":")[2])

    def settle(self) -> None:
        if len(self.hosts) > 1:
            self.check(min(self.processes))

    def check(self, name: str, seconds: int = 180) -> None:
        """Waits until this node finds that all agree on the members, and that all values have their copies."""
        self.ask(name, "check", "--wait", str(seconds))

    def ask(self, name: str, *arguments: str, exit_codes: Sequence[int] = (0,)) -> str:
        """Runs an admin command at a node."""
        return run(
            self.program, *arguments, "--admin", f"./{name}.sock", directory=self.directory, exit_codes=exit_codes
        )

    def saved_directory(self, name: str) -> Path:
        return self.directory / f"{name}.saved"
