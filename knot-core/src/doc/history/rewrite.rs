//! Rewrites the changes of a document for a migration.
//!
//! Each result depends only on the change that it comes from, and on the ancestors of that change. So
//! servers that rewrite the same change get the same bytes, whatever else they hold, and they converge
//! afterwards as they would have before.
//!
//! A rewritten change keeps its author and its time, and gets a new hash. So do the revisions of templates.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    num::NonZeroU64,
    panic::{AssertUnwindSafe, catch_unwind},
};

use automerge::{
    ActorId, ExpandedChange,
    legacy::{Key, ObjectId, Op, OpId, OpType, SortedVec},
};
use sha2::{Digest as _, Sha256};

use super::{Change, History};
use crate::{
    clock::Timestamp,
    doc::{
        commit_message,
        layer::Node,
        scalar::to_automerge,
        validate::{self, InvalidChange, ValidChange},
    },
    id::{Author, ChangeHash},
    schema::Scalar,
};

/// The differences between a change and its rewritten form.
#[derive(Debug, Default)]
pub(crate) struct Rewrite {
    /// For some keys of the change, the key and value to write instead. All changes of a document must
    /// replace a key by the same key.
    pub(crate) replaced: BTreeMap<String, (String, Scalar)>,
    /// Further values, for keys that the change does not write.
    pub(crate) added: BTreeMap<String, Scalar>,
}

/// A rewritten change.
struct Rewritten {
    change: ValidChange,
    layer: u32,
    /// How far the counters of its operations have risen, to make room for added ones.
    shift: u64,
    /// The same for the changes that depend on it.
    next_shift: u64,
}

impl Rewritten {
    /// Returns the last operation that writes a key.
    fn operation(&self, key: &str) -> Option<OpId> {
        let change = &self.change.change;
        let operations = (change.start_op().get()..).zip(&self.change.operations);
        let (counter, _) = operations.filter(|(_, operation)| *operation.key == *key).last()?;
        Some(OpId(counter, change.actor_id().clone()))
    }
}

/// The rewritten changes by their old hashes.
type Done = HashMap<ChangeHash, Rewritten>;

impl History {
    /// Returns every change in its rewritten form with its old hash, dependencies first. Authors,
    /// times and concurrency stay as they are.
    ///
    /// # Errors
    /// A rewritten change exceeds the limits of the protocol.
    pub(crate) fn rewrite(
        &self,
        mut rule: impl FnMut(&Change) -> Rewrite,
    ) -> Result<Vec<(ChangeHash, ValidChange)>, InvalidChange> {
        let mut done = Done::new();
        for (layer, node) in self.nodes() {
            let rewritten = self.rewrite_one(layer, node, rule(&Change::of(node)), &done)?;
            done.insert(node.hash, rewritten);
        }
        let take = |(_, node): (u32, &Node)| Some((node.hash, done.remove(&node.hash)?.change));
        Ok(self.nodes().filter_map(take).collect())
    }

    fn rewrite_one(
        &self,
        layer: u32,
        node: &Node,
        rewrite: Rewrite,
        done: &Done,
    ) -> Result<Rewritten, InvalidChange> {
        let same_layer = |hash: &ChangeHash| done.get(hash).filter(|other| other.layer == layer);
        let shifts = node.parents.iter().filter_map(same_layer).map(|parent| parent.next_shift);
        let shift = shifts.max().unwrap_or(0);
        let added = u64::try_from(rewrite.added.len()).unwrap_or(u64::MAX);
        let next_shift = shift.saturating_add(added);
        let renamed = |hash: ChangeHash| done.get(&hash).map_or(hash, |new| new.change.hash);

        let mut change = node.change.decode();
        for operation in &mut change.operations {
            let shifted = |id: &OpId| {
                let writer = self.writer_of(node, id).and_then(|writer| same_layer(&writer));
                let shift = writer.map_or(shift, |writer| writer.shift);
                OpId(id.0.saturating_add(shift), id.1.clone())
            };
            // Without a shift here, no ancestor has one.
            if shift > 0 {
                operation.pred = operation.pred.iter().map(shifted).collect();
            }
            let Key::Map(key) = &operation.key else { continue };
            let Some((key, value)) = rewrite.replaced.get(key.as_str()) else { continue };
            operation.key = Key::Map(key.as_str().into());
            if matches!(operation.action, OpType::Put(_)) {
                operation.action = OpType::Put(to_automerge(value.clone()));
            }
        }
        for (key, value) in rewrite.added {
            let earlier = self.nearest(node, |hash| same_layer(hash)?.operation(&key));
            change.operations.push(put(&key, value, earlier));
        }
        change.start_op = change.start_op.saturating_add(shift);
        change.deps.iter_mut().for_each(|dep| dep.0 = renamed(ChangeHash(dep.0)).0);
        change.deps.sort_unstable();
        let meta = commit_message::read(change.message.as_deref());
        if let Some(author) = meta.author {
            let mut below: Vec<_> = meta.below.into_iter().map(renamed).collect();
            below.sort_unstable();
            change.message = Some(commit_message::write(author, meta.layer, &below));
        }
        Ok(Rewritten { change: encode(change)?, layer, shift, next_shift })
    }

