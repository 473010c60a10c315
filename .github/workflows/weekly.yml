# This workflow has never run: it has only been checked with actionlint.
name: Slow tests

on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # A change of the core alone does not run these in `.ci/run`.
  add-ons:
    uses: ./.github/workflows/debian.yml
    with:
      command: cargo xtask test hub nsm share work
  long:
    uses: ./.github/workflows/debian.yml
    with:
      command: cargo xtask test long
  platforms:
    uses: ./.github/workflows/debian.yml
    with:
      command: cargo xtask test platforms
