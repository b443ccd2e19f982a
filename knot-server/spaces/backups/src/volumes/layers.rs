//! Turns a snapshot into streams, in which earlier snapshots fill its gaps.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use knot_core::{
    agent::files::{Entry, Item, Kind},
    model::Tree,
};
use knot_records::Snapshot;
use rustic_core::{DataId, repofile::Node};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use super::{
    batch::{Batch, Fetched, Part},
    error::Error,
    gaps::Extent,
    node,
    read::Reader,
};

/// How many batches are fetched ahead for a restore.
const BATCHES_AHEAD: usize = 3;
/// Maximum number of paths in [`Losses`].
const MAX_NAMED: usize = 20;

/// A batch that is being fetched. As a task, it continues while the receiver of the stream is slow.
type Fetching = AbortOnDropHandle<Result<Fetched, Error>>;
/// The nodes at one path, each with the position of its layer.
type Versions = Vec<(usize, Node)>;

/// An open snapshot above the earlier ones that have its missing files.
#[derive(Clone)]
pub struct Layers {
    layers: Vec<(Reader, Extent)>,
    /// The chunks whose files streams leave out. With `None`, damage ends a stream.
    damaged: Option<Arc<BTreeSet<DataId>>>,
}

/// The files and the contents of directories that a [salvage](Layers::salvage) leaves out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Losses {
    /// Their number.
    pub count: usize,
    /// The first paths, with that of their tree. Those of directories end with `/`.
    pub paths: Vec<String>,
}

/// An entry, and the place of its content.
pub(super) struct Found {
    pub(super) entry: Entry,
    pub(super) chunks: Vec<DataId>,
    layer: usize,
    /// Whether this is a directory whose listing is damaged.
    is_unlisted: bool,
}

/// Takes a snapshot as it is.
impl From<Reader> for Layers {
    fn from(reader: Reader) -> Self {
        Self { layers: vec![(reader, Extent::default())], damaged: None }
    }
}

impl Layers {
    pub(super) fn new(reader: Reader, snapshot: &Snapshot) -> Self {
        Self { layers: vec![(reader, Extent::of(snapshot))], damaged: None }
    }

    /// Adds a snapshot that is older than all others.
    pub(super) fn add(&mut self, reader: Reader, snapshot: &Snapshot) {
        self.layers.push((reader, Extent::of(snapshot)));
    }

    pub(super) fn in_repository(&self, name: &str) -> Option<&Reader> {
        self.layers.iter().map(|(reader, _)| reader).find(|reader| reader.repository.name == name)
    }

    /// Returns the trees, including those that the newest snapshot has missed.
    pub fn trees(&self) -> Vec<Tree> {
        let mut trees = BTreeSet::new();
        for (layer, (reader, _)) in self.layers.iter().enumerate() {
            trees.extend(reader.trees().into_iter().filter(|tree| {
                self.layers
                    .iter()
                    .take(layer)
                    .all(|(_, newer)| newer.lacks(tree.to_string().as_bytes()))
            }));
        }
        trees.into_iter().collect()
    }

    /// Sends a tree as a stream, up to [`Item::End`] or until the receiver is dropped.
    ///
    /// # Errors
    /// No snapshot has the tree, or a part of it is missing or damaged.
    pub async fn send(&self, tree: &Tree, to: mpsc::Sender<Item>) -> Result<(), Error> {
        self.send_path(tree.to_string().as_bytes(), to).await
    }

    /// Like [`Layers::send`], for the file or the directory at any path.
    pub(super) async fn send_path(&self, path: &[u8], to: mpsc::Sender<Item>) -> Result<(), Error> {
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
        tokio::try_join!(self.fetch_all(path, batches), deliver).map(drop)
    }

    /// Returns whether a read has failed with [`Error::Damaged`].
    pub fn has_met_damage(&self) -> bool {
        self.layers.iter().any(|(reader, _)| reader.has_met_damage())
    }

