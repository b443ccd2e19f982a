//! Reads a snapshot: a directory, a file, or a complete tree as a stream. Each read reports the damage that it meets.

use std::{
    collections::VecDeque,
    os::unix::ffi::OsStrExt as _,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use knot_core::{agent::files::Entry, model::Tree, replica::Replica};
use parking_lot::Mutex;
use rustic_core::{
    DataId, Id, TreeId,
    repofile::{BlobType, Node, NodeType, SnapshotFile},
};
use sha2::{Digest as _, Sha256};
use tokio::sync::OnceCell;

use super::{
    damage::{self, Damage},
    error::{Error, blocking},
    node,
    repository::{Indexed, Repository},
};

/// How many chunks are fetched ahead for a single file. A chunk has at most 8 MiB.
const FILE_AHEAD: usize = 2;
/// Maximum number of [`BadChunks`].
const MAX_BAD_CHUNKS: usize = 64;

/// The last chunks that this server could not read for a single file.
#[derive(Default)]
struct BadChunks(Mutex<VecDeque<DataId>>);

/// An open snapshot. Paths in it begin with that of a [`Tree`]. Clones share it.
#[derive(Clone)]
pub struct Reader {
    pub(super) snapshot: Arc<SnapshotFile>,
    pub(super) indexed: Indexed,
    pub(super) repository: Repository,
    /// The server that reports damage.
    witness: Option<Replica>,
    /// An index that also has the packs in [quarantine](super::soundness), once a read has needed it.
    spare: Arc<OnceCell<Option<Indexed>>>,
    has_met_damage: Arc<AtomicBool>,
}

impl Reader {
    pub(super) async fn open(
        repository: &Repository,
        id: &str,
        witness: Option<&Replica>,
    ) -> Result<Self, Error> {
        let id = id.parse::<Id>()?.into();
        let open = || repository.with(move |open| Ok((open.get_file(&id)?, open.to_indexed()?)));
        let mut opened = open().await;
        // Pruning may have replaced an index file.
        if opened.is_err() && !repository.has_outage() {
            opened = open().await;
        }
        let (snapshot, indexed): (SnapshotFile, _) = match opened {
            Ok(opened) => opened,
            Err(error) => return Err(judge(repository, witness, error, None).await),
        };
        Ok(Self {
            snapshot: Arc::new(SnapshotFile { id, ..snapshot }),
            indexed: Arc::new(indexed),
            repository: repository.clone(),
            witness: witness.cloned(),
            spare: Arc::default(),
            has_met_damage: Arc::default(),
        })
    }

    /// Opens an earlier snapshot of the same repository, which shares the index.
    pub(super) async fn open_earlier(&self, id: &str) -> Result<Self, Error> {
        let id = id.parse::<Id>()?.into();
        let snapshot = self.repository.with(move |open| open.get_file(&id)).await;
        let snapshot: SnapshotFile = self.judged(snapshot, None).await?;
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
        let chunks = file.content.unwrap_or_default();
        // A download that has begun can only break off. So known damage comes first, and a repeated request learns of it.
        let bad =
            self.witness.as_ref().map(|one| one.shared(BadChunks::default)).unwrap_or_default();
        let known = bad.0.lock().clone();
        let is_doubtful =
            |id: &&DataId| known.contains(id) || self.indexed.get_index_entry(*id).is_err();
        let probes =
            Vec::from_iter(chunks.iter().filter(is_doubtful).chain(chunks.first()).copied());
        for id in probes {
            self.chunk(id).await?;
        }
        let read = move |id| {
            let (reader, bad) = (self.clone(), Arc::clone(&bad));
            async move {
                let chunk = reader.chunk(id).await;
                if matches!(chunk, Err(Error::Damaged(..))) {
                    let mut bad = bad.0.lock();
                    bad.push_front(id);
                    bad.truncate(MAX_BAD_CHUNKS);
                }
                chunk
            }
        };
        Ok((file.meta.size, stream::iter(chunks).map(read).buffered(FILE_AHEAD)))
    }

    /// Returns the entry at a path. Its own path is only its name.
    ///
    /// # Errors
    /// [`Error::NotFound`], or the repository cannot be read.
    pub async fn entry(&self, path: &[u8]) -> Result<Entry, Error> {
        let node = self.node(path).await?;
        node::to_entry(node::name(&node), &node).ok_or_else(|| missing("file", path))
    }

    async fn find(&self, path: &[u8], expected: NodeType) -> Result<Node, Error> {
        let what = if expected == NodeType::Dir { "directory" } else { "file" };
        match self.node(path).await {
            Ok(node) if node.node_type == expected => Ok(node),
            Ok(_) | Err(Error::NotFound(..)) => Err(missing(what, path)),
            Err(error) => Err(error),
        }
    }

    /// Returns the node at a path, without following symbolic links.
    pub(super) async fn node(&self, path: &[u8]) -> Result<Node, Error> {
        let subtree = Some(self.snapshot.tree);
        let mut node = Node { node_type: NodeType::Dir, subtree, ..Node::default() };
        for name in path.split(|byte| *byte == b'/') {
            if !name.is_empty() {
                let mut children = self.children(node.subtree).await?.into_iter();
                let child = children.find(|child| child.name().as_bytes() == name);
                node = child.ok_or_else(|| missing("file", path))?;
            }
        }
        Ok(node)
    }

    pub(super) async fn children(&self, directory: Option<TreeId>) -> Result<Vec<Node>, Error> {
        let Some(directory) = directory else { return Ok(Vec::new()) };
        let pack = self.indexed.get_index_entry(&directory).ok().map(|entry| *entry.pack);
        let indexed = self.index_for(pack).await;
        self.judged(blocking(move || Ok(indexed.get_tree(&directory)?.nodes)).await, pack).await
    }

    pub(super) async fn chunk(&self, id: DataId) -> Result<Bytes, Error> {
        let pack = self.indexed.get_index_entry(&id).ok().map(|entry| *entry.pack);
        let indexed = self.index_for(pack).await;
        self.judged(blocking(move || read_chunk(&indexed, id)).await, pack).await
    }

    /// Returns the index for data in this pack; `None` stands for data that the usual index lacks.
    async fn index_for(&self, pack: Option<Id>) -> Indexed {
        if pack.is_none() {
            let read = || async {
                self.repository.with(|open| open.to_indexed_checked()).await.ok().map(Arc::new)
            };
            if let Some(spare) = self.spare.get_or_init(read).await {
                return Arc::clone(spare);
            }
        }
        Arc::clone(&self.indexed)
    }

    /// Passes on the result of a read from a pack, and reports damage.
    pub(super) async fn judged<T>(
        &self,
        result: Result<T, Error>,
        pack: Option<Id>,
    ) -> Result<T, Error> {
        let error = match result {
            Ok(value) => return Ok(value),
            Err(error) => judge(&self.repository, self.witness.as_ref(), error, pack).await,
        };
        self.has_met_damage.fetch_or(matches!(error, Error::Damaged(..)), Relaxed);
        Err(error)
    }

    pub(super) fn has_met_damage(&self) -> bool {
        self.has_met_damage.load(Relaxed)
    }
}

fn missing(what: &'static str, path: &[u8]) -> Error {
    Error::NotFound(what, String::from_utf8_lossy(path).into_owned())
}

/// Returns a chunk after comparing it with its hash, which rustic does not do. Blocks.
pub(super) fn read_chunk(indexed: &Indexed, id: DataId) -> Result<Bytes, Error> {
    let chunk = indexed.get_blob_cached(&id.into(), BlobType::Data)?;
    if Id::new(Sha256::digest(&chunk).into()) != *id {
        return Err(Error::Repository(format!("chunk {id} differs from its hash")));
    }
    Ok(chunk)
}

/// Turns the error of a read into [`Error::Damaged`] if all requests had an answer, and reports that.
async fn judge(
    repository: &Repository,
    witness: Option<&Replica>,
    error: Error,
    pack: Option<Id>,
) -> Error {
    let why = match error {
        Error::Repository(why) if !repository.has_outage() => why,
        error => return error,
    };
    let (repository, pack) = (repository.name.clone(), pack.map(|id| id.to_hex().to_string()));
    let damage = Damage { repository, pack };
    // In a quarantine, the writer knows what the index lacks.
    if let Some(replica) = witness
        && (damage.pack.is_some()
            || damage::repair(replica, &damage.repository).quarantine.is_none())
    {
        damage::report(replica, &damage).await;
    }
    Error::Damaged(damage.into(), why)
}
