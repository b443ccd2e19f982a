//! The checkout: its place, paths in and around it, and the files that a configuration needs from it.
//!
//! A configuration names paths on the machine of its user. knot resolves them as if the checkout were
//! at `/workspaces/NAME` on that machine.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use knot_input::text;

use crate::{
    report::{Error, quote},
    shell::Budget,
};

/// The directory above the checkout.
pub(crate) const PARENT: &str = "/workspaces";
/// Maximum number of files that a configuration may name.
const MAX_FILES: usize = 96;
/// Maximum length of a path, in bytes.
pub(crate) const MAX_PATH: usize = 1024;

/// The contents of files by their paths in the checkout; `None` for a file that does not exist.
pub type Files = BTreeMap<String, Option<Vec<u8>>>;

/// The identity of a checkout.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Place {
    /// The name of its directory. In this crate, the path of the opened directory may follow it.
    pub name: String,
    /// The value of `${devcontainerId}`.
    pub id: String,
}

impl Place {
    /// Returns the absolute path of the checkout.
    pub(crate) fn root(&self) -> String {
        format!("{PARENT}/{}", self.directory())
    }

    /// Returns the name of the checkout's directory.
    pub(crate) fn directory(&self) -> &str {
        self.name.split('/').next().unwrap_or_default()
    }

    /// Returns the place for a configuration. It opens the directory that has its `.devcontainer`.
    pub(crate) fn opening(&self, config: &str) -> Self {
        let folder = config.strip_suffix("/.devcontainer.json");
        let folder = folder.or_else(|| Some(config.rsplit_once("/.devcontainer/")?.0));
        let name = [self.directory()].into_iter().chain(folder).collect::<Vec<_>>().join("/");
        Self { name, id: self.id.clone() }
    }

    /// Returns the absolute path of the opened directory.
    pub(crate) fn opened(&self) -> String {
        join(PARENT, &self.name)
    }

    /// Returns the name of the opened directory.
    pub(crate) fn opened_name(&self) -> &str {
        self.name.rsplit('/').next().unwrap_or_default()
    }

    /// Returns the absolute path of the directory that contains a file of the checkout.
    pub(crate) fn directory_of(&self, file: &str) -> String {
        join(&self.root(), &format!("./{file}/.."))
    }

    /// Returns the path in the checkout for an absolute one; empty for the checkout itself.
    pub(crate) fn inside(&self, absolute: &str) -> Option<String> {
        below(absolute, &self.root()).map(str::to_owned)
    }

    /// Returns the path in the checkout for one that is relative to `directory`, or why there is none.
    pub(crate) fn resolve(&self, directory: &str, path: &str) -> Result<String, String> {
        check_length(path)?;
        let is_elsewhere =
            path.starts_with('~') || path.contains("://") || path.starts_with("git@");
        let inside = self.inside(&join(directory, &path.replace('\\', "/")));
        let inside = inside.filter(|_| !is_elsewhere).ok_or_else(|| {
            let message =
                format!("`{}` is outside the repository: expected a path in it", quote(path));
            knot_input::lookalike::explain(&message, path)
        })?;
        check_length(&inside).map(|()| inside)
    }
}

/// Checks that a path or a name is short enough to be copied into each setting that depends on it.
pub(crate) fn check_length(text: &str) -> Result<(), String> {
    match text.len() <= MAX_PATH {
        true => Ok(()),
        false => Err(format!("`{}` is too long: expected at most {MAX_PATH} bytes", quote(text))),
    }
}

/// Returns a path as an absolute one without `.`, `..` and superfluous slashes.
pub(crate) fn join(directory: &str, path: &str) -> String {
    let directory = if path.starts_with('/') { "" } else { directory };
    let mut segments = Vec::new();
    for segment in directory.split('/').chain(path.split('/')) {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            name => segments.push(name),
        }
    }
    format!("/{}", segments.join("/"))
}

/// Returns the rest of a normalised path that is `directory`, or is in it.
pub(crate) fn below<'a>(path: &'a str, directory: &str) -> Option<&'a str> {
    match path.strip_prefix(directory)? {
        "" => Some(""),
        rest => rest.strip_prefix('/'),
    }
}

/// The files that the caller has read. Any other file counts as missing, and is noted as needed.
pub(crate) struct Checkout<'a> {
    pub(crate) place: &'a Place,
    /// The limit of all that these files produce. Each reading of a file counts.
    pub(crate) budget: Budget,
    files: &'a Files,
    needed: RefCell<BTreeSet<String>>,
}

impl<'a> Checkout<'a> {
    pub(crate) fn new(place: &'a Place, files: &'a Files) -> Self {
        Self { place, budget: Budget::default(), files, needed: RefCell::default() }
    }

    /// Returns the text of a file, if it exists.
    pub(crate) fn optional(&self, path: &str) -> Result<Option<String>, Error> {
        let mut needed = self.needed.borrow_mut();
        match self.files.get(path) {
            _ if path.is_empty() => Ok(None),
            Some(Some(content)) => {
                self.budget.spend(content.len()).map_err(|why| Error::new(path, &why))?;
                text::decode(content).map(Some).map_err(|why| Error::new(path, &why.to_string()))
            }
            Some(None) => Ok(None),
            None if self.files.len() + needed.len() >= MAX_FILES => {
                let why =
                    format!("the configuration names too many files: expected at most {MAX_FILES}");
                Err(Error::new(path, &why))
            }
            None => {
                needed.insert(path.to_owned());
                Ok(None)
            }
        }
    }

    /// Returns the text of a file that `source` names.
    pub(crate) fn required(&self, source: &str, path: &str) -> Result<String, Error> {
        self.optional(path)?.ok_or_else(|| {
            let why =
                format!("the file `{}` does not exist; add it, or correct the path", quote(path));
            Error::new(source, &why)
        })
    }

    /// Returns the files that were asked for, and that the caller has yet to read.
    pub(crate) fn needed(self) -> Vec<String> {
        self.needed.into_inner().into_iter().collect()
    }
}
