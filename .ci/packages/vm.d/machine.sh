# A virtual machine under qemu. It reaches only the loopback of its caller, at 10.0.2.2.
# shellcheck shell=bash disable=SC2154 # common.sh sets the variables.

# Runs a script in the machine, as root.
on() { # script
    ssh -F "$work/ssh_config" machine "set -eo pipefail; $1"
}

# Makes the disk from the files in $work/root.
make_disk() {
    local root=$work/root
    ssh-keygen -q -t ed25519 -N '' -f "$work/key"
    install -D --mode 600 "$work/key.pub" "$root/root/.ssh/authorized_keys"
    printf '%s\n' 'Hostname 127.0.0.1' 'Port 2222' 'User root' "IdentityFile $work/key" 'UserKnownHostsFile /dev/null' \
        'StrictHostKeyChecking no' 'LogLevel ERROR' 'BatchMode yes' 'ConnectTimeout 20' 'ControlMaster auto' \
        "ControlPath $work/ssh" 'ControlPersist yes' >"$work/ssh_config"
    printf '%s\n' '[Match]' 'Name=e*' '[Network]' 'Address=10.0.2.15/24' 'Gateway=10.0.2.2' >"$root/etc/systemd/network/10.network"
    ln -s /usr/lib/systemd/system/systemd-networkd.service "$root/etc/systemd/system/multi-user.target.wants"
    echo machine >"$root/etc/hostname"
    echo '127.0.0.1 localhost machine' >>"$root/etc/hosts"
    : >"$root/etc/resolv.conf"
    cp "$root"/boot/vmlinuz-* "$work/kernel"
    cp "$root"/boot/initrd.img-* "$work/initrd"
    mkfs.ext4 -q -d "$root" "$work/disk" 12G >/dev/null
}

boot() {
    qemu-system-x86_64 -accel tcg,thread=multi -cpu Nehalem -smp 2 -m 4G -nodefaults -display none \
        -kernel "$work/kernel" -initrd "$work/initrd" -append 'root=/dev/vda rw console=ttyS0 quiet mitigations=off' \
        -drive "file=$work/disk,format=raw,if=virtio,cache=unsafe" -device virtio-rng-pci -serial "file:$work/console.log" \
        -nic user,model=virtio-net-pci,hostfwd=tcp:127.0.0.1:2222-:22 2>"$work/qemu.log" &
    eventually has_booted
}

has_booted() {
    [[ $(on 'systemctl is-system-running') =~ running|degraded ]]
}

reboot_machine() {
    local before
    before=$(on 'cat /proc/sys/kernel/random/boot_id')
    on 'systemctl reboot' || true
    ssh -F "$work/ssh_config" -O exit machine 2>/dev/null || true
    eventually on "! grep -q $before /proc/sys/kernel/random/boot_id"
    eventually has_booted
}
