//! Serves the volumes, the system and the home directory of a space as streams of files.

use std::{collections::BTreeMap, fs::File, io, path::PathBuf};

use bytes::Bytes;
use knot_protocol::net::lanes::{Receiver, Sender};
use knot_protocol::{
    agent::{
        Answer, Refusal,
        files::{Item, Request, Written, read_stamps},
    },
    clock::Timestamp,
    wire::{self, MAX_AGENT_FRAME, read_frame, write_data_frame, write_frame},
};
use rustix::process::geteuid;
use tokio::{
    io::{AsyncWriteExt as _, BufReader, BufWriter},
    runtime::Handle,
    task::spawn_blocking,
};
use uuid::Uuid;

use crate::{
    system,
    tree::{read, write},
};

/// Size of the buffer of a stream, in bytes. Many small files share one write.
const BUFFER: usize = 128 << 10;

/// The trees that this agent serves.
#[derive(Debug, Default)]
pub struct Trees {
    paths: BTreeMap<Uuid, PathBuf>,
    writable: bool,
}

impl Trees {
    /// Serves the directories at these paths. They may be writable only if nothing else uses them.
    pub fn new(paths: BTreeMap<Uuid, PathBuf>, writable: bool) -> Self {
        Self { paths, writable }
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

    /// Answers one request.
    pub(crate) async fn serve(
        &self,
        request: Request,
        mut send: Sender,
        receive: Receiver,
    ) -> Result<(), wire::Error> {
        let root = match request {
            Request::Trees => {
                write_frame(&mut send, &Answer::Ready, MAX_AGENT_FRAME).await?;
                // Only root can read all of a system. Otherwise a helper does.
                let is_readable = |tree: &&Uuid| !self.is_system(**tree) || geteuid().is_root();
                let trees: Vec<_> = self.paths.keys().filter(is_readable).collect();
                return write_frame(&mut send, &trees, MAX_AGENT_FRAME).await;
            }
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
            return Ok(send_tree(root?, self.is_system(tree), send, receive).await?);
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
    send: Sender,
    mut receive: BufReader<Receiver>,
) -> io::Result<()> {
    let known = read_stamps(&mut receive).await?;
    let (runtime, mut send) = (Handle::current(), BufWriter::with_capacity(BUFFER, send));
    let sent = spawn_blocking(move || {
        let empty = Item::Data(Bytes::new());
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
            true => system::read(&root, known, &mut emit)?,
            false => read::read(&root, known, Timestamp::now, &mut emit)?,
        }
        runtime.block_on(send.flush())
    });
    sent.await?
}

async fn receive_tree(root: File, mut receive: BufReader<Receiver>) -> io::Result<Written> {
    let runtime = Handle::current();
    let next = move || runtime.block_on(read_frame(&mut receive, MAX_AGENT_FRAME)).ok().flatten();
    Ok(spawn_blocking(move || write::write(root, std::iter::from_fn(next))).await?)
}
