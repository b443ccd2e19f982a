//! Collects a server's identity and configuration for a backup, and puts them on another machine.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use knot_backups::cuts::server_files::ServerFiles;
use knot_core::{file, net::identity};
use toml::{Table, Value};

use crate::{
    config::{Config, StoreLocation},
    data::make_private,
};

/// The largest file to include, in bytes.
const MAX_FILE_SIZE: u64 = 1 << 20;
/// The directory with the state of spaces whose agents users start themselves.
const MANUAL: &str = "manual";
/// The directory for files that the configuration names, and that the new machine lacks.
const NAMED: &str = "restored-files";

/// Reads the files of this server that a backup contains.
pub fn collect(config: &Config) -> io::Result<ServerFiles> {
    // A database server may be lost with the machine, so a restored server begins with SQLite.
    let text = config.toml_with(&StoreLocation::Sqlite.to_string());
    let mut table = text.parse().map_err(io::Error::other)?;
    let named =
        paths(&mut table).filter_map(|path| Some((path.clone(), read_small(path.as_ref())?)));
    let entries = fs::read_dir(config.data.join(MANUAL)).into_iter().flatten().flatten();
    let state = entries.filter_map(|one| {
        Some((Path::new(MANUAL).join(one.file_name()), read_small(&one.path())?))
    });
    Ok(ServerFiles {
        identity: fs::read(config.data.join(identity::FILE_NAME))?.into(),
        named: named.collect(),
        state: state.collect::<BTreeMap<_, _>>(),
        config: text,
    })
}

/// Writes all files except the identity and the configuration, and only below `data`. Returns the
/// configuration with the new paths.
pub(super) fn place(files: &ServerFiles, data: &Path) -> io::Result<String> {
    for (path, content) in &files.state {
        write(&data.join(MANUAL), path.file_name().unwrap_or_default().as_ref(), content)?;
    }
    let mut table = files.config.parse().map_err(io::Error::other)?;
    for path in paths(&mut table).filter(|path| !Path::new(path).exists()) {
        if let Some(content) = files.named.get(path) {
            let name = path.trim_start_matches('/').replace('/', "-");
            *path = write(&data.join(NAMED), name.as_ref(), content)?.display().to_string();
        }
    }
    Ok(table.to_string())
}

/// Returns all settings that are absolute paths. So no driver has to list its own.
fn paths(config: &mut Table) -> impl Iterator<Item = &mut String> {
    let sections = config.iter_mut().filter_map(|(_, section)| section.as_table_mut());
    sections.flat_map(paths_in)
}

fn paths_in(section: &mut Table) -> Vec<&mut String> {
    let paths = section.iter_mut().flat_map(|(_, value)| match value {
        Value::String(path) if path.starts_with('/') => vec![path],
        Value::Table(inner) => paths_in(inner),
        _ => Vec::new(),
    });
    paths.collect()
}

fn read_small(path: &Path) -> Option<Bytes> {
    path.metadata().ok().filter(|file| file.is_file() && file.len() <= MAX_FILE_SIZE)?;
    fs::read(path).ok().map(Bytes::from)
}

fn write(directory: &Path, name: &Path, content: &[u8]) -> io::Result<PathBuf> {
    make_private(directory)?;
    let path = directory.join(name);
    file::replace(&path, content).map(|()| path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{self, Flags};

    #[test]
    fn a_file_that_the_configuration_names_follows_it_to_a_new_machine() {
        let [old, new] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let load = |data: &Path, text: String| {
            fs::write(data.join(config::FILE), text).unwrap();
            Config::load(&Flags { data: Some(data.to_owned()), ..Flags::default() }).unwrap()
        };
        let token = old.path().join("token");
        fs::write(&token, "key=sesame").unwrap();
        fs::write(old.path().join(identity::FILE_NAME), "").unwrap();
        let text = format!(
            "[nomad]\naddress = 'http://nomad:4646'\ntoken_file = {token:?}\n\
             [nomad.csi.ceph]\nsecrets_file = {token:?}\nparameters = {{ pool = 'fast' }}"
        );
        let files = collect(&load(old.path(), text)).unwrap();
        drop(old);
        let config = load(new.path(), place(&files, new.path()).unwrap());
        let text = config.to_toml();
        assert_eq!(text.matches(NAMED).count(), 2, "{text}");
        assert!(text.contains("fast") && !text.contains("sesame"), "{text}");
    }
}
