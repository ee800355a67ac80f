#!/usr/bin/env python3
"""Measures the headline figures of docs/figures.md, each beside its peer and beside the last release.

It builds what it needs. The tables go to standard output, and progress and details to standard error. Each figure is
the median of rounds in which the contenders take turns. A ratio is the median of the ratios within each round.

Needs Linux and an otherwise idle machine. On Debian, install the peers and tools with:

    apt-get install nginx wrk nghttp2-client redis-server redis-sentinel etcd-server etcd-client iproute2 nftables
"""

import argparse
import sys
from statistics import median

from cluster import require, run_benchmark
from failover import number_in
from headline_builds import CURRENT, build_current, build_release, releases
from headline_parts import PARTS, PEER, Figure

# A figure that is worse than that of the release by this factor is marked.
REGRESSION = 1.1


def measure(name, builds, rounds):
    """Returns, for each figure and contender, the values of all rounds."""
    results: dict[Figure, dict[str, list[float]]] = {}
    for number in range(rounds):
        print(f"{name}: round {number + 1} of {rounds}", file=sys.stderr)
        # Neither build always runs first.
        order = builds if number % 2 == 0 else builds[::-1]
        for figure, contender, value in PARTS[name].measure(order):
            results.setdefault(figure, {}).setdefault(contender, []).append(value)
    return results


def describe(values):
    rounded = float(f"{median(values):.3g}")
    return f"{rounded:,.10g}"


def ratios(dividends, divisors):
    return [dividend / divisor for dividend, divisor in zip(dividends, divisors)]


def describe_ratio(ours, theirs):
    if 0 in theirs:
        return ""
    each = ratios(ours, theirs)
    spread = f" ({min(each):.2f} to {max(each):.2f})" if len(each) > 1 else ""
    return f"{median(each):.2f}{spread}"


def has_regressed(figure, current, earlier):
    """Whether most rounds were worse."""
    if figure.is_cost:
        worse = [now > REGRESSION * before for now, before in zip(current, earlier)]
    else:
        worse = [before > REGRESSION * now for now, before in zip(current, earlier)]
    return sum(worse) > len(worse) / 2


def cells_of(figure, values, release):
    current = values[CURRENT]
    cells = [figure.title, describe(current)]
    if figure.peer:
        cells += [f"{figure.peer}: {describe(values[PEER])}", describe_ratio(current, values[PEER])]
    else:
        cells += ["", ""]
    if release:
        mark = " **worse**" if has_regressed(figure, current, values[release]) else ""
        cells += [describe(values[release]), describe_ratio(current, values[release]) + mark]
    return cells


def print_table(name, results, release):
    columns = ["Figure", "Swimring", "Peer", "Ratio to the peer"]
    if release:
        columns += [release, f"Ratio to {release}"]
    print(f"\n## {name}\n\n| {' | '.join(columns)} |\n{'|---' * len(columns)}|")
    for figure, values in results.items():
        print(f"| {' | '.join(cells_of(figure, values, release))} |", flush=True)


def parse_arguments():
    latest = next(iter(releases()))
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", choices=PARTS, nargs="+", default=list(PARTS), metavar="PART", help=", ".join(PARTS))
    parser.add_argument("--against", choices=[latest, "none"], default=latest, help="the release to compare with")
    parser.add_argument("--rounds", type=number_in(1, 1_000), help="by default 1 to 7, depending on the part")
    return parser.parse_args()


def main():
    arguments = parse_arguments()
    release = None if arguments.against == "none" else arguments.against
    parts = {name: PARTS[name] for name in arguments.only}
    require("cargo", *sorted({program for part in parts.values() for program in part.needs}))
    builds = {}
    for program in sorted({part.program for part in parts.values()}):
        # The release comes first, so that target/release ends up with the current program.
        builds[program] = [build_release(release, program)] if release else []
        builds[program].append(build_current(program))
    for name, part in parts.items():
        results = measure(name, builds[part.program], arguments.rounds or part.rounds)
        print_table(name, results, release)


if __name__ == "__main__":
    run_benchmark(main)
