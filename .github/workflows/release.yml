# Builds the archives and the images of a tag, runs the demo with each, and publishes them as the tag's release.
# The images also go to GitHub's registry, under the name of the repository. A run on a branch publishes nothing.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:
  # These two find a broken archive or image before a release needs it.
  pull_request:
    paths: [.dockerignore, .github/workflows/release.yml, docs/deploy/Containerfile, docs/deploy/compose.yaml]
  schedule:
    - cron: "43 4 * * 1"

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
    if: github.ref_type == 'tag' || github.event_name == 'workflow_dispatch'
    needs: version
    uses: ./.github/workflows/long.yml
    with:
      # The job `archive` takes the place of the group `shipping`.
      groups: '["processes", "budget", "simulation", "builds"]'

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
      - run: |
          docker build --platform linux/${{ matrix.cpu }} -f docs/deploy/Containerfile -t "$IMAGE" \
            --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" \
            --label "org.opencontainers.image.version=${IMAGE#*:}" \
            --label "org.opencontainers.image.revision=$GITHUB_SHA" .
      - run: docker run --rm "$IMAGE" demo
      - name: The command of the README runs a development cluster
        run: |
          docker run --detach --name dev -p 127.0.0.1:9090:9090 -e SWIMRING_REDIS_PASSWORD=secret "$IMAGE" dev
          trap 'docker logs dev; docker rm --force dev' EXIT
          curl --fail --retry 30 --retry-all-errors --retry-delay 1 http://127.0.0.1:9090/readyz
      - name: A value survives new containers of the Compose file
        working-directory: docs/deploy
        run: |
          swimring() { docker run --rm --user "$(id -u)" --volume "$RUNNER_TEMP:/keys" "$IMAGE" "$@"; }
          swimring certs ca --cluster demo --out /keys/ca
          echo "SWIMRING_TOKEN=$(swimring certs token --ca /keys/ca)" >.env
          echo "SWIMRING_REDIS_PASSWORD=$(openssl rand -hex 16)" >>.env
          trap 'docker compose logs; docker compose down' EXIT
          docker compose up --wait --wait-timeout 120
          docker compose exec -T swimring-0 swimring put greeting hello
          docker compose down
          docker compose up --wait --wait-timeout 120
          test "$(docker compose exec -T swimring-1 swimring get greeting)" = hello
      - run: |
          docker save "$IMAGE" | gzip >"$FILE"
          sha256sum "$FILE" >"$FILE.sha256"
      - uses: actions/upload-artifact@v4
        with:
          name: image-${{ matrix.cpu }}
          path: ${{ env.FILE }}*
          if-no-files-found: error

  # Pushes the images that were tested, and one tag for both CPUs.
  registry:
    if: github.ref_type == 'tag'
    needs: [version, gate, archive, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      packages: write
    env:
      VERSION: ${{ needs.version.outputs.version }}
    steps:
      - uses: actions/download-artifact@v4
        with:
          pattern: image-*
          merge-multiple: true
      - run: sha256sum --check swimring-*.sha256
      - run: docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
        env:
          GH_TOKEN: ${{ github.token }}
      - run: |
          # The name of an image must be in lower case.
          image=ghcr.io/${GITHUB_REPOSITORY,,}:$VERSION
          for cpu in amd64 arm64; do
            docker load --input "swimring-$VERSION-image-$cpu.tar.gz"
            docker tag "swimring:$VERSION" "$image-$cpu"
            docker push "$image-$cpu"
          done
          docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"

  publish:
    if: github.ref_type == 'tag'
    needs: [gate, archive, image, registry]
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
            --notes "See the [changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md). The image is ghcr.io/${GH_REPO,,}:${GITHUB_REF_NAME#v}."
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
