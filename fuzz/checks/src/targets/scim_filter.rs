//! Filters and paths of SCIM, as identity providers send them in queries and patches.

#[allow(dead_code)]
#[path = "../../../../knot-server/front/handlers/src/scim/filter.rs"]
mod filter;
#[path = "../../../../knot-server/front/handlers/src/scim/patch.rs"]
mod patch;

use serde_json::{Value, json};

use self::filter::{Filter, Path};

fn user() -> Value {
    json!({
        "id": "7", "userName": "Anna", "active": true, "name": {"givenName": "Anna"},
        "emails": [{"type": "work", "value": "a@b"}, {"type": "home", "value": "c@d"}],
    })
}

/// A filter is read to its end: a further comparison counts, and `or` is never ignored.
fn check_filter(text: &str) {
    let Some(filter) = Filter::parse(text) else { return };
    let and = |more| Filter::parse(&format!("{text} and {more}")).expect("both parts are valid");
    assert_eq!(and("active eq true").matches(&user()), filter.matches(&user()));
    assert!(!and("active eq false").matches(&user()));
    assert_eq!(Filter::parse(&format!("{text} or active eq true")), None);
    assert!(!filter.matches(&json!({})));
}

/// Any text in quotes is a value, which selects only the user who has it.
fn check_value(text: &str) {
    let filter = format!("externalId eq {}", Value::from(text));
    let filter = Filter::parse(&filter).expect("a JSON string is a valid value");
    assert!(filter.matches(&json!({"externalId": text})));
    assert!(!filter.matches(&json!({"externalId": format!("{text} ")})));
}

/// A patch changes only the attribute that its path names.
fn check_path(text: &str) {
    let Some(path) = Path::parse(text) else { return };
    for operator in ["add", "replace", "remove"] {
        let Value::Object(mut before) = user() else { unreachable!() };
        let mut after = before.clone();
        let operations = json!({"Operations": [{"op": operator, "path": text, "value": "x"}]});
        patch::apply(&mut after, &operations).ok();
        for resource in [&mut before, &mut after] {
            resource.retain(|name, _| !name.eq_ignore_ascii_case(&path.attribute));
        }
        assert_eq!(after, before);
    }
}

pub fn check(text: &str) {
    check_filter(text);
    check_value(text);
    check_path(text);
}
