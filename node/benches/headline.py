#!/usr/bin/env python3
"""Measures the headline figures of docs/figures.md, each beside its peer and beside the last release.

It builds what it needs. The tables go to standard output, and progress and details to standard error. Each figure is
the median of rounds in which the contenders take turns. A ratio is the median of the ratios within each round.

With `--built DIR`, the programs are DIR/current/PROGRAM and DIR/RELEASE/PROGRAM, as a normal run leaves them in
target/headline. PROGRAM is the benchmark `router` for that part, `forward` for calls, and `swimring` for all others.
The part `leases` also needs the example `workers`.

Needs Linux and an otherwise idle machine. On Debian, install the peers and tools with:

    apt-get install nginx wrk nghttp2-client redis-server redis-sentinel etcd-server etcd-client iproute2 nftables
"""

import argparse
import sys
from argparse import Namespace
from pathlib import Path
from statistics import median

from harness.script import number_in, require, run_benchmark
from headline_builds import CURRENT, Build, build_current, build_release, releases
from headline_parts import PARTS, PEER, Figure

# A figure that is worse than that of the release by this factor is marked.
REGRESSION = 1.1

# For each contender, the values of all rounds.
Values = dict[str, list[float]]


def measure(name: str, builds: list[Build], rounds: int) -> dict[Figure, Values]:
    results: dict[Figure, Values] = {}
    for number in range(rounds):
        print(f"{name}: round {number + 1} of {rounds}", file=sys.stderr)
        # Neither build always runs first.
        order = builds if number % 2 == 0 else builds[::-1]
        for figure, contender, value in PARTS[name].measure(order):
            results.setdefault(figure, {}).setdefault(contender, []).append(value)
    return results


def describe(values: list[float]) -> str:
    rounded = float(f"{median(values):.3g}")
    return f"{rounded:,.10g}"


def ratios(dividends: list[float], divisors: list[float]) -> list[float]:
    return [dividend / divisor for dividend, divisor in zip(dividends, divisors)]


def describe_ratio(ours: list[float], theirs: list[float]) -> str:
    if 0 in theirs:
        return ""
    each = ratios(ours, theirs)
    spread = f" ({min(each):.2f} to {max(each):.2f})" if len(each) > 1 else ""
    return f"{median(each):.2f}{spread}"


def has_regressed(figure: Figure, current: list[float], earlier: list[float]) -> bool:
    """Whether most rounds were worse."""
    if figure.is_cost:
        worse = [now > REGRESSION * before for now, before in zip(current, earlier)]
    else:
        worse = [before > REGRESSION * now for now, before in zip(current, earlier)]
    return sum(worse) > len(worse) / 2


def cells_of(figure: Figure, values: Values, release: str | None) -> list[str]:
    current = values[CURRENT]
    cells = [figure.title, describe(current)]
    if figure.peer:
        cells += [f"{figure.peer}: {describe(values[PEER])}", describe_ratio(current, values[PEER])]
    else:
        cells += ["", ""]
    if release and release not in values:
        cells += ["", ""]
    elif release:
        mark = " **worse**" if has_regressed(figure, current, values[release]) else ""
        cells += [describe(values[release]), describe_ratio(current, values[release]) + mark]
    return cells


def print_table(name: str, results: dict[Figure, Values], release: str | None) -> None:
    columns = ["Figure", "Swimring", "Peer", "Ratio to the peer"]
    if release:
        columns += [release, f"Ratio to {release}"]
    print(f"\n## {name}\n\n| {' | '.join(columns)} |\n{'|---' * len(columns)}|")
    for figure, values in results.items():
        print(f"| {' | '.join(cells_of(figure, values, release))} |", flush=True)


def parse_arguments() -> Namespace:
    latest = next(iter(releases()))
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", choices=PARTS, nargs="+", default=list(PARTS), metavar="PART", help=", ".join(PARTS))
    parser.add_argument("--against", choices=[latest, "none"], default=latest, help="the release to compare with")
    parser.add_argument("--rounds", type=number_in(1, 1_000), help="by default 1 to 7, depending on the part")
    parser.add_argument("--built", type=Path, metavar="DIR", help="build nothing, and measure the programs in DIR")
    return parser.parse_args()


def compile_builds(program: str, release: str | None) -> list[Build]:
    require("cargo")
    # The release comes first, so that target/release ends up with the current program.
    builds = [build_release(release, program)] if release else []
    return [*builds, build_current(program)]


def find_builds(program: str, release: str | None, directory: Path) -> list[Build]:
    names = [release, CURRENT] if release else [CURRENT]
    builds = [Build(name, directory.absolute() / name / program) for name in names]
    require(*(str(build.path) for build in builds))
    return builds


def main() -> None:
    arguments = parse_arguments()
    release = None if arguments.against == "none" else arguments.against
    parts = {name: PARTS[name] for name in arguments.only}
    require(*sorted({program for part in parts.values() for program in part.needs}))
    builds = {}
    for program in sorted({program for part in parts.values() for program in [part.program, *part.examples]}):
        if arguments.built:
            builds[program] = find_builds(program, release, arguments.built)
        else:
            builds[program] = compile_builds(program, release)
    for name, part in parts.items():
        results = measure(name, builds[part.program], arguments.rounds or part.rounds)
        print_table(name, results, release)


if __name__ == "__main__":
    run_benchmark(main)
