name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:
  schedule:
    - cron: "17 3 * * *"

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  linux:
    name: .ci/run ${{ matrix.checks }}
    strategy:
      fail-fast: false
      matrix:
        checks: ${{ fromJSON(contains('push pull_request', github.event_name) && '["gate", "network", "api upgrade"]' || '["full", "daily"]') }}
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # .ci/run installs Debian packages, and its tests need network namespaces and IPv6.
    container:
      # Pinned, because each Clippy release adds warnings.
      image: rust:1.100.1-bookworm
      options: --init --privileged --sysctl net.ipv6.conf.all.disable_ipv6=0
    steps:
      - uses: actions/checkout@v7
        with:
          # Some checks build the last release.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - name: Prepare the container
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
          apt-get update -qq
          apt-get install -y -qq python3-pip zstd
      - uses: Swatinem/rust-cache@v2
        with:
          # The scripts pin the tools and the release that this directory holds.
          cache-directories: ~/.cache/chitchat-ci
          key: ${{ matrix.checks }}-${{ hashFiles('.ci/lib.sh', '.ci/parts/*') }}
          # `daily` builds other versions of the dependencies.
          save-if: ${{ github.event_name == 'push' }}
      - run: .ci/run ${{ matrix.checks }}

  # Not in a container, because it uses the runner's Docker.
  containers:
    name: A cluster from the image and the Compose file
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup update stable --no-self-update && rustup default stable
      - run: .ci/run containers

  laptop:
    name: Demo and tests on ${{ matrix.os }}
    if: github.event_name != 'schedule'
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
    steps:
      - name: Clone as Git for Windows does by default
        if: runner.os == 'Windows'
        run: |
          git config --global core.symlinks false
          git config --global core.autocrlf true
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup update stable --no-self-update && rustup default stable
      - uses: Swatinem/rust-cache@v2
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: cargo run --locked --bin chitchat -- demo --check
      - run: cargo test --locked --workspace --no-fail-fast
        if: ${{ !cancelled() }}
