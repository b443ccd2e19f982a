#!/usr/bin/env python3
"""Makes seeded edits to the files of a running space: `edit.py ROOT SEED VOLUME...`.

The first call puts every odd name and every kind of entry into the system, and at the path of each present or later volume.
The edits are those that root in a container can make, but they run on the host, so that the image needs no tools.
"""

import errno
import mmap
import os
import random
import shutil
import stat
import struct
import sys
from collections.abc import Callable, Iterator

# Names that engines, knot or restic reserve, and names that quoting, sorting or Unicode can confuse.
NAMES = [
    *b".wh.x .wh.notes .wh. .wh..wh..opq .wh..wh.plnk .knot-deleted .knot-deleted.escaped".split(),
    *b".knot-deleted.escaped.escaped .knot-deleted- .knot .knot-system .previous .covered .dockerenv".split(),
    *b"lost+found tmp proc _data x X x.y x-y x0 notes ... -rf * %2F \\ \\x41 \"' \xff\xfe \x01\x7f".split(),
    *(name.encode() for name in [" ", "a\nb", "\u00e9", "e\u0301", "\ufffd", "\uf8ff", "\U0001faa2"]),
    b"n" * 255,
    b".knot-deleted" + b".escaped" * 29,
]
ATTRIBUTES = [b"a", b"overlay.opaque", b"overlay.whiteout", b"knot", b"with space=", b"\xff", b"n" * 200]
# 1901, 1966, the epoch, both ends of 32 bits, 2286 and 2446.
SECONDS = [-(2**31) + 1, -(10**8), -1, 0, 1_700_000_000, 2**31, 2**32, 10**10, 15_032_385_534]
IDS = [0, 1, 1500, 65534, 2**21, 2**31, 2**32 - 2]
SIZES = [0, 1, 100, 511, 4095, 4096, 4097, 65536, 65537]
# What the space needs in order to start, and what is not its own.
UNTOUCHED = {
    *b"/bin /dev /home /proc /root /run /sys /tmp /.dockerenv /.previous /.covered".split(),
    *b"/etc/group /etc/hostname /etc/hosts /etc/mtab /etc/passwd /etc/resolv.conf".split(),
}
# rsync must be able to name each entry.
MAX_PARENT = 1500


def is_directory(path: bytes) -> bool:
    return stat.S_ISDIR(os.lstat(path).st_mode)


def is_file(path: bytes) -> bool:
    return stat.S_ISREG(os.lstat(path).st_mode)


def is_no_link(path: bytes) -> bool:
    return not os.path.islink(path)


def remove(path: bytes) -> None:
    if is_directory(path):
        shutil.rmtree(path)
    else:
        os.unlink(path)


class NoSuchEntry(Exception):
    """The area has no entry that an edit applies to."""


