#!/bin/sh
# Runs PostgreSQL on the directories `db-data` and `db-wal` next to this script. The arguments are further options.
set -eu
root=$(cd "$(dirname "$0")" && pwd)
for programs in /usr/lib/postgresql/*/bin; do PATH=$programs:$PATH; done
export PGDATA="$root/db-data/postgres"
[ -e "$PGDATA" ] || initdb --username=postgres --auth=trust --no-locale --no-sync --data-checksums \
    --wal-segsize=1 --waldir="$root/db-wal/postgres"
# A restored copy lies at another path, and another process may have the old id.
ln -sfn "$root/db-wal/postgres" "$PGDATA/pg_wal"
rm -f "$PGDATA/postmaster.pid"
# A copy has what the programs have written, whether or not it has reached the disk.
exec postgres -c fsync=off -c autovacuum=off -c jit=off -c shared_buffers=1MB -c max_connections=10 \
    -c min_wal_size=2MB -c max_wal_size=3MB -c log_min_messages=fatal "$@"
