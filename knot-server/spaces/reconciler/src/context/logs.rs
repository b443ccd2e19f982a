//! Provisioning logs and container output of spaces. The home stores them in its data directory,
//! for the last generations of each space.
//!
//! Of a long log, only the beginning and the end are kept: a head that is filled once, and a tail
//! of two files that are rotated. Every write goes to disk at once, so a killed server loses
//! nothing.

use std::{
    collections::BTreeMap,
    fs::{self, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use knot_core::{generation::Generation, secrets::Sealed};
use knot_facts::{disk::blocking, logs::Kind};
use tokio::sync::watch;
use uuid::Uuid;

/// Maximum size of the head, and of each of the two files of the tail, in bytes.
const MAX_PART_SIZE: u64 = 64 << 10;
/// Number of generations whose logs are kept for each space.
const MAX_GENERATIONS: usize = 5;
/// Marks where lines were omitted.
const OMISSION_MARK: &[u8] = b"\n[... some lines were omitted ...]\n";

/// The logs of all spaces of a home; clones share them.
#[derive(Clone, Debug)]
pub struct Logs {
    directory: PathBuf,
    written: Arc<watch::Sender<u64>>,
    secrets_version: Arc<AtomicU64>,
}

/// One log, for writing.
#[derive(Clone, Debug)]
pub struct Log {
    base: PathBuf,
    written: Arc<watch::Sender<u64>>,
}

impl Logs {
    /// Uses the logs in this directory, which is created when it is first needed.
    pub fn new(directory: PathBuf) -> Self {
        Self { directory, written: Arc::default(), secrets_version: Arc::default() }
    }

    /// Opens the log of a generation for appending. Removes the logs of old generations.
    pub fn open(&self, space: Uuid, generation: Generation, kind: Kind) -> Log {
        let mut generations = self.generations(space, kind);
        generations.push(generation);
        generations.sort_unstable();
        generations.dedup();
        let excess = generations.len().saturating_sub(MAX_GENERATIONS);
        for old in generations.into_iter().take(excess).filter(|old| *old != generation) {
            for kind in [Kind::Provision, Kind::Container] {
                self.log(space, old, kind).clear();
            }
            for file in [self.secrets_file(space, old), self.service_logs_file(space, old)] {
                remove(&file);
            }
        }
        self.log(space, generation, kind)
    }

    /// Like [`Self::open`], but empties the log first.
    pub fn replace(&self, space: Uuid, generation: Generation, kind: Kind) -> Log {
        let log = self.open(space, generation, kind);
        log.clear();
        log
    }

    /// Returns the generations that have a log of this kind, oldest first.
    pub fn generations(&self, space: Uuid, kind: Kind) -> Vec<Generation> {
        let directory = self.directory.join(space.to_string());
        let files = blocking(|| Vec::from_iter(fs::read_dir(directory).into_iter().flatten()));
        let names = files.into_iter().filter_map(|file| file.ok()?.file_name().into_string().ok());
        let mut found: Vec<Generation> = names
            .filter_map(|name| name.strip_suffix(extension(kind))?.strip_suffix('.')?.parse().ok())
            .collect();
        found.sort_unstable();
        found
    }

    /// Reads a log, as far as it is kept.
    ///
    /// # Errors
    /// The log does not exist, or cannot be read.
    pub fn read(&self, space: Uuid, generation: Generation, kind: Kind) -> io::Result<Vec<u8>> {
        blocking(|| self.log(space, generation, kind).read())
    }

    /// Returns a counter that changes whenever a log is written to.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.written.subscribe()
    }

    /// Removes all logs of a space.
    pub fn remove(&self, space: Uuid) {
        let directory = self.directory.join(space.to_string());
        warn_on_error(&directory, blocking(|| fs::remove_dir_all(&directory)));
    }

    /// Stores the values to mask in the logs of a generation. They are removed with these logs.
    pub(crate) fn store_secrets(&self, space: Uuid, generation: Generation, sealed: &Sealed) {
        overwrite(&self.secrets_file(space, generation), sealed.to_string().as_bytes());
        self.secrets_version.fetch_add(1, Ordering::SeqCst);
    }

    /// Returns a counter that changes after the values to mask were stored for any space.
    pub(crate) fn secrets_version(&self) -> u64 {
        self.secrets_version.load(Ordering::SeqCst)
    }

    pub(crate) fn secrets(&self, space: Uuid, generation: Generation) -> Option<Sealed> {
        blocking(|| fs::read_to_string(self.secrets_file(space, generation))).ok()?.parse().ok()
    }

    /// Stores how the newest generation has started its services.
    pub(crate) fn store_services(&self, space: Uuid, sealed: &Sealed) {
        overwrite(&self.services_file(space), sealed.to_string().as_bytes());
    }

    pub(crate) fn services(&self, space: Uuid) -> Option<Sealed> {
        blocking(|| fs::read_to_string(self.services_file(space))).ok()?.parse().ok()
    }

    fn services_file(&self, space: Uuid) -> PathBuf {
        self.directory.join(space.to_string()).join("services")
    }

    fn secrets_file(&self, space: Uuid, generation: Generation) -> PathBuf {
        self.directory.join(space.to_string()).join(format!("{generation}.secrets"))
    }

    /// Stores the masked logs of a generation's services, by their names. Those of other services stay.
    pub(crate) fn store_service_logs(
        &self,
        space: Uuid,
        generation: Generation,
        logs: &BTreeMap<String, String>,
    ) {
        let mut all = self.service_logs(space, generation);
        all.extend(logs.clone());
        let json = serde_json::to_vec(&all).unwrap_or_default();
        overwrite(&self.service_logs_file(space, generation), &json);
    }

    /// Returns the stored logs of a generation's services, by their names.
    pub(crate) fn service_logs(
        &self,
        space: Uuid,
        generation: Generation,
    ) -> BTreeMap<String, String> {
        let json =
            blocking(|| fs::read(self.service_logs_file(space, generation))).unwrap_or_default();
        serde_json::from_slice(&json).unwrap_or_default()
    }

    fn service_logs_file(&self, space: Uuid, generation: Generation) -> PathBuf {
        self.directory.join(space.to_string()).join(format!("{generation}.services"))
    }

    fn log(&self, space: Uuid, generation: Generation, kind: Kind) -> Log {
        let name = format!("{generation}.{}", extension(kind));
        let base = self.directory.join(space.to_string()).join(name);
        Log { base, written: Arc::clone(&self.written) }
    }
}

impl Log {
    /// Writes a line.
    pub fn line(&self, text: &str) {
        self.write(format!("{text}\n").as_bytes());
    }

    /// Writes bytes. A failure is only reported in the server's own log.
    pub fn write(&self, bytes: &[u8]) {
        warn_on_error(&self.base, blocking(|| self.try_write(bytes)));
        self.written.send_modify(|count| *count = count.wrapping_add(1));
    }

    fn try_write(&self, bytes: &[u8]) -> io::Result<()> {
        create_parent(&self.base)?;
        let room = MAX_PART_SIZE.saturating_sub(length(&self.base));
        let (first, rest) = split(bytes, room);
        append(&self.base, first)?;
        if rest.is_empty() {
            return Ok(());
        }
        let tail = self.part("tail");
        if length(&tail) + rest.len() as u64 <= MAX_PART_SIZE {
            return append(&tail, rest);
        }
        let older = self.part("older");
        if older.exists() || rest.len() as u64 > MAX_PART_SIZE {
            append(&self.part("cut"), b"")?;
        }
        if tail.exists() {
            fs::rename(&tail, &older)?;
        }
        let (_, last) = split(rest, (rest.len() as u64).saturating_sub(MAX_PART_SIZE));
        append(&tail, last)
    }

    fn read(&self) -> io::Result<Vec<u8>> {
        let mut all = fs::read(&self.base)?;
        if self.part("cut").exists() {
            all.extend_from_slice(OMISSION_MARK);
        }
        for part in ["older", "tail"] {
            all.extend(fs::read(self.part(part)).unwrap_or_default());
        }
        Ok(all)
    }

    fn clear(&self) {
        for part in ["cut", "older", "tail"] {
            remove(&self.part(part));
        }
        remove(&self.base);
    }

    fn part(&self, name: &str) -> PathBuf {
        let mut part = self.base.clone().into_os_string();
        part.push(format!("-{name}"));
        part.into()
    }
}

fn extension(kind: Kind) -> &'static str {
    match kind {
        Kind::Provision => "provision",
        Kind::Container => "container",
    }
}

