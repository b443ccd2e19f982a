#!/bin/bash
# Writes the files of the image to stdout, as a tar archive. Spaces get their other programs from this machine's /usr.
set -euo pipefail
umask 022
here=$(realpath "$(dirname "$0")")
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
chmod 755 "$root"
cd "$root"
for layer in base postgres; do
    "$here/../../../test-support/images/layer.sh" $layer | tar --extract --numeric-owner
done
cp --parents /usr/lib/postgresql/*/lib/amcheck.so /usr/share/postgresql/*/extension/amcheck* .
install "$here"/{programs.py,postgres.sh} .
install --directory --owner 70 --group 70 work more db-data db-wal
tar --create --numeric-owner .