class Area:
    """The system without the paths of volumes, or one of these paths. No hard link leaves an area."""

    def __init__(self, top: bytes, volumes: list[bytes], chance: random.Random) -> None:
        self.top, self.volumes, self.chance = top, volumes, chance
        self.kinds = [self.file, self.sparse, self.directory, self.symlink, self.hard_link, self.special]
        self.marks = [self.chown, self.chmod, self.acl, self.attribute, self.capability, self.time, self.strip]
        self.changes = [self.create, self.delete, self.replace, self.rename, self.swap, self.rewrite, self.resize]

    def fill(self) -> None:
        # So far, all entries are the image's.
        self.apply([*self.changes, self.delete, self.replace, *self.marks])
        odd = os.path.join(self.top, b"odd")
        deep = os.path.join(odd, *[b"d"] * self.chance.choice([3, 40]), *[b"long" * 60] * 5)
        os.makedirs(deep)
        with open(os.path.join(deep, b"large"), "wb") as file:
            file.write(self.chance.randbytes(2**20 + 1))
        for n, name in enumerate(self.chance.sample(NAMES, len(NAMES))):
            self.kinds[n % len(self.kinds)](os.path.join(odd, name))
        self.apply([self.create, *self.marks] * 8)

    def edit(self) -> None:
        self.apply(self.chance.choices([*self.changes, *self.marks, *[self.create] * 4], k=25))

    def apply(self, edits: list[Callable[[], None]]) -> None:
        for edit in edits:
            try:
                edit()
            except NoSuchEntry:
                continue

    # Choosing paths

    def owns(self, path: bytes) -> bool:
        return path not in UNTOUCHED and path not in self.volumes and not path.startswith(b"/.knot")

    def can_go(self, path: bytes) -> bool:
        return not any((kept + b"/").startswith(path.rstrip(b"/") + b"/") for kept in [b"/etc", *self.volumes])

    def walk(self, directory: bytes) -> Iterator[bytes]:
        yield directory
        for entry in sorted(os.scandir(directory), key=lambda entry: entry.name):
            if self.owns(entry.path):
                yield from self.walk(entry.path) if entry.is_dir(follow_symlinks=False) else [entry.path]

    def pick(self, fits: Callable[[bytes], bool]) -> bytes:
        paths = [*self.walk(self.top)]
        self.chance.shuffle(paths)
        if self.chance.random() < 0.1:
            paths.insert(0, self.top)
        for path in filter(fits, paths):
            return path
        raise NoSuchEntry

    def pick_to_mark(self, fits: Callable[[bytes], bool]) -> bytes:
        return self.pick(lambda path: path not in (b"/", b"/etc") and fits(path))

    def free_path(self) -> bytes:
        parent = self.pick(lambda path: is_directory(path) and len(path) < MAX_PARENT)
        path = os.path.join(parent, self.chance.choice(NAMES))
        if not self.owns(path) or os.path.lexists(path):
            raise NoSuchEntry
        return path

    # Kinds of entries

    def file(self, path: bytes) -> None:
        size = self.chance.choice(SIZES)
        # The last one looks like a list of deleted names.
        contents = [self.chance.randbytes(size), self.chance.randbytes(size), bytes(size), b"x\0notes\0"]
        with open(path, "xb") as file:
            file.write(self.chance.choice(contents))

    def sparse(self, path: bytes) -> None:
        size = self.chance.choice([5000, 70_000, 70_000, 300_001, 2**21])
        with open(path, "xb") as file:
            file.truncate(size)
            for offset in self.chance.sample([0, size // 3, size // 2, size - 1], self.chance.randrange(4)):
                file.seek(offset)
                file.write(b"data")

    def directory(self, path: bytes) -> None:
        os.mkdir(path)
        for name in self.chance.sample(NAMES, self.chance.randrange(3)):
            self.file(os.path.join(path, name))

    def symlink(self, path: bytes) -> None:
        targets = [b".", b"..", b"/image/a", b"/volume", b"a//b/./", b"t" * 4000, path, self.chance.choice(NAMES)]
        os.symlink(self.chance.choice(targets), path)

    def hard_link(self, path: bytes) -> None:
        os.link(self.pick(lambda other: not is_directory(other)), path, follow_symlinks=False)

    def special(self, path: bytes) -> None:
        kind = self.chance.choice([stat.S_IFIFO, stat.S_IFIFO, stat.S_IFSOCK, stat.S_IFCHR, stat.S_IFBLK])
        # /dev/null, or a number that Linux gives to no driver.
        os.mknod(path, kind | 0o644, os.makedev(1, 3) if kind == stat.S_IFCHR else os.makedev(60, 300))

    # Changes of names and content

    def create(self) -> None:
        self.chance.choice(self.kinds)(self.free_path())

    def delete(self) -> None:
        remove(self.pick(self.can_go))

    def replace(self) -> None:
        path = self.pick(self.can_go)
        remove(path)
        self.chance.choice(self.kinds)(path)

    def rename(self) -> None:
        to = self.free_path()
        path = self.pick(lambda path: self.can_go(path) and not to.startswith(path + b"/"))
        if is_directory(path) and max(map(len, self.walk(path))) - len(path) + len(to) > 2 * MAX_PARENT:
            return
        try:
            os.rename(path, to)
        except OSError as error:
            # Not every engine can rename a directory of the image.
            if error.errno != errno.EXDEV:
                raise

    def swap(self) -> None:
        first, spare = self.pick(is_file), self.free_path()
        second = self.pick(lambda path: is_file(path) and path != first)
        for path, to in [(first, spare), (second, first), (spare, second)]:
            os.rename(path, to)

    def rewrite(self) -> None:
        """Changes a byte through a mapping, and keeps the size and the modification time."""
        path = self.pick(lambda path: is_file(path) and os.path.getsize(path) > 0)
        before = os.stat(path)
        with open(path, "r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
            mapped[self.chance.randrange(len(mapped))] ^= 0xFF
        os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))

    def resize(self) -> None:
        os.truncate(self.pick(is_file), self.chance.choice(SIZES))

    # Changes of metadata

    def chown(self) -> None:
        os.lchown(self.pick_to_mark(os.path.lexists), self.chance.choice(IDS), self.chance.choice(IDS))

    def chmod(self) -> None:
        os.chmod(self.pick_to_mark(is_no_link), self.chance.choice([0, 0o600, 0o7777, self.chance.randrange(0o7777)]))

    def time(self) -> None:
        time = self.chance.choice(SECONDS) * 10**9 + self.chance.choice([0, 1, 123_456_789, 999_999_999])
        os.utime(self.pick_to_mark(os.path.lexists), ns=(time, time), follow_symlinks=False)

    def acl(self) -> None:
        kind, fits = self.chance.choice([("access", is_no_link), ("default", is_directory)])
        # The owner, a user, the group, another group, the mask, and all others.
        rules = [struct.pack("<HHI", 1 << tag, self.chance.randrange(8), self.chance.choice(IDS)) for tag in range(6)]
        os.setxattr(self.pick_to_mark(fits), f"system.posix_acl_{kind}", struct.pack("<I", 2) + b"".join(rules))

    def attribute(self) -> None:
        path = self.pick_to_mark(lambda path: is_file(path) or is_directory(path))
        value = self.chance.choice([b"", b"y", b"\0", self.chance.randbytes(400)])
        os.setxattr(path, b"user." + self.chance.choice(ATTRIBUTES), value)

    def capability(self) -> None:
        value = struct.pack("<5I", 0x02000001, 1 << self.chance.randrange(32), 0, 0, 0)
        os.setxattr(self.pick(is_file), "security.capability", value)

    def strip(self) -> None:
        path = self.pick_to_mark(lambda path: is_no_link(path) and bool(os.listxattr(path)))
        os.removexattr(path, self.chance.choice(sorted(os.listxattr(path))))


def main(root: str, seed: str, *paths: str) -> None:
    if os.path.samefile(root, "/"):
        sys.exit(f"invalid root {root}: expected that of a container")
    # From here on, no symbolic link leads to a file of the host.
    os.chroot(root)
    os.chdir("/")
    os.umask(0o022)
    chance, volumes = random.Random(int(seed)), [os.fsencode(path) for path in paths]
    is_first = not all(map(os.path.exists, volumes))
    for volume in volumes:
        os.makedirs(volume, exist_ok=True)
    for top in [b"/", *volumes]:
        area = Area(top, volumes, chance)
        if is_first:
            area.fill()
        else:
            area.edit()


if __name__ == "__main__":
    main(*sys.argv[1:])
