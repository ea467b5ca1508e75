# The checks are in .ci/, so that they also run on any other machine.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "0 3 * * *"

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  checks:
    runs-on: ubuntu-24.04
    # The checks install Debian packages, and mount as root.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    timeout-minutes: ${{ github.event_name == 'schedule' && 300 || 90 }}
    steps:
      - uses: actions/checkout@v4
        with:
          # scripts/upgrade builds the last release.
          fetch-depth: 0
          persist-credentials: false
      - name: Let root use the checkout of the runner
        run: git config --global --add safe.directory "$PWD"
      - name: Install the toolchain of rust-toolchain.toml
        run: rustup toolchain install
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - run: .ci/run
      - run: .ci/nightly
        if: github.event_name == 'schedule'

  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: EmbarkStudios/cargo-deny-action@v2
