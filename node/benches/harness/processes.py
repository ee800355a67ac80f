"""Runs tools and background functions, and reads what tools print."""

import re
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path


def run(*command: str, directory: Path | None = None, exit_codes: Sequence[int] = (0,)) -> str:
    """Returns the standard output of a program. Exits with all its output if its exit code is not among those."""
    result = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
    if result.returncode not in exit_codes:
        sys.exit(f"`{' '.join(command)}` failed:\n{result.stdout}{result.stderr}")
    return result.stdout


def run_line(command: str) -> str:
    """Like `run`, for arguments without spaces."""
    return run(*command.split())


def find(pattern: str, output: str) -> re.Match[str]:
    """Exits unless the output has a match."""
    match = re.search(pattern, output)
    if match is None:
        sys.exit(f"cannot find `{pattern}` in this output:\n{output}")
    return match
