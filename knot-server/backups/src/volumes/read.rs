//! Reads a snapshot: a directory, a file, or a complete tree as a stream.

use std::{os::unix::ffi::OsStrExt as _, pin::pin, sync::Arc};

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use knot_core::{
    agent::files::{Entry, Item, MAX_DATA},
    model::Tree,
};
use rustic_core::{
    DataId, Id, IndexedFullStatus, TreeId,
    repofile::{BlobType, Node, NodeType, SnapshotFile},
};
use sha2::{Digest as _, Sha256};
use tokio::sync::mpsc;

use super::{
    error::{Error, blocking},
    node,
    repository::Repository,
};

/// How many entries and chunks are fetched ahead for a restore. A chunk has at most 8 MiB.
const RESTORE_AHEAD: usize = 16;
/// How many chunks are fetched ahead for a single file.
const FILE_AHEAD: usize = 2;

/// A repository with its index in memory.
pub(super) type Indexed = Arc<rustic_core::Repository<IndexedFullStatus>>;

/// An open snapshot. Paths in it begin with that of a [`Tree`]. Clones share it.
#[derive(Clone)]
pub struct Reader {
    pub(super) snapshot: Arc<SnapshotFile>,
    pub(super) indexed: Indexed,
    _repository: Repository,
}

/// An item of a stream, before its content is fetched.
enum Part {
    Entry(Entry),
    Chunk(DataId),
}

impl Reader {
    pub(super) async fn open(repository: &Repository, id: &str) -> Result<Self, Error> {
        let id = id.parse::<Id>()?.into();
        let opened = repository.with(move |open| Ok((open.get_file(&id)?, open.to_indexed()?)));
        let (snapshot, indexed): (SnapshotFile, _) = opened.await?;
        let snapshot = Arc::new(SnapshotFile { id, ..snapshot });
        Ok(Self { snapshot, indexed: Arc::new(indexed), _repository: repository.clone() })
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
        let parts = self.walk(tree).await?.map_ok(|(entry, chunks)| {
            let parts = [Part::Entry(entry)].into_iter().chain(chunks.into_iter().map(Part::Chunk));
            stream::iter(parts.map(Ok::<_, Error>))
        });
        let fetched = parts.try_flatten().map_ok(|part| self.fetch(part)).boxed();
        let mut fetched = pin!(fetched.try_buffered(RESTORE_AHEAD));
        while let Some(items) = fetched.try_next().await? {
            for item in items {
                if to.send(item).await.is_err() {
                    return Ok(());
                }
            }
        }
        to.send(Item::End).await.ok();
        Ok(())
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

    async fn fetch(&self, part: Part) -> Result<Vec<Item>, Error> {
        match part {
            Part::Entry(entry) => Ok(vec![Item::Entry(entry)]),
            Part::Chunk(id) => {
                let chunk = self.clone().chunk(id).await?;
                Ok(chunk.chunks(MAX_DATA).map(|data| Item::Data(chunk.slice_ref(data))).collect())
            }
        }
    }

    /// Returns a chunk after comparing it with its hash, which rustic does not do.
    async fn chunk(self, id: DataId) -> Result<Bytes, Error> {
        let indexed = Arc::clone(&self.indexed);
        blocking(move || {
            let chunk = indexed.get_blob_cached(&id.into(), BlobType::Data)?;
            if Id::new(Sha256::digest(&chunk).into()) != *id {
                return Err(Error::Repository(format!("chunk {id} differs from its hash")));
            }
            Ok(chunk)
        })
        .await
    }
}

fn join(directory: &[u8], node: &Node) -> Bytes {
    let separator: &[u8] = if directory.is_empty() { b"" } else { b"/" };
    [directory, separator, node.name().as_bytes()].concat().into()
}
