# What the tests of a release share. They test the files in target/packages, or in KNOT_PACKAGES, and need root.
# shellcheck shell=bash disable=SC2034 # The tests use the variables.

script=$(realpath "$0")
cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit
packages=$(realpath "${KNOT_PACKAGES:-target/packages}")
work=$(mktemp -d)
chmod 755 "$work"

fail() { # message
    echo "FAILED: $1" >&2
    exit 1
}

need() { # Debian package…
    local package missing=()
    for package in "$@"; do
        [ "$(dpkg-query --show --showformat '${db:Status-Status}' "$package" 2>/dev/null)" = installed ] || missing+=("$package")
    done
    [ ${#missing[@]} -eq 0 ] || DEBIAN_FRONTEND=noninteractive apt-get install -q -y --no-install-recommends "${missing[@]}"
}

eventually() { # command…
    local limit=$((SECONDS + ${patience:-180}))
    until ("$@") >"$work/attempt" 2>&1; do
        [ $SECONDS -lt $limit ] || fail "$* does not succeed: $(<"$work/attempt")"
        sleep 0.2
    done
}

prints() { # text, command…
    local output
    output=$("${@:2}" 2>&1) || fail "${*:2} failed: $output"
    [[ $output == *"$1"* ]] || fail "${*:2} does not print \"$1\": $output"
}

refuses() { # text, command…
    local output
    ! output=$("${@:2}" 2>&1) || fail "${*:2} succeeded: $output"
    [[ $output == *"$1"* ]] || fail "${*:2} does not print \"$1\": $output"
}

# Moves this script into namespaces of its own, with only loopback. Its processes and mounts end with it.
isolate() {
    if [ -z "${KNOT_ISOLATED:-}" ]; then
        rm -rf --one-file-system "$work"
        KNOT_ISOLATED=true exec unshare --net --pid --fork --kill-child --mount-proc "$script"
    fi
    ip link set lo up
}

# Prints the password in the output of `knot-server init`.
password_in() { # output
    sed -n 's/^Account .admin., password .\(.*\).$/\1/p' <<<"$1"
}

# What knot is for: signs in, creates a space, and runs a command in it. PREFIX runs a program next to the server.
main_job() { # output of init, prefix…
    local at=("${@:2}")
    eventually "${at[@]}" knot-server doctor
    password_in "$1" | "${at[@]}" knot login 127.0.0.1:3000 --user admin --password-stdin
    "${at[@]}" knot space create dev --template shell --start
    prints "hello from dev" "${at[@]}" knot space exec dev -- sh -c "echo hello from \$KNOT_SPACE"
    "${at[@]}" knot space stop dev
}

# Runs the main job with the programs in a directory. Call `isolate` first.
main_job_with() { # directory
    local at=(env -i "PATH=$1:/usr/bin:/bin" "HOME=$work" "KNOT_DATA=$work/data") created
    mkdir "$work/data"
    printf '[%s]\nenabled = false\n' docker podman >"$work/data/knot.toml"
    created=$("${at[@]}" knot-server init --host 127.0.0.1)
    "${at[@]}" knot-server run 2>"$work/server.log" &
    main_job "$created" "${at[@]}"
    kill -INT $!
    wait $!
}

# A Podman with a store of its own. These settings also work on machines with hybrid cgroups or low limits.
podman() {
    [ -e "$work/containers.conf" ] || printf '%s\n' '[containers]' 'default_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]' '[engine]' 'runtime = "runc"' \
        'cgroup_manager = "cgroupfs"' 'events_logger = "none"' >"$work/containers.conf"
    CONTAINERS_CONF=$work/containers.conf command podman --root "$work/podman" --runroot "$work/run" \
        --tmpdir "$work/tmp" --network-config-dir "$work/networks" "$@"
}

# Writes a minimal Debian with further packages to target/tools/debian-NAME.tar, unless that exists. By default, it has
# this machine's version.
debian_files() { # name, packages with commas, suite
    local files=target/tools/debian-$1.tar suite mirror
    if [ ! -e "$files" ]; then
        need debootstrap
        suite=$(. /etc/os-release && echo "$VERSION_CODENAME")
        # shellcheck disable=SC2016 # apt fills it in.
        mirror=$(apt-get indextargets --format '$(REPO_URI)' "Codename: $suite" "Origin: Debian" | sed -n 1p)
        mkdir -p target/tools "$work/debian/etc/dpkg/dpkg.cfg.d"
        echo force-unsafe-io >"$work/debian/etc/dpkg/dpkg.cfg.d/fast"
        debootstrap --variant=minbase "--include=$2" "${3:-$suite}" "$work/debian" ${mirror:+"$mirror"} >/dev/null
        rm -rf "$work"/debian/var/{cache/apt/archives/*.deb,lib/apt/lists/*} "$work"/debian/etc/{hostname,machine-id}
        touch "$work/debian/etc/machine-id"
        tar --create --file "$files.new" --directory "$work/debian" --exclude './dev/*' .
        mv "$files.new" "$files"
    fi
}

clean_up() {
    local status=$?
    [ $status -eq 0 ] || tail -n 20 "$work"/*.log 2>/dev/null || true
    if [ -d "$work/podman" ]; then
        podman rm --all --force --time 0 >/dev/null || true
        umount "$work/podman/overlay" 2>/dev/null || true
    fi
    rm -rf --one-file-system "$work"
    [ $status -ne 0 ] || echo "passed: $(basename "$script")"
}
trap clean_up EXIT
trap 'exit 143' TERM
