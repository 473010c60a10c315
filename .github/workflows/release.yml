# This workflow has never run: it has only been checked with actionlint.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Compare the tag with the version
        run: grep --line-regexp --fixed-strings "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
  advisories:
    uses: ./.github/workflows/advisories.yml
  test:
    needs: version
    uses: ./.github/workflows/debian.yml
    with:
      command: HOPMESH_ALL_REPETITIONS=1 .ci/run
  long:
    needs: version
    uses: ./.github/workflows/debian.yml
    with:
      command: cargo xtask test doc long
  long-sim:
    needs: version
    uses: ./.github/workflows/debian.yml
    with:
      command: cargo xtask test long-sim
  seeds:
    needs: version
    uses: ./.github/workflows/debian.yml
    with:
      command: cargo xtask test seeds
  build:
    needs: version
    uses: ./.github/workflows/debian.yml
    with:
      command: cargo xtask test platforms
      keep-release: true

  # Only this job has the key and may write. It compiles only xtask, which has no dependencies.
  publish:
    needs: [advisories, test, long, long-sim, seeds, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - uses: actions/download-artifact@v4
        with:
          name: dist
          path: target/dist
      - name: Replace the signatures of the test key
        env:
          KEY: ${{ secrets.SIGNING_KEY }}
          PASSPHRASE: ${{ secrets.SIGNING_PASSPHRASE }}
        run: |
          secrets=$(mktemp -d)
          trap 'rm -r "$secrets"' EXIT
          printf '%s\n' "$KEY" >"$secrets/key"
          printf '%s\n' "$PASSPHRASE" >"$secrets/passphrase"
          cargo xtask sign --key "$secrets/key" --passphrase-file "$secrets/passphrase" target/dist
      - name: Create a draft with the newest section of the changelog
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          awk '/^## / { section++; next } section == 1' CHANGELOG.md >target/notes.md
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file target/notes.md target/dist/*
