//! Gathers the keys of a document into maps, lists and counters.

use std::collections::BTreeMap;

use crate::{
    doc::{self, EditError},
    replica::Doc,
    schema::{
        Fields, Plain, Portable, Scalar, counter,
        layout::{Codec, Form, Layout},
        list,
    },
};

/// Returns the current values of a document as an automerge file. That includes the fields of other versions.
///
/// # Errors
/// automerge has rejected a value.
pub fn export<E: Portable>(document: &Doc<E>) -> Result<Vec<u8>, EditError> {
    let mut fields = document.fields().clone();
    fields.retain(|key, _| !key.starts_with('#'));
    doc::ordinary::save(&take_members(&mut fields, "", &E::layout()))
}

/// Takes all keys with a prefix out of `fields`.
fn take_members(fields: &mut Fields, prefix: &str, declared: &[Layout]) -> BTreeMap<String, Plain> {
    let mut members = BTreeMap::new();
    for Layout { key, form } in declared {
        members.insert((*key).to_owned(), take(fields, &format!("{prefix}{key}"), form));
    }
    for key in Vec::from_iter(fields.keys().filter(|key| key.starts_with(prefix)).cloned()) {
        if fields.contains_key(&key) {
            let (name, form) = guess(fields, &key);
            let (member, value) =
                (name.strip_prefix(prefix).unwrap_or(name), take(fields, name, &form));
            members.entry(member.to_owned()).or_insert(value);
        }
    }
    members
}

/// Returns the field that an undeclared key belongs to.
fn guess<'a>(fields: &Fields, key: &'a str) -> (&'a str, Form) {
    let Some((name, _)) = key.split_once('/') else { return (key, Form::Field(Codec::UNKNOWN)) };
    match (name.strip_suffix('+'), name.strip_suffix('@').unwrap_or(name)) {
        (Some(name), _) => (name, Form::Counter),
        (None, name) if list::is_item_key(fields, key) => (name, Form::List(Codec::UNKNOWN)),
        (None, name) => (name, Form::Map(|_| None, Codec::UNKNOWN)),
    }
}

fn take(fields: &mut Fields, name: &str, form: &Form) -> Plain {
    let map = |entries: Fields, export: fn(&Scalar) -> Plain| {
        Plain::Map(entries.into_iter().map(|(key, value)| (key, export(&value))).collect())
    };
    match form {
        Form::Field(codec) => (codec.export)(&fields.remove(name).unwrap_or(Scalar::Null)),
        Form::Set(_) => map(take_entries(fields, name), Codec::UNKNOWN.export),
        Form::Map(_, codec) => map(take_entries(fields, name), codec.export),
        Form::Counter => {
            let count = counter::count(fields, name);
            take_entries(fields, &format!("{name}+"));
            Plain::Counter(count)
        }
        Form::List(codec) => {
            let values = take_entries(fields, name);
            let value = |(id, _)| (codec.export)(values.get(id).unwrap_or(&Scalar::Null));
            let items = list::positions(fields, name).into_iter().map(value).collect();
            take_entries(fields, &format!("{name}@"));
            Plain::List(items)
        }
        Form::Nested(members) => Plain::Map(take_members(fields, &format!("{name}."), members)),
    }
}

/// Takes the keys `name/…` out of `fields`, and returns them without that prefix.
fn take_entries(fields: &mut Fields, name: &str) -> Fields {
    // `0` is the character after `/`.
    let entries = fields.extract_if(format!("{name}/")..format!("{name}0"), |_, _| true);
    entries.map(|(mut key, value)| (key.split_off(name.len() + 1), value)).collect()
}
