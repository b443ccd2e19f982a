#!/bin/sh
# Runs an engine in a new mount namespace, without the sockets, locks and addresses of this machine's other engines.
#
#     unshare --mount machine.sh [--usr DIRECTORY] COMMAND…
#
# The programs and libraries in the directory replace those in /usr.
set -eu
for directory in /run /dev/shm /var/lib/cni; do
    mount -t tmpfs -o X-mount.mkdir tmpfs $directory
done
mkdir /run/lock
mount --make-rshared /
if [ "$1" = --usr ]; then
    mount -t overlay -o "lowerdir=$2:/usr" overlay /usr
    PATH=/usr/sbin:/usr/bin
    shift 2
fi
exec "$@"
