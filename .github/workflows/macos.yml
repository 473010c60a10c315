# This workflow has never run: it has only been checked with actionlint. When it has passed, update the table in
# README.md and `is_experimental` in platform/src/lib.rs.
name: macOS

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  smoke:
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-15, macos-15-intel]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Build
        run: |
          rustup toolchain install
          cargo build --locked --bins
      - name: Run a service with a utun interface, and a node in userspace
        run: .github/smoke.sh target/debug
      - name: Check that nothing is left
        run: |
          if sudo launchctl print system/hopmesh.home; then exit 1; fi
          if scutil --dns | grep home.internal; then exit 1; fi
          test ! -e /Library/LaunchDaemons/hopmesh.home.plist
          test ! -e /Library/PrivilegedHelperTools/hopmeshd
          test ! -e /var/db/hopmesh/home
      - name: Show the logs
        if: failure()
        run: |
          sudo cat /var/log/hopmesh-home.log smoke/guest.log || true
          ifconfig
          netstat -rn
          scutil --dns
