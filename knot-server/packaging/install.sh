#!/bin/sh
# Installs or upgrades knot from the tarball of a release, after checking it against SHA256SUMS.
set -eu

usage='usage: sh install.sh [--prefix DIR] [--key FILE] [RELEASE]
  RELEASE       Directory or URL with the files of the release [default: the directory of this script]
  --prefix DIR  Install below this directory [default: /usr/local]
  --key FILE    Require a signature of SHA256SUMS by this public SSH key'

fail() {
    echo "cannot install knot: $1" >&2
    exit 1
}

fetch() { # name
    case $release in
    *://*)
        if command -v curl >/dev/null; then
            curl --fail --silent --show-error --location --output "$work/$1" "$release/$1"
        else
            wget --quiet --output-document "$work/$1" "$release/$1"
        fi
        ;;
    *) cp "$release/$1" "$work/$1" ;;
    esac || fail "$release/$1 cannot be read; name the directory or URL with the files of the release"
}

prefix=/usr/local key='' release=$(dirname "$0")
while [ $# -gt 0 ]; do
    case $1 in
    --prefix) prefix=${2:?$usage} && shift ;;
    --key) key=${2:?$usage} && shift ;;
    --prefix=*) prefix=${1#*=} ;;
    --key=*) key=${1#*=} ;;
    -h | --help) echo "$usage" && exit ;;
    -*) echo "$usage" >&2 && exit 2 ;;
    *) release=${1%/} ;;
    esac
    shift
done

case $(uname -sm) in
"Linux x86_64" | "Linux aarch64") name=knot-@VERSION@-linux-$(uname -m) ;;
*) fail "the release has no programs for $(uname -sm); build knot from its source" ;;
esac
umask 022
{ mkdir -p "$prefix" 2>/dev/null && [ -w "$prefix" ]; } || fail "$prefix is not writable; use sudo, or another --prefix"
prefix=$(cd "$prefix" && pwd)
# Not in /tmp, where programs may be forbidden to run.
work=$(mktemp -d "$prefix/.knot-XXXXXX")
trap 'rm -rf "$work"' EXIT
trap 'exit 1' HUP INT TERM

fetch SHA256SUMS
if [ -n "$key" ]; then
    fetch SHA256SUMS.sig
    echo "knot $(cat "$key")" >"$work/signers"
    ssh-keygen -q -Y verify -n file -I knot -f "$work/signers" -s "$work/SHA256SUMS.sig" <"$work/SHA256SUMS" ||
        fail "SHA256SUMS is not signed by $key; check the key, and where the release comes from"
fi
fetch "$name.tar.gz"
(cd "$work" && sha256sum "$name.tar.gz" | grep -qxFf - SHA256SUMS) ||
    fail "$name.tar.gz does not match SHA256SUMS; download both again"
tar -xzof "$work/$name.tar.gz" -C "$work"
cd "$work/$name"
bin/knot-server --version >/dev/null || fail "the server does not run here; it needs glibc 2.34 or later"

escaped=$(printf %s "$prefix" | sed 's/[&|\\]/\\&/g')
sed -i "s|^ExecStart=[^ ]*|ExecStart=\"$escaped/bin/knot-server\"|" lib/systemd/system/knot.service
# A rename also replaces a program that is running.
find . ! -type d | while read -r file; do
    mkdir -p "$prefix/${file%/*}"
    cp -P "$file" "$prefix/$file.new"
    mv -f "$prefix/$file.new" "$prefix/$file"
done

echo "Installed knot @VERSION@ in $prefix"
# systemd looks for units below no other prefix.
if [ "$prefix" = /usr/local ] && [ "$(id -u)" -eq 0 ]; then
    mkdir -p /etc/knot
    "$prefix/lib/knot/activate"
fi
