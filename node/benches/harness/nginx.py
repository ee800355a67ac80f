"""Runs nginx, as an application or as a proxy to compare with."""

import signal
from collections.abc import Sequence
from string import Template

from .hosts import Host
from .http_client import responds_with_200
from .servers import Servers

CONFIG = """
daemon off;
pid $name.pid;
error_log stderr;
{main}
http {{
    access_log off;
    keepalive_requests 100000000;
    client_body_temp_path temp;
    proxy_temp_path temp;
    fastcgi_temp_path temp;
    uwsgi_temp_path temp;
    scgi_temp_path temp;
    {http}
}}
"""


class Nginx(Servers):
    """`main` and `http` are the directives of those contexts. In them, `$name` and `$port` are those of a server."""

    def __init__(self, hosts: Sequence[Host], main: str, http: str, port: int = 8080) -> None:
        super().__init__(hosts)
        self.config = Template(CONFIG.format(main=main, http=http))
        self.ports = {host.name: host.port(port) for host in hosts}
        if "master_process off" not in main:
            # SIGKILL would leave the workers running.
            self.final_signal = signal.SIGTERM

    def prepare(self, name: str) -> None:
        config = self.config.safe_substitute(name=name, port=self.ports[name])
        (self.directory / f"{name}.conf").write_text(config)

    def command(self, name: str) -> list[str]:
        return ["nginx", "-e", "stderr", "-p", str(self.directory), "-c", f"{name}.conf"]

    def wait_for_start(self, name: str) -> None:
        self.wait_until(name, lambda name: responds_with_200(self.hosts[name], self.ports[name]))
