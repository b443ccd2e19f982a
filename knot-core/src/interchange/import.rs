//! Checks an automerge document against a declaration, and spreads it over keys.

use std::collections::BTreeMap;

use crate::{
    doc,
    schema::{
        Fields, Plain, Portable, Scalar, counter,
        layout::{Codec, Form, KeyCodec, Layout},
        list,
    },
};

/// The maximum length of a file to import, in bytes: 4 MiB.
pub const MAX_FILE_LEN: usize = 4 << 20;

/// A file could not be imported.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ImportError {
    /// The file has this many bytes, which are too many.
    #[error(
        "cannot import {0} bytes: the limit is {MAX_FILE_LEN}; save the document without its history"
    )]
    TooLarge(usize),
    /// automerge cannot read the file, for this reason.
    #[error("cannot import the file: {0}; expected the output of `Automerge.save`")]
    Invalid(String),
    /// A value does not fit the type.
    #[error("cannot import `{path}`: {reason}")]
    Misfit {
        /// The place of the value, such as `limits.hosts`.
        path: String,
        /// Why it does not fit.
        reason: &'static str,
    },
}

/// Reads an automerge file as a value of a type. A field that the file lacks gets its default.
///
/// **Import only files that you trust.** A crafted one can make automerge use much time and memory.
///
/// # Errors
/// The file is too large or invalid, or it has a member or a value that the type cannot hold.
pub fn import<E: Portable>(file: &[u8]) -> Result<E, ImportError> {
    if file.len() > MAX_FILE_LEN {
        return Err(ImportError::TooLarge(file.len()));
    }
    let (members, mut fields) =
        (doc::ordinary::load(file).map_err(ImportError::Invalid)?, Fields::new());
    put_members(&mut fields, "", &E::layout(), &members)?;
    Ok(E::read(&fields))
}

fn misfit(path: &str, reason: &'static str) -> ImportError {
    ImportError::Misfit { path: path.escape_debug().to_string(), reason }
}

fn put_members(
    fields: &mut Fields,
    prefix: &str,
    declared: &[Layout],
    members: &BTreeMap<String, Plain>,
) -> Result<(), ImportError> {
    members.iter().try_for_each(|(key, value)| {
        let (name, layout) = (format!("{prefix}{key}"), declared.iter().find(|one| one.key == key));
        let layout = layout.ok_or_else(|| misfit(&name, "the type has no such field"))?;
        put(fields, &name, &layout.form, value)
    })
}

fn put(fields: &mut Fields, name: &str, form: &Form, value: &Plain) -> Result<(), ImportError> {
    let unstorable = |_| misfit(name, "the value cannot be stored");
    match (form, value) {
        (Form::Field(codec), value) => {
            _ = fields.insert(name.to_owned(), scalar(name, codec, value)?)
        }
        (Form::Set(keys), Plain::Map(elements)) => {
            for (element, value) in elements {
                if *value != Plain::Bool(true) {
                    return Err(misfit(&format!("{name}.{element}"), "expected `true`"));
                }
                fields.insert(key(name, *keys, element)?, Scalar::Bool(true));
            }
        }
        (Form::Set(keys), Plain::List(elements)) => {
            for element in elements {
                let element = match element {
                    Plain::Text(text) => text.clone(),
                    Plain::Int(number) => number.to_string(),
                    _ => return Err(misfit(name, "expected strings or integers")),
                };
                fields.insert(key(name, *keys, &element)?, Scalar::Bool(true));
            }
        }
        (Form::Map(keys, codec), Plain::Map(entries)) => {
            for (entry, value) in entries {
                let path = format!("{name}.{entry}");
                if fields.insert(key(name, *keys, entry)?, scalar(&path, codec, value)?).is_some() {
                    return Err(misfit(&path, "another entry has the same key"));
                }
            }
        }
        (Form::Counter, Plain::Counter(count) | Plain::Int(count)) => {
            fields.extend([counter::reset(&Fields::new(), name, *count).map_err(unstorable)?]);
        }
        (Form::List(codec), Plain::List(items)) => {
            let value = |(at, item)| scalar(&format!("{name}[{at}]"), codec, item);
            let values = items.iter().enumerate().map(value).collect::<Result<_, _>>()?;
            fields.extend(list::reset(&Fields::new(), name, values).map_err(unstorable)?);
        }
        (Form::Nested(declared), Plain::Map(members)) => {
            put_members(fields, &format!("{name}."), declared, members)?;
        }
        (Form::Counter, _) => return Err(misfit(name, "expected a counter")),
        (Form::List(_), _) => return Err(misfit(name, "expected a list")),
        (Form::Set(_) | Form::Map(..) | Form::Nested(_), _) => {
            return Err(misfit(name, "expected a map"));
        }
    }
    Ok(())
}

fn key(name: &str, keys: KeyCodec, element: &str) -> Result<String, ImportError> {
    let invalid = || misfit(&format!("{name}.{element}"), "the type has no such key");
    Ok(format!("{name}/{}", keys(element).ok_or_else(invalid)?))
}

fn scalar(path: &str, codec: &Codec, value: &Plain) -> Result<Scalar, ImportError> {
    let scalar = (codec.import)(value).ok_or_else(|| misfit(path, "the type has no such value"))?;
    match dropped(value, &(codec.export)(&scalar)) {
        Some(member) => Err(misfit(&format!("{path}{member}"), "the type has no such field")),
        None => Ok(scalar),
    }
}

/// Returns the path of a member that `given` has, and that its type has not `kept`.
fn dropped(given: &Plain, kept: &Plain) -> Option<String> {
    match (given, kept) {
        (Plain::Map(given), Plain::Map(kept)) => given.iter().find_map(|(key, given)| {
            // serde can leave out a member that is `None`.
            let missing = || (*given != Plain::Null).then(String::new);
            let rest = kept.get(key).map_or_else(missing, |kept| dropped(given, kept))?;
            Some(format!(".{key}{rest}"))
        }),
        (Plain::List(given), Plain::List(kept)) => {
            let mut items = given.iter().zip(kept).enumerate();
            items.find_map(|(at, (given, kept))| Some(format!("[{at}]{}", dropped(given, kept)?)))
        }
        _ => None,
    }
}
