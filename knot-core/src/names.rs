//! Display names of documents, and lookups by name when several documents share one.
//!
//! Names are not ids: two partitions can assign the same name, and both documents stay. The older
//! document keeps the name. The other one gets a suffix: the last hexadecimal digits of its id, at
//! least four and as many as make the name unique. Suffixes are derived from the live documents on
//! every read and never stored, so servers with the same documents derive the same names.
//!
//! A write by name is accepted only if a single live or recently deleted document has ever had the
//! name. Otherwise, the retry of a request that deleted the older document would delete the younger
//! one.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use uuid::Uuid;

/// Maximum length of a name, in characters.
pub const MAX_NAME_LEN: usize = 63;
/// Minimum number of digits in a suffix.
const MIN_SUFFIX_DIGITS: usize = 4;

/// Returns whether a name is valid: up to 63 lower-case letters, digits and dashes, beginning with
/// a letter and not ending with a dash.
pub fn is_name(name: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    name.len() <= MAX_NAME_LEN
        && name.starts_with(|first: char| first.is_ascii_lowercase())
        && !name.ends_with('-')
        && name.bytes().all(allowed)
}

/// Checks a name with [`is_name`]. `what` says what it names, for the message.
///
/// # Errors
/// The name is invalid. The message is for the user who entered it.
pub fn check_name(what: &str, name: &str) -> Result<(), String> {
    if is_name(name) {
        return Ok(());
    }
    let name: String = name.chars().take(80).collect();
    Err(format!(
        "invalid {what} `{name}`: expected 1 to {MAX_NAME_LEN} lower-case letters, digits and \
         dashes, beginning with a letter and not ending with a dash"
    ))
}

/// A document's id and stored name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Named<S> {
    /// The document's id. Of two documents, the one with the smaller id is older.
    /// It keeps a shared name, even if an idempotency key has chosen an id that says nothing about age.
    pub id: Uuid,
    /// The scope in which names should be unique, such as the owner.
    pub scope: S,
    /// The name stored in the document.
    pub name: String,
    /// Whether the document is live or deleted.
    pub status: Status,
}

/// Whether a document is live.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// The document exists.
    Live,
    /// The document was deleted so recently that a client may still refer to it by name.
    RecentlyDeleted,
}

/// The purpose of a lookup. It decides how much ambiguity is acceptable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// To show the document. If several share the name, the lookup returns the oldest.
    Reading,
    /// To use the document, for example to open a terminal. Fails if several live documents have
    /// had the name.
    Using,
    /// To change the document. Fails if several live or recently deleted documents have had the
    /// name.
    Writing,
}

/// A failed lookup.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    /// No live document has the name.
    #[error("nothing is named `{0}`")]
    NotFound(String),
    /// Several documents have the name, or had it recently.
    #[error(
        "`{name}` is ambiguous: {} ids have this name or had it recently; use one of them: {}",
        .ids.len(),
        list(.ids)
    )]
    Ambiguous {
        /// The name.
        name: String,
        /// Ids of these documents, oldest first.
        ids: Vec<Uuid>,
    },
}

/// Display names of a set of documents, and lookups by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Names<S> {
    /// Display names of the live documents.
    display_names: BTreeMap<Uuid, String>,
    /// Live documents by display name, for each scope.
    by_name: BTreeMap<S, BTreeMap<String, Uuid>>,
    /// All documents, live or deleted, by stored name, for each scope.
    stored: BTreeMap<S, BTreeMap<String, BTreeSet<Uuid>>>,
}

impl<S: Ord + Clone> Names<S> {
    /// Derives the names of all live documents. `documents` must also contain the recently deleted
    /// ones; the order does not matter.
    pub fn new(documents: impl IntoIterator<Item = Named<S>>) -> Self {
        let mut names = Self {
            display_names: BTreeMap::new(),
            by_name: BTreeMap::new(),
            stored: BTreeMap::new(),
        };
        let mut live: BTreeMap<S, Vec<(Uuid, String)>> = BTreeMap::new();
        for Named { id, scope, name, status: life } in documents {
            if life == Status::Live {
                live.entry(scope.clone()).or_default().push((id, name.clone()));
            }
            let stored = names.stored.entry(scope).or_default();
            stored.entry(name).or_default().insert(id);
        }
        for (scope, mut documents) in live {
            documents.sort_unstable();
            let by_name = assign_names(documents);
            names.display_names.extend(by_name.iter().map(|(name, id)| (*id, name.clone())));
            names.by_name.insert(scope, by_name);
        }
        names
    }

    /// Returns the display name of a live document.
    pub fn of(&self, id: Uuid) -> Option<&str> {
        self.display_names.get(&id).map(String::as_str)
    }

    /// Returns whether a live document has the name, so that a new one should get another name.
    pub fn is_taken(&self, scope: &S, name: &str) -> bool {
        self.resolve(scope, name).is_some()
    }

