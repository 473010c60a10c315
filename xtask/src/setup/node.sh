#!/bin/sh -e
# Runs Node.js from a newer Debian release, with the libraries of that release. It needs root: Debian's Node.js reads
# parts of itself from /usr/share/nodejs, so that folder is replaced in a private mount namespace.
tree=$(dirname "$(readlink -f "$0")")/tree
libraries=$(echo "$tree"/usr/lib/*-linux-gnu*)
[ "${0##*/}" != npm ] || set -- /usr/share/nodejs/npm/bin/npm-cli.js "$@"
export NODE_PATH="${NODE_PATH:+$NODE_PATH:}/usr/share/nodejs"
exec unshare --mount sh -ec 'mount --mkdir --bind "$0/usr/share/nodejs" /usr/share/nodejs && exec "$@"' "$tree" \
    "$libraries"/ld-linux*.so.* --library-path "$libraries" "$tree/usr/bin/node" "$@"
