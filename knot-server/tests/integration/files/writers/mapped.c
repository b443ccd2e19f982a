// Writes or checks a database that is mapped into memory: `mapped write|check sqlite|lmdb FILE`.
//
// Each commit adds 1 to all rows, so they are equal in an intact database. Both modes print `FILE NUMBER`.

#include <fcntl.h>
#include <lmdb.h>
#include <sqlite3.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define MUST(condition) ((condition) ? (void)0 : (fprintf(stderr, "failed: %s\n", #condition), exit(1)))

enum { ROWS = 64, PAUSE_MICROSECONDS = 20000 };

static void report(const char *file, long number) {
    dprintf(STDOUT_FILENO, "%s %ld\n", file, number);
    usleep(PAUSE_MICROSECONDS);
}

static int keep_number(void *number, int, char **values, char **) {
    *(long *)number = values[0] ? atol(values[0]) : 0;
    return 0;
}

// Runs statements, and returns the first value of their last row.
static long query(sqlite3 *database, const char *statements) {
    long number = 0;
    MUST(sqlite3_exec(database, statements, keep_number, &number, NULL) == SQLITE_OK);
    return number;
}

static void run_sqlite(const char *file, bool writes) {
    bool is_new = access(file, F_OK) != 0;
    sqlite3 *database;
    MUST(sqlite3_open(file, &database) == SQLITE_OK);
    query(database, "pragma journal_mode = wal; pragma synchronous = normal; pragma wal_autocheckpoint = 300");
    MUST(query(database, "pragma mmap_size = 16000000") > 0);
    if (writes && is_new) {
        query(database, "create table counts (n, filler); create index fillers on counts (filler)");
        for (int row = 0; row < ROWS; row++) query(database, "insert into counts values (0, '')");
    }
    while (writes) report(file, query(database, "update counts set n = n + 1, filler = randomblob(200) returning n"));
    MUST(query(database, "select integrity_check = 'ok' from pragma_integrity_check"));
    MUST(query(database, "select count(*) from counts where n = (select max(n) from counts)") == ROWS);
    report(file, query(database, "select max(n) from counts"));
}

// Checks that each row has the number of the last transaction, and commits another one if asked. Returns the last number.
static long visit_lmdb(MDB_env *database, bool writes) {
    MDB_txn *transaction;
    MDB_dbi table;
    MUST(mdb_txn_begin(database, NULL, writes ? 0 : MDB_RDONLY, &transaction) == 0);
    MUST(mdb_dbi_open(transaction, NULL, 0, &table) == 0);
    long number = mdb_txn_id(transaction);
    for (int row = 0; row < ROWS; row++) {
        long content[32] = {0};
        MDB_val key = {sizeof row, &row}, value;
        if (mdb_get(transaction, table, &key, &value) == 0) memcpy(content, value.mv_data, sizeof content);
        content[0] += writes;
        MUST(content[0] == number);
        if (writes) MUST(mdb_put(transaction, table, &key, &(MDB_val){sizeof content, content}, 0) == 0);
    }
    MUST(mdb_txn_commit(transaction) == 0);
    return number;
}

static void run_lmdb(const char *file, bool writes) {
    MDB_env *database;
    MUST(mdb_env_create(&database) == 0);
    // Without syncs, the same few pages stay dirty, so Linux does not change the file's times.
    MUST(mdb_env_open(database, file, MDB_NOSUBDIR | MDB_WRITEMAP | MDB_NOSYNC, 0600) == 0);
    while (writes) report(file, visit_lmdb(database, true));
    // A compacting copy visits every page, and fails if one is neither used nor free.
    MUST(mdb_env_copyfd2(database, open("/dev/null", O_WRONLY), MDB_CP_COMPACT) == 0);
    report(file, visit_lmdb(database, false));
}

int main(int count, char **arguments) {
    MUST(count == 4);
    (strcmp(arguments[2], "lmdb") == 0 ? run_lmdb : run_sqlite)(arguments[3], strcmp(arguments[1], "write") == 0);
}
