//! Translates between the paths of a space and those of its backups. It uses the mount points of the last start, and
//! needs no home.

use std::collections::{BTreeMap, BTreeSet};

use knot_backups::volumes::catalogue;
use knot_core::{
    agent::workspace::OTHER_VOLUMES,
    model::{Repository, Space, SystemVolume, Tree},
    replica::{Doc, Replica},
};
use knot_engine::Platform;
use knot_facts::{backups::coverage::template_of, layout::Places};
use knot_input::repository::Url;
use knot_server_state::problem::{Code, Problem};

/// The names in a path.
type Names = Vec<Vec<u8>>;

/// Where the trees of a space's backups are in the space.
#[derive(Debug, Default)]
pub struct Paths {
    /// The paths of the trees in backups.
    roots: BTreeSet<Names>,
    /// The tree at each mount point.
    mounts: BTreeMap<Names, Names>,
    /// The directory in which terminals open.
    folder: Option<Names>,
    home: Option<Names>,
    /// Whether all mount points are below the home directory, whose own path only the home knows.
    is_local: bool,
}

impl Paths {
    /// Reads the paths of a space.
    pub fn of(replica: &Replica, space: &Doc<Space>) -> Self {
        let template = template_of(replica, space).as_deref().cloned().unwrap_or_default();
        let is_local = template.platform == Platform::Local.as_str();
        let Places { mounts, home, folder } = Places::of(replica, space, &template, None);
        let (top, home, folder) = if is_local {
            let url = space.repository.as_ref().and_then(|one| Url::parse(&one.url).ok());
            (Tree::Home, Some(String::new()), url.map(|url| url.name()))
        } else {
            let checkout = mounts.get(&Tree::Volume(Repository::VOLUME.to_owned()));
            let checkout = checkout.filter(|_| space.repository.is_some()).cloned();
            (Tree::Volume(SystemVolume::Current("").to_string()), home, folder.or(checkout))
        };
        let mounts = [(top, String::new())].into_iter().chain(mounts);
        let snapshots = catalogue::of_space(replica, space.id());
        Self {
            roots: snapshots.iter().flat_map(|one| one.roots.keys()).map(names).collect(),
            mounts: mounts.map(|(tree, at)| (names(at), names(tree.to_string()))).collect(),
            folder: folder.or(home.clone()).map(names),
            home: home.map(names),
            is_local,
        }
    }

    /// Returns the path in a backup for one that a user has typed. A path that begins like those of backups is one.
    ///
    /// # Errors
    /// The path is relative to a directory that is not known.
    pub fn in_backup(&self, typed: &[u8]) -> Result<Vec<u8>, Problem> {
        let plain = names(typed);
        let is_own = |root: &Names| plain.starts_with(root) || root.starts_with(&plain);
        if !typed.starts_with(b".") && (plain.is_empty() || self.roots.iter().any(is_own)) {
            return Ok(plain.join(&b'/'));
        }
        let (base, rest) = match typed {
            [b'/', ..] => (Some(&Names::new()), typed),
            [b'~', rest @ ..] if matches!(rest, [] | [b'/', ..]) => (self.home.as_ref(), rest),
            _ => (self.folder.as_ref(), typed),
        };
        let base = base.ok_or_else(|| {
            let typed = String::from_utf8_lossy(typed);
            let detail = format!(
                "cannot find `{typed}`: the home directory is unknown, so write the whole path"
            );
            Problem::new(Code::NotFound, detail)
        })?;
        let path = names([&base.join(&b'/'), rest].join(&b'/'));
        let mut mounts = self.mounts.iter().rev();
        let found = mounts.find_map(|(at, tree)| Some([tree, path.strip_prefix(&**at)?].concat()));
        Ok(found.unwrap_or_default().join(&b'/'))
    }

    /// Returns the place of a backup's path in the space: a directory, `/` or `~`, and the path below that. Returns `None`
    /// if the space's own container does not have it.
    pub fn in_space(&self, path: &[u8]) -> Option<(&'static str, Vec<u8>)> {
        let (path, of_services) = (names(path), names(OTHER_VOLUMES));
        let mut mounts = self.mounts.iter().filter(|(at, _)| !at.starts_with(&of_services));
        let found =
            mounts.find_map(|(at, tree)| Some([at, path.strip_prefix(&**tree)?].concat()))?;
        Some((if self.is_local { "~" } else { "/" }, found.join(&b'/')))
    }

    /// Like [`Paths::in_space`], as one text.
    pub fn shown(&self, path: &[u8]) -> Option<String> {
        let (top, below) = self.in_space(path)?;
        Some(format!("{}/{}", top.trim_matches('/'), String::from_utf8_lossy(&below)))
    }
}

/// Returns the tree that has a path of a backup.
pub(super) fn tree_of(path: &[u8]) -> Option<Tree> {
    let names = names(path);
    (1..=2).find_map(|count| String::from_utf8(names.get(..count)?.join(&b'/')).ok()?.parse().ok())
}

/// Splits a path, and resolves `.` and `..`.
fn names(path: impl AsRef<[u8]>) -> Names {
    let mut names = Names::new();
    for name in path.as_ref().split(|byte| *byte == b'/') {
        match name {
            b"" | b"." => {}
            b".." => drop(names.pop()),
            name => names.push(name.to_vec()),
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paths() -> Paths {
        let mounts = [
            ("", "volumes/.system"),
            ("/.volumes/db", "volumes/db"),
            ("/root", "volumes/home"),
            ("/workspaces/app", "volumes/checkout"),
            ("/workspaces/app/data", "volumes/data"),
        ];
        Paths {
            roots: mounts.map(|(_, tree)| names(tree)).into(),
            mounts: mounts.map(|(at, tree)| (names(at), names(tree))).into(),
            folder: Some(names("/workspaces/app")),
            home: Some(names("/root")),
            is_local: false,
        }
    }

    #[test]
    fn users_type_the_paths_of_the_space_or_those_of_the_backup() {
        for (typed, expected) in [
            ("src/main.rs", "volumes/checkout/src/main.rs"),
            ("./src//main.rs", "volumes/checkout/src/main.rs"),
            (".", "volumes/checkout"),
            (".env", "volumes/checkout/.env"),
            ("home/index.html", "volumes/checkout/home/index.html"),
            ("data/rows", "volumes/data/rows"),
            ("database", "volumes/checkout/database"),
            ("../../../etc/motd", "volumes/.system/etc/motd"),
            ("~/.bashrc", "volumes/home/.bashrc"),
            ("~old", "volumes/checkout/~old"),
            ("/root", "volumes/home"),
            ("/volumes/db/base", "volumes/db/base"),
            ("./volumes/db", "volumes/checkout/volumes/db"),
            ("volumes", "volumes"),
            ("", ""),
        ] {
            assert_eq!(paths().in_backup(typed.as_bytes()), Ok(expected.into()), "{typed}");
        }
        assert!(Paths { home: None, ..paths() }.in_backup(b"~/notes").is_err());
    }

    #[test]
    fn only_the_volumes_of_services_have_no_path_in_the_space() {
        let shown = ["volumes/data/rows", "volumes/.system/etc", "volumes/db", "volumes"]
            .map(|path| paths().shown(path.as_bytes()).unwrap_or_default());
        assert_eq!(shown, ["/workspaces/app/data/rows", "/etc", "", ""]);
    }
}
