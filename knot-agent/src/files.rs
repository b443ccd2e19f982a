//! Serves the volumes, the system and the home directory of a space as streams of files.

use std::{collections::BTreeMap, fs::File, io, mem, path::PathBuf, thread};

use bytes::Bytes;
use knot_protocol::{
    agent::{
        Answer, Refusal,
        files::{Item, Request, Scope, Written, read_stamps},
    },
    clock::Timestamp,
    wire::{self, MAX_AGENT_FRAME, read_frame, write_data_frame, write_frame},
};
use rustix::process::{geteuid, nice};
use tokio::{
    io::{AsyncWriteExt as _, BufReader, BufWriter},
    runtime::Handle,
    task::spawn_blocking,
};
use uuid::Uuid;

use crate::{
    stream::{Receiver, Sender},
    system,
    tree::{
        read::{self, Wanted},
        write,
    },
};

/// Size of the buffer of a stream, in bytes. Many small files share one write.
const BUFFER: usize = 128 << 10;
/// How much lower the priority of reading is. Next to a busy program, it gets about a tenth of a core.
const NICENESS: i32 = 10;

/// The trees that this agent serves.
#[derive(Debug)]
pub struct Trees {
    paths: BTreeMap<Uuid, PathBuf>,
    writable: bool,
    /// Decides whether a change of a volume is too recent for a stamp.
    clock: fn() -> Timestamp,
}

impl Default for Trees {
    fn default() -> Self {
        Self::new(BTreeMap::new(), false, Timestamp::now)
    }
}

impl Trees {
    /// Serves the directories at these paths. They may be writable only if nothing else uses them.
    pub fn new(paths: BTreeMap<Uuid, PathBuf>, writable: bool, clock: fn() -> Timestamp) -> Self {
        Self { paths, writable, clock }
    }

    /// Returns the paths of all trees except for a system.
    pub(crate) fn paths(&self) -> Vec<PathBuf> {
        self.paths.values().filter(|path| !system::is_root(path)).cloned().collect()
    }

    /// Returns the directory in which a helper has each tree.
    pub(crate) fn directories(&self) -> io::Result<BTreeMap<Uuid, PathBuf>> {
        let directory = |path: &PathBuf| match system::is_root(path) {
            true => system::open(path).map(|_| system::visited_root().to_owned()),
            false => Ok(path.clone()),
        };
        self.paths.iter().map(|(tree, path)| Ok((*tree, directory(path)?))).collect()
    }

    /// Answers [`Request::Trees`].
    pub(crate) async fn list(&self, send: &mut Sender) -> Result<(), wire::Error> {
        write_frame(send, &Answer::Ready, MAX_AGENT_FRAME).await?;
        // Only root can read all of a system. Otherwise a helper does.
        let is_readable = |tree: &&Uuid| !self.is_system(**tree) || geteuid().is_root();
        let trees: Vec<_> = self.paths.keys().filter(is_readable).collect();
        write_frame(send, &trees, MAX_AGENT_FRAME).await
    }

    /// Answers one request.
    pub(crate) async fn serve(
        &self,
        request: Request,
        scope: Scope,
        mut send: Sender,
        receive: Receiver,
    ) -> Result<(), wire::Error> {
        let root = match request {
            Request::Trees => return self.list(&mut send).await,
            Request::Write { tree } if !self.writable || self.is_system(tree) => {
                Err(io::ErrorKind::ResourceBusy.into())
            }
            Request::Read { tree } | Request::Write { tree } => self.open(tree),
        };
        let answer = match &root {
            Ok(_) => Answer::Ready,
            Err(error) => Answer::Refused { refusal: Refusal::Failed, why: error.to_string() },
        };
        write_frame(&mut send, &answer, MAX_AGENT_FRAME).await?;
        let receive = BufReader::with_capacity(BUFFER, receive);
        if let Request::Read { tree } = request {
            // A user or a paused space may be waiting for a helper.
            let yields = !self.writable;
            let now = self.clock;
            return Ok(
                send_tree(root?, self.is_system(tree), yields, scope, now, send, receive).await?
            );
        }
        write_frame(&mut send, &receive_tree(root?, receive).await?, MAX_AGENT_FRAME).await
    }

    fn is_system(&self, tree: Uuid) -> bool {
        self.paths.get(&tree).is_some_and(|path| system::is_root(path))
    }

    fn open(&self, tree: Uuid) -> io::Result<File> {
        system::open(self.paths.get(&tree).ok_or(io::ErrorKind::NotFound)?)
    }
}

/// Sends a tree from another thread, which ends with the stream at the latest.
async fn send_tree(
    root: File,
    is_system: bool,
    yields: bool,
    scope: Scope,
    now: fn() -> Timestamp,
    send: Sender,
    mut receive: BufReader<Receiver>,
) -> io::Result<()> {
    let mut wanted = Wanted { known: read_stamps(&mut receive).await?, scope };
    let (runtime, mut send) = (Handle::current(), BufWriter::with_capacity(BUFFER, send));
    let mut work = move || -> io::Result<()> {
        let (wanted, empty) = (mem::take(&mut wanted), Item::Data(Bytes::new()));
        let mut emit = |item: Item| {
            let sent = match &item {
                Item::Data(data) => {
                    runtime.block_on(write_data_frame(&mut send, &empty, data, MAX_AGENT_FRAME))
                }
                item => runtime.block_on(write_frame(&mut send, item, MAX_AGENT_FRAME)),
            };
            sent.map_err(io::Error::other)
        };
        match is_system {
            true => system::read(&root, wanted, &mut emit)?,
            false => read::read(&root, wanted, now, &mut emit)?,
        }
        runtime.block_on(send.flush())
    };
    spawn_blocking(move || if yields { at_low_priority(work) } else { work() }).await?
}

/// Calls `work` once, on a new thread: an unprivileged thread cannot raise its priority again.
fn at_low_priority(mut work: impl FnMut() -> io::Result<()> + Send) -> io::Result<()> {
    let lowered = || {
        // On Linux, this affects only the calling thread.
        nice(NICENESS).ok();
        work()
    };
    let ended = thread::scope(|scope| {
        thread::Builder::new().spawn_scoped(scope, lowered).map(thread::ScopedJoinHandle::join)
    });
    match ended {
        Ok(result) => result.map_err(|_| io::Error::other("the reader has crashed"))?,
        // The space has reached its limit of processes.
        Err(_) => work(),
    }
}

async fn receive_tree(root: File, mut receive: BufReader<Receiver>) -> io::Result<Written> {
    let runtime = Handle::current();
    let next = move || runtime.block_on(read_frame(&mut receive, MAX_AGENT_FRAME)).ok().flatten();
    Ok(spawn_blocking(move || write::write(root, std::iter::from_fn(next))).await?)
}

#[cfg(test)]
mod tests {
    use rustix::process::getpriority_process;

    use super::*;

    #[test]
    fn only_the_reading_has_a_low_priority() {
        let (before, mut during) = (getpriority_process(None).unwrap(), Vec::new());
        let work = || -> io::Result<()> {
            during.push(getpriority_process(None)?);
            Ok(())
        };
        at_low_priority(work).unwrap();
        assert_eq!(during, [(before + NICENESS).min(19)]);
        assert_eq!(getpriority_process(None).unwrap(), before);
    }
}
