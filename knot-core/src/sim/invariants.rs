//! Invariants that every server must hold after each of its steps.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use super::{Failure, disk::Disk};
use crate::{
    clock::Timestamp,
    doc::{Document, LayerPolicy, Stored},
    id::{ChangeHash, DocId, ServerId},
    replica::Core,
    schema::{Schema, View},
    store::Store as _,
};

/// How many results of loading a document are remembered.
const MAX_REMEMBERED: usize = 16;

/// What a start would make of the rows of a document.
#[derive(Debug)]
struct Reading {
    doc: DocId,
    schema: Arc<Schema>,
    stored: Stored,
    damaged: bool,
    state: Option<(Vec<ChangeHash>, View)>,
}

/// The documents that were loaded last. Servers often store the same rows, and loading them again
/// would give the same result.
#[derive(Debug, Default)]
pub(super) struct Loaded(VecDeque<Reading>);

impl Loaded {
    /// Checks the documents that a step has written: readers must see exactly what the disk
    /// contains.
    pub(super) fn check_step(
        &mut self,
        core: &Core,
        schema: &Arc<Schema>,
        docs: &BTreeSet<DocId>,
        disk: &Disk,
    ) -> Result<(), Failure> {
        if !core.is_bounded() {
            return Err(Failure::new("a queue or cache exceeds its limit"));
        }
        docs.iter().try_for_each(|doc| self.check_document(core, schema, *doc, disk))
    }

    fn check_document(
        &mut self,
        core: &Core,
        schema: &Arc<Schema>,
        doc: DocId,
        disk: &Disk,
    ) -> Result<(), Failure> {
        let shown = core.document(doc).or_else(|| core.deleted(doc));
        // With and without the cold layers.
        for all_layers in [true, false] {
            let stored = disk.clone().load(doc, all_layers);
            let stored = stored.map_err(|error| Failure::new(error.to_string()))?;
            let has_cold_layers = stored.first > 0;
            if let Some(Reading { damaged: false, state, .. }) = self.read(doc, schema, stored)
                && shown != *state
            {
                return Err(Failure::new(format!(
                    "{doc}: shows {shown:?}, but {state:?} is stored"
                )));
            }
            if !has_cold_layers {
                break;
            }
        }
        Ok(())
    }

    fn read(&mut self, doc: DocId, schema: &Arc<Schema>, stored: Stored) -> Option<&Reading> {
        let is_same = |one: &Reading| {
            one.doc == doc && Arc::ptr_eq(&one.schema, schema) && one.stored == stored
        };
        if let Some(at) = self.0.iter().position(is_same) {
            return self.0.get(at);
        }
        let (loaded, damaged) = Document::load(&stored, LayerPolicy::default());
        let state = (!loaded.is_empty()).then(|| (loaded.heads(), loaded.view(doc.kind, schema)));
        self.0.truncate(MAX_REMEMBERED - 1);
        self.0.push_front(Reading { doc, schema: Arc::clone(schema), stored, damaged, state });
        self.0.front()
    }

    /// Checks that a server's final state equals that after a restart from its disk.
    pub(super) fn check_final(
        &mut self,
        core: &Core,
        schema: &Arc<Schema>,
        id: ServerId,
        disk: &Disk,
    ) -> Result<(), Failure> {
        let shown = core.snapshot();
        for doc in shown.documents.keys().chain(shown.deleted.keys()) {
            self.check_document(core, schema, *doc, disk)?;
        }
        let restarted = Core::open(
            id,
            Schema::clone(schema),
            Box::new(disk.image()),
            [0; 32],
            Timestamp(0),
            LayerPolicy::default(),
        )
        .map_err(|error| Failure::new(error.to_string()))?
        .snapshot();
        if (&shown.documents, &shown.deleted, &shown.tombstones)
            != (&restarted.documents, &restarted.deleted, &restarted.tombstones)
        {
            let message = format!("shows {shown:#?}, but after a restart {restarted:#?}");
            return Err(Failure::new(message));
        }
        Ok(())
    }
}
