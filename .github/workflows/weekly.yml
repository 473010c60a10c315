# This workflow has never run: it has only been checked with actionlint.
name: Slow tests

on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # `.ci/run` leaves out the slow parts of these groups if a record says that they have passed.
  lints-and-add-ons:
    uses: ./.github/workflows/debian.yml
    with:
      command: cargo xtask test lint hub nsm share work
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
