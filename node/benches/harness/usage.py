"""Reads the CPU time, memory and disk writes of processes from /proc."""

import os
import subprocess
from collections.abc import Iterable
from pathlib import Path

Process = subprocess.Popen[bytes]
MIB = 1 << 20


def cpu_seconds(processes: Iterable[Process]) -> float:
    """Returns the CPU time that the processes and their workers have used."""
    pids = {process.pid for process in processes}
    ticks = 0
    for pid in filter(str.isdigit, os.listdir("/proc")):
        try:
            stat = Path(f"/proc/{pid}/stat").read_text()
        except OSError:
            continue  # The process has ended meanwhile.
        # The name of the program may contain spaces, so count the fields that follow it. See proc(5).
        fields = stat.rpartition(")")[2].split()
        parent = int(fields[1])
        user_ticks = int(fields[11])
        system_ticks = int(fields[12])
        if int(pid) in pids or parent in pids:
            ticks += user_ticks + system_ticks
    return ticks / os.sysconf("SC_CLK_TCK")


def resident_mib(process: Process) -> float:
    return process_figure(process.pid, "status", "VmRSS") / 1024


def peak_resident_mib(process: Process) -> float:
    return process_figure(process.pid, "status", "VmHWM") / 1024


def reset_peak_resident(process: Process) -> None:
    Path(f"/proc/{process.pid}/clear_refs").write_text("5")


def written_bytes(processes: Iterable[Process]) -> int:
    """Includes the processes that have ended, because Linux adds their figures to those of this script."""
    pids = [os.getpid(), *(process.pid for process in processes)]
    return sum(process_figure(pid, "io", "write_bytes") for pid in pids)


class ProcessEnded(Exception):
    """The process has ended, so Linux has no figures about its memory."""


def process_figure(pid: int, file: str, field: str) -> int:
    for line in Path(f"/proc/{pid}/{file}").read_text().splitlines():
        if line.startswith(f"{field}:"):
            return int(line.split()[1])
    raise ProcessEnded(f"the process {pid} has no {field}")
