# This workflow has never run: it has only been checked with actionlint. When it has passed, update the table in
# README.md and `is_experimental` in platform/src/lib.rs.
name: Windows

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  smoke:
    runs-on: windows-2025
    timeout-minutes: 60
    env:
      TARGET: x86_64-pc-windows-gnu
      # The service refuses a folder that other users can change.
      PROGRAMS: /c/Program Files/Hopmesh
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Build
        run: |
          rustup toolchain install
          rustup target add "$TARGET"
          cargo build --locked --bins --target "$TARGET"
      - name: Install the programs and Wintun
        run: |
          curl --fail --silent --show-error --output wintun.zip https://www.wintun.net/builds/wintun-0.14.1.zip
          echo '07c256185d6ee3652e09fa55c0b673e2624b565e02c4b9091c79ca7d2f24ef51 wintun.zip' | sha256sum --check
          unzip -q wintun.zip
          mkdir "$PROGRAMS"
          cp "target/$TARGET/debug/"hopmesh{,d}.exe wintun/bin/amd64/wintun.dll "$PROGRAMS"
          netsh advfirewall firewall add rule name=smoke dir=in action=allow protocol=tcp localport=8002
      - name: Run a service with a Wintun interface, and a node in userspace
        run: .github/smoke.sh "$PROGRAMS"
      - name: Check that nothing is left
        run: |
          "$PROGRAMS/hopmesh" uninstall
          if sc query hopmesh-home; then exit 1; fi
          if netsh namespace show policy | grep home.internal; then exit 1; fi
          test ! -e /c/ProgramData/hopmesh/state/home
      - name: Show the logs
        if: failure()
        run: |
          cat /c/ProgramData/hopmesh/logs/home.log smoke/guest.log || true
          ipconfig -all
          route print
          netsh namespace show effectivepolicy
