"""The systems of the failover benchmark: how each starts, when it is ready, and which of its servers fails."""

import abc
import asyncio
import contextlib
import random
import re
import subprocess
import time
from pathlib import Path

from cluster import START_TIMEOUT, Servers
from failover_clients import (
    PRIMARY_NAME,
    REDIS_PORT,
    SENTINEL_PORT,
    EtcdClient,
    Failed,
    RedisClient,
    RoomsClient,
    SentinelClient,
)


class System(Servers, abc.ABC):
    """One server on each host, with the name of that host. Faults hit such a server, and spare its helpers."""

    directory: Path
    settings: str
    # The programs that have to be installed.
    needs: tuple[str, ...] = ()
    stores_values = True
    # Whether --nodes applies. The other systems run on three hosts.
    is_resizable = False

    def __init__(self, hosts, arguments):
        super().__init__()
        self.hosts = hosts
        self.arguments = arguments

    @abc.abstractmethod
    def version(self): ...

    @abc.abstractmethod
    def server_command(self, host): ...

    @abc.abstractmethod
    def client(self, host): ...

    @abc.abstractmethod
    async def is_ready(self, host):
        """Whether the server knows the whole cluster. It may raise `Failed` instead of returning false."""

    async def choose_victim(self):
        return random.choice(self.hosts)

    def start(self):
        for host in self.hosts:
            self.start_server(host)

    def start_server(self, host):
        with host.entered():
            self.spawn(host.name, self.server_command(host))

    async def settle(self):
        for host in self.hosts:
            await self.wait_for(host)

    async def wait_for(self, host):
        deadline = time.monotonic() + START_TIMEOUT
        while time.monotonic() < deadline:
            for name, process in self.processes.items():
                if process.poll() is not None:
                    self.exit_with_log(name)
            with contextlib.suppress(Failed, TimeoutError):
                if await asyncio.wait_for(self.is_ready(host), 10):
                    return
            await asyncio.sleep(0.05)
        self.exit_with_log(host.name)

    def output_of(self, *command):
        return subprocess.check_output(command, cwd=self.directory, stderr=subprocess.STDOUT, text=True).strip()


class Swimring(System):
    settings = "default settings; Redis protocol; a random node fails"
    is_resizable = True

    def version(self):
        return self.output_of(self.arguments.program, "--version")

    def start(self):
        program = self.arguments.program
        self.output_of(program, "certs", "ca", "--cluster", "bench", "--out", "ca")
        for host in self.hosts:
            self.output_of(program, "certs", "issue", "--ca", "ca", "--name", host.name, "--out", host.name)
        super().start()

    def with_variables(self, host, *command):
        """Configures a standalone or an embedded node, and hides the user's own variables from it."""
        variables = {
            "IDENTITY": host.name,
            "LISTEN": f"{host.address}:7946",
            "SEED": ",".join(f"{seed.address}:7946" for seed in self.hosts),
            "EXPECT": len(self.hosts),
        }
        return ["env", "-i", *(f"SWIMRING_{name}={value}" for name, value in variables.items()), *command]

    def server_command(self, host):
        options = ["--admin", f"./{host.name}.sock", "--redis", f"127.0.0.1:{REDIS_PORT}"]
        return self.with_variables(host, self.arguments.program, "node", *options)

    def client(self, host):
        return RedisClient(host, REDIS_PORT)

    async def is_ready(self, host):
        command = [self.arguments.program, "check", "--admin", f"./{host.name}.sock"]
        result = await asyncio.to_thread(subprocess.run, command, cwd=self.directory, capture_output=True)
        return result.returncode == 0


class SwimringMajority(Swimring):
    settings = "`--majority --save DIR --save-sync`; Redis protocol; a random node fails"

    def server_command(self, host):
        return [*super().server_command(host), "--majority", "--save", f"{host.name}.saved", "--save-sync"]


class Etcd(System):
    options = "--heartbeat-interval 100 --election-timeout 1000 --pre-vote"
    settings = (
        f"`{options}` (the default times); JSON gateway, linearizable reads; the leader fails."
        " A command that went to the old leader waits for etcd's request timeout of 7 s, even after the election"
    )
    needs = ("etcd",)

    def version(self):
        return self.output_of("etcd", "--version").splitlines()[0]

    def server_command(self, host):
        members = ",".join(f"{peer.name}=http://{peer.address}:2380" for peer in self.hosts)
        peer_url = f"http://{host.address}:2380"
        client_url = "http://127.0.0.1:2379"
        command = ["etcd", "--name", host.name, "--initial-cluster", members, *self.options.split()]
        command += ["--listen-peer-urls", peer_url, "--initial-advertise-peer-urls", peer_url]
        return [*command, "--listen-client-urls", client_url, "--advertise-client-urls", client_url]

    def client(self, host):
        return EtcdClient(host, 2379)

    async def is_ready(self, host):
        with contextlib.closing(self.client(host)) as client:
            await client.read("ready")
        return True

    async def choose_victim(self):
        for host in self.hosts:
            with contextlib.closing(self.client(host)) as client:
                status = await client.call("maintenance/status")
            if status.get("leader") == status["header"]["member_id"]:
                return host
        raise SystemExit("etcd has lost its leader before the fault; is the machine overloaded?")


