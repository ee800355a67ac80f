"""The systems of the failover benchmark: how each starts, when it is ready, and which of its servers fails."""

import abc
import contextlib
import random
import re
import subprocess
from argparse import Namespace
from collections.abc import Sequence

from failover_clients import (
    PRIMARY_NAME,
    SENTINEL_PORT,
    EtcdClient,
    KeyClient,
    RedisClient,
    RoomsClient,
    SentinelClient,
)
from harness.bridge import BridgedHost
from harness.cluster import Cluster
from harness.etcd import Etcd
from harness.hosts import Host
from harness.nginx import Nginx
from harness.processes import find, run
from harness.redis_client import Client
from harness.redis_servers import REDIS_PORT, Redis
from harness.resp import as_array
from harness.servers import Servers


class System(abc.ABC):
    # Faults hit one of these, and spare the other servers on its host.
    servers: Servers
    settings: str
    # The programs that have to be installed.
    needs: tuple[str, ...] = ()
    # The example that it runs, whose path is the argument of that name.
    example: str | None = None
    # The only faults whose cost it can measure. None: all.
    faults: tuple[str, ...] | None = None
    stores_values = True
    # Whether --nodes applies. The other systems run on three hosts.
    is_resizable = False

    def __init__(self, hosts: list[BridgedHost], arguments: Namespace) -> None:
        self.hosts = hosts
        self.arguments = arguments
        self.started = contextlib.ExitStack()

    def run(self, servers: Servers) -> Servers:
        """Runs the servers until the system is closed."""
        return self.started.enter_context(servers.running())

    def close(self) -> None:
        self.started.close()

    @abc.abstractmethod
    def version(self) -> str: ...

    @abc.abstractmethod
    def start(self) -> None:
        """Returns once each server knows the whole cluster."""

    @abc.abstractmethod
    def client(self, host: Host) -> KeyClient: ...

    def choose_victim(self) -> BridgedHost:
        return random.choice(self.hosts)


class StandaloneNodes(Cluster):
    def command(self, name: str) -> list[str]:
        # The user's own variables would change the settings.
        return ["env", "-i", *super().command(name)]

    def settle(self) -> None:
        for name in self.names:
            self.check(name)


class Swimring(System):
    settings = "default settings; Redis protocol; a random node fails"
    is_resizable = True

    def version(self) -> str:
        return run(self.arguments.program, "--version").strip()

    def start(self) -> None:
        self.servers = self.run(StandaloneNodes(self.arguments.program, self.hosts))

    def client(self, host: Host) -> KeyClient:
        return RedisClient(host, self.servers.ports[host.name])


class SwimringMajority(Swimring):
    settings = "`--majority --save DIR --save-sync`; Redis protocol; a random node fails"

    def start(self) -> None:
        options = ["--majority", "--save-sync"]
        self.servers = self.run(StandaloneNodes(self.arguments.program, self.hosts, options, saves=True))


class EtcdSystem(System):
    servers: Etcd
    options = "--heartbeat-interval 100 --election-timeout 1000 --pre-vote"
    settings = (
        f"`{options}` (the default times); JSON gateway, linearizable reads; the leader fails."
        " A command that went to the old leader waits for etcd's request timeout of 7 s, even after the election"
    )
    needs = ("etcd",)

    def version(self) -> str:
        return run("etcd", "--version").splitlines()[0]

    def start(self) -> None:
        self.servers = Etcd(self.hosts, self.options.split())
        self.run(self.servers)

    def client(self, host: Host) -> KeyClient:
        return EtcdClient(host, self.servers.ports[host.name])

    def choose_victim(self) -> BridgedHost:
        leader = self.servers.leader()
        return next(host for host in self.hosts if host.name == leader)


class Sentinels(Servers):
    """They monitor Redis on the same hosts, whose first is the primary."""

    # The silence after which Swimring removes a member.
    down_after_ms = 2_000
    # After a split vote, the Sentinels wait twice as long as this.
    failover_timeout_ms = 5_000

    def prepare(self, name: str) -> None:
        primary, *replicas = self.hosts.values()
        lines = [
            f"port {SENTINEL_PORT}",
            "protected-mode no",
            f"sentinel monitor {PRIMARY_NAME} {primary.address} {REDIS_PORT} 2",
            f"sentinel down-after-milliseconds {PRIMARY_NAME} {self.down_after_ms}",
            f"sentinel failover-timeout {PRIMARY_NAME} {self.failover_timeout_ms}",
            # Discovering the replicas would take up to 10 s.
            *(f"sentinel known-replica {PRIMARY_NAME} {replica.address} {REDIS_PORT}" for replica in replicas),
        ]
        (self.directory / f"{name}.conf").write_text("\n".join(lines) + "\n")

    def command(self, name: str) -> list[str]:
        return ["redis-sentinel", f"{name}.conf"]

    def wait_for_start(self, name: str) -> None:
        self.ports[name] = SENTINEL_PORT
        self.wait_until(name, self.knows_all_peers)

    def knows_all_peers(self, name: str) -> bool:
        with self.hosts[name].entered(), Client(self.ports[name]) as client:
            peers = as_array(client.call("SENTINEL", "SENTINELS", PRIMARY_NAME))
        return len(peers) == len(self.hosts) - 1


