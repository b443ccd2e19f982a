//! Long lists whose rows show several documents, so that no index can sort or count them.
//!
//! The first reader builds all rows. Later ones rebuild those that have become stale.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use knot_core::{
    clock::Timestamp,
    id::{DocId, Kind},
    replica::Changed,
};
use knot_facts::{
    stale::{Stale, Tracker},
    tally::Tally,
};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::{app::App, trigrams::Trigrams};

/// Joins texts so that the results sort as the lists of texts do.
const SEPARATOR: &str = "\0";

/// A row that users can search for.
pub trait Listed {
    /// The names of the filters.
    const FILTERS: &[&str] = &[];

    /// Returns the texts that the search reads, in addition to the values of the filters.
    fn texts(&self) -> Vec<&str>;

    /// Returns the row's values for a filter.
    fn values(&self, _filter: &str) -> Vec<&str> {
        Vec::new()
    }

    /// Returns the texts and the values for all filters.
    fn searched(&self) -> Vec<&str> {
        let mut texts = self.texts();
        texts.extend(Self::FILTERS.iter().flat_map(|filter| self.values(filter)));
        texts
    }

    /// Returns whether the search finds each of some words. They must be in lower case.
    fn has(&self, words: &[String]) -> bool {
        words.is_empty() || has_words(&self.searched(), words)
    }
}

/// Returns whether each word occurs in one of the texts. The words must be in lower case.
pub fn has_words(texts: &[&str], words: &[String]) -> bool {
    has_all(&searched_text(texts), words)
}

/// Returns texts as a search reads them: joined, and in lower case.
fn searched_text(texts: &[&str]) -> String {
    texts.join(" ").to_lowercase()
}

fn has_all(text: &str, words: &[String]) -> bool {
    words.iter().all(|word| text.contains(word.as_str()))
}

impl<R: Listed> Listed for &R {
    const FILTERS: &'static [&'static str] = R::FILTERS;

    fn texts(&self) -> Vec<&str> {
        R::texts(self)
    }

    fn values(&self, filter: &str) -> Vec<&str> {
        R::values(self, filter)
    }
}

/// A row of a [`Table`]. It is the same for all users.
pub trait Row: Listed {
    /// Further filters, which pages do not offer. One that has the name of a field in the API must have
    /// that field's values.
    const HIDDEN_FILTERS: &[&str] = &[];

    /// The filters whose values a list counts; see [`Table::alike`]. Each should have few values.
    const COUNTED: &[&str] = Self::FILTERS;

    /// Returns the row's sort keys. They include the id of the document.
    fn order(&self) -> Vec<&str>;
}

/// A row whose table follows the replica by itself; see [`Table::read`].
pub trait Followed: Row + Sized + Send + Sync + 'static {
    /// The kinds of everything that rows show. They may also show which servers are reachable.
    const KINDS: &[Kind];

    /// Returns all documents that can have rows.
    fn documents(app: &App) -> Vec<DocId>;

    /// Returns the rows of a document, and when they become stale even without a change.
    fn build(app: &App, doc: DocId) -> (Vec<Self>, Option<Timestamp>);

    /// Returns the documents whose rows a change can affect.
    fn affected(app: &App, table: &Table<Self>, changed: Changed) -> Stale;
}

/// The joined texts of [`Row::order`], and the row's number among those of its document.
type Position = (Arc<str>, usize);
type Sorted<R> = BTreeMap<Position, Arc<R>>;

/// All rows of a type, sorted, and grouped by their values for each filter.
pub struct Table<R> {
    sorted: Sorted<R>,
    /// What a search looks at in each row, joined and in lower case.
    texts: BTreeMap<Position, Box<str>>,
    trigrams: Trigrams<Position>,
    groups: BTreeMap<&'static str, BTreeMap<String, Sorted<R>>>,
    /// The rows by their [`likeness`].
    alike: BTreeMap<String, Sorted<R>>,
    positions: HashMap<DocId, Box<[Position]>>,
}

