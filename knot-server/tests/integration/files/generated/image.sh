#!/bin/bash
# Fills the working directory with a small image. Its entries below /image and /etc are there to be changed and deleted.
set -euo pipefail
umask 022
mkdir -p bin etc root home/dev
mkdir -m 1777 tmp
cp /bin/busybox bin
ln -s busybox bin/sh
ln -s busybox bin/hostname
printf '%s\n' root:x:0:0::/root:/bin/sh dev:x:1500:1500::/home/dev:/bin/sh >etc/passwd
printf '%s\n' root:x:0: dev:x:1500: >etc/group
chown 1500:1500 home/dev

for directory in etc/tool image{,/later}/{a,b,c,d}{,/inner}; do
    mkdir -p "$directory/empty"
    for name in x notes linked .knot-deleted; do
        echo "$directory/$name" >"$directory/$name"
    done
    ln "$directory/linked" "$directory/second"
    ln -s notes "$directory/link"
    ln -s empty "$directory/shortcut"
done
