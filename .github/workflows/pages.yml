# Publishes the manual with GitHub Pages, and the library's rustdoc below /api. Set the source of Pages to GitHub Actions.
name: Manual

on:
  push:
    branches: [main]
  pull_request:
    paths: ["**.md", "docs/**", ".ci/book*"]
  workflow_dispatch:

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: 1.95.0

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: .ci/book
      - run: |
          cargo doc --locked --no-deps --package swimring --all-features
          cp -R target/doc target/book/api
      - uses: actions/upload-pages-artifact@v4
        with:
          path: target/book

  publish:
    if: github.ref == 'refs/heads/main'
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    concurrency: pages
    environment: github-pages
    permissions:
      id-token: write
      pages: write
    steps:
      - uses: actions/deploy-pages@v4
