//! Gives each setting of a service one form, and merges settings of that form.
//!
//! The form has maps instead of lists of `NAME=value`, volumes by target, and absolute paths. Only
//! commands, health checks and the values of `environment` still have variables.

use std::collections::BTreeMap;

use crate::{
    checkout::join,
    mount::Spelling,
    node::{Node, OVERHEAD},
    unset::{Unset, is_of_machine},
    variables::Scope,
};

/// Returns the one form of a setting whose shape is valid. Its relative paths start at `directory`.
pub(super) fn setting(
    key: &str,
    value: &Node,
    directory: &str,
    scope: Scope<'_>,
) -> Result<Node, String> {
    if ["env_file", "volumes"].contains(&key) {
        scope.budget.spend(value.one_or_many().len() * (directory.len() + 6 * OVERHEAD))?;
    }
    let value = match key {
        "command" | "entrypoint" => return Ok(replacing(value.clone())),
        _ if value.is_null() || key.starts_with("x-") => return Ok(Node::Null),
        "healthcheck" => return health_check(value, scope),
        "environment" => return environment(value, scope),
        "volumes" => return volumes(value, directory, scope),
        _ => scope.interpolate_all(value)?,
    };
    let names = || value.items().iter().filter_map(Node::text);
    Ok(match key {
        "depends_on" if !value.is_map() => {
            let how = map([("condition", text("service_started")), ("required", Node::Bool(true))]);
            map(names().map(|name| (name, how.clone())))
        }
        "networks" if !value.is_map() => map(names().map(|name| (name, Node::Null))),
        "extra_hosts" if value.is_map() => {
            let mut hosts = Vec::new();
            for (name, addresses) in value.entries() {
                scope.budget.spend(name.len() * addresses.one_or_many().len())?;
                let addresses = addresses.one_or_many().iter().filter_map(Node::text);
                hosts.extend(addresses.map(|address| Node::Text(format!("{name}={address}"))));
            }
            Node::List(hosts)
        }
        "env_file" => {
            let files = value.one_or_many().iter().map(|file| {
                let mut file = with_key("path", file);
                make_absolute(&mut file, "path", directory);
                (file.get("path").text().unwrap_or_default().to_owned(), replacing(file))
            });
            Node::map(files.collect())
        }
        "build" => {
            let mut build = with_key("context", &value);
            for key in ["args", "additional_contexts"] {
                let list = build.get(key);
                if !list.is_map() && !list.is_null() {
                    let pairs = list.items().iter().filter_map(Node::text).map(|pair| {
                        pair.split_once('=')
                            .map_or((pair, Node::Null), |(name, it)| (name, text(it)))
                    });
                    build =
                        Node::map([build.entries(), map([(key, map(pairs))]).entries()].concat());
                }
            }
            if let Node::Map(entries) = &mut build
                && let Some((_, contexts)) =
                    entries.iter_mut().find(|(key, _)| key == "additional_contexts")
            {
                scope.budget.spend(contexts.entries().len() * directory.len())?;
                *contexts = contexts.replaced(&mut |path| absolute(path, directory));
            }
            make_absolute(&mut build, "context", directory);
            merge(&mut build, map([("x-directory", text(directory))]));
            build
        }
        _ => value,
    })
}

/// Returns an item of `volumes`, in either syntax.
pub(super) fn spelling(volume: &Node) -> Spelling {
    volume.text().map_or_else(|| Spelling::long(volume), Spelling::short)
}

/// Makes the path in a map's key absolute, unless it is not a local one.
pub(super) fn make_absolute(map: &mut Node, key: &str, directory: &str) {
    if let Node::Map(entries) = map
        && let Some((_, Node::Text(path))) = entries.iter_mut().find(|(name, _)| name == key)
    {
        *path = absolute(path, directory);
    }
}

fn absolute(path: &str, directory: &str) -> String {
    match path.starts_with('~') || path.contains(':') {
        true => path.to_owned(),
        false => join(directory, &path.replace('\\', "/")),
    }
}

