"""Runs nodes under real memory limits. Needs root, and version 1 or 2 of cgroups."""

import contextlib
import os
import sys
from collections.abc import Iterator
from pathlib import Path

from .cluster import Cluster

ROOT = Path("/sys/fs/cgroup")


def parent_and_limit_file() -> tuple[Path, str]:
    own = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
    if "memory" in own:
        return ROOT / "memory" / own["memory"].lstrip("/"), "memory.limit_in_bytes"
    # In version 2, a group with processes can have no children with limits.
    return ROOT, "memory.max"


class LimitedCluster(Cluster):
    """Each node finds its budget in its own cgroup."""

    groups: dict[str, Path]

    @contextlib.contextmanager
    def limited_to(self, mebibytes: int) -> Iterator[None]:
        """Enter it before `running`."""
        if os.geteuid() != 0:
            sys.exit("memory limits need root")
        parent, limit_file = parent_and_limit_file()
        self.groups = {name: parent / f"swimring-{os.getpid()}-{name}" for name in self.names}
        with contextlib.ExitStack() as cleanup:
            for group in self.groups.values():
                group.mkdir()
                cleanup.callback(group.rmdir)
                (group / limit_file).write_text(str(mebibytes << 20))
                # A node that swaps would exceed its limit without being killed.
                if (swap_limit := group / "memory.swap.max").exists():
                    swap_limit.write_text("0")
            yield

    def command(self, name: str) -> list[str]:
        members = self.groups[name] / "cgroup.procs"
        return ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(members), *super().command(name)]
