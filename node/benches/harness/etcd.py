"""Runs etcd to compare with, and calls it."""

import base64
import json
import sys
from collections.abc import Sequence
from typing import Any, NamedTuple

from .hosts import LOOPBACK, Host
from .http_client import HttpPool
from .pool import Failed
from .processes import find, run
from .redis_benchmark import Load
from .script import require
from .servers import Servers

CLIENT_PORT = 2379
PEER_PORT = 2380


def to_base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


class EtcdPool(HttpPool):
    """Calls the JSON gateway."""

    async def call(self, method: str, **fields: str) -> dict[str, Any]:
        encoded = {name: to_base64(value) for name, value in fields.items()}
        response = await self.request("POST", f"/v3/{method}", json.dumps(encoded))
        if response.status != 200:
            raise Failed(f"HTTP {response.status}")
        return json.loads(response.body)


class Status(NamedTuple):
    is_leader: bool
    revision: int


class Etcd(Servers):
    def __init__(self, hosts: Sequence[Host], options: Sequence[str] = ()) -> None:
        super().__init__(hosts)
        require("etcd")
        self.options = options
        self.ports = {host.name: host.port(CLIENT_PORT) for host in hosts}

    def command(self, name: str) -> list[str]:
        peer_urls = {host.name: f"http://{host.endpoint(PEER_PORT)}" for host in self.hosts.values()}
        members = ",".join(f"{member}={url}" for member, url in peer_urls.items())
        command = ["etcd", "--name", name, "--initial-cluster", members]
        command += ["--listen-peer-urls", peer_urls[name], "--initial-advertise-peer-urls", peer_urls[name]]
        command += ["--listen-client-urls", self.client_url(name), "--advertise-client-urls", self.client_url(name)]
        return [*command, *self.options]

    def client_url(self, name: str) -> str:
        return f"http://{LOOPBACK}:{self.ports[name]}"

    def wait_for_start(self, name: str) -> None:
        # A linearizable read succeeds only with a leader.
        self.wait_until(name, lambda name: "header" in self.call(name, "kv/range", key="ready"))

    def call(self, name: str, method: str, **fields: str) -> dict[str, Any]:
        pool = EtcdPool(self.hosts[name], self.ports[name])
        return pool.run_and_close(pool.call(method, **fields))

    def status(self, name: str) -> Status:
        status = self.call(name, "maintenance/status")
        header = status["header"]
        return Status(is_leader=status.get("leader") == header["member_id"], revision=int(header["revision"]))

    def leader(self) -> str:
        for name in self.names:
            if self.status(name).is_leader:
                return name
        sys.exit("etcd has lost its leader without a fault; is the machine overloaded?")

    def rate(self, load: Load) -> float:
        """Returns requests a second. h2load calls the leader over gRPC, with one key."""
        require("h2load")
        leader = self.leader()
        is_write = load.command == "set"
        method = "Put" if is_write else "Range"
        body = self.directory / "request"
        body.write_bytes(grpc_request(is_write))
        command = ["h2load", "-n", str(load.requests), "-c", str(load.clients), "-d", str(body)]
        command += ["-H", "content-type: application/grpc", "-H", "te: trailers"]
        revision_before = self.status(leader).revision
        output = run(*command, f"{self.client_url(leader)}/etcdserverpb.KV/{method}")

        # h2load does not see gRPC errors.
        revisions = self.status(leader).revision - revision_before
        if is_write:
            has_served_all = revisions == load.requests
        else:
            received_bytes = int(find(r"\((\d+)\) data", output)[1])
            has_served_all = revisions == 0 and received_bytes >= load.value_bytes * load.requests
        if not has_served_all:
            sys.exit(f"etcd has not served all requests:\n{output}")
        return float(find(r"([\d.]+) req/s", output)[1])


def grpc_request(is_write: bool) -> bytes:
    # In protobuf: field 1 is the key, and field 2 a value of 128 bytes. A range is linearizable by default.
    message = b"\x0a\x03key"
    if is_write:
        message += b"\x12\x80\x01" + b"x" * 128
    return len(message).to_bytes(5, "big") + message
