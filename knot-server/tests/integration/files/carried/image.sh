#!/bin/sh
# Fills the working directory with busybox and the user `dev`, who may edit the table of users.
set -eu
mkdir -p bin etc root srv tmp
cp /bin/busybox bin/
for name in $(bin/busybox --list); do [ -e "bin/$name" ] || ln -s busybox "bin/$name"; done
printf 'root:x:0:0::/root:/bin/sh\ndev:x:1500:1600::/srv:/bin/sh\n' >etc/passwd
chmod 666 etc/passwd
