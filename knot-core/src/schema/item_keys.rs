//! The keys of structs in lists and maps. Their form needs no declaration.
//!
//! An item is a nested struct `name@` whose keys have the item's id as their first element: `hosts@.port/<id>`,
//! or `hosts@.tags/<id>/<element>`. So the part before the first `/` names the merge rule, as for any other key.
//!
//! An item of a list exists while `name@/<id>` has a position. An entry of a map exists while `name/<key>` has a
//! number. `incarnation.rs` describes the number in its id.

use std::{cell::OnceCell, collections::BTreeMap, iter::successors};

use super::{Fields, Scalar, incarnation};

/// Separates the name of a list or a map from that of a member. No declared key contains it.
const MEMBER: &str = "@.";
/// Follows the name of a text in its keys.
pub(crate) const TEXT_MARK: &str = "@~";

/// Returns whether a key holds a run of a text.
pub(crate) fn is_run(key: &str) -> bool {
    key.split_once('/').is_some_and(|(head, _)| head.ends_with(TEXT_MARK))
}

/// Returns the members of each item of the list or map `name`, by its id. Their keys lack the id.
pub(crate) fn split<'a>(fields: &'a Fields, name: &str) -> BTreeMap<&'a str, Fields> {
    // `/` is the character after `.`.
    by_item(fields.range(format!("{name}@.")..format!("{name}@/")))
}

/// Like [`split`], without the runs of texts. It takes no time for those.
pub(super) fn split_without_runs<'a>(fields: &'a Fields, name: &str) -> BTreeMap<&'a str, Fields> {
    let from = |first: String| fields.range(first..format!("{name}@/"));
    let heads = successors(Some(from(format!("{name}@."))), |rest| {
        let (run, _) = rest.clone().find(|(key, _)| is_run(key))?;
        // `0` is the character after `/`.
        Some(from(format!("{}0", run.split_once('/')?.0)))
    });
    by_item(heads.flat_map(|rest| rest.take_while(|(key, _)| !is_run(key))))
}

/// The members of the items of a list or a map. Most edits need no runs of texts, which can be many.
pub(super) struct StoredItems<'a> {
    fields: &'a Fields,
    pub(super) name: &'static str,
    without_runs: BTreeMap<&'a str, Fields>,
    whole: OnceCell<BTreeMap<&'a str, Fields>>,
}

impl<'a> StoredItems<'a> {
    pub(super) fn new(fields: &'a Fields, name: &'static str) -> Self {
        Self {
            fields,
            name,
            without_runs: split_without_runs(fields, name),
            whole: OnceCell::new(),
        }
    }

    /// Returns the members of an item, with or without the runs of its texts.
    pub(super) fn get(&self, id: &str, has_runs: bool) -> Option<&Fields> {
        if has_runs { self.whole() } else { &self.without_runs }.get(id)
    }

    pub(super) fn whole(&self) -> &BTreeMap<&'a str, Fields> {
        self.whole.get_or_init(|| split(self.fields, self.name))
    }
}

fn by_item<'a>(
    members: impl Iterator<Item = (&'a String, &'a Scalar)>,
) -> BTreeMap<&'a str, Fields> {
    let mut items = BTreeMap::<_, Fields>::new();
    for (key, value) in members {
        let Some((head, path)) = key.split_once('/') else { continue };
        let (id, key) = match path.split_once('/') {
            Some((id, rest)) => (id, format!("{head}/{rest}")),
            None => (path, head.to_owned()),
        };
        items.entry(id).or_default().insert(key, value.clone());
    }
    items
}

/// Returns the key that a member has in the item `id`. Reverses [`split`].
pub(crate) fn with_id(key: &str, id: &str) -> String {
    match key.split_once('/') {
        Some((head, rest)) => format!("{head}/{id}/{rest}"),
        None => format!("{key}/{id}"),
    }
}

/// Returns the keys of all members of one of the `items` from [`split`].
pub(super) fn keys_of(items: &BTreeMap<&str, Fields>, id: &str) -> Vec<String> {
    items.get(id).into_iter().flat_map(Fields::keys).map(|key| with_id(key, id)).collect()
}

/// Returns the id of the entry of a map that has this key and this number.
pub(crate) fn entry_id(key: &str, number: i64) -> String {
    format!("{}:{number}", key.replace('%', "%25").replace('/', "%2F"))
}

