# This workflow has never run: it has only been checked with actionlint.
name: Slow tests

on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    uses: ./.github/workflows/debian.yml
    with:
      command: cargo xtask test long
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
