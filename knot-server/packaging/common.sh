# What the scripts in this directory share.
# shellcheck shell=bash disable=SC2034 # The scripts use the variables.

packaging=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
repository=$(cd "$packaging/../.." && pwd)
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' "$repository/Cargo.toml")
# Debian and OCI have other names than `uname -m`.
declare -A debian_name=([x86_64]=amd64 [aarch64]=arm64)
# From 1, the fastest, to 9.
compression=${KNOT_COMPRESSION:-9}
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$repository" log -1 --format=%ct)}
export SOURCE_DATE_EPOCH
umask 022

work=$(mktemp -d)
chmod 755 "$work"
trap 'rm -rf "$work"' EXIT

fail() { # message
    echo "$(basename "$0"): $1" >&2
    exit 1
}

# Writes an archive that depends only on the names, modes and contents of the files.
archive() { # directory, name…
    tar --create --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner --directory "$@"
}

compress() {
    gzip --no-name "-$compression"
}

# Runs apt-get for an architecture, with lists of its own. The machine's packages stay as they are.
apt_for() { # architecture, argument…
    local state=$work/apt-$1
    local options=(-qq -o "APT::Architecture=$1" -o "APT::Architectures=$1" -o Debug::NoLocking=true
        -o "Dir::State::Lists=$state/lists" -o "Dir::State::status=$state/status" -o "Dir::Cache=$state/cache")
    if [ ! -d "$state" ]; then
        mkdir -p "$state/lists/partial" "$state/cache/archives/partial"
        touch "$state/status"
        apt-get "${options[@]}" update
    fi
    apt-get "${options[@]}" "${@:2}"
}

# Downloads Debian packages with all that they depend on, and prints the directory with their files.
download_packages() { # architecture, package…
    apt_for "$1" install --yes --download-only --no-install-recommends "${@:2}" >&2 || exit
    echo "$work/apt-$1/cache/archives"
}
