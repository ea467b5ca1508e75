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
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          # scripts/upgrade builds the previous commit.
          fetch-depth: 2
          persist-credentials: false
      - name: Install the programs for the tests of the mount
        run: sudo apt-get update -qq && sudo apt-get install -qqy fuse3 rsync sqlite3
      - name: Install the toolchain of rust-toolchain.toml
        run: rustup toolchain install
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