    /// Reads these trees completely. Returns layers whose streams leave out what is damaged, and what that is.
    ///
    /// # Errors
    /// The repository fails, or no file is left.
    pub async fn salvage(&self, trees: &[Tree]) -> Result<(Self, Losses), Error> {
        let mut rest = Self { layers: self.layers.clone(), damaged: Some(Arc::default()) };
        let mut damaged = BTreeSet::new();
        for tree in trees {
            damaged.extend(rest.find_damaged(tree).await?);
        }
        rest.damaged = Some(Arc::new(damaged));
        let (mut losses, mut has_data) = (Losses::default(), false);
        for tree in trees {
            let mut entries = rest.walk(tree).await?;
            while let Some(found) = entries.try_next().await? {
                if !found.is_unlisted && !rest.omits(&found) {
                    has_data |= !found.chunks.is_empty();
                    continue;
                }
                let path = String::from_utf8_lossy(&found.entry.path);
                let is_inner = found.entry.kind == Kind::Directory && !path.is_empty();
                let path =
                    format!("{tree}/{}{}", path.escape_debug(), if is_inner { "/" } else { "" });
                losses.paths.extend((losses.count < MAX_NAMED).then_some(path));
                losses.count += 1;
            }
        }
        if losses.count > 0 && !has_data {
            return Err(Error::NothingLeft);
        }
        Ok((rest, losses))
    }

    async fn find_damaged(&self, tree: &Tree) -> Result<Vec<DataId>, Error> {
        let (mut entries, mut damaged) = (self.walk(tree).await?, Vec::new());
        let mut batches = BTreeMap::<usize, Batch>::new();
        while let Some(Found { chunks, layer, .. }) = entries.try_next().await? {
            let (reader, batch) = (self.reader(layer)?, batches.entry(layer).or_default());
            for id in chunks {
                batch.add(Part::Chunk(id), &reader.indexed);
                if batch.is_full() {
                    damaged.extend(mem::take(batch).damaged(reader).await?);
                }
            }
        }
        for (layer, batch) in batches {
            damaged.extend(batch.damaged(self.reader(layer)?).await?);
        }
        Ok(damaged)
    }

    fn omits(&self, found: &Found) -> bool {
        self.damaged.as_ref().is_some_and(|all| found.chunks.iter().any(|id| all.contains(id)))
    }

    /// Cuts the stream of a tree into batches, and begins to fetch each once the queue has room.
    async fn fetch_all(&self, path: &[u8], queue: mpsc::Sender<Fetching>) -> Result<(), Error> {
        let (mut entries, mut batch) =
            (self.walk_from(Bytes::copy_from_slice(path)).await?, Batch::default());
        let mut reader = self.reader(0)?;
        while let Some(found) = entries.try_next().await? {
            if self.omits(&found) {
                continue;
            }
            let Found { entry, chunks, layer, .. } = found;
            let previous = mem::replace(&mut reader, self.reader(layer)?);
            if previous.repository.name != reader.repository.name
                && !fetch(previous, mem::take(&mut batch), &queue).await
            {
                return Ok(());
            }
            batch.add(Part::Item(Item::Entry(entry)), &reader.indexed);
            let mut chunks = chunks.into_iter();
            loop {
                if batch.is_full() && !fetch(reader, mem::take(&mut batch), &queue).await {
                    return Ok(());
                }
                let Some(id) = chunks.next() else { break };
                batch.add(Part::Chunk(id), &reader.indexed);
            }
        }
        batch.add(Part::Item(Item::End), &reader.indexed);
        fetch(reader, batch, &queue).await;
        Ok(())
    }

