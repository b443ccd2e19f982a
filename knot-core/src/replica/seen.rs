//! What a client has seen: a causality token in which each entry names the server that holds it.
//!
//! The text is also that of a [`CausalityToken`]. The holders are in an additional field, which
//! [`CausalityToken::from_text`] skips. So servers that know no holders accept it.
//!
//! Such a server returns the entries without holders, and they then count as the client's own
//! writes. A server keeps the entries that it lacks next to its own heads of the same document.

use std::collections::BTreeSet;

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::token::{CausalityToken, MAX_DOCUMENTS, MAX_HEADS, MAX_TEXT, ParseTokenError};
use crate::{
    clock::Timestamp,
    id::{ChangeHash, DocId, Kind, ServerId},
    sync::DocHeads,
    wire,
};

/// The maximum number of entries. A document can have several: one that the client has written, one
/// that it has read, and the same from each other side of a partition.
const MAX_ENTRIES: usize = 2 * MAX_DOCUMENTS;
/// The number of minutes after which no client is held up by an entry that a server cannot get.
const LIFETIME_MINUTES: u32 = 60;

/// Why a server does not hold a change that a client has seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Absence {
    /// A server that holds it is reachable, but the change did not arrive in time.
    Slow,
    /// No reachable server holds it.
    Unreachable,
    /// Its holder was removed, or no longer has it, and no linked peer has it either.
    Lost,
}

/// How a client came to see a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sight {
    /// A response has shown it.
    Read,
    /// The client has written it.
    Written,
}

/// A short form of a server's id: its last 32 bits, which are random.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Holder(u32);

impl From<ServerId> for Holder {
    fn from(server: ServerId) -> Self {
        let [.., a, b, c, d] = server.0.into_bytes();
        Self(u32::from_be_bytes([a, b, c, d]))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) edit: DocHeads,
    /// The server that has added the entry; `None` if that server named no holders.
    pub(super) holder: Option<Holder>,
    /// When the client last saw it, in minutes since 1970.
    minute: u32,
    pub(super) sight: Sight,
    /// Set if this server does not hold it. Not part of the text.
    pub(super) absence: Option<Absence>,
}

impl Entry {
    fn has_expired(&self, minute: u32) -> bool {
        minute > self.minute.saturating_add(LIFETIME_MINUTES)
    }
}

/// The changes that a client has seen, each with a server that holds it.
///
/// A server parses it from a request, [catches up](super::Replica::catch_up) with it,
/// [adds](Seen::add) what the response shows, and sends it back.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen(pub(super) Vec<Entry>);

/// A [`DocId`] with the entries that its heads belong to, in their order.
#[derive(Serialize, Deserialize)]
struct Annotated {
    kind: Kind,
    uuid: Uuid,
    #[serde(default)]
    by: Vec<Annotation>,
}

/// An entry's number of heads, its holder, its minute, and whether the client has written it.
type Annotation = (usize, Option<Holder>, u32, bool);

impl Seen {
    /// Returns the changes of a token that names no holders. They count as written by the client.
    pub fn of(token: &CausalityToken, now: Timestamp) -> Self {
        collect(token.entries().map(|(doc, heads)| without_holder(doc, heads, now)))
    }

