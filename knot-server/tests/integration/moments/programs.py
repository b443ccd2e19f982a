#!/usr/bin/env python3
"""Programs that write to the volumes next to this script, and the checks of a copy of these volumes.

    programs.py write SEED      Reads lines with the names of the writers that must run. The others rest, and keep
                                their files open. Replies to each line with the steps that each writer has completed.
    programs.py check STEPS     Runs each program's check. The copy must have at least the steps of such a reply.

A copy can be from any instant, so a check demands only what holds after a power cut. PostgreSQL runs as a child,
unless PGHOST names a service.
"""

import io
import itertools
import json
import mmap
import os
import random
import shutil
import signal
import sqlite3
import struct
import subprocess
import sys
import tarfile
import tempfile
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

# A writer creates its files and yields. It then yields after each step, with the seconds until the next one.
Steps = Iterator[float]

ROOT = Path(__file__).absolute().parent
WORK, MORE = (ROOT / "work").resolve(), (ROOT / "more").resolve()
PSQL = ["psql", "--no-psqlrc", "--quiet", "--no-align", "--tuples-only", "--set=ON_ERROR_STOP=1"]
ROWS = 200
PACKAGES, FILES_PER_PACKAGE = 4, 20
ACCOUNTS = 8
# The balance of an account, and the number of its last transfer. No pause can split a write of eight bytes.
ACCOUNT = struct.Struct("<ii")
# The word for 5,200 further files, which nobody changes.
MANY, MANY_DIRECTORIES, FILES_PER_DIRECTORY = "many", 52, 100


