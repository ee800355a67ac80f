"""The front door and nginx in front of the same application, for `headline.py`."""

import sys

from harness.cluster import Cluster
from harness.hosts import on_loopback
from harness.http_client import responds_with_200
from harness.nginx import Nginx
from harness.processes import find, run

CONNECTIONS = 64

NGINX_MAIN = "worker_processes {workers}; events {{ worker_connections 4096; }}"
NGINX_APP = "server { listen 127.0.0.1:$port; return 200 'hello, world'; }"
# The proxy keeps its connections to the server, and adds the headers that a node adds.
NGINX_PROXY = """upstream app {{ server 127.0.0.1:{app}; keepalive 128; keepalive_requests 100000000; }}
server {{
    listen 127.0.0.1:$port reuseport;
    location / {{
        proxy_pass http://app; proxy_http_version 1.1; proxy_set_header Connection "";
        proxy_set_header Host $http_host;
        proxy_set_header Forwarded 'for=$remote_addr;proto=$scheme;host="$http_host"';
        proxy_set_header X-Forwarded-For $remote_addr;
        proxy_set_header X-Forwarded-Proto $scheme; proxy_set_header X-Forwarded-Host $http_host;
        proxy_set_header Via "1.1 nginx"; add_header Via "1.1 nginx";
    }}
}}"""


class TwoNodes(Cluster):
    """The nodes "near" and "hop". Only "near" has the application, so requests to "hop" cross the cluster."""

    client_port = "front"

    def __init__(self, program: str, app_port: int) -> None:
        super().__init__(program, on_loopback(["near", "hop"]), ["--drain", "0"])
        self.options_of["near"] = ["--app", f"127.0.0.1:{app_port}"]

    def settle(self) -> None:
        for name in self.names:
            self.wait_until(name, lambda name: responds_with_200(self.hosts[name], self.ports[name]))


def nginx_app() -> Nginx:
    return Nginx(on_loopback(["direct"]), NGINX_MAIN.format(workers=1), NGINX_APP)


def nginx_proxy(app_port: int) -> Nginx:
    return Nginx(on_loopback(["nginx"]), NGINX_MAIN.format(workers="auto"), NGINX_PROXY.format(app=app_port))


def requests_per_second(port: int, seconds: int) -> float:
    output = run("wrk", "-t1", f"-c{CONNECTIONS}", f"-d{seconds}s", f"http://127.0.0.1:{port}/")
    if "Non-2xx" in output or "Socket errors" in output:
        sys.exit(f"cannot measure, because requests failed:\n{output}")
    return float(find(r"Requests/sec:\s+(\S+)", output)[1])
