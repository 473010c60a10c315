# This workflow has never run: it has only been checked with actionlint.
name: Linux

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/debian.yml
    with:
      command: .ci/run
  # Only Rust, without root: these commands must need nothing that xtask installs.
  cargo:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: cargo test --locked
      - run: cargo package --locked
