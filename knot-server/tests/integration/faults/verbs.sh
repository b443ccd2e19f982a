# shellcheck shell=bash
# The verbs of the scripts that cause and repair faults. A MACHINE is $ALPHA, $BETA, $GAMMA, or $SWITCH.
set -eu

knot() { timeout 60 "$KNOT" "$@"; }

# on MACHINE COMMAND…
on() { nsenter "$@"; }

# block MACHINE HOOK RULE
block() {
    on "$1" nft "add table inet fault
        add chain inet fault at_$2 { type filter hook $2 priority -150; }
        add rule inet fault at_$2 $3"
}

# unblock MACHINE…
unblock() {
    local machine
    for machine in "$@"; do on "$machine" nft delete table inet fault; done
}

# wait_for_packet MACHINE MATCH
wait_for_packet() {
    block "$1" input "$2 counter"
    until on "$1" nft list table inet fault | grep -q 'packets [1-9]'; do sleep 0.3; done
    unblock "$1"
}

# forward MACHINE 0|1
forward() { on "$1" sh -c "echo $2 >/proc/sys/net/ipv4/ip_forward"; }

freeze() { printf '%s\n' "$@" | xargs -n 1 fsfreeze --freeze; }
thaw() { printf '%s\n' "$@" | xargs -n 1 fsfreeze --unfreeze; }

# A failed allocation keeps what it has got.
fill() { mkdir "$1/filler" && ! fallocate --length 100G "$1/filler/all" 2>/dev/null; }

use_inodes() {
    mkdir "$1/filler"
    seq -f "$1/filler/%.0f" "$(($(stat --file-system --format %d "$1") + 1))" | xargs touch 2>/dev/null || true
}

make_room() { rm -r "$1/filler" && sync --file-system "$1"; }

# Fills the pipe from which a process reads.
clog() { head --bytes 1M /dev/zero | tr '\0' ' ' | dd of="/proc/$1/fd/0" bs=1 oflag=nonblock 2>/dev/null || true; }

# `repeat COMMAND…` runs in the background until `end_repeating`.
repeat() {
    touch "$DIRECTORY/repeat"
    while [ -e "$DIRECTORY/repeat" ]; do "$@"; done &
}
end_repeating() { rm "$DIRECTORY/repeat" && wait; }

# Delays each write to a disk by up to 0.4 s.
stutter() { freeze "$1" && sleep 0.4 && thaw "$1" && sleep 0.1; }
