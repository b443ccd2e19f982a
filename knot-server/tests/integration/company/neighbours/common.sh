#!/bin/bash
# What the scripts in this directory share. Each runs as the first process of its namespace, in an empty directory.
# SERVER names the program `knot-server`.
set -euo pipefail
trap 'echo "line $LINENO failed: $BASH_COMMAND"; tail -n 30 ./*.log cluster/*/server.log' ERR
if [ $$ != 1 ] || [ -n "$(ip route show default; ip -6 route show default)" ]; then
    echo "this script needs namespaces of its own: run it with .ci/release neighbours" >&2
    exit 2
fi

eventually() { # command…
    local end=$((SECONDS + 90))
    until "$@" >/dev/null; do
        [ $SECONDS -lt $end ] || { echo "timed out: $*" >&2 && return 1; }
        sleep 0.2
    done
}

listens() { # port
    [ -n "$(ss -Hltn "sport = $1")" ]
}

# Starts a cluster whose spaces share this network, and signs `knot` in as its admin.
start_cluster() { # servers
    KNOT_LOCAL_ISOLATION=none "$SERVER" dev --json --servers "$1" --data "$PWD/cluster" >cluster.json 2>cluster.log &
    eventually test -s cluster.json
    KNOT_URL=$(jq -r '.servers[0].http' cluster.json)
    KNOT_TOKEN=$(jq -r .admin.token cluster.json)
    export KNOT_URL KNOT_TOKEN PATH=$PWD/cluster/bin:$PATH
}