    /// Parses the output of [`Seen::to_text`] or of [`CausalityToken::to_text`].
    ///
    /// # Errors
    /// Fails if the text is neither.
    pub fn from_text(text: &str, now: Timestamp) -> Result<Self, ParseTokenError> {
        if text.len() > MAX_TEXT {
            return Err(ParseTokenError);
        }
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).map_err(|_| ParseTokenError)?;
        let documents: Vec<(Annotated, Vec<ChangeHash>)> =
            wire::decode(&bytes).map_err(|_| ParseTokenError)?;
        if documents.len() > MAX_DOCUMENTS {
            return Err(ParseTokenError);
        }
        let mut entries = Vec::new();
        for (Annotated { kind, uuid, by }, heads) in documents {
            let (doc, mut rest) = (DocId { kind, uuid }, heads.as_slice());
            for (count, holder, at, written) in by {
                let (heads, later) = rest.split_at_checked(count).ok_or(ParseTokenError)?;
                let sight = if written { Sight::Written } else { Sight::Read };
                let (edit, minute) = (edit(doc, heads), at.min(minute(now)));
                entries.push(Entry { edit, holder, minute, sight, absence: None });
                rest = later;
            }
            entries.push(without_holder(doc, rest, now));
        }
        Ok(collect(entries))
    }

    /// Returns whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the entries that the client has written.
    #[must_use]
    pub fn written(&self) -> Self {
        Self(self.0.iter().filter(|entry| entry.sight == Sight::Written).cloned().collect())
    }

    /// Adds the entries of another token of the same client.
    pub fn merge(&mut self, other: Self) {
        other.0.into_iter().for_each(|entry| self.push(entry));
    }

    /// Adds what a response of the server `holder` shows. It replaces what this server has already
    /// caught up with; entries that the server lacks stay next to it.
    pub fn add(&mut self, shown: &CausalityToken, sight: Sight, holder: ServerId, now: Timestamp) {
        for (doc, heads) in shown.entries() {
            // A read replaces no write, so that the client's own changes can be told apart.
            self.0.retain(|old| old.edit.doc != doc || old.absence.is_some() || old.sight > sight);
            let (edit, holder) = (edit(doc, heads), Some(holder.into()));
            self.push(Entry { edit, holder, minute: minute(now), sight, absence: None });
        }
    }

    /// Removes the entries that were found to be [lost](Absence::Lost).
    pub fn remove_lost(&mut self) {
        self.0.retain(|entry| entry.absence != Some(Absence::Lost));
    }

    /// Removes the old entries that this server lacks. The others stay, so that a clock that is
    /// ahead costs no guarantee while the servers are connected.
    pub(super) fn remove_expired(&mut self, now: Timestamp) {
        self.0.retain(|entry| entry.absence.is_none() || !entry.has_expired(minute(now)));
    }

    /// Encodes all entries for a header.
    pub fn to_text(&self) -> String {
        let mut documents: Vec<(Annotated, Vec<ChangeHash>)> = Vec::new();
        for Entry { edit, holder, minute, sight, .. } in &self.0 {
            let DocId { kind, uuid } = edit.doc;
            let known = documents.iter().position(|(doc, _)| (doc.kind, doc.uuid) == (kind, uuid));
            let (mut doc, mut heads) = match known {
                Some(at) => documents.remove(at),
                None => (Annotated { kind, uuid, by: Vec::new() }, Vec::new()),
            };
            doc.by.push((edit.heads.len(), *holder, *minute, *sight == Sight::Written));
            heads.extend(&edit.heads);
            documents.push((doc, heads));
        }
        let bytes = wire::encode(&documents).unwrap_or_default();
        BASE64_URL_SAFE_NO_PAD.encode(bytes)
    }

    /// Encodes the most important entries in at most `limit` bytes, for a cookie.
    pub fn to_short_text(&self, limit: usize) -> String {
        let mut short = self.clone();
        loop {
            let text = short.to_text();
            if text.len() <= limit || short.is_empty() {
                return text;
            }
            short.remove_least_important();
        }
    }

    fn push(&mut self, mut entry: Entry) {
        if entry.edit.heads.is_empty() {
            return;
        }
        if let Some(at) = self.0.iter().position(|old| old.edit == entry.edit) {
            let old = self.0.remove(at);
            entry.holder = old.holder.or(entry.holder);
            (entry.minute, entry.sight) =
                (entry.minute.max(old.minute), entry.sight.max(old.sight));
        }
        self.0.push(entry);
        while self.is_too_large() {
            self.remove_least_important();
        }
    }

    fn is_too_large(&self) -> bool {
        let heads: usize = self.0.iter().map(|entry| entry.edit.heads.len()).sum();
        let documents = || {
            let documents: BTreeSet<_> = self.0.iter().map(|entry| entry.edit.doc).collect();
            documents.len()
        };
        heads > MAX_HEADS
            || self.0.len() > MAX_ENTRIES
            || (self.0.len() > MAX_DOCUMENTS && documents() > MAX_DOCUMENTS)
    }

    /// Removes an expired entry, or else a read, or else a write. Of these, entries that this
    /// server holds go first, then the oldest. The newest entry of all goes last.
    fn remove_least_important(&mut self) {
        let Some((newest, others)) = self.0.split_last() else { return };
        let importance = |(_, entry): &(usize, &Entry)| {
            (!entry.has_expired(newest.minute), entry.sight, entry.absence.is_some(), entry.minute)
        };
        let least = others.iter().enumerate().min_by_key(importance).map_or(0, |(at, _)| at);
        self.0.remove(least);
    }
}

fn collect(entries: impl IntoIterator<Item = Entry>) -> Seen {
    let mut seen = Seen::default();
    entries.into_iter().for_each(|entry| seen.push(entry));
    seen
}

fn without_holder(doc: DocId, heads: &[ChangeHash], now: Timestamp) -> Entry {
    let (edit, minute) = (edit(doc, heads), minute(now));
    Entry { edit, holder: None, minute, sight: Sight::Written, absence: None }
}

fn edit(doc: DocId, heads: &[ChangeHash]) -> DocHeads {
    DocHeads { doc, heads: heads.iter().take(MAX_HEADS).copied().collect() }
}

fn minute(time: Timestamp) -> u32 {
    u32::try_from(time.0 / 60_000).unwrap_or_default()
}

#[cfg(test)]
mod tests;
