"""Builds the programs that `headline.py` measures, from the working tree or from an earlier release."""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
CURRENT = "current"
# One build for each, so that the features of the benchmarks do not change the command.
CARGO_ARGUMENTS = {
    "swimring": ["-p", "swimring", "--bin", "swimring"],
    "workers": ["-p", "swimring", "--example", "workers"],
    "router": ["-p", "swimring-benches", "--features", "peers", "--bench", "router"],
    "forward": ["-p", "swimring-benches", "--features", "peers", "--bench", "forward"],
}


class Build(NamedTuple):
    # The number of a release, or CURRENT.
    name: str
    path: Path


def releases() -> dict[str, str]:
    """Returns the commit of each release, the latest first."""
    changelog = (ROOT / "CHANGELOG.md").read_text()
    return dict(re.findall(r"^## ([\d.]+) \(commit `(\w+)`\)$", changelog, re.MULTILINE))


def build_current(program: str) -> Build:
    build = Build(CURRENT, TARGET / "headline" / CURRENT / program)
    compile_program(ROOT, program, build.path)
    return build


def build_release(number: str, program: str) -> Build:
    """A release never changes, so it is built only once."""
    directory = TARGET / "headline" / number
    build = Build(number, directory / program)
    if not build.path.exists():
        extract(releases()[number], directory / "source")
        compile_program(directory / "source", program, build.path)
    return build


def extract(commit: str, directory: Path) -> None:
    archive = subprocess.run(["git", "archive", commit], cwd=ROOT, stdout=subprocess.PIPE, check=False)
    if archive.returncode != 0:
        sys.exit(f"this clone lacks the commit {commit}: run `git fetch --unshallow`, or pass `--against none`")
    directory.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "--extract"], cwd=directory, input=archive.stdout, check=True)


def compile_program(source: Path, program: str, destination: Path) -> None:
    command = ["cargo", "build", "--release", "--locked", "--target-dir", str(TARGET), *CARGO_ARGUMENTS[program]]
    command += ["--message-format", "json-render-diagnostics"]
    cargo = subprocess.run(command, cwd=source, stdout=subprocess.PIPE, check=False)
    if cargo.returncode != 0:
        sys.exit(f"cannot build {program} in {source}")
    messages = [json.loads(line) for line in cargo.stdout.splitlines()]
    [executable] = [message["executable"] for message in messages if message.get("executable")]
    destination.parent.mkdir(parents=True, exist_ok=True)
    shutil.copy(executable, destination)
