//! The database with the entries of all servers.
//!
//! Each run of a server begins a chain with a random number, because a restored database would use
//! the numbers of its last entries twice.

use std::{
    collections::BTreeMap, fs::OpenOptions, io, os::unix::fs::OpenOptionsExt as _, path::Path,
};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use knot_api::ActivityEntry;
use knot_core::{clock::Timestamp, id::ServerId, wire};
use rusqlite::{Connection, OptionalExtension as _, Row, config::DbConfig, params};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    chain::Head,
    entry::{ALL, Body, Filter},
    terms,
};

/// The format of the tables below.
const FORMAT: i64 = 1;

/// `previous` is the hash up to the entry before. A chain keeps the position of its newest deleted
/// entry, so that no server fetches it again, and of the last exported one.
///
/// In some databases, `entries` has no row ids. That is slower, since its rows are long.
const TABLES: &str = "
    CREATE TABLE chains (
        chain    INTEGER PRIMARY KEY,
        server   BLOB NOT NULL,
        deleted  INTEGER NOT NULL,
        hash     BLOB NOT NULL,
        exported INTEGER NOT NULL DEFAULT 0
    );
    CREATE TABLE entries (
        chain    INTEGER NOT NULL,
        number   INTEGER NOT NULL,
        time     INTEGER NOT NULL,
        body     TEXT NOT NULL,
        previous BLOB NOT NULL,
        PRIMARY KEY (chain, number)
    );
    CREATE TABLE terms (
        term   INTEGER NOT NULL,
        time   INTEGER NOT NULL,
        chain  INTEGER NOT NULL,
        number INTEGER NOT NULL,
        PRIMARY KEY (term, time, chain, number)
    ) WITHOUT ROWID;
";

/// Maximum size of the entries sent at once, in bytes. It must fit into a frame between servers.
const MAX_BATCH_SIZE: usize = 1 << 20;
/// Maximum number of entries sent at once.
const MAX_BATCH_LEN: i64 = 2_000;

/// The activity log failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The database file cannot be created.
    #[error("cannot open the activity log: {0}; check the data directory")]
    File(#[from] io::Error),
    /// SQLite failed.
    #[error(
        "the activity log's database failed: {0}; check the disk, or delete activity.db to copy it from the other servers"
    )]
    Database(#[from] rusqlite::Error),
    /// Another version has written the database.
    #[error("the activity log has format {0}, which this version cannot read: use a newer version")]
    Format(i64),
    /// The client sent a cursor that no server has returned.
    #[error("invalid cursor `{0}`: omit it, or send one from a response unchanged")]
    Cursor(String),
    /// The server is stopping.
    #[error("the server is stopping: use another one")]
    Interrupted,
}

impl Error {
    pub(super) fn is_damage(&self) -> bool {
        use rusqlite::ErrorCode::{DatabaseCorrupt, NotADatabase};
        let Self::Database(error) = self else { return false };
        matches!(error.sqlite_error_code(), Some(DatabaseCorrupt | NotADatabase))
    }
}

/// An entry's place in the order of time, which is the same on all servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    time: i64,
    chain: i64,
    number: i64,
}

impl Position {
    /// Returns the position as the API shows it.
    pub fn to_text(self) -> String {
        let Self { time, chain, number } = self;
        format!("{time}.{chain}.{number}")
    }

    /// Returns the greatest position before this one. Entries are numbered from 1.
    fn just_before(self) -> Self {
        Self { number: self.number.saturating_sub(1), ..self }
    }

    /// Parses the output of [`Self::to_text`].
    pub fn from_text(text: &str) -> Result<Self, Error> {
        let mut parts = text.splitn(3, '.').map(str::parse);
        match (parts.next(), parts.next(), parts.next()) {
            (Some(Ok(time)), Some(Ok(chain)), Some(Ok(number))) => Ok(Self { time, chain, number }),
            _ => Err(Error::Cursor(text.to_owned())),
        }
    }
}

/// Part of the log.
#[derive(Debug)]
pub struct Page {
    /// The entries that the filter selects.
    pub entries: Vec<ActivityEntry>,
    /// The last entry, if there are older ones.
    pub older: Option<Position>,
    /// The cursor for what arrives later.
    pub latest: String,
}

