"""The systems of the failover benchmark that wait for a lease to end: the front door and work, and a lock in etcd."""

import abc
import asyncio
import re
import shlex
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from failover_clients import KeyClient, RoomsClient
from failover_systems import (
    NGINX_BACKEND,
    NGINX_MAIN,
    EtcdSystem,
    StandaloneNodes,
    Swimring,
    System,
    wait_for_all_owners,
)
from harness.bridge import BridgedHost
from harness.cluster import Cluster
from harness.etcd import Etcd
from harness.hosts import LOOPBACK, Host
from harness.nginx import Nginx
from harness.servers import Servers

# Seconds. A new cluster fails over slowly for 5 s, and moves its tasks to their owners meanwhile.
NEW_CLUSTER_SETTLES = 6
# Seconds between two looks at whether the tasks run.
POLL_INTERVAL = 0.01


class FrontDoors(StandaloneNodes):
    client_port = "front"


class FrontDoor(Swimring):
    settings = "`--majority --key path:2`; HTTP to nginx on each host; a random node fails"
    needs = ("nginx",)
    stores_values = False

    def start(self) -> None:
        application = self.run(Nginx(self.hosts, NGINX_MAIN, NGINX_BACKEND))
        port = application.ports[self.hosts[0].name]
        options = ["--majority", "--app", f"{LOOPBACK}:{port}", "--key", "path:2"]
        self.servers = self.run(FrontDoors(self.arguments.program, self.hosts, options))
        wait_for_all_owners(self.servers)
        time.sleep(NEW_CLUSTER_SETTLES)

    def client(self, host: Host) -> KeyClient:
        return RoomsClient(host, self.servers.ports[host.name])


class TaskClient:
    """Each command waits until all tasks run, so the longest wait is their downtime."""

    def __init__(self, runs_all_tasks: Callable[[], bool]) -> None:
        self.runs_all_tasks = runs_all_tasks
        self.looking = asyncio.Lock()

    async def read(self, key: str) -> bool:
        async with self.looking:
            while not self.runs_all_tasks():
                await asyncio.sleep(POLL_INTERVAL)
        return True

    async def write(self, key: str) -> None:
        await self.read(key)

    def close(self) -> None:
        pass


class Work(System):
    stores_values = False
    # A task counts as running for as long as its server does.
    faults = ("kill", "vanish")

    @abc.abstractmethod
    def hosts_of_tasks(self) -> list[str]:
        """Returns where each task has last started."""

    def runs_all_tasks(self) -> bool:
        return all(name in self.servers.processes for name in self.hosts_of_tasks())

    def client(self, host: Host) -> KeyClient:
        return TaskClient(self.runs_all_tasks)

    def choose_victim(self) -> BridgedHost:
        time.sleep(NEW_CLUSTER_SETTLES)
        name = self.hosts_of_tasks()[0]
        return next(host for host in self.hosts if host.name == name)


class Contenders(Servers):
    """On each host, a supervisor that runs a singleton's command when it is its turn."""

    def __init__(self, hosts: Sequence[Host], supervisor: Callable[[str], list[str]]) -> None:
        super().__init__(hosts)
        self.supervisor = supervisor

    def starts_path(self) -> Path:
        return self.directory / "starts"

    def command(self, name: str) -> list[str]:
        singleton = f"echo {name} >>{shlex.quote(str(self.starts_path()))}; while kill -0 $PPID; do sleep 1; done"
        return [*self.supervisor(name), "--", "sh", "-c", singleton]

    def wait_for_start(self, name: str) -> None:
        self.wait_until(name, lambda _name: self.starts_path().exists())

    def last_host(self) -> str:
        return self.starts_path().read_text().split()[-1]


class Run(Work, Swimring):
    settings = "`--majority`; a singleton of `swimring run`; its node fails"

    def start(self) -> None:
        nodes = StandaloneNodes(self.arguments.program, self.hosts, ["--majority"])
        self.servers = self.run(nodes)

        def supervisor(name: str) -> list[str]:
            return [nodes.program, "run", "--work", "one", "--admin", str(nodes.directory / f"{name}.sock")]

        self.contenders = Contenders(self.hosts, supervisor)
        self.run(self.contenders)

    def hosts_of_tasks(self) -> list[str]:
        return [self.contenders.last_host()]


class EtcdLock(Work):
    # Seconds. With its default election timeout, etcd grants no shorter lease.
    ttl = 2
    settings = f"`etcdctl lock --ttl {ttl}` (default: 10) on each host; the holder of the lock fails"
    needs = ("etcd", "etcdctl")

    def version(self) -> str:
        return EtcdSystem(self.hosts, self.arguments).version()

    def start(self) -> None:
        etcd = Etcd(self.hosts, EtcdSystem.options.split())
        self.run(etcd)

        def supervisor(name: str) -> list[str]:
            return ["etcdctl", "--endpoints", etcd.client_url(name), "lock", "--ttl", str(self.ttl), "one"]

        self.contenders = Contenders(self.hosts, supervisor)
        self.servers = self.run(self.contenders)

    def hosts_of_tasks(self) -> list[str]:
        return [self.contenders.last_host()]


class Workers(Cluster):
    """Instances of the example `workers`, each with an embedded node."""

    stdout = None
    shards = 8

    def __init__(self, program: str, hosts: Sequence[Host], example: str) -> None:
        super().__init__(program, hosts)
        self.example = example

    def command(self, name: str) -> list[str]:
        variables = [f"SWIMRING_{option.upper()}={value}" for option, value in self.membership_options(name).items()]
        return ["env", "-i", "SWIMRING_MAJORITY=true", *variables, self.example]

    def wait_for_start(self, name: str) -> None:
        self.wait_until(name, lambda _name: len(self.hosts_of_shards()) == self.shards)

    def settle(self) -> None:
        pass

    def hosts_of_shards(self) -> list[str]:
        """For each shard that has started, returns the host with its highest fence."""
        starts = [
            (int(fence), shard, name)
            for name in self.names
            for shard, fence in re.findall(r"shard (\d+) starts under the fence (\d+)\n", self.log_path(name).read_text())
        ]
        latest = {shard: name for _, shard, name in sorted(starts)}
        return list(latest.values())


class Shards(Work, Swimring):
    servers: Workers
    settings = "majority mode; the eight shards of the example `workers`; an instance with shards fails"
    example = "workers"

    def start(self) -> None:
        self.servers = Workers(self.arguments.program, self.hosts, self.arguments.workers)
        self.run(self.servers)

    def hosts_of_tasks(self) -> list[str]:
        return self.servers.hosts_of_shards()


LEASE_SYSTEMS: dict[str, type[System]] = {"front": FrontDoor, "shards": Shards, "run": Run, "etcd-lock": EtcdLock}
