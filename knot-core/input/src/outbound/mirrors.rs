//! Registries that replace others.

use std::collections::BTreeMap;

use super::entries;
use crate::{Invalid, address, keyword};

/// The mirror of each registry: a host, and perhaps a path before the names of repositories.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mirrors(BTreeMap<String, (String, String)>);

impl Mirrors {
    /// Parses a list of `REGISTRY=HOST` or `REGISTRY=HOST/PATH`.
    ///
    /// # Errors
    /// An entry is invalid, or a registry has two mirrors.
    pub fn parse(list: &str) -> Result<Self, Invalid> {
        const WHY: &str = "expected REGISTRY=HOST/PATH, such as ghcr.io=registry.example.org/ghcr, with a host that serves HTTPS";
        if list.contains('@') {
            return Err(Invalid(
                "a mirror cannot have a login here: add it with `knot secret`".to_owned(),
            ));
        }
        let list = list.split('=').map(str::trim).collect::<Vec<_>>().join("=");
        let mut all = BTreeMap::new();
        for entry in entries(&list) {
            let pair = entry.split_once('=').and_then(|(from, to)| place(from).zip(place(to)));
            let pair = pair.filter(|((_, path), _)| path.is_empty());
            let ((registry, _), mirror) =
                pair.ok_or_else(|| Invalid::value("mirror", entry, WHY))?;
            if all.insert(registry, mirror).is_some() {
                return Err(Invalid::value("mirror", entry, "this registry has a mirror already"));
            }
        }
        Ok(Self(all))
    }

    /// Returns the host and the repository to ask instead, if the registry has a mirror.
    pub fn find(&self, registry: &str, repository: &str) -> Option<(&str, String)> {
        let (host, path) = self.0.get(&place(registry)?.0)?;
        Some((host.as_str(), format!("{path}{repository}")))
    }
}

/// Returns a host, and a path that is empty or ends with a slash.
fn place(text: &str) -> Option<(String, String)> {
    let text =
        format!("{}/", keyword::normal(text).trim_start_matches("https://").trim_end_matches('/'));
    let (host, path) = text.split_once('/')?;
    let is_name = |name: &str| {
        name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
    };
    let is_valid =
        address::dialable(host, 443).is_some() && path.split_terminator('/').all(is_name);
    is_valid.then(|| (host.trim_end_matches(":443").to_owned(), path.to_owned()))
}
