#!/bin/sh
# Runs in the space.
#
#     writers create    creates the databases and repositories
#     writers start     lets each writer commit until the space stops, and note `WRITER NUMBER` after each commit
#     writers check     runs the check of each after a start, and prints its last commit in the same form
set -eu
export PGHOST=/tmp PGDATA=/system/postgres
places='/system /volume'

sql() {
    psql --quiet --no-align --tuples-only --command "$1"
}

start_postgres() {
    # In a new container, another process may have the old id.
    rm -f $PGDATA/postmaster.pid
    postgres -k /tmp -c listen_addresses= -c shared_buffers=1MB -c max_wal_size=4MB -c min_wal_size=2MB \
        >/tmp/postgres.log 2>&1 </dev/null &
    until pg_isready --quiet; do
        kill -0 $! || { cat /tmp/postgres.log >&2 && exit 1; }
        sleep 0.1
    done
}

write_postgres() {
    while sleep 0.1; do
        number=$(sql 'update total set n = n + 1; insert into rows select n, md5(n::text) from total returning n')
        echo "$PGDATA $number"
        [ $((number % 20)) -ne 0 ] || sql checkpoint
    done
}

check_postgres() {
    start_postgres
    [ "$(sql "select count(*) from pg_class, verify_heapam(oid) where relkind = 'r'")" = 0 ]
    sql "select bt_index_parent_check('rows_pkey', true)" >/dev/null
    [ "$(sql 'select count(*) = (select n from total) from rows where hash = md5(n::text)')" = t ]
    echo "$PGDATA $(sql 'select n from total')"
}

write_git() { # directory
    cd "$1"
    number=$(git rev-list --count --all)
    while sleep 0.2; do
        number=$((number + 1))
        echo $number >number
        git add number
        git -c user.name=test -c user.email=test@knot.invalid -c maintenance.auto=false commit --quiet --message $number
        echo "$1 $number"
        [ $((number % 20)) -ne 0 ] || git repack -adq
    done
}

check_git() { # directory
    cd "$1"
    # As after a power failure.
    find .git -name '*.lock' -exec rm {} +
    git fsck --strict --no-dangling >&2
    [ "$(git show HEAD:number)" = "$(git rev-list --count HEAD)" ]
    echo "$1 $(git show HEAD:number)"
}

create() {
    # With its log in the volume, PostgreSQL needs both from the same moment.
    initdb --auth=trust --no-locale --no-sync --data-checksums --wal-segsize=1 --waldir=/volume/wal
    start_postgres
    sql 'create extension amcheck; create table total as select 0 as n; create table rows (n int primary key, hash text)'
    for place in $places; do
        git init --quiet "$place/git"
    done
}

start() {
    exec >>/dev/shm/journal 2>/tmp/writers.log </dev/null
    write_postgres &
    for place in $places; do
        write_git "$place/git" &
        mapped write sqlite "$place/sqlite" &
        mapped write lmdb "$place/lmdb" &
    done
}

check() {
    # A failure then shows its command.
    set -x
    check_postgres
    for place in $places; do
        check_git "$place/git"
        mapped check sqlite "$place/sqlite"
        mapped check lmdb "$place/lmdb"
    done
}

"$1"
