//! Structs in lists and maps: `List<Nested<S>>` and `Map<K, Nested<S>>`.
//!
//! Each item is read and edited like a small document that has one nested struct. `item_keys.rs` describes the keys.
//!
//! Each member has the key `name@.member/<id>`. The part before the first `/` names the merge rule,
//! as for any key. The id of a map's entry is its key with the number of its creation, which
//! `name/<key>` holds. Random ids would keep two concurrent creations from merging. The key alone
//! would give a new entry the late edits of a removed one. A removal clears the members, so that
//! views do not keep removed data. `lasting.rs` describes the exceptions.

mod lasting;
mod list;
mod map;
mod revert;

use std::sync::OnceLock;

pub(super) use lasting::applied;
#[cfg(feature = "sim")]
pub(crate) use lasting::is_lasting;
pub(crate) use lasting::{last_members, spare_lasting};
pub(super) use list::replace_items;
pub(crate) use revert::revert_items;

use super::{
    Changes, Edit, Entity, FieldValue, Fields, Inspect, Members, MergeRule, Nested, Puts,
    Unstorable, View, Writer,
    assignment::{self, Touched},
    incarnation,
    intents::ItemEdit,
    item_keys::{StoredItems, entry_id},
    joined_keys::JoinedKeys,
    knowledge::{Knowledge, Transfers},
};

/// A type of the items of a list, or of the values of a map.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be stored in a list or a map",
    label = "for a struct from `nested!`, write `Nested<{Self}>`",
    note = "declare an enum with `field_enum!`; any other serde type with a default fits into `Serde<{Self}>`",
    note = "an address or a time has no default, and needs an option: `List<Option<SocketAddr>>`"
)]
pub trait Item {
    /// The type that the list or map holds.
    type Value;

    /// Returns the rules that the items add to those of the list `name`.
    fn list_rules(_name: &'static str) -> Vec<(&'static str, MergeRule)> {
        Vec::new()
    }

    /// Returns the rules that the entries add to that of the map `name`.
    fn map_rules(_name: &'static str) -> Vec<(&'static str, MergeRule)> {
        Vec::new()
    }
}

#[diagnostic::do_not_recommend]
impl<T: FieldValue> Item for T {
    type Value = T;
}

impl<S: Members> Item for Nested<S> {
    type Value = S;

    fn list_rules(name: &'static str) -> Vec<(&'static str, MergeRule)> {
        S::rules(prefix(name))
    }

    fn map_rules(name: &'static str) -> Vec<(&'static str, MergeRule)> {
        static KEYS: JoinedKeys = JoinedKeys::new();
        let mut rules = S::rules(prefix(name));
        rules.push((KEYS.concat([name, "@", "#"]), MergeRule::LargestWins));
        rules
    }
}