def run(*command: str) -> str:
    done = subprocess.run(command, check=False, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    assert done.returncode == 0, f"{command} has exited with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done.stdout.strip()


def expect(found: object, expected: object, what: object) -> None:
    assert found == expected, f"{what}: expected {expected!r}, found {found!r}"


def append(file: Path, text: str) -> None:
    with file.open("a") as opened:
        opened.write(text)


def git(*arguments: str) -> str:
    settings = ["user.name=test", "user.email=test@knot.invalid", "maintenance.auto=false", "gc.writeCommitGraph=false"]
    return run("git", "-C", str(WORK / "git"), *(word for one in settings for word in ["-c", one]), *arguments)


def write_git(dice: random.Random) -> Steps:
    def commit(name: str, text: str) -> None:
        (WORK / "git" / name).write_text(text)
        git("add", name)
        git("commit", "--message", name)

    (WORK / "git").mkdir()
    git("init", "--template=", "--initial-branch=main")
    commit("number", "0")
    git("branch", "topic")
    for number in itertools.count(1):
        yield 0.15
        commit("number", str(number))
        if dice.random() < 0.15:
            git("checkout", "topic")
            commit("topic", dice.randbytes(2000).hex())
            git("rebase", "main")
            git("checkout", "main")
            git("merge", "--ff-only", "topic")
        if dice.random() < 0.1:
            git("gc", "--prune=now")


def check_git() -> int:
    for lock in (WORK / "git/.git").rglob("*.lock"):
        lock.unlink()
    git("fsck", "--strict", "--no-dangling")
    git("status")
    number = int(git("show", "main:number"))
    expect(git("rev-list", "--count", "main", "--", "number"), str(number + 1), "commits")
    return number


def package(number: int, version: int) -> dict[str, bytes]:
    files = {f"lib/{n % 4}/{version}-{n}.js": f"// {number} {version} {n}\n".encode() for n in range(FILES_PER_PACKAGE)}
    return files | {"package.json": json.dumps({"name": f"p{number}", "version": f"{version}.0.0"}).encode()}


def write_npm(_: random.Random) -> Steps:
    tarballs = [[f"{Path.home()}/p{number}-{version}.tgz" for number in range(PACKAGES)] for version in range(2)]
    for version, number in itertools.product(range(2), range(PACKAGES)):
        with tarfile.open(tarballs[version][number], "w:gz") as archive:
            for name, content in package(number, version).items():
                entry = tarfile.TarInfo(f"package/{name}")
                entry.size = len(content)
                archive.addfile(entry, io.BytesIO(content))
    (WORK / "npm").mkdir()
    (WORK / "npm/package.json").write_text("{}")
    options = ["--offline", "--no-audit", "--no-fund", "--no-update-notifier", "--no-save", f"--prefix={WORK}/npm"]
    for number in itertools.count():
        append(MORE / "installs", "(")
        run("npm", "install", *options, *tarballs[number % 2])
        append(MORE / "installs", ")")
        yield 0.3


def check_npm() -> int:
    """npm renames an old package, and deletes it only once the new one is complete."""

    def read(directory: Path) -> dict[str, bytes]:
        return {str(file.relative_to(directory)): file.read_bytes() for file in directory.rglob("*") if file.is_file()}

    installs, modules = (MORE / "installs").read_text(), WORK / "npm/node_modules"
    last = installs.count(")") - 1
    for number in range(PACKAGES):
        found = [read(one) for one in sorted(modules.glob(f"*p{number}*"))]
        old, new = package(number, last % 2), package(number, 1 - last % 2)
        if installs.endswith(")"):
            expect(found, [old], f"p{number} after an installation")
        else:
            assert old in found or new in found, f"no version of p{number} is complete: {found}"
    return last


def write_sqlite(dice: random.Random) -> Steps:
    database = sqlite3.connect(WORK / "sqlite", isolation_level=None)
    database.executescript(f"""
        pragma journal_mode = wal; pragma synchronous = off; pragma wal_autocheckpoint = 50;
        create table accounts (id integer primary key, money, note); create index by_money on accounts (money);
        with recursive ids (id) as (select 1 union all select id + 1 from ids limit {ROWS})
            insert into accounts select id, 0, zeroblob(200) from ids;
        create table steps as select 0 as n""")
    while True:
        yield 0.03
        database.executescript(payment(dice))


def payment(dice: random.Random) -> str:
    money, (payer, payee) = dice.randrange(1, 10_000), dice.sample(range(1, ROWS + 1), 2)
    return (
        f"begin; update accounts set money = money - {money} where id = {payer}; update steps set n = n + 1; "
        f"update accounts set money = money + {money} where id = {payee}; commit;"
    )


def check_sqlite() -> int:
    database = sqlite3.connect(WORK / "sqlite")
    expect(database.execute("pragma integrity_check").fetchall(), [("ok",)], "integrity")
    expect(database.execute("select count(*), sum(money) from accounts").fetchone(), (ROWS, 0), "rows and sum")
    return int(database.execute("select n from steps").fetchone()[0])


def sql(*statements: str) -> str:
    return run(*PSQL, *(f"--command={one}" for one in statements))


@contextmanager
def postgres() -> Iterator[None]:
    child = None
    if "PGHOST" not in os.environ:
        os.environ["PGHOST"] = str(Path.home())
        command = ["sh", str(ROOT / "postgres.sh"), "-h", "", "-k", str(Path.home())]
        child = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
    try:
        deadline = time.monotonic() + 120
        while subprocess.call(["pg_isready", "--quiet"]) != 0:
            assert time.monotonic() < deadline and (child is None or child.poll() is None), "PostgreSQL does not start"
            time.sleep(0.1)
        yield
    finally:
        if child:
            child.send_signal(signal.SIGQUIT)
            child.wait()


def write_postgres(dice: random.Random) -> Steps:
    # The templates are two thirds of the files.
    for template in ["template0", "template1"]:
        sql(f"alter database {template} is_template false", f"drop database {template}")
    sql(f"""
        create extension amcheck; create table steps as select 0 as n;
        create table accounts as select id, 0 as money, repeat(' ', 200) as note from generate_series(1, {ROWS}) id;
        alter table accounts add primary key (id); create index by_money on accounts (money)""")
    sql("checkpoint")
    client = subprocess.Popen(PSQL, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1)
    assert client.stdin and client.stdout
    while True:
        yield 0.05
        # Checkpoints recycle the segments of the log, so data and log from different times do not fit together.
        upkeep = dice.choices(["", "checkpoint;", "do 'begin perform pg_switch_wal(); end';"], [60, 4, 1])[0]
        client.stdin.write(f"{payment(dice)} {upkeep} select 'done';\n")
        expect(client.stdout.readline(), "done\n", "psql")


def check_postgres() -> int:
    with postgres():
        *found, steps = sql(
            "select count(*) from pg_class, verify_heapam(oid) where relname in ('accounts', 'steps', 'pg_class')",
            "select count(bt_index_parent_check(one, true)) from unnest('{accounts_pkey,by_money}'::regclass[]) one",
            "select count(*), sum(money) from accounts",
            "select n from steps",
        ).split()
    expect(found, ["0", "2", f"{ROWS}|0"], "damaged rows, intact indexes, rows and sum")
    return int(steps)


def amount(transfer: int) -> int:
    return transfer * 7919 % 9973 + 1


def write_ledger(name: str, mapped: range, dice: random.Random) -> Steps:
    """Moves money between files in two volumes, and writes the `mapped` accounts only through memory."""
    folders = [[WORK, MORE][n % 2] / name / "a" / str(n) for n in range(ACCOUNTS)]
    for folder in folders:
        folder.mkdir(parents=True)
        (folder.parent.parent / "z").mkdir(exist_ok=True)
        (folder / "account").write_bytes(ACCOUNT.pack(0, 0))
    files = [os.open(folder / "account", os.O_RDWR) for folder in folders]
    maps, balances = {n: mmap.mmap(files[n], 0) for n in mapped}, [0] * ACCOUNTS
    for transfer in itertools.count(1):
        yield 0.01
        for n, sign in zip(dice.sample(range(ACCOUNTS), 2), [-1, 1]):
            balances[n] += sign * amount(transfer)
            if n in maps:
                maps[n][:] = ACCOUNT.pack(balances[n], transfer)
            else:
                os.pwrite(files[n], ACCOUNT.pack(balances[n], transfer), 0)
        # A ledger that is all in memory must change nothing else.
        if len(maps) < ACCOUNTS and dice.random() < 0.3:
            n = dice.randrange(ACCOUNTS)
            shelf = folders[n].parent
            folders[n] = folders[n].rename(shelf.with_name("z" if shelf.name == "a" else "a") / str(n))


def check_ledger(name: str) -> int:
    folders = [folder for volume in [WORK, MORE] for folder in (volume / name).glob("*/*")]
    expect(sorted(int(folder.name) for folder in folders), list(range(ACCOUNTS)), "directories")
    balances, transfers = zip(*(ACCOUNT.unpack((folder / "account").read_bytes()) for folder in folders))
    last = int(max(transfers))
    is_half_done = transfers.count(last) == 1
    expect(sum(balances), -amount(last) if is_half_done else 0, f"sum after the transfers {transfers}")
    return last - is_half_done


def write_log(_: random.Random) -> Steps:
    for number in itertools.count():
        for volume in [WORK, MORE]:
            append(volume / "log", f"{number:7}\n")
        yield 0.02


def check_log() -> int:
    first, second = ([int(line) for line in (volume / "log").read_text().splitlines()] for volume in [WORK, MORE])
    assert first == list(range(len(first))), "the log has a gap"
    assert second in (first, first[:-1]), f"the logs have {len(first)} and {len(second)} lines"
    return second[-1]


def set_many(is_wanted: bool) -> None:
    if not is_wanted:
        shutil.rmtree(WORK / MANY, ignore_errors=True)
    elif not (WORK / MANY).exists():
        for directory, file in itertools.product(range(MANY_DIRECTORIES), range(FILES_PER_DIRECTORY)):
            (WORK / MANY / str(directory)).mkdir(parents=True, exist_ok=True)
            (WORK / MANY / str(directory) / str(file)).touch()


def count_many() -> int:
    return sum(len(files) for _, _, files in os.walk(WORK / MANY))


PROGRAMS: dict[str, tuple[Callable[[random.Random], Steps], Callable[[], int]]] = {
    "git": (write_git, check_git),
    "npm": (write_npm, check_npm),
    "sqlite": (write_sqlite, check_sqlite),
    "postgres": (write_postgres, check_postgres),
    "ledger": (partial(write_ledger, "ledger", range(ACCOUNTS // 2)), partial(check_ledger, "ledger")),
    "mapped": (partial(write_ledger, "mapped", range(ACCOUNTS)), partial(check_ledger, "mapped")),
    "log": (write_log, check_log),
}


def write(seed: str) -> None:
    steps, is_on = dict.fromkeys(PROGRAMS, -1), {name: threading.Event() for name in PROGRAMS}

    def work(name: str) -> None:
        try:
            for done, seconds in enumerate(PROGRAMS[name][0](random.Random(seed + name))):
                steps[name] = done
                time.sleep(seconds)
                is_on[name].wait()
        finally:
            traceback.print_exc()
            os._exit(1)

    with postgres():
        for name in PROGRAMS:
            threading.Thread(target=work, args=[name], daemon=True).start()
        for names in map(str.split, sys.stdin):
            set_many(MANY in names)
            # A step of npm is too long to wait for.
            goals = {name: max(0, done + (name in names and name != "npm")) for name, done in steps.items()}
            for name, event in is_on.items():
                (event.set if name in names else event.clear)()
            while any(steps[name] < goal for name, goal in goals.items()):
                time.sleep(0.01)
            print(json.dumps(steps | {MANY: count_many()}, separators=(",", ":")), flush=True)


def check(reply: str) -> None:
    checks = {name: program[1] for name, program in PROGRAMS.items()} | {MANY: count_many}
    for name, check_one in checks.items():
        print(f"checking {name}", flush=True)
        found, expected = check_one(), json.loads(reply).get(name, 0)
        assert found >= expected, f"the copy is too old: it has {found} of {expected} steps"


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(dir="/tmp", ignore_cleanup_errors=True) as home:
        newest = max(Path("/usr/lib/postgresql").glob("*/bin"))
        os.environ.update(HOME=home, PATH=f"{newest}:/usr/bin:/bin:/usr/local/bin", PGUSER="postgres", LC_ALL="C")
        {"write": write, "check": check}[sys.argv[1]](sys.argv[2])
