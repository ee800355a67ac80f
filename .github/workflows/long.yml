# Runs groups of `.ci/long`, each as a job of its own. By default, these are the gate for releases.
name: Long checks

on:
  workflow_call:
    inputs:
      groups:
        type: string
        default: '["processes", "budget", "simulation", "builds", "shipping"]'

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: 1.95.0

jobs:
  group:
    strategy:
      fail-fast: false
      matrix:
        group: ${{ fromJSON(inputs.groups) }}
    # It has version 2 of cgroups, which the group `budget` has to cover.
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v5
        with:
          # The earlier releases are built from the history.
          fetch-depth: 0
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy
      - run: .ci/long ${{ matrix.group }}
      - if: failure() || cancelled()
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ matrix.group }}
          path: |
            target/long/*.log
            tests/fuzz/artifacts
