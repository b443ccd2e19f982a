#!/bin/bash
# Restores a backup with restic, and runs the checks of the programs on its files. It needs root and RESTIC_PASSWORD.
#
#     check.sh REPOSITORY SNAPSHOT STEPS
#
# It keeps a view of the repository in the working directory.
set -euo pipefail
repository=$1 snapshot=$2 steps=$3
here=$(dirname "$0") view=view-$(basename "$repository")
copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT

hex() {
    od -An -v -tx1 | tr -d ' \n'
}

# The password hash of the repository's key would cost more than the restore and all checks. So the view gets a key
# file with a cheap one. restic's design document describes the format.
create_view() {
    local salt nonce=sixteen.letters. key pad
    salt=$(printf %064d 0)
    key=$(openssl kdf -binary -keylen 64 -kdfopt "pass:$RESTIC_PASSWORD" -kdfopt "salt:$salt" \
        -kdfopt n:2 -kdfopt r:1 -kdfopt p:1 SCRYPT | hex)
    restic --repo "$repository" --no-cache --no-lock --quiet cat masterkey |
        openssl enc -aes-256-ctr -K "${key:0:64}" -iv "$(printf %s $nonce | hex)" >sealed
    pad=$(printf %s $nonce | openssl enc -aes-128-ecb -nopad -K "${key:64:32}" | hex)
    openssl mac -binary -macopt "hexkey:${key:96}$pad" -in sealed POLY1305 >tag
    printf '{"kdf": "scrypt", "N": 2, "r": 1, "p": 1, "salt": "%s", "data": "%s"}' \
        "$(printf %s "$salt" | base64 -w0)" "$(printf %s $nonce | cat - sealed tag | base64 -w0)" >key
    mkdir -p "$view/keys"
    mv key "$view/keys/$(sha256sum key | head -c 64)"
    ln -s "$repository"/{config,data,index,snapshots} "$view"
}

restore() {
    restic --repo "$view" --no-cache --no-lock --quiet restore "$snapshot" --target "$copy"
}

[ -e "$view" ] || create_view
# Pruning can replace an index while restic reads it.
restore || restore
cp "$here"/{programs.py,postgres.sh} "$copy/volumes"
chmod 755 "$copy/volumes"
chown -R 65534:65534 "$copy"
cd "$copy"
env -u PGHOST setpriv --reuid=65534 --regid=65534 --clear-groups /usr/bin/python3 -IS volumes/programs.py check "$steps"
