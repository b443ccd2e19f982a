//! The results that a revert may have, whichever version makes it.

use std::collections::BTreeMap;

use serde_json::Value;

use super::counts::is_counted;

/// The values of a document by path. An item has its name in the path, in place of its index or key.
type Facts<'a> = BTreeMap<String, &'a Value>;

pub(super) fn facts(path: String, value: &Value) -> Facts<'_> {
    let children: Vec<(String, &Value)> = match value {
        Value::Object(members) => members.iter().map(|(key, one)| (key.clone(), one)).collect(),
        Value::Array(items) if !path.ends_with("/notes") => {
            items.iter().map(|one| (one.to_string(), one)).collect()
        }
        _ => return Facts::from([(path, value)]),
    };
    let mut all = Facts::new();
    for (key, child) in children {
        let key = child.get("name").map_or(key, Value::to_string);
        all.extend(facts(format!("{path}/{key}"), child));
    }
    all
}

fn names(doc: &Value) -> Vec<&Value> {
    let lists = [&doc["list"], &doc["keyed"]].into_iter().filter_map(Value::as_array);
    lists.flatten().map(|item| &item["name"]).collect()
}

/// Checks a revert to the state `then`.
pub(super) fn check(then: &Value, before: &Value, after: &Value) {
    assert_eq!(names(after), names(then), "a list lacks its earlier items");
    let [then, before, after] = [then, before, after].map(|doc| facts(String::new(), doc));
    for (path, value) in &after {
        let last = before.get(path);
        // An item returns with its latest count and mark, which `Counts` checks.
        let has_grown = last.is_none() && is_counted(path);
        let is_earlier = last == Some(value) || then.get(path) == Some(value);
        assert!(is_earlier || has_grown, "{path} has become {value}");
        // Only the keys of the map `rights` are rights. The other members of its entries can return.
        let is_right = path.contains("/extra/rights/")
            || (path.starts_with("/rights/") && path.ends_with("/name"));
        assert!(!is_right || last.is_some(), "the removed right {path} has returned");
    }
    for path in before.keys().filter(|path| then.contains_key(*path)) {
        assert!(after.contains_key(path), "{path} was lost");
    }
}
