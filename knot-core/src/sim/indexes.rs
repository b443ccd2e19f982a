//! Checks that an index shows the same as a scan of all documents.

use crate::{
    replica::{Doc, Replica},
    schema::{Entity, Scalar},
};

/// Compares an index of a running server with a scan.
pub(super) type IndexCheck = Box<dyn Fn() -> Result<(), String> + Send>;

/// A document type for which each simulated server keeps an index; see
/// [`Simulation::check_index`](super::Simulation::check_index).
#[derive(Clone, Copy, Debug)]
pub struct Indexed(pub(super) fn(&Replica) -> IndexCheck);

impl Indexed {
    /// Names the type `E`.
    pub fn of<E: Entity>() -> Self {
        Self(index_equals_scan::<E>)
    }
}

/// Creates an index in which each value of a document is a key, so that nearly every edit changes it.
fn index_equals_scan<E: Entity>(replica: &Replica) -> IndexCheck {
    let keys = |doc: &Doc<E>| -> Vec<Scalar> { doc.fields().values().cloned().collect() };
    let (index, replica) = (replica.index(keys), replica.clone());
    Box::new(move || {
        let documents = replica.list_with_superseded::<E>();
        let mut scanned: Vec<_> = documents
            .iter()
            .flat_map(|doc| doc.fields().values().map(|key| (key, doc.id().uuid(), doc.heads())))
            .collect();
        scanned.sort_unstable();
        scanned.dedup();
        let entries: Vec<_> = index.all().iter().collect();
        let indexed: Vec<_> =
            entries.iter().map(|(key, doc)| (key, doc.id().uuid(), doc.heads())).collect();
        if indexed == scanned {
            return Ok(());
        }
        Err(format!("an index of {} has {indexed:?}, but a scan finds {scanned:?}", E::KIND))
    })
}
