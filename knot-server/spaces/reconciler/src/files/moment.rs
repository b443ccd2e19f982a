//! Captures the files of a running space as they all were at one moment, like a disk after a power cut.
//!
//! The home reads the changed files into a [`spool`], and then needs a [`proof`] that nothing has changed in between.
//! Only afterwards do the files travel, so neither a slow link nor a slow disk at the other end can stretch the moment
//! or a pause. Backups and copies of spaces use this. The last round of a move needs no proof: the space has stopped.

mod area;
mod live;
mod proof;
mod sheet;
mod spool;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, io, path::Path, time::Duration};

use bytes::Bytes;
use knot_core::{
    agent::files::{Scope, Stamp},
    clock::Timestamp,
    model::Tree,
};
use knot_facts::failure::Failure;
use tokio::time::Instant;

pub(crate) use self::{live::Live, sheet::cost};
use self::{proof::Proof, sheet::Sheet, spool::Spool};
use super::Items;
use crate::context::attempt::AttemptError;

/// With more changed bytes than this, most files travel before the capture.
pub(crate) const BULK: u64 = 32 << 20;
/// After a round of bulk that is this short, few files have changed again.
const SHORT_ROUND: Duration = Duration::from_secs(2);
/// Maximum number of rounds of bulk.
const MAX_ROUNDS: usize = 4;

/// The trees of a space whose programs may change them.
pub(crate) trait Origin {
    type Items: Items;
    /// Programs continue when this is dropped.
    type Pause;

    fn trees(&self) -> Vec<Tree>;

    /// Reads a tree.
    async fn read(&self, tree: &Tree, known: &[Stamp], scope: Scope) -> Result<Self::Items, Error>;

    /// Pauses all programs that can write to these trees. Returns the pause, and its deadline.
    async fn pause(
        &mut self,
        trees: &[Tree],
    ) -> Result<Result<(Self::Pause, Instant), Obstacle>, Error>;
}

/// The place that gets the files.
pub(crate) trait Receiver<O> {
    /// Returns the stamps of the files whose content it has.
    async fn known(&self, tree: &Tree) -> Vec<Stamp>;

    /// Returns whether it accepts at least this many bytes now.
    fn admits(&self, bytes: u64) -> bool;

    /// Takes the files as they come. They are from no moment, so users must never get them.
    async fn take_bulk(&mut self, origin: &O) -> Result<(), AttemptError>;
}

/// The reason why a capture has failed.
pub(crate) enum Error {
    /// The receiver has not admitted the files.
    NotAdmitted,
    /// More than the limit has changed, up to the entry with this path.
    TooMuch(Bytes),
    /// A volume was emptied after the files were opened, so they are no longer those of the space.
    Emptied,
    Spool(io::Error),
    Origin(AttemptError),
    Receiver(AttemptError),
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::Spool(error)
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        Self::Origin(failure.into())
    }
}

impl From<Error> for AttemptError {
    fn from(error: Error) -> Self {
        match error {
            Error::NotAdmitted | Error::TooMuch(_) => {
                Self::Interrupted("too many files have changed".to_owned())
            }
            Error::Emptied => Self::Interrupted("a volume was emptied meanwhile".to_owned()),
            Error::Spool(error) => Self::Refused(format!(
                "the home cannot set the changed files aside: {error}; an admin must free disk space there"
            )),
            Error::Origin(error) | Error::Receiver(error) => error,
        }
    }
}

/// The reason why files that keep changing could not be read at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// The platform cannot pause programs.
    Platform,
    /// The pause has failed, with this cause.
    Failed(String),
    /// Reading the files has outlasted the pause.
    TooLong,
}

/// A capture is not from one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Doubt {
    /// The problem of a file that has kept changing.
    pub(crate) example: String,
    pub(crate) obstacle: Obstacle,
}

/// The files of a space, on the home's disk. It lacks the content that the receiver has.
pub(crate) struct Capture {
    sheets: BTreeMap<Tree, Sheet>,
    content: Spool,
    /// The files have each change from before this time.
    pub(crate) time: Timestamp,
    pub(crate) doubt: Option<Doubt>,
}

impl Capture {
    pub(crate) fn trees(&self) -> Vec<Tree> {
        self.sheets.keys().cloned().collect()
    }

    /// Returns the stream of a tree.
    pub(crate) fn items(&self, tree: &Tree) -> Result<impl Items + use<'_>, Failure> {
        let sheet = self.sheets.get(tree);
        Ok(sheet.ok_or_else(|| Failure(format!("the space has no {tree}")))?.replay(&self.content))
    }
}

/// Captures the files. If many have changed, the receiver gets them first. The spool is in `directory`.
async fn capture<O: Origin>(
    origin: &mut O,
    receiver: &mut impl Receiver<O>,
    directory: &Path,
) -> Result<Capture, Error> {
    let (mut limit, mut previous, mut rounds) = (BULK, Duration::MAX, 0);
    let (mut last, mut busy_file) = (None, None);
    loop {
        match first_reading(origin, receiver, directory, limit).await {
            Ok(capture) if !receiver.admits(capture.content.len()) => {
                return Err(Error::NotAdmitted);
            }
            Ok(capture) => return Proof::new(origin, capture, busy_file).run().await,
            Err(Error::TooMuch(_)) if !receiver.admits(BULK) => return Err(Error::NotAdmitted),
            // The file has travelled and changed again, so it would after a further round too.
            Err(Error::TooMuch(path)) if last.as_ref() == Some(&path) => {
                (limit, busy_file) = (u64::MAX, Some(path));
                continue;
            }
            Err(Error::TooMuch(path)) => (last, rounds) = (Some(path), rounds + 1),
            Err(error) => return Err(error),
        }
        let began = Instant::now();
        receiver.take_bulk(origin).await.map_err(Error::Receiver)?;
        let took = began.elapsed();
        // The rest changes as fast as it travels.
        if rounds == MAX_ROUNDS || took < SHORT_ROUND || took > previous / 2 {
            limit = u64::MAX;
        }
        previous = took;
    }
}

async fn first_reading<O: Origin>(
    origin: &O,
    receiver: &impl Receiver<O>,
    directory: &Path,
    limit: u64,
) -> Result<Capture, Error> {
    let (time, mut content, mut sheets) =
        (Timestamp::now(), Spool::new(directory), BTreeMap::new());
    for tree in origin.trees() {
        let items = origin.read(&tree, &receiver.known(&tree).await, Scope::default()).await?;
        sheets.insert(tree, Sheet::read(items, &mut content, limit).await?);
    }
    Ok(Capture { sheets, content, time, doubt: None })
}
