//! Reads a snapshot: a directory, a file, or a complete tree as a stream.

use std::{mem, os::unix::ffi::OsStrExt as _, sync::Arc};

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use knot_core::{
    agent::files::{Entry, Item},
    model::Tree,
};
use rustic_core::{
    DataId, Id, TreeId,
    repofile::{Node, NodeType, SnapshotFile},
};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::{
    batch::{Batch, Fetched, Part, read_chunk},
    error::{Error, blocking},
    node,
    repository::{Indexed, Repository},
};

/// How many batches are fetched ahead for a restore.
const BATCHES_AHEAD: usize = 3;
/// How many chunks are fetched ahead for a single file. A chunk has at most 8 MiB.
const FILE_AHEAD: usize = 2;

/// A batch that is being fetched. As a task, it continues while the receiver of the stream is slow.
type Fetching = AbortOnDropHandle<Result<Fetched, Error>>;

/// An open snapshot. Paths in it begin with that of a [`Tree`]. Clones share it.
#[derive(Clone)]
pub struct Reader {
    pub(super) snapshot: Arc<SnapshotFile>,
    pub(super) indexed: Indexed,
    repository: Repository,
}

impl Reader {
    pub(super) async fn open(repository: &Repository, id: &str) -> Result<Self, Error> {
        let id = id.parse::<Id>()?.into();
        let opened = repository.with(move |open| Ok((open.get_file(&id)?, open.to_indexed()?)));
        let (snapshot, indexed): (SnapshotFile, _) = opened.await?;
        let snapshot = Arc::new(SnapshotFile { id, ..snapshot });
        Ok(Self { snapshot, indexed: Arc::new(indexed), repository: repository.clone() })
    }

    /// Returns the trees in the snapshot.
    pub fn trees(&self) -> Vec<Tree> {
        self.snapshot.paths.iter().filter_map(|path| path.strip_prefix('/')?.parse().ok()).collect()
    }

    /// Returns the entries of a directory, sorted. Their paths are only their names.
    ///
    /// # Errors
    /// [`Error::NotFound`], or the repository cannot be read.
    pub async fn list(&self, path: &[u8]) -> Result<Vec<Entry>, Error> {
        let directory = self.find(path, NodeType::Dir).await?;
        let entry = |node: Node| node::to_entry(join(b"", &node), &node);
        Ok(self.children(directory.subtree).await?.into_iter().filter_map(entry).collect())
    }

    /// Returns the size and the content of a regular file.
    ///
    /// # Errors
    /// [`Error::NotFound`], or the repository cannot be read.
    pub async fn file(
        self,
        path: &[u8],
    ) -> Result<(u64, impl Stream<Item = Result<Bytes, Error>> + use<>), Error> {
        let file = self.find(path, NodeType::File).await?;
        let chunks = stream::iter(file.content.unwrap_or_default());
        Ok((file.meta.size, chunks.map(move |id| self.clone().chunk(id)).buffered(FILE_AHEAD)))
    }

    /// Sends a tree as a stream, up to [`Item::End`] or until the receiver is dropped.
    ///
    /// # Errors
    /// The snapshot lacks the tree, or a part of it is missing or damaged.
    pub async fn send(&self, tree: &Tree, to: mpsc::Sender<Item>) -> Result<(), Error> {
        let (batches, mut fetching) = mpsc::channel::<Fetching>(BATCHES_AHEAD);
        let deliver = async move {
            while let Some(batch) = fetching.recv().await {
                let fetched = batch.await.map_err(|error| Error::Repository(error.to_string()))?;
                for item in fetched?.into_items() {
                    if to.send(item).await.is_err() {
                        return Ok(());
                    }
                }
            }
            Ok(())
        };
        tokio::try_join!(self.fetch_all(tree, batches), deliver).map(drop)
    }

    /// Cuts the stream of a tree into batches, and begins to fetch each once the queue has room.
    async fn fetch_all(&self, tree: &Tree, queue: mpsc::Sender<Fetching>) -> Result<(), Error> {
        let (mut entries, mut batch) = (self.walk(tree).await?, Batch::default());
        while let Some((entry, chunks)) = entries.try_next().await? {
            batch.add(Part::Item(Item::Entry(entry)), &self.indexed)?;
            let mut chunks = chunks.into_iter();
            loop {
                if batch.is_full() && !self.fetch(mem::take(&mut batch), &queue).await {
                    return Ok(());
                }
                let Some(id) = chunks.next() else { break };
                batch.add(Part::Chunk(id), &self.indexed)?;
            }
        }
        batch.add(Part::Item(Item::End), &self.indexed)?;
        self.fetch(batch, &queue).await;
        Ok(())
    }

    /// Returns `false` if the stream is no longer wanted.
    async fn fetch(&self, batch: Batch, queue: &mpsc::Sender<Fetching>) -> bool {
        let Ok(place) = queue.reserve().await else { return false };
        let fetch = batch.fetch(self.repository.clone(), Arc::clone(&self.indexed));
        place.send(AbortOnDropHandle::new(tokio::spawn(fetch)));
        true
    }

    /// Returns the entries of a tree in the order of a stream, each with its chunks.
    pub(super) async fn walk(
        &self,
        tree: &Tree,
    ) -> Result<stream::BoxStream<'_, Result<(Entry, Vec<DataId>), Error>>, Error> {
        let root = self.find(tree.to_string().as_bytes(), NodeType::Dir).await?;
        // Each pending node has the path of its directory, which the root lacks.
        let next = move |mut pending: Vec<(Option<Bytes>, Node)>| async move {
            while let Some((directory, node)) = pending.pop() {
                let path = directory.map(|directory| join(&directory, &node)).unwrap_or_default();
                let children = self.children(node.subtree).await?.into_iter().rev();
                pending.extend(children.map(|child| (Some(path.clone()), child)));
                if let Some(entry) = node::to_entry(path, &node) {
                    return Ok(Some(((entry, node.content.unwrap_or_default()), pending)));
                }
            }
            Ok(None)
        };
        Ok(stream::try_unfold(vec![(None, root)], next).boxed())
    }

    /// Returns the node at a path, without following symbolic links.
    async fn find(&self, path: &[u8], expected: NodeType) -> Result<Node, Error> {
        let what = if expected == NodeType::Dir { "directory" } else { "file" };
        let missing = || Error::NotFound(what, String::from_utf8_lossy(path).into_owned());
        let subtree = Some(self.snapshot.tree);
        let mut node = Node { node_type: NodeType::Dir, subtree, ..Node::default() };
        for name in path.split(|byte| *byte == b'/') {
            if !name.is_empty() {
                let mut children = self.children(node.subtree).await?.into_iter();
                node =
                    children.find(|child| child.name().as_bytes() == name).ok_or_else(missing)?;
            }
        }
        if node.node_type == expected { Ok(node) } else { Err(missing()) }
    }

    async fn children(&self, directory: Option<TreeId>) -> Result<Vec<Node>, Error> {
        let Some(directory) = directory else { return Ok(Vec::new()) };
        let indexed = Arc::clone(&self.indexed);
        blocking(move || Ok(indexed.get_tree(&directory)?.nodes)).await
    }

    async fn chunk(self, id: DataId) -> Result<Bytes, Error> {
        let indexed = Arc::clone(&self.indexed);
        blocking(move || read_chunk(&indexed, id)).await
    }
}

fn join(directory: &[u8], node: &Node) -> Bytes {
    let separator: &[u8] = if directory.is_empty() { b"" } else { b"/" };
    [directory, separator, node.name().as_bytes()].concat().into()
}
