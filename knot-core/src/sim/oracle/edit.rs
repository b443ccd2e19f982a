//! An edit as the oracle knows it: what the client asked for, and what the server's change made of it.

use std::collections::{BTreeMap, BTreeSet};

use super::{RequestNumber, lists::ListEdit};
use crate::{
    id::DocId,
    schema::{Fields, Intents, Puts, Scalar, View, counter, list},
};

/// An edit that a server has processed.
#[derive(Debug)]
pub(in crate::sim) struct RequestedEdit {
    pub(super) doc: DocId,
    /// The fields that the edit writes. Once it is durable, only those whose value it changed.
    pub(super) puts: BTreeMap<String, Scalar>,
    pub(super) forced: BTreeSet<String>,
    pub(super) intents: Intents,
    /// The counters and lists whose keys the client has set directly. Their meaning is unknown.
    pub(super) bypassed: BTreeSet<String>,
    /// The ids and positions of the items of each changed list, before the edit.
    before: BTreeMap<&'static str, Vec<(String, String)>>,
    /// What the edit did to each list. Set once it is durable.
    pub(super) lists: BTreeMap<&'static str, ListEdit>,
    /// Whether the document was like that already, as far as the server showed.
    pub(super) idle: bool,
    /// The edits of the document that the server held when it made this one. Set once it is
    /// durable.
    pub(super) seen: Option<BTreeSet<RequestNumber>>,
    pub(super) acknowledged: bool,
    /// Whether all disks that held the edit are gone. No replica then has to contain it.
    pub(super) is_lost: bool,
    /// The servers whose disk has ever held the edit.
    pub(super) reached: BTreeSet<usize>,
}

impl RequestedEdit {
    /// Records an edit of a document with this view, just before the server makes it.
    pub(in crate::sim) fn new(doc: DocId, puts: Puts, view: Option<&View>) -> Self {
        let Puts { values, forced, intents } = puts;
        let (empty, none) = (View::default(), Vec::new());
        let View { fields, conflicts, .. } = view.unwrap_or(&empty);
        let before: BTreeMap<_, _> =
            intents.lists.keys().map(|name| (*name, owned_positions(fields, name))).collect();
        let is_set = |(key, value): (&String, &Scalar)| {
            fields.get(key).unwrap_or(&Scalar::Null) == value && !conflicts.contains_key(key)
        };
        let lists_stay = intents.lists.iter().all(|(name, wanted)| {
            let old = before.get(name).unwrap_or(&none).iter().map(|(id, _)| Some(id));
            wanted.iter().map(|item| item.id.as_ref()).eq(old)
                && wanted.iter().all(|item| item.value.is_none())
        });
        let counts_stay = intents.additions.values().all(|amount| *amount == 0);
        let field =
            |key: &String| Some(counter::counter_of(key).or(list::list_of(key))?.to_owned());
        Self {
            doc,
            idle: forced.is_empty() && values.iter().all(is_set) && lists_stay && counts_stay,
            bypassed: values.keys().filter_map(field).collect(),
            puts: values,
            forced,
            intents,
            before,
            lists: BTreeMap::new(),
            seen: None,
            acknowledged: false,
            is_lost: false,
            reached: BTreeSet::new(),
        }
    }

    /// Returns whether a change with these values can come from this edit.
    pub(super) fn explains(&self, written: &Fields) -> bool {
        written.iter().all(|(key, value)| {
            let name = key.split(['+', '@', '/']).next().unwrap_or_default();
            self.puts.get(key) == Some(value)
                || self.intents.additions.contains_key(name)
                || self.intents.lists.contains_key(name)
        })
    }

    /// Adds the keys of counters and lists. The change has only the say that the client left to the
    /// server: writers, ids and positions.
    pub(super) fn learn(&mut self, written: &Fields) -> Result<(), String> {
        let is_total = |(key, _): &(&String, &Scalar)| {
            counter::counter_of(key).is_some_and(|name| self.intents.additions.contains_key(name))
        };
        let totals = written.iter().filter(is_total);
        self.puts.extend(totals.map(|(key, total)| (key.clone(), total.clone())));
        for (name, wanted) in &self.intents.lists {
            let before = self.before.remove(name).unwrap_or_default();
            let edit = ListEdit::learn(name, &before, wanted, written, &mut self.puts);
            self.lists.insert(name, edit.map_err(|why| format!("list `{name}`: {why}"))?);
        }
        Ok(())
    }
}

fn owned_positions(fields: &Fields, name: &str) -> Vec<(String, String)> {
    let positions = list::positions(fields, name).into_iter();
    positions.map(|(id, position)| (id.to_owned(), position.to_owned())).collect()
}
