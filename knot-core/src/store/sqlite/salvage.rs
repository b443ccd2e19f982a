//! Copies every intact row of a damaged database to a new store.
//!
//! It reads all versions of all pages, whether or not a table still leads to them. Old versions do
//! no harm: changes and tombstones stay valid, and the newest version of a record wins. Records keep
//! their numbers, so a peer's copy replaces them only if it is newer.

mod item;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    path::Path,
};

use rusqlite::Connection;
use serde::{Deserialize, Serialize};

use self::item::{Item, Keys};
use super::{
    TABLES, checksum, failed,
    pages::{Pages, Row, Version},
    wal,
};
use crate::{
    clock::Timestamp,
    doc::{Chunk, Compaction, Document, LayerPolicy, Stored, StoredChange},
    id::{ChangeHash, DocId, ServerId},
    record::{Record, Tombstone},
    schema::{FieldValue as _, Fields},
    store::{Error, Store, StoredDocument, Transaction},
};

/// Number of documents in one commit.
const BATCH_LEN: usize = 256;

/// The result of [`salvage`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Salvaged {
    /// Number of documents that were copied, completely or in part.
    pub documents: usize,
    /// Live documents that are known to lack changes.
    pub incomplete: Vec<IncompleteDocument>,
    /// Whether changes may be missing, also of other documents.
    pub lost_changes: bool,
    /// Whether tombstones may be missing.
    pub lost_tombstones: bool,
    /// Whether records may be missing.
    pub lost_records: bool,
}

/// A document that lacks changes, with its last stored view. That is empty if it is lost too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncompleteDocument {
    /// The document.
    pub doc: DocId,
    /// The heads of the view.
    pub heads: Vec<ChangeHash>,
    /// The values of the view.
    pub fields: Fields,
}

impl IncompleteDocument {
    /// Returns the field `name`, or an empty string.
    pub fn name(&self) -> String {
        self.fields.get("name").and_then(String::from_scalar).unwrap_or_default()
    }
}

impl Salvaged {
    /// Returns whether the damage affected only data that follows from what was copied.
    pub fn is_complete(&self) -> bool {
        self.incomplete.is_empty()
            && !(self.lost_changes || self.lost_tombstones || self.lost_records)
    }
}

/// Copies what is left of the database at `damaged`, and of its log, to an empty store. Either file
/// may be missing; neither is changed. `me` becomes the author of tombstones that were lost.
///
/// # Errors
/// A file cannot be opened, or the store cannot be written.
pub fn salvage(damaged: &Path, me: ServerId, to: &mut dyn Store) -> Result<Salvaged, Error> {
    let source = Source::open(damaged)?;
    let Found { documents, tombstones, records } = source.scan(me);
    let mut salvaged = source.losses().map_err(failed("salvaging"))?;
    let mut batch = Transaction::default();
    for (doc, found) in documents {
        let stored = source.load(&found);
        if !tombstones.contains_key(&doc) && !is_complete(&stored, &found.heads) {
            salvaged.incomplete.push(IncompleteDocument {
                doc,
                heads: found.heads,
                fields: found.fields,
            });
        }
        if !found.rows.is_empty() {
            salvaged.documents += 1;
            add(&mut batch, doc, stored);
        }
        if batch.documents.len() == BATCH_LEN {
            to.commit(&mem::take(&mut batch))?;
        }
    }
    batch.tombstones = tombstones.into_values().map(|one| (one, Timestamp::now())).collect();
    batch.records = records.into_values().collect();
    to.commit(&batch)?;
    Ok(salvaged)
}

/// A damaged database.
struct Source {
    pages: Pages,
    keys: Keys,
}

/// A page, and the position of a row in it.
type Cell = (Version, usize);

/// The intact rows. Changes stay on disk until their document is copied.
#[derive(Default)]
struct Found {
    documents: BTreeMap<DocId, FoundDocument>,
    tombstones: BTreeMap<DocId, Tombstone>,
    records: BTreeMap<(DocId, ServerId), Record>,
}

#[derive(Default)]
struct FoundDocument {
    fields: Fields,
    heads: Vec<ChangeHash>,
    rows: BTreeMap<Part, Cell>,
}

/// Identifies a row within its document.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Chunk {
        layer: u32,
    },
    /// Several changes can have had one number, before and after a compaction.
    Change {
        number: u32,
        checksum: checksum::Checksum,
    },
}

impl Source {
    fn open(path: &Path) -> Result<Self, Error> {
        let (pages, mut keys) = (Pages::open(path)?, Keys::default());
        rows(&pages).for_each(|(_, row)| keys.learn(&row));
        Ok(Self { pages, keys })
    }

