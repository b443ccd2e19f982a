//! Reads and writes the volumes and the home directory of a space as streams of files.
//!
//! The space has chosen every name and link in these trees. So each entry is opened relative to its
//! directory, without following a link or entering another mount.

mod directory;
mod metadata;
mod read;
#[cfg(test)]
mod tests;
mod write;

use std::{collections::BTreeMap, fs::File, io, path::PathBuf};

use knot_protocol::{
    agent::{
        Answer, Refusal,
        files::{Item, Request, Written, read_stamps},
    },
    clock::Timestamp,
    wire::{self, MAX_AGENT_FRAME, read_frame, write_frame},
};
use quinn::{RecvStream, SendStream};
use tokio::{
    io::{AsyncWriteExt as _, BufReader, BufWriter},
    runtime::Handle,
    task::spawn_blocking,
};
use uuid::Uuid;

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

    pub(crate) fn paths(&self) -> Vec<PathBuf> {
        self.paths.values().cloned().collect()
    }

    /// Answers one request.
    pub(crate) async fn serve(
        &self,
        request: Request,
        mut send: SendStream,
        receive: RecvStream,
    ) -> Result<(), wire::Error> {
        let root = match request {
            Request::Trees => {
                write_frame(&mut send, &Answer::Ready, MAX_AGENT_FRAME).await?;
                let trees: Vec<_> = self.paths.keys().collect();
                return write_frame(&mut send, &trees, MAX_AGENT_FRAME).await;
            }
            Request::Write { .. } if !self.writable => Err(io::ErrorKind::ResourceBusy.into()),
            Request::Read { tree } | Request::Write { tree } => self.open(tree),
        };
        let answer = match &root {
            Ok(_) => Answer::Ready,
            Err(error) => Answer::Refused { refusal: Refusal::Failed, why: error.to_string() },
        };
        write_frame(&mut send, &answer, MAX_AGENT_FRAME).await?;
        let receive = BufReader::with_capacity(BUFFER, receive);
        if matches!(request, Request::Read { .. }) {
            return Ok(send_tree(root?, send, receive).await?);
        }
        write_frame(&mut send, &receive_tree(root?, receive).await?, MAX_AGENT_FRAME).await
    }

    fn open(&self, tree: Uuid) -> io::Result<File> {
        directory::open_root(self.paths.get(&tree).ok_or(io::ErrorKind::NotFound)?)
    }
}

/// Sends a tree from another thread, which ends with the stream at the latest.
async fn send_tree(
    root: File,
    send: SendStream,
    mut receive: BufReader<RecvStream>,
) -> io::Result<()> {
    let known = read_stamps(&mut receive).await?;
    let (runtime, mut send) = (Handle::current(), BufWriter::with_capacity(BUFFER, send));
    let sent = spawn_blocking(move || {
        let mut emit = |item: Item| {
            runtime
                .block_on(write_frame(&mut send, &item, MAX_AGENT_FRAME))
                .map_err(io::Error::other)
        };
        read::read(&root, known, Timestamp::now, &mut emit)?;
        runtime.block_on(send.flush())
    });
    sent.await?
}

async fn receive_tree(root: File, mut receive: BufReader<RecvStream>) -> io::Result<Written> {
    let runtime = Handle::current();
    let next = move || runtime.block_on(read_frame(&mut receive, MAX_AGENT_FRAME)).ok().flatten();
    Ok(spawn_blocking(move || write::write(root, std::iter::from_fn(next))).await?)
}
