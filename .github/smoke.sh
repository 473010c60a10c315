#!/usr/bin/env bash
# Runs a node as the machine's service, joins a second one in userspace, and leaves again. It changes the machine, so it
# is only for the workflows. It has never run on macOS or Windows.
#
# Usage: smoke.sh FOLDER_OF_THE_PROGRAMS
set -euxo pipefail

hopmesh=$1/hopmesh
if [[ $OSTYPE == msys || $OSTYPE == cygwin ]]; then
    host() { "$hopmesh" "$@"; }
    ping_once() { ping -n 1 "$1" | grep -E 'time[=<]'; }
    python=python
else
    host() { sudo "$hopmesh" "$@"; }
    ping_once() { ping -c 1 "$1"; }
    python=python3
fi
guest() { "$hopmesh" --state-dir smoke/guest "$@"; }
fetch() { curl --fail --silent --show-error --max-time 5 "$@" | grep greetings; }

# Repeats a command until it succeeds, for about a minute.
eventually() {
    for _ in {1..60}; do
        "$@" && return
        sleep 1
    done
    return 1
}

mkdir -p smoke/site
echo greetings >smoke/site/index.html
"$python" -m http.server --directory smoke/site --bind 127.0.0.1 8001 &
servers=($!)
"$python" -m http.server --directory smoke/site --bind 0.0.0.0 8002 &
servers+=($!)
trap 'kill "${servers[@]}"' EXIT

host --json up --machine-name host | jq --raw-output .invite |
    guest join --userspace --machine-name guest >smoke/guest.log 2>&1 &
eventually guest ping --count 1 host
guest publish web --port 8001
host publish wiki --port 8002

# From the system's resolver and TCP/IP stack to the node in userspace, and back through its proxy.
eventually ping_once guest.home.internal
eventually fetch http://web.home.internal:8001/
eventually fetch http://web:8001/
eventually fetch --proxy socks5h://127.0.0.1:1080 http://wiki.home.internal:8002/

host down
host up
eventually fetch http://web.home.internal:8001/
host doctor

guest leave
host leave --force
