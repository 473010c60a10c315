# This workflow has never run: it has only been checked with actionlint.
name: Slow tests

on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  all-repetitions:
    uses: ./.github/workflows/debian.yml
    with:
      command: HOPMESH_ALL_REPETITIONS=1 .ci/run
  long:
    uses: ./.github/workflows/debian.yml
    with:
      command: cargo xtask test doc long
  long-sim:
    uses: ./.github/workflows/debian.yml
    with:
      command: cargo xtask test long-sim
  seeds:
    uses: ./.github/workflows/debian.yml
    with:
      command: cargo xtask test seeds
  platforms:
    uses: ./.github/workflows/debian.yml
    with:
      command: cargo xtask test platforms