    fn scan(&self, me: ServerId) -> Found {
        let mut found = Found::default();
        for (cell, row) in rows(&self.pages) {
            if let Some(item) = self.keys.recognise(&row) {
                found.insert(item, cell, me);
            }
        }
        found
    }

    fn item(&self, (version, at): Cell) -> Option<Item> {
        self.keys.recognise(&self.pages.row(&self.pages.node(version)?, at)?)
    }

    /// Reads a document. Changes whose parents are lost are kept, since a peer may have the parents.
    fn load(&self, found: &FoundDocument) -> Stored {
        let mut stored = Stored::default();
        for (number, cell) in (0..).zip(found.rows.values()) {
            match self.item(*cell) {
                Some(Item::Chunk(_, layer, bytes)) => drop(stored.chunks.insert(layer, bytes)),
                Some(Item::Change(_, change)) => {
                    stored.changes.push(StoredChange { number, ..change })
                }
                _ => stored.damaged = true,
            }
        }
        stored
    }

    /// Finds out which tables are damaged.
    fn losses(&self) -> Result<Salvaged, rusqlite::Error> {
        // The first page may be damaged, but each table begins at the same page in every database.
        let empty = Connection::open_in_memory()?;
        empty.execute_batch(TABLES)?;
        let log_is_damaged = wal::hides_commits(&self.pages.frames);
        let lost = |table: &str| {
            let query = "SELECT rootpage FROM sqlite_schema WHERE name = ?1";
            let root = empty.query_row(query, [table], |row| row.get(0));
            root.map(|root| log_is_damaged || self.walk(root).is_none())
        };
        Ok(Salvaged {
            lost_changes: lost("changes")? || lost("tail")? || lost("chunks")?,
            lost_tombstones: lost("tombstones")?,
            lost_records: lost("records")?,
            ..Salvaged::default()
        })
    }

    /// Reads all rows of a table. Returns `None` at the first damage.
    fn walk(&self, root: u32) -> Option<()> {
        let (mut next, mut seen) = (vec![root], BTreeSet::new());
        while let Some(number) = next.pop() {
            let node =
                self.pages.node(self.pages.newest(number)).filter(|_| seen.insert(number))?;
            for at in (0..node.cells).filter(|_| node.has_rows()) {
                self.keys.recognise(&self.pages.row(&node, at)?)?;
            }
            next.extend(node.children()?);
        }
        Some(())
    }
}

impl Found {
    fn insert(&mut self, item: Item, cell: Cell, me: ServerId) {
        match item {
            Item::Document { doc, fields, heads, deleted_since } => {
                let found = self.documents.entry(doc).or_default();
                (found.fields, found.heads) = (fields, heads);
                if let Some(new) = deleted_since.and_then(|at| Tombstone::replacement(doc, at, me))
                {
                    self.tombstones.entry(doc).or_insert(new);
                }
            }
            Item::Change(doc, change) => {
                let checksum = checksum::of_change(doc, &change);
                let part = Part::Change { number: change.number, checksum };
                self.documents.entry(doc).or_default().rows.insert(part, cell);
            }
            Item::Chunk(doc, layer, _) => {
                self.documents.entry(doc).or_default().rows.insert(Part::Chunk { layer }, cell);
            }
            Item::Tombstone(tombstone) => {
                self.tombstones.insert(tombstone.doc, tombstone);
            }
            Item::Record(record) => {
                let key = (record.subject, record.server);
                let known = self.records.get(&key).map(|known| (known.run, known.n));
                if known < Some((record.run, record.n)) {
                    self.records.insert(key, record);
                }
            }
        }
    }
}

/// Returns everything that looks like a row, in all versions of all pages.
fn rows(pages: &Pages) -> impl Iterator<Item = (Cell, Row)> {
    let nodes = pages.versions().filter_map(|version| Some((version, pages.node(version)?)));
    nodes.filter(|(_, node)| node.has_rows()).flat_map(move |(version, node)| {
        (0..node.cells).filter_map(move |at| Some(((version, at), pages.row(&node, at)?)))
    })
}

fn is_complete(stored: &Stored, heads: &[ChangeHash]) -> bool {
    let (document, damaged) = Document::load(stored, LayerPolicy::default());
    !damaged && heads.iter().all(|head| document.holds(head) == Ok(true))
}

/// Adds a document without its view, which the replica computes when it starts.
fn add(batch: &mut Transaction, doc: DocId, stored: Stored) {
    let chunk = |(layer, bytes)| Chunk { layer, bytes, replaces: Vec::new() };
    let chunks = stored.chunks.into_iter().map(chunk).collect();
    batch.documents.push(StoredDocument { doc, heads: Vec::new(), view: None, schema: 0 });
    batch.changes.extend(stored.changes.into_iter().map(|change| (doc, change)));
    batch.compactions.push((doc, Compaction { chunks, base: None }));
}