/// Returns the name of the nested struct in each item of the list or map `name`.
pub(super) fn prefix(name: &'static str) -> &'static str {
    static KEYS: JoinedKeys = JoinedKeys::new();
    KEYS.concat([name, "@", ""])
}

/// Adds the writes that create an entry of the map `name` to `puts`, and returns its id.
pub(super) fn create_entry<E: Entity>(
    fields: &Fields,
    name: &'static str,
    key: &str,
    puts: &mut Fields,
) -> String {
    let removal_wins = E::rules().contains(&(name, MergeRule::RemovalWins));
    entry_id(key, incarnation::create(fields, name, key, removal_wins, puts))
}

/// Reads an item from its members. An item that has only defaults has none.
pub(super) fn read_item<S: Members>(name: &'static str, members: Option<&Fields>) -> S {
    S::read(prefix(name), members.unwrap_or(&Fields::new()))
}

/// Reads an item from its members without the runs of its texts, which follow from its `earlier` value.
fn follow_item<S: Members>(
    name: &'static str,
    earlier: Option<&S>,
    members: Option<&Fields>,
    changes: &Changes<'_>,
) -> S {
    let follow = |item: &S| item.follow(prefix(name), members.unwrap_or(&Fields::new()), changes);
    earlier.map_or_else(|| follow(&read_item(name, None)), follow)
}

/// Returns how much of an item this version knows. That includes retired members.
fn inspect_item<S: Members>(name: &'static str, members: Option<&Fields>) -> Knowledge {
    Nested::<(), S>::new(prefix(name)).take(&mut members.cloned().unwrap_or_default())
}

/// Returns the differences between two states of an item. A new item has no members and no earlier state, and gets
/// its counts in any case.
fn edit_item<E: Entity, S: Members>(
    name: &'static str,
    members: Option<&Fields>,
    before: Option<&S>,
    after: &S,
    may_be_stale: bool,
    transfers: &mut Transfers,
) -> Result<ItemEdit, Unstorable> {
    let view = View { fields: members.cloned().unwrap_or_default(), ..View::default() };
    let document = OnceLock::new();
    let mut edit = Edit::<E>::new(&document, Some(&view));
    edit.intents.transfers = *transfers;
    edit.intents.may_be_stale = may_be_stale && before.is_some();
    match before {
        Some(before) => before.write(prefix(name), after, &mut edit)?,
        None => read_item::<S>(name, None).write(prefix(name), after, &mut edit)?,
    }
    let Puts { values, intents, .. } = edit.into_puts();
    *transfers = intents.transfers;
    Ok(ItemEdit { values, intents, ignores_runs: false })
}

/// Like [`edit_item`], for an item of the edited document. It copies the stored runs of texts only if the edit needs them.
fn edit_stored<E: Entity, S: Members>(
    items: &StoredItems<'_>,
    id: Option<&str>,
    (before, after): (Option<&S>, &S),
    may_be_stale: bool,
    edit: &mut Edit<'_, E>,
) -> Result<ItemEdit, Unstorable> {
    let attempt = |has_runs| {
        let (members, mut transfers) =
            (id.and_then(|id| items.get(id, has_runs)), edit.intents.transfers);
        let item =
            edit_item::<E, S>(items.name, members, before, after, may_be_stale, &mut transfers)?;
        Ok((ItemEdit { ignores_runs: !has_runs, ..item }, transfers))
    };
    let (item, transfers) = match attempt(false)? {
        (item, _) if item.intents.needs_runs => attempt(true)?,
        done => done,
    };
    edit.intents.transfers = transfers;
    edit.intents.needs_runs |= item.intents.needs_runs;
    Ok(item)
}

/// Returns whether two states of an item differ at most as an outdated copy can: in counts, or in lower largest values.
fn is_same<E: Entity, S: Members>(
    name: &'static str,
    members: Option<&Fields>,
    before: &S,
    after: &S,
) -> bool {
    edit_item::<E, S>(name, members, Some(before), after, true, &mut Transfers::default())
        .is_ok_and(|difference| difference.is_empty())
}

/// Records that an edit changes a list or a map. A second change would not see the first one.
pub(super) fn change_once<E>(edit: &mut Edit<'_, E>, name: &'static str) -> Result<(), Unstorable> {
    let reason = "this edit has changed it already; make all changes in one `update`";
    if edit.intents.changed.insert(name) { Ok(()) } else { Err(Unstorable::new(name, reason)) }
}

/// Returns the members that a seed would store for an item. They are the same for equal items.
fn content<E: Entity, S: Members>(name: &'static str, item: &S) -> Result<Fields, Unstorable> {
    let new = edit_item::<E, S>(name, None, None, item, false, &mut Transfers::default())?;
    new.resolve(None, true, &mut Writer::shared())
}

/// Refuses to move values between items whose unknown members differ. Each item has its stored members, its earlier
/// value, and its new value unless it is removed.
fn check_assignments<E: Entity, S: Members>(
    name: &'static str,
    items: &[(Option<&Fields>, &S, Option<&S>)],
) -> Result<(), Unstorable> {
    let mut touched = Vec::new();
    for &(stored, old, new) in items {
        let edit = new
            .map(|new| {
                edit_item::<E, S>(name, stored, Some(old), new, false, &mut Transfers::default())
            })
            .transpose()?;
        if edit.as_ref().is_some_and(ItemEdit::is_empty) {
            continue;
        }
        let stored = stored.cloned().unwrap_or_default();
        let knowledge = inspect_item::<S>(name, Some(&stored));
        // An item with an unknown variant has no content.
        let before = content::<E, S>(name, old).unwrap_or_else(|_| stored.clone());
        let unknown = if knowledge == Knowledge::Full {
            Some(Fields::new())
        } else {
            let mut others = stored.clone();
            others.retain(|key, _| !before.contains_key(key));
            Some(others).filter(|others| knowledge == Knowledge::Partial && !others.is_empty())
        };
        let after = new.zip(edit).map(|(new, edit)| {
            content::<E, S>(name, new)
                .unwrap_or_else(|_| stored.into_iter().chain(edit.values).collect())
        });
        touched.push(Touched { unknown, before, after });
    }
    assignment::check(&touched).map_err(|why| Unstorable::new(name, why))
}