class RedisWithSentinel(System):
    settings = (
        "two replicas, `appendonly yes`, a Sentinel on each host, quorum 2,"
        f" `down-after-milliseconds {Sentinels.down_after_ms}` (default: 30000),"
        f" `failover-timeout {Sentinels.failover_timeout_ms}` (default: 180000); the primary fails"
    )
    needs = ("redis-server", "redis-sentinel")

    def version(self) -> str:
        return run("redis-server", "--version").partition(" sha=")[0]

    def start(self) -> None:
        # Without persistence, a primary that restarts quickly would erase its replicas.
        self.servers = self.run(Redis(self.hosts, ["--protected-mode", "no"], saves=True))
        self.run(Sentinels(self.hosts))

    def client(self, host: Host) -> KeyClient:
        return SentinelClient(host, primary=self.hosts[0])

    def choose_victim(self) -> BridgedHost:
        return self.hosts[0]


def wait_for_all_owners(servers: Servers) -> None:
    def reaches_all_owners(name: str) -> bool:
        client = RoomsClient(servers.hosts[name], servers.ports[name])
        return client.run_and_close(client.count_owners()) == len(servers.hosts)

    for name in servers.names:
        servers.wait_until(name, reaches_all_owners)


class Rooms(Cluster):
    """Instances of the example `rooms`, each with an embedded node."""

    stdout = None

    def __init__(self, program: str, hosts: Sequence[Host], example: str) -> None:
        super().__init__(program, hosts)
        self.example = example

    def command(self, name: str) -> list[str]:
        variables = [f"SWIMRING_{option.upper()}={value}" for option, value in self.membership_options(name).items()]
        return ["env", "-i", *variables, self.example]

    def wait_for_start(self, name: str) -> None:
        url = r"http://127\.0\.0\.1:(\d+) "
        log = self.log_path(name)
        self.wait_until(name, lambda _name: re.search(url, log.read_text()) is not None)
        self.ports[name] = int(find(url, log.read_text())[1])

    def settle(self) -> None:
        wait_for_all_owners(self)


class Router(Swimring):
    settings = "default settings; HTTP; a random instance fails"
    example = "rooms"
    stores_values = False
    is_resizable = False

    def version(self) -> str:
        return f"the example `rooms`, assumed to be of {super().version()}"

    def start(self) -> None:
        self.servers = self.run(Rooms(self.arguments.program, self.hosts, self.arguments.rooms))

    def client(self, host: Host) -> KeyClient:
        return RoomsClient(host, self.servers.ports[host.name])


# Each nginx is one process, so that a signal reaches all of it.
NGINX_MAIN = "master_process off; user root; events { worker_connections 16384; }"
NGINX_BACKEND = "server { listen $port; return 200 $name; }"
NGINX_PROXY = """
upstream rooms {{ {balancing} {backends} }}
server {{
    listen 127.0.0.1:$port;
    location / {{
        proxy_pass http://rooms;
        proxy_http_version 1.1;
        proxy_set_header Connection "";
        {timeouts}
    }}
}}
"""


class NginxSystem(System):
    """The backends are nginx too, and return a constant."""

    proxy_port = 8000
    balancing = "hash $uri consistent; keepalive 32;"
    # The silence after which Swimring removes a member.
    timeouts = "proxy_connect_timeout 2s; proxy_read_timeout 2s;"
    settings = f"a proxy and a backend on each host, `{balancing} {timeouts}` (default: 60s); a random backend fails"
    needs = ("nginx",)
    stores_values = False

    def version(self) -> str:
        output = subprocess.check_output(["nginx", "-v"], stderr=subprocess.STDOUT, text=True)
        return output.strip().removeprefix("nginx version: ")

    def start(self) -> None:
        self.servers = self.run(Nginx(self.hosts, NGINX_MAIN, NGINX_BACKEND))
        backends = " ".join(f"server {host.address}:{self.servers.ports[host.name]};" for host in self.hosts)
        proxy = NGINX_PROXY.format(balancing=self.balancing, backends=backends, timeouts=self.timeouts)
        proxies = self.run(Nginx(self.hosts, NGINX_MAIN, proxy, self.proxy_port))
        wait_for_all_owners(proxies)

    def client(self, host: Host) -> KeyClient:
        return RoomsClient(host, self.proxy_port)


REQUEST_SYSTEMS: dict[str, type[System]] = {
    "default": Swimring,
    "majority": SwimringMajority,
    "etcd": EtcdSystem,
    "sentinel": RedisWithSentinel,
    "router": Router,
    "nginx": NginxSystem,
}