    /// Finds a document by name.
    ///
    /// # Errors
    /// No live document has the name, or the name is too ambiguous for the purpose.
    pub fn find(&self, scope: &S, name: &str, purpose: Purpose) -> Result<Uuid, LookupError> {
        let id = self.resolve(scope, name).ok_or_else(|| LookupError::NotFound(name.to_owned()))?;
        let candidates = self.candidates(scope, name, purpose);
        if candidates.iter().all(|other| *other == id) {
            Ok(id)
        } else {
            ambiguous(name, candidates)
        }
    }

    /// Finds a document by name in all scopes.
    ///
    /// # Errors
    /// As for [`Names::find`]. If the name exists in several scopes, it is ambiguous for any
    /// purpose.
    pub fn find_anywhere(&self, name: &str, purpose: Purpose) -> Result<Uuid, LookupError> {
        let matches = self.by_name.keys().filter_map(|scope| self.resolve(scope, name));
        let matches: BTreeSet<_> = matches.collect();
        let Some(first) = matches.first().copied() else {
            return Err(LookupError::NotFound(name.to_owned()));
        };
        let scopes = self.stored.keys();
        let candidates: BTreeSet<_> =
            scopes.flat_map(|scope| self.candidates(scope, name, purpose)).chain(matches).collect();
        if candidates.len() == 1 { Ok(first) } else { ambiguous(name, candidates) }
    }

    /// Returns the live document that a name refers to.
    fn resolve(&self, scope: &S, name: &str) -> Option<Uuid> {
        let displayed = self.by_name.get(scope).and_then(|by_name| by_name.get(name));
        if let Some(id) = displayed {
            return Some(*id);
        }
        // A document keeps answering to its name with a suffix, even after it got the name itself.
        let mut live =
            self.ids_by_suffix(scope, name).filter(|id| self.display_names.contains_key(id));
        let id = live.next()?;
        live.next().is_none().then_some(id)
    }

    /// Returns all documents that the caller may mean, which depends on the purpose.
    fn candidates(&self, scope: &S, name: &str, purpose: Purpose) -> BTreeSet<Uuid> {
        match purpose {
            Purpose::Reading => self.resolve(scope, name).into_iter().collect(),
            Purpose::Using => {
                let mut ids = self.ever_had(scope, name);
                ids.retain(|id| self.display_names.contains_key(id));
                ids
            }
            Purpose::Writing => self.ever_had(scope, name),
        }
    }

    /// Returns every document that has, or had, the name, with or without a suffix.
    fn ever_had(&self, scope: &S, name: &str) -> BTreeSet<Uuid> {
        let stored = self.stored.get(scope).and_then(|stored| stored.get(name));
        stored.into_iter().flatten().copied().chain(self.ids_by_suffix(scope, name)).collect()
    }

    /// Returns every document that may have had `name` as its name with a suffix.
    fn ids_by_suffix(&self, scope: &S, name: &str) -> impl Iterator<Item = Uuid> {
        let parts = name.rsplit_once('-').filter(|(_, digits)| digits.len() >= MIN_SUFFIX_DIGITS);
        let (ids, digits) = parts
            .and_then(|(stem, digits)| Some((self.stored.get(scope)?.get(stem)?, digits)))
            .unzip();
        let digits = digits.unwrap_or_default().to_owned();
        let ids = ids.into_iter().flatten().copied();
        ids.filter(move |id| id.simple().to_string().ends_with(&digits))
    }
}

/// Assigns a display name to each live document of one scope. `documents` must be sorted, oldest
/// first.
fn assign_names(documents: Vec<(Uuid, String)>) -> BTreeMap<String, Uuid> {
    let mut by_name = BTreeMap::new();
    let mut younger = Vec::new();
    for (id, name) in documents {
        match by_name.entry(name) {
            Entry::Vacant(free) => {
                free.insert(id);
            }
            Entry::Occupied(taken) => younger.push((id, taken.key().clone())),
        }
    }
    for (id, name) in younger {
        let digits = id.simple().to_string();
        let ends = (MIN_SUFFIX_DIGITS..=digits.len())
            .filter_map(|count| digits.get(digits.len() - count..));
        let mut derived = ends.map(|end| format!("{name}-{end}"));
        let free = derived.find(|derived| !by_name.contains_key(derived));
        by_name.insert(free.unwrap_or_else(|| format!("{name}-{digits}-{digits}")), id);
    }
    by_name
}

fn ambiguous(name: &str, ids: BTreeSet<Uuid>) -> Result<Uuid, LookupError> {
    Err(LookupError::Ambiguous { name: name.to_owned(), ids: ids.into_iter().collect() })
}

fn list(ids: &[Uuid]) -> String {
    let ids: Vec<_> = ids.iter().map(Uuid::to_string).collect();
    ids.join(" or ")
}

#[cfg(test)]
mod tests;
