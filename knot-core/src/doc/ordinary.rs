//! Ordinary automerge documents, with maps, lists, texts and counters. A replica stores none of them.

use std::{collections::BTreeMap, panic::catch_unwind};

use automerge::{
    AutoCommit, AutomergeError, ObjId, ObjType, Prop, ROOT, ReadDoc as _, ScalarValue, Value,
    transaction::{CommitOptions, Transactable as _},
};

use super::EditError;
use crate::{clock::Timestamp, schema::Plain};

/// The maximum number of maps and lists around a value. It bounds the stack.
const MAX_DEPTH: usize = 64;
/// Begins the message of the change that [`save`] writes.
const MARK: &str = "knot-export-1 ";

/// The first change of a file.
pub(crate) struct Origin {
    /// Its message, without the mark.
    pub(crate) note: String,
    /// The members that it has written.
    pub(crate) members: BTreeMap<String, Plain>,
}

/// Returns a file with these members, in one change. The note goes into its message.
pub(crate) fn save(members: &BTreeMap<String, Plain>, note: &str) -> Result<Vec<u8>, EditError> {
    let mut document = AutoCommit::new();
    for (key, value) in members {
        write(&mut document, &ROOT, key.into(), value)?;
    }
    document.commit_with(CommitOptions::default().with_message(format!("{MARK}{note}")));
    Ok(document.save())
}

/// Sets a member of a map, or inserts an item into a list.
fn write(
    document: &mut AutoCommit,
    parent: &ObjId,
    at: Prop,
    value: &Plain,
) -> Result<(), AutomergeError> {
    let mut create = |kind| match &at {
        Prop::Map(key) => document.put_object(parent, key, kind),
        Prop::Seq(index) => document.insert_object(parent, *index, kind),
    };
    let scalar = match value {
        Plain::Text(text) => {
            let object = create(ObjType::Text)?;
            return document.splice_text(object, 0, 0, text);
        }
        Plain::List(items) => {
            let (object, mut items) = (create(ObjType::List)?, items.iter().enumerate());
            return items.try_for_each(|(at, item)| write(document, &object, at.into(), item));
        }
        Plain::Map(members) => {
            let object = create(ObjType::Map)?;
            return members
                .iter()
                .try_for_each(|(key, one)| write(document, &object, key.into(), one));
        }
        Plain::Null => ScalarValue::Null,
        Plain::Bool(value) => ScalarValue::Boolean(*value),
        Plain::Int(value) => ScalarValue::Int(*value),
        Plain::Unsigned(value) => ScalarValue::Uint(*value),
        Plain::Float(value) => ScalarValue::F64(*value),
        Plain::Bytes(bytes) => ScalarValue::Bytes(bytes.clone()),
        Plain::Time(time) => ScalarValue::Timestamp(time.0),
        Plain::Counter(count) => ScalarValue::counter(*count),
    };
    match at {
        Prop::Map(key) => document.put(parent, key, scalar),
        Prop::Seq(index) => document.insert(parent, index, scalar),
    }
}

/// Returns the current members of a file, and its origin if [`save`] has created it. Fails with the reason.
pub(crate) fn load(file: &[u8]) -> Result<(BTreeMap<String, Plain>, Option<Origin>), String> {
    if file.is_empty() {
        return Err("it is empty".to_owned());
    }
    let load = || -> Result<_, String> {
        let mut document = AutoCommit::load(file).map_err(|error| error.to_string())?;
        Ok((members(&document, &ROOT, 0)?, origin(&mut document)))
    };
    catch_unwind(load).unwrap_or_else(|_| Err("automerge has failed on it".to_owned()))
}

fn origin(document: &mut AutoCommit) -> Option<Origin> {
    let (hash, note) = document.get_changes_meta(&[]).iter().find_map(|change| {
        Some((change.hash, change.message.as_deref()?.strip_prefix(MARK)?.to_owned()))
    })?;
    Some(Origin { note, members: members(&document.fork_at(&[hash]).ok()?, &ROOT, 0).ok()? })
}

fn members(
    document: &AutoCommit,
    map: &ObjId,
    depth: usize,
) -> Result<BTreeMap<String, Plain>, String> {
    document
        .keys(map)
        .map(|key| Ok((key.clone(), read(document, map, key.into(), depth)?)))
        .collect()
}

fn read(document: &AutoCommit, parent: &ObjId, at: Prop, depth: usize) -> Result<Plain, String> {
    if depth > MAX_DEPTH {
        return Err(format!("it has more than {MAX_DEPTH} levels"));
    }
    let failed = |error: AutomergeError| error.to_string();
    let Some((value, id)) = document.get(parent, at).map_err(failed)? else {
        return Ok(Plain::Null);
    };
    Ok(match value {
        Value::Object(ObjType::Text) => Plain::Text(document.text(id).map_err(failed)?),
        Value::Object(ObjType::List) => {
            let items =
                (0..document.length(&id)).map(|at| read(document, &id, at.into(), depth + 1));
            Plain::List(items.collect::<Result<_, _>>()?)
        }
        Value::Object(_) => Plain::Map(members(document, &id, depth + 1)?),
        Value::Scalar(scalar) => match scalar.into_owned() {
            ScalarValue::Null => Plain::Null,
            ScalarValue::Boolean(value) => Plain::Bool(value),
            ScalarValue::Int(value) => Plain::Int(value),
            ScalarValue::Uint(value) => Plain::of_unsigned(value),
            ScalarValue::F64(value) => Plain::Float(value),
            ScalarValue::Str(text) => Plain::Text(text.to_string()),
            ScalarValue::Bytes(bytes) => Plain::Bytes(bytes),
            ScalarValue::Timestamp(millis) => Plain::Time(Timestamp(millis)),
            ScalarValue::Counter(counter) => Plain::Counter(counter.into()),
            ScalarValue::Unknown { .. } => {
                return Err("it has a value of an unknown type".to_owned());
            }
        },
    })
}
