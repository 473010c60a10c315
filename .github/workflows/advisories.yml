# This workflow has never run: it has only been checked with actionlint.
name: Advisories

on:
  schedule:
    - cron: "43 4 * * *"
  workflow_dispatch:
  pull_request:
    paths: [Cargo.lock, deny.toml, programs/cli/src/web/vendor/package-lock.json]
  workflow_call:

permissions:
  contents: read

jobs:
  crates:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: cargo install --locked cargo-deny --version '^0.19'
      - run: cargo deny --workspace --locked check advisories
  console:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: npm audit --omit=dev
        working-directory: programs/cli/src/web/vendor
