#!/bin/sh
# Runs in each container of a generated project, on BusyBox. Each line of a report is one fact.
#
#   probe serve NAME CONTROL_PORT [ADDRESS:]PORT…    answers with NAME on each port, and accepts requests
#   probe ask 'HOST CONTROL_PORT REQUEST…'…          sends the requests in order, and prints the answers
#
# The container's own command answers, so the report shows its view, and a project needs only one exec.

serve() {
    read -r PROBE_START </proc/sys/kernel/random/uuid
    export PROBE_NAME="$1" PROBE_START
    control=$2
    shift 2
    mkdir -p /tmp/probe
    echo "answer=$PROBE_NAME" >/tmp/probe/index.html
    for address; do httpd -p "$address" -h /tmp/probe; done
    # As the first process, nc would ignore the signal, and each stop would wait for its timeout.
    trap 'exit 0' TERM
    nc -ll -p "$control" -e /bin/probe answer &
    wait
}

ask() {
    # Containers may still be starting. All requests share these retries.
    retries=300
    for line; do
        rest=${line#* }
        until echo "${rest#* }" | nc -w 5 "${line%% *}" "${rest%% *}" 2>/dev/null; do
            [ $((retries -= 1)) -gt 0 ] || { echo "no answer from ${line%% *}:${rest%% *}" && break; }
            usleep 200000
        done
    done
}

answer() {
    read -r request
    $request 2>/dev/null | sed "s/^/$PROBE_NAME /"
}

# Leaves a mark in each mount, which shows who else has the same files.
mark() { # target…
    for target; do
        file=$target
        [ ! -d "$target" ] || file=$target/marks
        [ -e "$target" ] || echo "lacks $target"
        [ ! -e "$target" ] || echo "<$PROBE_NAME:$target>" >>"$file" || echo "cannot write <$PROBE_NAME:$target>"
    done
}

# Empty files and directories do not show: engines create them as mount points.
files() { # directory…
    find "$@" -name .git -prune -o -name .devcontainer -prune -o -type l -exec echo has the link {} \; \
        -o -type f -exec grep -H . {} + | sed 's|^/|reads /|'
}

call() { # host:port…
    for address; do
        page=$(printf 'GET / HTTP/1.0\r\n\r\n' | nc -w 5 "${address%:*}" "${address#*:}")
        case $page in *answer=*) echo "reaches $address ${page##*answer=}" ;; esac
    done
}

# Prints who answers each name, and who has the address that the engine's name server returns for it.
look_up() { # port, name…
    port=$1
    shift
    for name; do
        call "$name:$port"
        nslookup -type=a "$name" 127.0.0.11 | while read -r label address; do
            # The line with the server's own address has a port.
            case $label$address in Address:*:*) ;; Address:*)
                answer=$(call "$address:$port")
                [ -z "$answer" ] || echo "resolves $name:$port ${answer##* }"
                ;;
            esac
        done
    done
}

describe() { # file…
    read -r image </image
    echo "started $PROBE_START"
    # shellcheck disable=SC2153 # The image sets IMAGE in the environment.
    echo "has the files of $image, IMAGE=$IMAGE and EDITION=$EDITION"
    grep -H . "$@" | sed 's/^/reads /'
}

# Prints what the previous request has left in a file, and replaces that.
note() { # file, text
    [ ! -e "$1" ] || echo "remembers $(cat "$1")"
    echo "$2" >"$1" || echo "cannot write $1"
}

append() { # file, row…
    file=$1
    shift
    printf '%s\n' "$@" >>"$file" || echo "cannot write $file"
}

"$@"
