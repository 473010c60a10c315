# This workflow has never run: it has only been checked with actionlint.
name: Run on Debian

on:
  workflow_call:
    inputs:
      command:
        type: string
        required: true
      keep-release:
        description: Upload target/dist as the artifact `dist`
        type: boolean

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # The tests use Debian's packages, and create namespaces and TUN devices.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          # The tests of mixed networks build the oldest supported commit.
          fetch-depth: 0
          persist-credentials: false
      - name: Trust the checkout
        run: git config --global --add safe.directory "$PWD"
      - name: Install micromamba, through which xtask gets helm, k9s and its own tools
        uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: sh -ec "$COMMAND"
        env:
          COMMAND: ${{ inputs.command }}
          CARGO_INCREMENTAL: 0
          CARGO_PROFILE_DEV_DEBUG: 0
      - if: inputs.keep-release
        uses: actions/upload-artifact@v4
        with:
          name: dist
          path: target/dist
          if-no-files-found: error