/// A server's table, with the sources of its changes.
struct Kept<R> {
    table: Table<R>,
    tracker: Tracker,
    reachability: watch::Receiver<u64>,
}

impl<R: Followed> Table<R> {
    /// Brings the server's table up to date, and reads it.
    pub fn read<T>(app: &App, read: impl FnOnce(&Self) -> T) -> T {
        let shared = app.replica.shared(|| {
            // Rows may read the tally, so its watch must learn of a change first.
            Tally::read(&app.replica, |_| ());
            let tracker = Tracker::new(app.replica.watch(R::KINDS));
            Mutex::new(Kept {
                table: Self::default(),
                tracker,
                reachability: app.cluster.changes(),
            })
        });
        let Kept { table, tracker, reachability } = &mut *shared.lock();
        if reachability.has_changed().unwrap_or(false) {
            reachability.mark_unchanged();
            tracker.expire_all();
        }
        let stale = match tracker.take(Timestamp::now(), |changed| R::affected(app, table, changed))
        {
            Stale::Some(documents) => Vec::from_iter(documents),
            Stale::All => {
                *table = Self::default();
                R::documents(app)
            }
        };
        for doc in stale {
            let (rows, expiry) = R::build(app, doc);
            tracker.set_expiry(doc, expiry);
            table.put(doc, rows.into_iter().map(Arc::new));
        }
        read(table)
    }
}

impl<R: Row> Default for Table<R> {
    fn default() -> Self {
        let groups =
            R::FILTERS.iter().chain(R::HIDDEN_FILTERS).map(|filter| (*filter, BTreeMap::new()));
        let (sorted, texts, trigrams, alike, positions) = Default::default();
        Self { sorted, texts, trigrams, groups: groups.collect(), alike, positions }
    }
}

impl<R: Row> Table<R> {
    /// Replaces the rows of a document.
    pub fn put(&mut self, doc: DocId, rows: impl IntoIterator<Item = Arc<R>>) {
        self.remove(doc);
        self.add(doc, rows.into_iter().collect());
    }

    /// Returns the first row of a document.
    pub fn get(&self, doc: DocId) -> Option<&R> {
        self.sorted.get(self.positions.get(&doc)?.first()?).map(Arc::as_ref)
    }

    /// Returns all rows, in order.
    pub fn rows(&self) -> impl DoubleEndedIterator<Item = &R> + ExactSizeIterator {
        self.sorted.values().map(Arc::as_ref)
    }