class Sentinel(System):
    # The silence after which Swimring removes a member.
    down_after_ms = 2_000
    # After a split vote, the Sentinels wait twice as long as this.
    failover_timeout_ms = 5_000
    settings = (
        f"two replicas, `appendonly yes`, a Sentinel on each host, quorum 2, `down-after-milliseconds {down_after_ms}`"
        f" (default: 30000), `failover-timeout {failover_timeout_ms}` (default: 180000); the primary fails"
    )
    needs = ("redis-server", "redis-sentinel")

    @property
    def first_primary(self):
        return self.hosts[0]

    def version(self):
        return self.output_of("redis-server", "--version").partition(" sha=")[0]

    def start(self):
        super().start()
        for host in self.hosts:
            self.start_sentinel(host)

    def start_sentinel(self, host):
        lines = [
            f"port {SENTINEL_PORT}",
            "protected-mode no",
            f"sentinel monitor {PRIMARY_NAME} {self.first_primary.address} {REDIS_PORT} 2",
            f"sentinel down-after-milliseconds {PRIMARY_NAME} {self.down_after_ms}",
            f"sentinel failover-timeout {PRIMARY_NAME} {self.failover_timeout_ms}",
            # Discovering the replicas would take up to 10 s.
            *(f"sentinel known-replica {PRIMARY_NAME} {replica.address} {REDIS_PORT}" for replica in self.hosts[1:]),
        ]
        config = self.directory / f"{host.name}-sentinel.conf"
        config.write_text("\n".join(lines) + "\n")
        with host.entered():
            self.spawn(config.stem, ["redis-sentinel", config])

    def server_command(self, host):
        command = ["redis-server", "--port", str(REDIS_PORT), "--protected-mode", "no", "--save", ""]
        command += ["--dbfilename", f"{host.name}.rdb", "--repl-diskless-sync-delay", "0"]
        # Without persistence, a primary that restarts quickly would erase its replicas.
        command += ["--appendonly", "yes", "--appenddirname", f"{host.name}.saved"]
        if host is not self.first_primary:
            command += ["--replicaof", self.first_primary.address, str(REDIS_PORT)]
        return command

    def client(self, host):
        return SentinelClient(host, self.first_primary)

    async def is_ready(self, host):
        with contextlib.closing(RedisClient(host, SENTINEL_PORT)) as sentinel:
            peers = await sentinel.call("SENTINEL", "SENTINELS", PRIMARY_NAME)
        with contextlib.closing(RedisClient(host, REDIS_PORT)) as server:
            replication = await server.call("INFO", "replication")
        return len(peers) == len(self.hosts) - 1 and "master_link_status:down" not in replication

    async def choose_victim(self):
        return self.first_primary


async def reaches_all_owners(system, host):
    """Each owner of rooms names itself in its responses."""
    with contextlib.closing(system.client(host)) as client:
        owners = {await client.call("POST", f"ready{number}") for number in range(50)}
    return len(owners) == len(system.hosts)


class Router(Swimring):
    settings = "default settings; HTTP; a random instance fails"
    stores_values = False
    is_resizable = False

    def version(self):
        return f"the example `rooms`, assumed to be of {super().version()}"

    def server_command(self, host):
        return self.with_variables(host, self.arguments.rooms)

    def client(self, host):
        printed = re.search(r"http://127\.0\.0\.1:(\d+) ", self.log_path(host.name).read_text())
        if not printed:
            raise Failed("the instance does not listen yet")
        return RoomsClient(host, int(printed[1]))

    async def is_ready(self, host):
        return await reaches_all_owners(self, host)


NGINX_CONFIG = """
daemon off;
master_process off;
user root;
pid {name}.pid;
error_log stderr;
events {{ worker_connections 16384; }}
http {{
    access_log off;
    keepalive_requests 1000000;
    client_body_temp_path temp;
    proxy_temp_path temp;
    fastcgi_temp_path temp;
    uwsgi_temp_path temp;
    scgi_temp_path temp;
    {servers}
}}
"""
NGINX_PROXY = """
upstream rooms {{ {balancing} {backends} }}
server {{
    listen 127.0.0.1:8000;
    location / {{
        proxy_pass http://rooms;
        proxy_http_version 1.1;
        proxy_set_header Connection "";
        {timeouts}
    }}
}}
"""


class Nginx(System):
    """The backends are nginx too, and return a constant. Each nginx is one process, so that a signal reaches all of it."""

    balancing = "hash $uri consistent; keepalive 32;"
    # The silence after which Swimring removes a member.
    timeouts = "proxy_connect_timeout 2s; proxy_read_timeout 2s;"
    settings = f"a proxy and a backend on each host, `{balancing} {timeouts}` (default: 60s); a random backend fails"
    needs = ("nginx",)
    stores_values = False

    def version(self):
        return self.output_of("nginx", "-v").removeprefix("nginx version: ")

    def start(self):
        super().start()
        backends = " ".join(f"server {host.address}:8080;" for host in self.hosts)
        proxy = NGINX_PROXY.format(balancing=self.balancing, backends=backends, timeouts=self.timeouts)
        for host in self.hosts:
            name = f"{host.name}-proxy"
            with host.entered():
                self.spawn(name, self.configure(name, proxy))

    def configure(self, name, servers):
        """Writes a configuration, and returns the command that runs it."""
        config = self.directory / f"{name}.conf"
        config.write_text(NGINX_CONFIG.format(name=name, servers=servers))
        return ["nginx", "-e", "stderr", "-p", self.directory, "-c", config]

    def server_command(self, host):
        return self.configure(host.name, f"server {{ listen {host.address}:8080; return 200 {host.name}; }}")

    def client(self, host):
        return RoomsClient(host, 8000)

    async def is_ready(self, host):
        return await reaches_all_owners(self, host)


SYSTEMS: dict[str, type[System]] = {
    "default": Swimring,
    "majority": SwimringMajority,
    "etcd": Etcd,
    "sentinel": Sentinel,
    "router": Router,
    "nginx": Nginx,
}