/// Returns the keys of all members of the entry `name/<key>`. An entry without a struct has none.
pub(super) fn members_of_entry(fields: &Fields, entry: &str) -> Vec<String> {
    let (name, key) = entry.split_once('/').unwrap_or_default();
    current_id(fields, name, key).map(|id| keys_of(&split(fields, name), &id)).unwrap_or_default()
}

/// Returns the number of items that contain a key, each inside the previous one.
pub(crate) fn depth(key: &str) -> usize {
    key.split_once('/').map_or(0, |(head, _)| head.matches(MEMBER).count())
}

/// Returns the id of the entry that a key of the map `name` has now.
pub(crate) fn current_id(fields: &Fields, name: &str, key: &str) -> Option<String> {
    incarnation::current(fields, name, "", key).map(|number| entry_id(key, number))
}

/// Returns the name of the list or map and the id of each item that contains a key, from the outermost one on. Only the
/// id of an entry has a `:`.
pub(super) fn owners(key: &str) -> impl Iterator<Item = (&str, &str)> {
    let (head, path) = key.split_once('/').unwrap_or_default();
    let names = head.match_indices(MEMBER).map(move |(end, _)| head.get(..end).unwrap_or_default());
    names.zip(path.split('/'))
}

/// Returns for each of the [`owners`] of a key whether it exists.
pub(super) fn owners_exist(fields: &Fields, key: &str) -> Vec<bool> {
    let (mut outer, mut all) = (String::new(), Vec::new());
    for (name, id) in owners(key) {
        all.push(match id.rsplit_once(':') {
            Some((entry, number)) => {
                let entry = entry.replace("%2F", "/").replace("%25", "%");
                let stored = incarnation::current(fields, name, &outer, &entry);
                number.parse::<i64>().is_ok_and(|number| stored == Some(number))
            }
            None => fields.contains_key(&format!("{name}@/{outer}{id}")),
        });
        outer.extend([id, "/"]);
    }
    all
}

/// Returns whether a key is a member of a removed item: a lasting one, or that of an edit concurrent with the removal.
pub(crate) fn is_left_over(fields: &Fields, key: &str) -> bool {
    owners_exist(fields, key).contains(&false)
}

/// Returns whether a key counts the resets of a list.
pub(crate) fn counts_resets(key: &str) -> bool {
    key.split_once('/').is_some_and(|(head, _)| head.ends_with('@'))
        && key.rsplit_once('/').is_some_and(|(_, last)| last.starts_with('#'))
}

/// Returns whether a key only keeps ids from being used again.
pub(crate) fn is_bookkeeping(key: &str) -> bool {
    counts_resets(key) || key.split_once('/').is_some_and(|(head, _)| head.ends_with("@#"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_runs_of_texts_are_left_out() {
        let fields = |keys: &[&str]| {
            Fields::from_iter(keys.iter().map(|key| (key.to_string(), Scalar::Null)))
        };
        let others =
            ["m@.a/1", "m@.b@~x/1", "m@.c/2/k", "m@.in@.z/1/x", "m@.z/1", "m@/1", "n@.a/1"];
        let runs = ["m@.b@~/1/r", "m@.b@~/2/r", "m@.in@.t@~/1/x/r", "m@.zz@~/3/r"];
        let all = fields(&[others.as_slice(), &runs].concat());
        assert_eq!(split_without_runs(&all, "m"), split(&fields(&others), "m"));
    }

    #[test]
    fn a_member_belongs_to_its_entry_whatever_the_key() {
        for entry in ["", "a", "a/b", "a%2Fb", "%25", "a:1", "#1", "x@.y"] {
            let id = entry_id(entry, 2);
            for member in ["m@.port", "m@.tags/", "m@.tags/a/b"] {
                let key = with_id(member, &id);
                let with = |number| {
                    let exists = (format!("m/{entry}"), Scalar::Int(number));
                    Fields::from([exists, (key.clone(), Scalar::Bool(true))])
                };
                assert_eq!(members_of_entry(&with(2), &format!("m/{entry}")), [key.as_str()]);
                assert!(!is_left_over(&with(2), &key) && is_left_over(&with(3), &key), "{key}");
                assert!(!is_bookkeeping(&key), "{key}");
            }
        }
    }
}