/// The state of a chain that this server holds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Chain {
    pub(super) server: ServerId,
    pub(super) head: Head,
}

pub(super) struct Store {
    pub(super) connection: Connection,
    pub(super) chains: BTreeMap<i64, Chain>,
    me: ServerId,
    /// The chain of this run.
    pub(super) own: i64,
    /// Changes with each new entry, and with each start.
    pub(super) version: u64,
}

impl Store {
    pub(super) fn open(path: &Path, me: ServerId) -> Result<Self, Error> {
        // SQLite would let other users of the machine read a new database.
        OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path)?;
        let connection = Connection::open(path)?;
        connection.execute_batch(
            "PRAGMA locking_mode = EXCLUSIVE;
             PRAGMA journal_mode = WAL;
             PRAGMA synchronous = FULL;
             PRAGMA cache_size = -4096;
             PRAGMA temp_store = MEMORY;",
        )?;
        // Otherwise SQLite compiles a query with a range again whenever it gets other values.
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_QPSG, true)?;
        match connection.pragma_query_value(None, "user_version", |row| row.get(0))? {
            FORMAT => {}
            0 => connection.execute_batch(&format!(
                "BEGIN; {TABLES} PRAGMA user_version = {FORMAT}; COMMIT;"
            ))?,
            other => return Err(Error::Format(other)),
        }
        let chains = read_chains(&connection)?;
        Ok(Self { connection, chains, me, own: rand::random(), version: rand::random() })
    }

    /// Adds entries of this server.
    pub(super) fn append(&mut self, bodies: &[Body]) -> Result<(), Error> {
        if bodies.is_empty() {
            return Ok(());
        }
        let start = || Chain { server: self.me, head: Head::start(self.me, self.own) };
        let chain = self.chains.get(&self.own).copied().unwrap_or_else(start);
        self.insert(self.own, chain, bodies)
    }

    /// Adds entries from another server's copy. Returns `false` if they contradict what this server
    /// holds, which then stays.
    pub(super) fn receive(&mut self, batch: &Batch) -> Result<bool, Error> {
        let Batch { chain, server, from, bodies } = batch;
        let held = match self.chains.get(chain) {
            Some(held) => *held,
            None if from.number == 0 && *from != Head::start(*server, *chain) => return Ok(false),
            None => Chain { server: *server, head: *from },
        };
        let continues = from.number > held.head.number || *from == held.head;
        if *chain == self.own || held.server != *server || from.number < 0 {
            return Ok(false);
        }
        if !continues {
            // Another peer may have sent these entries in the meantime.
            return Ok(from.number < held.head.number);
        }
        self.insert(*chain, Chain { server: *server, head: *from }, bodies)?;
        Ok(true)
    }

    /// Adds entries to a chain, after `from`.
    fn insert(&mut self, chain: i64, from: Chain, bodies: &[Body]) -> Result<(), Error> {
        let Chain { server, mut head } = from;
        let tx = self.connection.transaction()?;
        {
            tx.prepare_cached("INSERT OR IGNORE INTO chains VALUES (?1, ?2, ?3, ?4, 0)")?
                .execute(params![chain, server.0.into_bytes(), head.number, head.hash])?;
            let mut entry = tx.prepare_cached("INSERT INTO entries VALUES (?1, ?2, ?3, ?4, ?5)")?;
            for body in bodies {
                let next = head.next(body.time, &body.text);
                entry.execute(params![chain, next.number, body.time.0, body.text, head.hash])?;
                head = next;
            }
        }
        terms::add(&tx, (chain, from.head.number + 1), bodies)?;
        tx.commit()?;
        self.chains.insert(chain, Chain { server, head });
        self.version = self.version.wrapping_add(1);
        Ok(())
    }

    /// Brings the table of terms up to date.
    pub(super) fn index(&mut self) -> Result<(), Error> {
        while self.index_some()? > 0 {}
        Ok(())
    }

    /// Indexes some of the entries that wait for it. Returns how many are left.
    pub(super) fn index_some(&mut self) -> Result<i64, Error> {
        if self.unindexed()? > 0 {
            let tx = self.connection.transaction()?;
            terms::step(&tx)?;
            tx.commit()?;
        }
        self.unindexed()
    }

    /// Returns the number of entries that wait to be indexed.
    pub(super) fn unindexed(&self) -> Result<i64, Error> {
        Ok(terms::waiting(&self.connection)?)
    }

    /// Returns the entries of a chain after a number, as many as fit into a message.
    pub(super) fn batch(&self, chain: i64, after: i64) -> Result<Option<Batch>, Error> {
        let Some(held) = self.chains.get(&chain) else { return Ok(None) };
        let mut batch = Batch { chain, server: held.server, from: held.head, bodies: Vec::new() };
        let mut select = self.connection.prepare_cached(
            "SELECT time, body, number, previous FROM entries WHERE chain = ?1 AND number > ?2
             ORDER BY number LIMIT ?3",
        )?;
        let mut rows = select.query([chain, after, MAX_BATCH_LEN])?;
        let (mut next, mut size) = (None, 0);
        while let Some(row) = rows.next()? {
            let (body, number) = (Body::read(row)?, row.get::<_, i64>(2)?);
            // The entries of a batch are consecutive, since it has only one hash.
            if next.is_some_and(|next| next != number) || size > MAX_BATCH_SIZE {
                break;
            }
            if next.is_none() {
                batch.from = Head { number: number - 1, hash: row.get(3)? };
            }
            next = Some(number + 1);
            size += body.text.len();
            batch.bodies.push(body);
        }
        Ok(Some(batch))
    }

    pub(super) fn newest(
        &mut self,
        filter: &Filter,
        before: Option<Position>,
        limit: usize,
    ) -> Result<Page, Error> {
        self.index()?;
        let terms = if filter.terms.is_empty() { &[ALL] } else { filter.terms.as_slice() };
        let mut read = self
            .connection
            .prepare_cached("SELECT time, body FROM entries WHERE chain = ?1 AND number = ?2")?;
        let end = Position { time: i64::MAX, chain: i64::MAX, number: i64::MAX };
        let (mut from, mut found) = (before.map_or(end, Position::just_before), Vec::new());
        while found.len() <= limit
            && let Some(at) = self.newest_with(terms, from)?
        {
            found.extend(
                read.query_row([at.chain, at.number], Body::read)
                    .optional()?
                    .map(|body| (at, body)),
            );
            from = at.just_before();
        }
        let more = found.len() > limit;
        found.truncate(limit);
        let older = found.last().filter(|_| more).map(|(position, _)| *position);
        let entries = found.iter().map(|(at, body)| body.entry(at.chain, at.number)).collect();
        let heads = self.chains.iter().map(|(chain, held)| (*chain, held.head.number));
        Ok(Page { entries, older, latest: cursor(&heads.collect()) })
    }

    /// Returns the newest entry that has all terms, at `from` or before. Each term in turn skips the
    /// entries that lack it, so the cost depends on the rarest one.
    fn newest_with(&self, terms: &[i64], mut from: Position) -> Result<Option<Position>, Error> {
        let mut select = self.connection.prepare_cached(
            "SELECT time, chain, number FROM terms
             WHERE term = ?1 AND (time, chain, number) <= (?2, ?3, ?4)
             ORDER BY time DESC, chain DESC, number DESC LIMIT 1",
        )?;
        let mut agreeing = 0;
        for term in terms.iter().cycle() {
            let found = select.query_row([*term, from.time, from.chain, from.number], |row| {
                Ok(Position { time: row.get(0)?, chain: row.get(1)?, number: row.get(2)? })
            });
            let Some(found) = found.optional()? else { break };
            agreeing = if found == from { agreeing + 1 } else { 1 };
            from = found;
            if agreeing == terms.len() {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Returns the entries of all servers that have exactly this time.
    pub(super) fn at(&mut self, time: Timestamp) -> Result<Vec<ActivityEntry>, Error> {
        self.index()?;
        let mut select = self.connection.prepare_cached(
            "SELECT e.time, e.body, e.chain, e.number FROM terms t
             JOIN entries e ON e.chain = t.chain AND e.number = t.number
             WHERE t.term = ?1 AND t.time = ?2",
        )?;
        let entry = |row: &Row<'_>| Ok(Body::read(row)?.entry(row.get(2)?, row.get(3)?));
        Ok(select.query_map([ALL, time.0], entry)?.collect::<Result<_, _>>()?)
    }

    /// Reads up to `limit` entries that arrived after a cursor: a position in each chain. Entries of a
    /// server that was cut off arrive late, so a time would miss them.
    pub(super) fn after(&self, filter: &Filter, text: &str, limit: usize) -> Result<Page, Error> {
        let mut positions = read_cursor(text)?;
        let mut left = i64::try_from(limit).unwrap_or(i64::MAX);
        let mut found = Vec::new();
        let mut select = self.connection.prepare_cached(
            "SELECT time, body, number FROM entries WHERE chain = ?1 AND number > ?2
             ORDER BY number LIMIT ?3",
        )?;
        for (chain, held) in &self.chains {
            let position = positions.entry(*chain).or_default();
            if *position >= held.head.number || left == 0 {
                continue;
            }
            let mut rows = select.query([*chain, *position, left])?;
            while let Some(row) = rows.next()? {
                let body = Body::read(row)?;
                *position = row.get(2)?;
                left -= 1;
                if filter.selects(&body) {
                    found.push((body.time, body.entry(*chain, *position)));
                }
            }
            if left > 0 {
                *position = held.head.number;
            }
        }
        found.sort_by_key(|(time, _)| *time);
        let entries = found.into_iter().map(|(_, entry)| entry).collect();
        Ok(Page { entries, older: None, latest: cursor(&positions) })
    }

    /// Returns up to `limit` of a server's entries that this one has not exported, with their chains
    /// and numbers.
    pub(super) fn unexported(
        &self,
        server: ServerId,
        limit: i64,
    ) -> Result<Vec<(i64, i64, Body)>, Error> {
        let mut select = self.connection.prepare_cached(
            "SELECT e.time, e.body, e.chain, e.number FROM chains c
             JOIN entries e ON e.chain = c.chain AND e.number > c.exported
             WHERE c.server = ?1 ORDER BY e.chain, e.number LIMIT ?2",
        )?;
        let found = select.query_map(params![server.0.into_bytes(), limit], |row| {
            Ok((row.get(2)?, row.get(3)?, Body::read(row)?))
        })?;
        Ok(found.collect::<Result<_, _>>()?)
    }

    /// Notes that a chain was exported up to a number.
    pub(super) fn set_exported(&self, chain: i64, number: i64) -> Result<(), Error> {
        let update = "UPDATE chains SET exported = ?2 WHERE chain = ?1";
        self.connection.prepare_cached(update)?.execute([chain, number])?;
        Ok(())
    }
}

fn read_chains(connection: &Connection) -> Result<BTreeMap<i64, Chain>, Error> {
    let mut chains = connection.prepare("SELECT chain, server, deleted, hash FROM chains")?;
    let mut newest = connection.prepare(
        "SELECT time, body, number, previous FROM entries WHERE chain = ?1
         ORDER BY number DESC LIMIT 1",
    )?;
    let mut read = BTreeMap::new();
    let mut rows = chains.query([])?;
    while let Some(row) = rows.next()? {
        let chain: i64 = row.get(0)?;
        let server = ServerId(Uuid::from_bytes(row.get(1)?));
        let deleted = Head { number: row.get(2)?, hash: row.get(3)? };
        let held = newest.query_row([chain], |row| {
            let before = Head { number: row.get::<_, i64>(2)? - 1, hash: row.get(3)? };
            let body = Body::read(row)?;
            Ok(before.next(body.time, &body.text))
        });
        let held = held.optional()?.filter(|held| held.number > deleted.number);
        read.insert(chain, Chain { server, head: held.unwrap_or(deleted) });
    }
    Ok(read)
}

fn cursor(positions: &BTreeMap<i64, i64>) -> String {
    let bytes = wire::encode(positions).unwrap_or_default();
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

fn read_cursor(text: &str) -> Result<BTreeMap<i64, i64>, Error> {
    let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).ok();
    let read = bytes.and_then(|bytes| wire::decode(&bytes).ok());
    read.ok_or_else(|| Error::Cursor(text.chars().take(40).collect()))
}

/// Consecutive entries of a chain.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Batch {
    pub(super) chain: i64,
    pub(super) server: ServerId,
    /// The position before the first entry.
    pub(super) from: Head,
    pub(super) bodies: Vec<Body>,
}
