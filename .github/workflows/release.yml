# Builds the archives and the images of a tag, runs the demo with each, and publishes them as the tag's release.
# A manual run on a branch does the same, but publishes nothing.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    # Naming the shell turns on `pipefail`.
    shell: bash

env:
  RUSTUP_TOOLCHAIN: 1.95.0

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      version: ${{ steps.read.outputs.version }}
    steps:
      - uses: actions/checkout@v5
      - id: read
        run: |
          version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
          if [ "$GITHUB_REF_TYPE" = tag ] && [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::The tag is $GITHUB_REF_NAME, but Cargo.toml has version $version."
            exit 1
          fi
          echo "version=$version" >>"$GITHUB_OUTPUT"

  gate:
    needs: version
    uses: ./.github/workflows/long.yml

  archive:
    needs: version
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15-intel, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: .ci/archive
      # Ubuntu restricts user namespaces, so only root can change the root directory.
      - if: runner.os == 'Linux'
        run: sudo .ci/check-archive target/archive/*.tar.gz
      - if: runner.os == 'macOS'
        run: .ci/check-archive target/archive/*.tar.gz
      - uses: actions/upload-artifact@v4
        with:
          name: archive-${{ matrix.runner }}
          path: target/archive/*
          if-no-files-found: error

  image:
    needs: version
    strategy:
      fail-fast: false
      matrix:
        include:
          - { runner: ubuntu-24.04, cpu: amd64 }
          - { runner: ubuntu-24.04-arm, cpu: arm64 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    env:
      IMAGE: swimring:${{ needs.version.outputs.version }}
      FILE: swimring-${{ needs.version.outputs.version }}-image-${{ matrix.cpu }}.tar.gz
    steps:
      - uses: actions/checkout@v5
      - run: docker build --platform linux/${{ matrix.cpu }} -f docs/deploy/Containerfile -t "$IMAGE" .
      - run: docker run --rm "$IMAGE" demo
      - run: |
          docker save "$IMAGE" | gzip >"$FILE"
          sha256sum "$FILE" >"$FILE.sha256"
      - uses: actions/upload-artifact@v4
        with:
          name: image-${{ matrix.cpu }}
          path: ${{ env.FILE }}*
          if-no-files-found: error

  publish:
    if: github.ref_type == 'tag'
    needs: [gate, archive, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - run: sha256sum --check swimring-*.sha256
      - run: |
          gh release create "$GITHUB_REF_NAME" swimring-* --verify-tag --title "Swimring ${GITHUB_REF_NAME#v}" \
            --notes "See the [changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