fn create_parent(file: &Path) -> io::Result<()> {
    let create = |directory| fs::DirBuilder::new().recursive(true).mode(0o700).create(directory);
    file.parent().map_or(Ok(()), create)
}

fn length(path: &Path) -> u64 {
    fs::metadata(path).map_or(0, |file| file.len())
}

fn split(bytes: &[u8], at: u64) -> (&[u8], &[u8]) {
    let at = usize::try_from(at).unwrap_or(usize::MAX).min(bytes.len());
    bytes.split_at_checked(at).unwrap_or((bytes, &[]))
}

fn append(path: &Path, bytes: &[u8]) -> io::Result<()> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)?.write_all(bytes)
}

/// Replaces a file. Readers find the old content or the new one, also after a crash.
fn overwrite(file: &Path, bytes: &[u8]) {
    let mut new = file.as_os_str().to_owned();
    new.push(".new");
    let new = PathBuf::from(new);
    remove(&new);
    let written = blocking(|| {
        create_parent(&new)?;
        append(&new, bytes)?;
        fs::rename(&new, file)
    });
    warn_on_error(file, written);
}

fn remove(file: &Path) {
    warn_on_error(file, blocking(|| fs::remove_file(file)));
}

fn warn_on_error(path: &Path, result: io::Result<()>) {
    if let Err(error) = result
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(log = %path.display(), %error, "storing a space's log failed");
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SPACE: Uuid = Uuid::from_u128(1);

    fn generation(n: u64) -> Generation {
        Generation { term: 1, n }
    }

    #[test]
    fn logs_of_the_last_generations_are_kept() {
        let directory = tempfile::tempdir().unwrap();
        let logs = Logs::new(directory.path().join("logs"));
        let services = BTreeMap::from([("../db".to_owned(), "ready\n".to_owned())]);
        for n in 1..=7 {
            logs.store_service_logs(SPACE, generation(n), &services);
            logs.open(SPACE, generation(n), Kind::Provision).line(&format!("start {n}"));
        }
        assert!(logs.service_logs(SPACE, generation(2)).is_empty());
        assert_eq!(logs.service_logs(SPACE, generation(3)), services);
        let kept: Vec<_> = (3..=7).map(generation).collect();
        assert_eq!(logs.generations(SPACE, Kind::Provision), kept);
        assert!(logs.generations(SPACE, Kind::Container).is_empty());
        assert_eq!(logs.read(SPACE, generation(7), Kind::Provision).unwrap(), b"start 7\n");
        assert!(logs.read(SPACE, generation(2), Kind::Provision).is_err());
        logs.replace(SPACE, generation(7), Kind::Provision).line("again");
        assert_eq!(logs.read(SPACE, generation(7), Kind::Provision).unwrap(), b"again\n");
        logs.remove(SPACE);
        assert!(logs.generations(SPACE, Kind::Provision).is_empty());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        /// However it is written, a short log is kept completely, and a long one is kept within a
        /// bound: its beginning and its end.
        #[test]
        fn the_beginning_and_the_end_of_a_log_are_kept(
            pieces in prop::collection::vec(0_usize..200_000, 0..8),
        ) {
            let directory = tempfile::tempdir().unwrap();
            let logs = Logs::new(directory.path().to_owned());
            let log = logs.open(SPACE, generation(1), Kind::Container);
            let mut all: Vec<u8> = Vec::new();
            for length in pieces {
                let piece: Vec<u8> = (0..length).map(|n| (all.len() + n) as u8 ^ 0x55).collect();
                log.write(&piece);
                all.extend(piece);
            }
            let kept = log.read().unwrap_or_default();
            let part = MAX_PART_SIZE as usize;
            prop_assert!(kept.len() <= 3 * part + OMISSION_MARK.len());
            if all.len() <= 2 * part {
                prop_assert!(kept == all);
            } else {
                prop_assert!(kept.starts_with(&all[..part]));
                let end = kept.len().min(part / 2).min(all.len() - part);
                prop_assert!(kept.ends_with(&all[all.len() - end..]) || end == 0);
            }
        }
    }
}