    /// Returns changes that repeat each write of `key` as a write of `target`, with its author and
    /// time. They depend on each other as the writes do, and on nothing else. So any document can hold
    /// them.
    ///
    /// # Errors
    /// A change exceeds the limits of the protocol.
    pub(crate) fn mirror(
        &self,
        key: &str,
        target: &str,
    ) -> Result<Vec<ValidChange>, InvalidChange> {
        let (mut mirrored, mut places) = (Vec::<ValidChange>::new(), HashMap::new());
        for (_, node) in self.nodes().filter(|(_, node)| node.applied) {
            let Change { author, time, fields, .. } = Change::of(node);
            let Some((_, value)) = fields.into_iter().rfind(|(other, _)| other == key) else {
                continue;
            };
            let earlier = self.nearest(node, |hash| mirrored.get::<usize>(*places.get(hash)?));
            let write = SingleWrite { origin: &node.hash.0, key: target, value, author, time };
            let change = write.encode(&earlier)?;
            places.insert(node.hash, mirrored.len());
            mirrored.push(change);
        }
        Ok(mirrored)
    }

    /// Returns every key that was ever written.
    pub(crate) fn keys(&self) -> BTreeSet<String> {
        self.document.keys()
    }

    /// Returns the held changes with their layers, dependencies first.
    fn nodes(&self) -> impl Iterator<Item = (u32, &Node)> {
        let layers = self.document.layers.iter();
        layers.flat_map(|(number, layer)| layer.nodes().iter().map(|node| (*number, node)))
    }

    /// Walks from a change to its ancestors, and stops on each path where `find` has a result.
    fn nearest<T>(&self, node: &Node, mut find: impl FnMut(&ChangeHash) -> Option<T>) -> Vec<T> {
        let (mut found, mut seen, mut next) = (Vec::new(), BTreeSet::new(), node.parents.to_vec());
        while let Some(hash) = next.pop() {
            if !seen.insert(hash) {
                continue;
            }
            match find(&hash) {
                Some(result) => found.push(result),
                None => {
                    next.extend(self.document.node(&hash).into_iter().flat_map(|one| &one.parents))
                }
            }
        }
        found
    }

    /// Returns the ancestor that has an operation; `None` if the change itself has it.
    fn writer_of(&self, node: &Node, id: &OpId) -> Option<ChangeHash> {
        let has = |node: &Node| {
            let change = &node.change;
            *change.actor_id() == id.1
                && (change.start_op().get()..=change.max_op()).contains(&id.0)
        };
        if has(node) {
            return None;
        }
        let layer = self.document.layer_of(&node.hash);
        let is_writer = |hash: &ChangeHash| {
            self.document.layer_of(hash) == layer && self.document.node(hash).is_some_and(has)
        };
        let mut writer = None;
        self.nearest(node, |hash| {
            writer = writer.or(is_writer(hash).then_some(*hash));
            writer
        });
        writer
    }
}

/// Returns a change that writes one key, without author, time or dependencies.
///
/// # Errors
/// The change exceeds the limits of the protocol.
pub(crate) fn constant(key: &str, value: Scalar) -> Result<ValidChange, InvalidChange> {
    SingleWrite { origin: &[], key, value, author: None, time: Timestamp(0) }.encode(&[])
}

/// A change with one operation, and an actor of its own.
struct SingleWrite<'a> {
    /// Distinguishes the actor from those of other writes of the key.
    origin: &'a [u8],
    key: &'a str,
    value: Scalar,
    author: Option<Author>,
    time: Timestamp,
}

impl SingleWrite<'_> {
    /// Encodes the change. It overwrites the `earlier` single writes.
    fn encode(self, earlier: &[&ValidChange]) -> Result<ValidChange, InvalidChange> {
        let actor = Sha256::new().chain_update(self.origin).chain_update(self.key).finalize();
        let id = |one: &&ValidChange| OpId(one.change.max_op(), one.change.actor_id().clone());
        let overwritten: Vec<_> = earlier.iter().map(id).collect();
        let last = overwritten.iter().map(|id| id.0).max().unwrap_or(0);
        let deps: BTreeSet<_> = earlier.iter().map(|one| one.change.hash()).collect();
        encode(ExpandedChange {
            operations: vec![put(self.key, self.value, overwritten)],
            actor_id: ActorId::from(actor.into_iter().take(16).collect::<Vec<u8>>()),
            author: None,
            hash: None,
            seq: 1,
            start_op: NonZeroU64::MIN.saturating_add(last),
            time: self.time.0,
            message: self.author.map(|author| commit_message::write(author, 0, &[])),
            deps: deps.into_iter().collect(),
            extra_bytes: Vec::new(),
        })
    }
}

fn put(key: &str, value: Scalar, overwritten: Vec<OpId>) -> Op {
    Op {
        action: OpType::Put(to_automerge(value)),
        obj: ObjectId::Root,
        key: Key::Map(key.into()),
        pred: SortedVec::from(overwritten),
        insert: false,
    }
}

fn encode(change: ExpandedChange) -> Result<ValidChange, InvalidChange> {
    let change = ExpandedChange { hash: None, ..change };
    let encoded = catch_unwind(AssertUnwindSafe(|| automerge::Change::from(change)));
    let encoded = encoded.map_err(|_| InvalidChange::Unparsable)?;
    validate::change(&encoded.raw_bytes().to_vec().into())
}
