//! The config file, which stores the server's address and API tokens between commands.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use knot_input::{lookalike, text};
use serde::{Deserialize, Serialize};

use super::failure::Failure;

/// The directory of the program's files: `$XDG_CONFIG_HOME/knot`, or `~/.config/knot`.
#[derive(Clone, Debug)]
pub(crate) struct ConfigDir(PathBuf);

impl ConfigDir {
    /// Returns the directory, which may not exist yet; `None` if the environment has no home
    /// directory.
    pub(crate) fn find() -> Option<Self> {
        let absolute = |name: &str| {
            let path = PathBuf::from(std::env::var_os(name)?);
            path.is_absolute().then_some(path)
        };
        let base =
            absolute("XDG_CONFIG_HOME").or_else(|| Some(absolute("HOME")?.join(".config")))?;
        Some(Self(base.join("knot")))
    }

    /// Uses this directory, for tests.
    #[cfg(test)]
    pub(crate) fn at(path: &Path) -> Self {
        Self(path.to_owned())
    }

    /// Returns the path of a file in the directory.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Reads a file; `None` if it does not exist.
    pub(crate) fn read(&self, name: &str) -> io::Result<Option<String>> {
        match text::read_file(&self.file(name)) {
            Err(error) if error.is_not_found() => Ok(None),
            other => Ok(Some(other?)),
        }
    }

    /// Replaces a file atomically, readable by its owner only. Concurrent readers see the old or
    /// the new content.
    pub(crate) fn write(&self, name: &str, text: &str) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
        let new = self.file(&format!(".{name}.{}", std::process::id()));
        // If it exists, a dead process with the same id left it.
        let _ = fs::remove_file(&new);
        let result = write_private(&new, text).and_then(|()| fs::rename(&new, self.file(name)));
        if result.is_err() {
            let _ = fs::remove_file(&new);
        }
        result
    }
}

fn write_private(path: &Path, text: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

/// Content of the config file.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Config {
    /// The server that you signed in to last.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) url: Option<String>,
    /// API tokens by URL. A token is sent only to the server that issued it, and to others of its
    /// cluster.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) tokens: BTreeMap<String, String>,
    /// The URLs whose tokens the user has supplied. Other programs may use these too, so `knot logout` revokes none.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) supplied: BTreeSet<String>,
    /// Fields that another version of the program wrote.
    #[serde(flatten)]
    other: toml::Table,
}

/// Name of the config file.
const CONFIG_FILE: &str = "config.toml";

impl Config {
    /// Reads the config file; returns an empty config if there is none. Warns if other users can
    /// read it.
    pub(crate) fn load(config_dir: Option<&ConfigDir>) -> Result<Self, Failure> {
        let Some(config_dir) = config_dir else { return Ok(Self::default()) };
        let path = config_dir.file(CONFIG_FILE);
        let text = config_dir
            .read(CONFIG_FILE)
            .map_err(|error| Failure::local(format!("cannot read {}: {error}", path.display())))?;
        let Some(text) = text else { return Ok(Self::default()) };
        let mode = fs::metadata(&path).map_or(0, |metadata| metadata.permissions().mode());
        if mode & 0o077 != 0 {
            let path = path.display();
            eprintln!(
                "knot: warning: other users can read your tokens in {path}: run `chmod 600 {path}`"
            );
        }
        toml::from_str(&text).map_err(|error| {
            let (number, line) = text::line_at(&text, error.span().unwrap_or_default().start);
            let (path, why) = (path.display(), lookalike::explain(error.message(), line));
            Failure::local(format!(
                "invalid config file {path}: line {number}: {why}; correct it, or delete it and sign in again"
            ))
        })
    }

    /// Writes the config file, readable by its owner only.
    pub(crate) fn store(&self, config_dir: Option<&ConfigDir>) -> Result<(), Failure> {
        let Some(config_dir) = config_dir else {
            return Err(Failure::local(
                "cannot store the config file: HOME is not set; set it, or use KNOT_URL and KNOT_TOKEN",
            ));
        };
        let failed = |error: &dyn std::fmt::Display| {
            Failure::local(format!(
                "cannot write {}: {error}",
                config_dir.file(CONFIG_FILE).display()
            ))
        };
        let text = toml::to_string(self).map_err(|error| failed(&error))?;
        config_dir.write(CONFIG_FILE, &text).map_err(|error| failed(&error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config_dir(at: &tempfile::TempDir) -> ConfigDir {
        ConfigDir(at.path().join("deep/knot"))
    }

    #[test]
    fn a_config_file_is_private_and_keeps_unknown_fields() {
        let at = tempfile::tempdir().unwrap();
        let config_dir = config_dir(&at);
        config_dir.write(CONFIG_FILE, "colour = 'green'\n").unwrap();
        let mut config = Config::load(Some(&config_dir)).unwrap();
        config.url = Some("https://a".to_owned());
        config.tokens.insert("https://a".to_owned(), "secret".to_owned());
        config.store(Some(&config_dir)).unwrap();

        let loaded = Config::load(Some(&config_dir)).unwrap();
        assert_eq!(loaded.url.as_deref(), Some("https://a"));
        assert_eq!(loaded.tokens["https://a"], "secret");
        assert_eq!(
            loaded.other["colour"].as_str(),
            Some("green"),
            "a field of another version is kept"
        );
        let mode = |path: PathBuf| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(config_dir.file(CONFIG_FILE)), 0o600);
        assert_eq!(mode(config_dir.0.clone()), 0o700);
        assert_eq!(fs::read_dir(&config_dir.0).unwrap().count(), 1, "no temporary file is left");
    }

    #[test]
    fn an_invalid_file_is_named() {
        let at = tempfile::tempdir().unwrap();
        let config_dir = config_dir(&at);
        config_dir.write(CONFIG_FILE, "url = [").unwrap();
        let failure = Config::load(Some(&config_dir)).err().unwrap();
        assert!(
            failure.to_string().contains("invalid config file")
                && failure.to_string().contains("config.toml"),
            "{failure}"
        );
    }
}