    /// Returns the rows from the one with this [order](Row::order) on that meet the rarest condition, if there
    /// is any. `condition` returns the value that a filter must have.
    pub fn rows_from<'c, C: Fn(&str) -> Option<&'c str>>(
        &self,
        order: &[String],
        condition: C,
    ) -> impl Iterator<Item = &R> + use<'_, R, C> {
        let groups = self.groups.iter().filter_map(|(filter, groups)| {
            // Rows without a value meet an empty condition, but are in no group.
            condition(filter).filter(|value| !value.is_empty()).map(|value| groups.get(value))
        });
        let rarest = groups.min_by_key(|rows| rows.map(BTreeMap::len));
        let from = (order.join(SEPARATOR).into(), 0);
        let rows = rarest.unwrap_or(Some(&self.sorted)).map(|rows| rows.range(from..));
        rows.unwrap_or_default().map(|(_, row)| &**row)
    }

    /// Returns the rows that have a value for a filter, in order.
    pub fn rows_with(
        &self,
        filter: &str,
        value: &str,
    ) -> impl DoubleEndedIterator<Item = &R> + ExactSizeIterator + use<'_, R> {
        let group = self.groups.get(filter).and_then(|groups| groups.get(value));
        group.map(BTreeMap::values).unwrap_or_default().map(Arc::as_ref)
    }

    /// Returns the rows with each value of a filter, in the order of the values.
    pub fn groups(
        &self,
        filter: &str,
    ) -> impl DoubleEndedIterator<Item = impl Iterator<Item = &R> + use<'_, R>> + use<'_, R> {
        let groups = self.groups.get(filter).map(BTreeMap::values).unwrap_or_default();
        groups.map(|rows| rows.values().map(Arc::as_ref))
    }

    /// Returns one row of each set with equal values for all [counted](Row::COUNTED) filters, and the size of the set.
    pub fn alike(&self) -> impl Iterator<Item = (&R, usize)> {
        self.alike.values().filter_map(|rows| Some((&**rows.values().next()?, rows.len())))
    }

    /// Returns the whole set of a row from [`Self::alike`], in order.
    pub fn rows_like(&self, row: &R) -> impl Iterator<Item = &R> + use<'_, R> {
        self.alike.get(&likeness(row)).map(BTreeMap::values).unwrap_or_default().map(Arc::as_ref)
    }

    /// Returns the rows that have each of some words, in order. The words must be in lower case.
    pub fn search(&self, words: &[String]) -> Vec<&R> {
        let Some(candidates) = self.trigrams.candidates(words) else {
            let both = self.rows().zip(self.texts.values());
            return both.filter(|(_, text)| has_all(text, words)).map(|(row, _)| row).collect();
        };
        let found = candidates
            .iter()
            .filter(|at| self.texts.get(at).is_some_and(|text| has_all(text, words)));
        let found = BTreeSet::from_iter(found).into_iter();
        found.filter_map(|at| self.sorted.get(at)).map(Arc::as_ref).collect()
    }

    /// Returns the values of a filter in order, each with its number of rows.
    pub fn counts(&self, filter: &str) -> Vec<(&str, usize)> {
        let groups = self.groups.get(filter).into_iter().flatten();
        groups.map(|(value, rows)| (value.as_str(), rows.len())).collect()
    }

    fn add(&mut self, doc: DocId, rows: Vec<Arc<R>>) {
        let mut positions = Vec::with_capacity(rows.len());
        for (number, row) in rows.into_iter().enumerate() {
            let position: Position = (row.order().join(SEPARATOR).into(), number);
            for (filter, groups) in &mut self.groups {
                for value in row.values(filter) {
                    let group = groups.entry(value.to_owned()).or_default();
                    group.insert(position.clone(), Arc::clone(&row));
                }
            }
            self.alike
                .entry(likeness(&*row))
                .or_default()
                .insert(position.clone(), Arc::clone(&row));
            let text = searched_text(&row.searched());
            self.trigrams.insert(&position, &[&text]);
            self.texts.insert(position.clone(), text.into());
            self.sorted.insert(position.clone(), row);
            positions.push(position);
        }
        if !positions.is_empty() {
            self.positions.insert(doc, positions.into());
        }
    }

    fn remove(&mut self, doc: DocId) {
        for position in self.positions.remove(&doc).unwrap_or_default() {
            self.trigrams.remove(&position, &[&self.texts.remove(&position).unwrap_or_default()]);
            let Some(row) = self.sorted.remove(&position) else { continue };
            for (filter, groups) in &mut self.groups {
                for value in row.values(filter) {
                    leave(groups, value, &position);
                }
            }
            leave(&mut self.alike, &likeness(&*row), &position);
        }
    }
}

/// Returns a text that is equal for rows with equal values for all counted filters.
fn likeness<R: Row>(row: &R) -> String {
    format!("{:?}", Vec::from_iter(R::COUNTED.iter().map(|filter| row.values(filter))))
}

/// Removes a row from a group, and the group with its last row.
fn leave<R>(groups: &mut BTreeMap<String, Sorted<R>>, value: &str, position: &Position) {
    let Some(group) = groups.get_mut(value) else { return };
    group.remove(position);
    if group.is_empty() {
        groups.remove(value);
    }
}

/// A list of names.
impl Listed for String {
    fn texts(&self) -> Vec<&str> {
        vec![self]
    }
}