/// Merges the value of a later file into that of an earlier one: maps by key, and lists by appending.
pub(super) fn merge(earlier: &mut Node, later: Node) {
    merge_in("", earlier, later);
}

fn merge_in(parent: &str, earlier: &mut Node, later: Node) {
    if let Node::Override(inner) = earlier
        && !later.eq(&Node::Null)
    {
        *earlier = std::mem::take(inner);
    }
    match (earlier, later) {
        (Node::Map(earlier), Node::Map(later)) => {
            let keys = earlier.iter().enumerate().map(|(index, (key, _))| (key.clone(), index));
            let positions: BTreeMap<_, _> = keys.collect();
            for (key, value) in later {
                match positions.get(&key).and_then(|index| earlier.get_mut(*index)) {
                    // A variable without a value is inherited, and does not keep its earlier value.
                    Some((_, earlier)) if ["environment", "args"].contains(&parent) => {
                        *earlier = value;
                    }
                    Some((_, earlier)) => merge_in(&key, earlier, value),
                    None => earlier.push((key, value)),
                }
            }
        }
        (Node::List(earlier), Node::List(later)) => earlier.extend(later),
        (_, Node::Null) => {}
        (earlier, later) => *earlier = later,
    }
}

fn health_check(value: &Node, scope: Scope<'_>) -> Result<Node, String> {
    let entries = value.entries().iter().map(|(key, value)| match key.as_str() {
        "test" if !value.is_null() => Ok((key.clone(), replacing(value.plain().clone()))),
        _ => Ok((key.clone(), scope.interpolate_all(value)?)),
    });
    entries.collect::<Result<_, _>>().map(Node::Map)
}

/// Returns `environment` as a map. Its values keep their variables, and inherited ones are `Null`.
fn environment(value: &Node, scope: Scope<'_>) -> Result<Node, String> {
    if value.is_map() {
        return Ok(value.clone());
    }
    let mut entries = Vec::new();
    for entry in value.items().iter().filter_map(Node::text) {
        entries.push(match entry.split_once('=').filter(|(name, _)| !name.contains('$')) {
            Some((name, value)) => (name.to_owned(), text(value)),
            None => {
                let entry = scope.interpolate(entry)?;
                let pair = entry.split_once('=');
                let pair = pair.map(|(name, it)| (name.to_owned(), text(&it.replace('$', "$$"))));
                pair.unwrap_or((entry, Node::Null))
            }
        });
    }
    Ok(Node::map(entries))
}

/// Returns the volumes by target: each as it is `written`, as a `volume`, and with its `directory`.
fn volumes(value: &Node, directory: &str, scope: Scope<'_>) -> Result<Node, String> {
    let mut entries = Vec::new();
    for written in value.items() {
        let unset = Unset::default();
        let volume = scope.noting(&unset).interpolate_all(written)?;
        let mount = spelling(&volume);
        // The omission of such a mount shows its variables.
        let is_listed = mount.resolve("", scope.place, directory).is_ok_and(|it| it.is_of_host());
        let unset = unset.take();
        let is_explained = is_listed && unset.iter().all(|name| is_of_machine(name));
        unset.iter().filter(|_| !is_explained).for_each(|name| scope.note_unset(name));
        let entry = map([
            ("written", if unset.is_empty() { &volume } else { written }.clone()),
            ("volume", volume),
            ("directory", text(directory)),
        ]);
        entries.push((join("", &mount.target), replacing(entry)));
    }
    Ok(Node::map(entries))
}

/// Returns a map as it is, and any other value as the one entry of a map.
fn with_key(key: &str, value: &Node) -> Node {
    if value.is_map() { value.clone() } else { map([(key, value.clone())]) }
}

/// Returns a value that replaces the values of earlier files.
pub(super) fn replacing(value: Node) -> Node {
    if matches!(value, Node::Override(_)) { value } else { Node::Override(Box::new(value)) }
}

fn map<'a>(entries: impl IntoIterator<Item = (&'a str, Node)>) -> Node {
    Node::map(entries.into_iter().map(|(key, value)| (key.to_owned(), value)).collect())
}

fn text(text: &str) -> Node {
    Node::Text(text.to_owned())
}