    /// Returns the entries of a tree in the order of a stream.
    pub(super) async fn walk(
        &self,
        tree: &Tree,
    ) -> Result<stream::BoxStream<'_, Result<Found, Error>>, Error> {
        self.walk_from(tree.to_string().into()).await
    }

    /// Like [`Layers::walk`], for the file or the directory at any path.
    pub(super) async fn walk_from(
        &self,
        root: Bytes,
    ) -> Result<stream::BoxStream<'_, Result<Found, Error>>, Error> {
        let mut versions = Versions::new();
        for (layer, (reader, _)) in self.layers.iter().enumerate() {
            match reader.node(&root).await {
                Err(Error::NotFound(..)) => {}
                node => versions.push((layer, node?)),
            }
        }
        if self.choose(&root, &versions).is_none() {
            return Err(Error::NotFound("directory", String::from_utf8_lossy(&root).into_owned()));
        }
        let prefix = root.len() + 1;
        // Each pending entry shares the path of its directory with its neighbours.
        let next = move |mut pending: Vec<(Bytes, Bytes, Versions)>| async move {
            while let Some((directory, name, versions)) = pending.pop() {
                let path = join(&directory, &name);
                let Some((layer, node)) = self.choose(&path, &versions) else { continue };
                let mut is_unlisted = false;
                if node.is_dir() {
                    let children = self.children(&path, &versions, layer).await;
                    is_unlisted =
                        self.damaged.is_some() && matches!(children, Err(Error::Damaged(..)));
                    let children = if is_unlisted { BTreeMap::new() } else { children? };
                    let children = children.into_iter().rev();
                    pending.extend(children.map(|(name, versions)| (path.clone(), name, versions)));
                }
                if let Some(entry) = node::to_entry(path.slice(prefix.min(path.len())..), node) {
                    let chunks = node.content.clone().unwrap_or_default();
                    return Ok(Some((Found { entry, chunks, layer, is_unlisted }, pending)));
                }
            }
            Ok(None)
        };
        Ok(stream::try_unfold(vec![(Bytes::new(), root, versions)], next).boxed())
    }

    /// Returns the newest version that was read to its end, or else the newest part of one. Returns `None`
    /// for an entry that was deleted.
    fn choose<'a>(&self, path: &[u8], versions: &'a Versions) -> Option<(usize, &'a Node)> {
        let mut part = None;
        for (layer, (_, extent)) in self.layers.iter().enumerate() {
            match versions.iter().find(|(of, _)| *of == layer) {
                Some((_, node)) if extent.lacks(path) => part = part.or(Some((layer, node))),
                Some((_, node)) => return Some((layer, node)),
                None if extent.may_lack(path) => {}
                None => break,
            }
        }
        part
    }

    /// Lists a directory in the `chosen` layer, and in earlier ones as long as they can fill a gap.
    async fn children(
        &self,
        path: &[u8],
        versions: &Versions,
        chosen: usize,
    ) -> Result<BTreeMap<Bytes, Versions>, Error> {
        let mut children = BTreeMap::<_, Versions>::new();
        for (layer, (reader, extent)) in self.layers.iter().enumerate().skip(chosen) {
            let directory =
                versions.iter().find(|(of, _)| *of == layer).and_then(|(_, one)| one.subtree);
            for child in reader.children(directory).await? {
                let versions = children.entry(node::name(&child));
                versions.or_insert_with(|| Vec::with_capacity(1)).push((layer, child));
            }
            if !extent.has_gap_in(path) {
                break;
            }
        }
        Ok(children)
    }

    fn reader(&self, layer: usize) -> Result<&Reader, Error> {
        let reader = self.layers.get(layer).map(|(reader, _)| reader);
        reader.ok_or_else(|| Error::NotFound("layer", layer.to_string()))
    }
}

/// Returns `false` if the stream is no longer wanted.
async fn fetch(reader: &Reader, batch: Batch, queue: &mpsc::Sender<Fetching>) -> bool {
    let Ok(place) = queue.reserve().await else { return false };
    let fetch = batch.fetch(reader.clone());
    place.send(AbortOnDropHandle::new(tokio::spawn(fetch)));
    true
}

fn join(directory: &[u8], name: &[u8]) -> Bytes {
    let separator: &[u8] = if directory.is_empty() { b"" } else { b"/" };
    [directory, separator, name].concat().into()
}

impl Reader {
    /// Sends a tree as a stream, up to [`Item::End`] or until the receiver is dropped.
    ///
    /// # Errors
    /// The snapshot lacks the tree, or a part of it is missing or damaged.
    pub async fn send(&self, tree: &Tree, to: mpsc::Sender<Item>) -> Result<(), Error> {
        Layers::from(self.clone()).send(tree, to).await
    }
}
