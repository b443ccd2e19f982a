#!/bin/bash
# Writes the files of an image with git, curl, and the libraries of the editor to stdout, as a tar archive.
set -euo pipefail
umask 022
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
for name in base glibc; do
    "$EXAMPLES/../../knot-server/test-support/images/layer.sh" $name | tar --extract --numeric-owner --directory "$root"
done
mapfile -t libraries < <(ldd /usr/bin/curl | grep -oP '\s\K/\S+')
cp --dereference --parents /usr/bin/curl "${libraries[@]}" /etc/ssl/certs/ca-certificates.crt "$root"
ln -sf git-remote-http "$root$(git --exec-path)/git-remote-https"
tar --create --numeric-owner --directory "$root" .
