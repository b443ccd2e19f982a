#!/bin/bash
# Runs Podman as the user `nobody` on DIRECTORY/socket, until stdin closes. Call it as root, in a network of its own.
# It has its own mounts and processes, so it changes nothing on the machine, and no container outlives it.
#
#   rootless.sh DIRECTORY HELPERS [PREFIX]
#
# HELPERS has Debian's netavark and aardvark-dns. PREFIX is an installation to use in place of the machine's Podman.
set -euo pipefail
[ $$ = 1 ] || exec unshare --mount --pid --fork --kill-child --mount-proc bash "$0" "$@"
directory=$1 helpers=$2 prefix=${3:-}
mount --make-rshared /
cd "$directory"
mkdir home helpers prefix etc work
mount --bind "$helpers" helpers
[ -z "$prefix" ] || mount --bind "$prefix" prefix

mount -t overlay -o "lowerdir=/etc,upperdir=$directory/etc,workdir=$directory/work" overlay /etc
echo nobody:200000:65536 | tee /etc/subuid >/etc/subgid
rm -f /etc/resolv.conf
echo 'nameserver 127.0.0.1' >/etc/resolv.conf
mount -t tmpfs -o mode=755 tmpfs /run
install -d -m 700 -o nobody /run/user/65534
mount -t tmpfs tmpfs /dev/shm
# As udev sets it up, which a build machine may lack.
mount -t tmpfs -o mode=755 tmpfs /dev/net
mknod -m 666 /dev/net/tun c 10 200

cat >containers.conf <<END
[containers]
default_ulimits = ["nofile=1024:1024"]
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
helper_binaries_dir = ["$directory/prefix/lib/podman", "$directory/prefix/bin", "$directory/helpers", "/usr/bin"]
[network]
network_backend = "netavark"
default_rootless_network_cmd = "slirp4netns"
END
chown nobody:nogroup . home
setpriv --reuid nobody --regid nogroup --clear-groups env -i "HOME=$directory/home" XDG_RUNTIME_DIR=/run/user/65534 \
    "PATH=$directory/prefix/bin:/usr/sbin:/usr/bin:/sbin:/bin" "CONTAINERS_CONF=$directory/containers.conf" \
    podman --storage-driver overlay system service --time=0 "unix://$directory/socket" </dev/null &
read -r _ || true
