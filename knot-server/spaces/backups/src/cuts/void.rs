//! Lists of the objects that restores have voided, because an intruder may have written them.
//!
//! A list names its objects, so it holds in every copy of the store. An intruder can sign lists too. So
//! a list has no effect if another one names it. Its name is random, and no earlier list can know it.
//!
//! Times would not do, because a copy of the store gives each object a new one. Each new list voids
//! all earlier lists, and includes the trusted ones. A claim of a restore that no list names voids
//! its period instead.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Error, Source, Target};
use crate::bucket::Names;

const DIRECTORY: &str = "void";

#[derive(Serialize, Deserialize)]
struct List {
    objects: Names,
}

/// Makes a source hide the objects that the lists in its store name.
pub(crate) async fn hide(source: Source) -> Result<Source, Error> {
    let mut objects = source.bucket.list(DIRECTORY).await?;
    // The result is the same in any order. In this one, void lists are seldom read.
    objects.sort_by_key(|object| Reverse(object.created));
    let (mut lists, mut too_new) = (Vec::<(String, Names)>::new(), Vec::new());
    for object in objects {
        if lists.iter().any(|(_, names)| names.contains(&object.name)) {
            continue;
        }
        match source.read_valid(object.name.clone()).await {
            Ok(Some(List { objects })) => {
                lists.retain(|(name, _)| !objects.contains(name));
                lists.push((object.name, objects));
            }
            Ok(None) => {}
            Err(error @ Error::TooNew(_)) => too_new.push((object.name, error)),
            Err(error) => return Err(error),
        }
    }
    let mut void = Names::default();
    lists.iter().for_each(|(_, names)| void.add_all(names));
    match too_new.into_iter().find(|(name, _)| !void.contains(name)) {
        Some((_, error)) => Err(error),
        None => Ok(Source { bucket: source.bucket.without(void), ..source }),
    }
}

/// Returns the names of all objects that a source ignores.
pub(super) async fn ignored(source: &Source) -> Result<Names, Error> {
    let mut names = source.bucket.left_out();
    if !source.voided.is_empty() {
        for directory in ["claim", "cut", "server"] {
            let objects = source.bucket.list(directory).await?;
            let void = objects.iter().filter(|object| source.is_voided(object));
            void.for_each(|object| names.insert(&object.name));
        }
    }
    Ok(names)
}

/// Stores a list that replaces all those that `source` has. An intruder's list may name them, so
/// `objects` must include their content.
pub(super) async fn replace_all(
    source: &Source,
    target: &Target,
    mut objects: Names,
) -> Result<(), Error> {
    source.bucket.list(DIRECTORY).await?.iter().for_each(|list| objects.insert(&list.name));
    add(target, objects).await
}

/// Stores a further list.
pub(super) async fn add(target: &Target, objects: Names) -> Result<(), Error> {
    target.write(&format!("{DIRECTORY}/{}", Uuid::new_v4()), List { objects }).await
}
