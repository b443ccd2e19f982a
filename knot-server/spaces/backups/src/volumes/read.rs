//! Reads a snapshot: a directory, a file, or a complete tree as a stream.

use std::{os::unix::ffi::OsStrExt as _, sync::Arc};

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use knot_core::{agent::files::Entry, model::Tree};
use rustic_core::{
    DataId, Id, TreeId,
    repofile::{Node, NodeType, SnapshotFile},
};

use super::{
    batch::read_chunk,
    error::{Error, blocking},
    node,
    repository::{Indexed, Repository},
};

/// How many chunks are fetched ahead for a single file. A chunk has at most 8 MiB.
const FILE_AHEAD: usize = 2;

/// An open snapshot. Paths in it begin with that of a [`Tree`]. Clones share it.
#[derive(Clone)]
pub struct Reader {
    pub(super) snapshot: Arc<SnapshotFile>,
    pub(super) indexed: Indexed,
    pub(super) repository: Repository,
}

impl Reader {
    pub(super) async fn open(repository: &Repository, id: &str) -> Result<Self, Error> {
        let id = id.parse::<Id>()?.into();
        let opened = repository.with(move |open| Ok((open.get_file(&id)?, open.to_indexed()?)));
        let (snapshot, indexed): (SnapshotFile, _) = opened.await?;
        let snapshot = Arc::new(SnapshotFile { id, ..snapshot });
        Ok(Self { snapshot, indexed: Arc::new(indexed), repository: repository.clone() })
    }

    /// Opens an earlier snapshot of the same repository, which shares the index.
    pub(super) async fn open_earlier(&self, id: &str) -> Result<Self, Error> {
        let id = id.parse::<Id>()?.into();
        let snapshot: SnapshotFile = self.repository.with(move |open| open.get_file(&id)).await?;
        Ok(Self { snapshot: Arc::new(SnapshotFile { id, ..snapshot }), ..self.clone() })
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
        let entry = |node: Node| node::to_entry(node::name(&node), &node);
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

    /// Returns the node at a path, without following symbolic links.
    pub(super) async fn find(&self, path: &[u8], expected: NodeType) -> Result<Node, Error> {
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

    pub(super) async fn children(&self, directory: Option<TreeId>) -> Result<Vec<Node>, Error> {
        let Some(directory) = directory else { return Ok(Vec::new()) };
        let indexed = Arc::clone(&self.indexed);
        blocking(move || Ok(indexed.get_tree(&directory)?.nodes)).await
    }

    async fn chunk(self, id: DataId) -> Result<Bytes, Error> {
        let indexed = Arc::clone(&self.indexed);
        blocking(move || read_chunk(&indexed, id)).await
    }
}
