#!/bin/bash
# Fills the working directory with an image that has the writers.
set -euo pipefail
umask 022
here=$(dirname "$0")
for layer in base postgres; do
    "$here/../../../../test-support/images/layer.sh" $layer | tar --extract --numeric-owner
done
cp --parents /usr/lib/postgresql/*/lib/amcheck.so /usr/share/postgresql/*/extension/amcheck* .
gcc -static -Wall -Wextra -Werror -o usr/local/bin/mapped "$here/mapped.c" -llmdb -lsqlite3 -lm
install "$here/writers.sh" usr/local/bin/writers
install --directory --owner 70 --group 70 system volume
