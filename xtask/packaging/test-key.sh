#!/bin/sh -e
# Usage: test-key.sh FILE [PASSPHRASE]
# Writes a new OpenPGP secret key, with which tests sign a release.
GNUPGHOME=$(mktemp -d)
export GNUPGHOME
trap 'gpgconf --kill gpg-agent; rm -rf "$GNUPGHOME"' EXIT
# The default makes each use of a passphrase slow.
echo 's2k-count 65536' >"$GNUPGHOME/gpg-agent.conf"
file=$1
set -- --quiet --batch --pinentry-mode loopback --passphrase "$2"
gpg "$@" --quick-generate-key 'Hopmesh test key' ed25519 sign never
gpg "$@" --armor --export-secret-keys >"$file"
