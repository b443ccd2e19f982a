//! Changes from a peer: validated, applied to a document, and read.
//!
//! automerge may panic, which knot catches. But no panic may escape, nothing may hang, and the view
//! must not depend on the order of arrival.

use std::collections::BTreeMap;

use bytes::Bytes;
use knot_core::{
    clock::Timestamp,
    doc::{Document, LayerPolicy, Stored, StoredChange, validate},
    id::{Author, Kind, ServerId},
    model,
    schema::{Scalar, Schema},
};

const KIND: Kind = Kind::new("template");

pub fn check(data: &[u8]) {
    // The unmodified input, because validation must also cope with bytes that are not a change.
    drop(validate::change(&Bytes::copy_from_slice(data)));
    let valid: Vec<_> =
        crate::changes(data).iter().filter_map(|change| validate::change(change).ok()).collect();
    if valid.is_empty() {
        return;
    }
    let schema = model::schema();

    let mut document = Document::default();
    let held = document.receive(valid.clone()).held;
    let view = document.view(KIND, &schema);

    let mut reversed = Document::default();
    for change in valid.into_iter().rev() {
        let waiting = reversed.receive(vec![change]).waiting;
        reversed.receive(waiting);
    }
    // Changes whose parents were missing have been dropped. Send them again, as anti-entropy does.
    for change in &held {
        reversed.receive(validate::change(&change.bytes).into_iter().collect());
    }
    assert_eq!(
        reversed.heads(),
        document.heads(),
        "the held changes depend on the order of arrival"
    );
    assert_eq!(reversed.view(KIND, &schema), view, "the view depends on the order of arrival");

    let rows = held.iter().map(StoredChange::from).collect();
    check_load(Stored { changes: rows, ..Stored::default() }, &document, &schema);

    // The same, with as many cold layers as possible.
    let mut layered = Document::new(SHORT_LAYERS);
    let mut rows: BTreeMap<u32, StoredChange> = BTreeMap::new();
    let mut stored = Stored::default();
    for change in &held {
        let receipt = layered.receive(validate::change(&change.bytes).into_iter().collect());
        rows.extend(receipt.held.iter().map(|held| (held.number, held.into())));
    }
    let compaction = layered.compact();
    for chunk in compaction.chunks {
        rows.retain(|number, _| !chunk.replaces.contains(number));
        stored.chunks.insert(chunk.layer, chunk.bytes);
    }
    stored.changes = rows.into_values().collect();
    check_load(stored.clone(), &document, &schema);
    if let Some((first, base)) = compaction.base {
        stored.chunks.retain(|layer, _| *layer >= first);
        stored.changes.retain(|change| change.layer >= first);
        (stored.first, stored.base) = (first, Some(base));
        check_load(stored, &document, &schema);
    }

    let all = document.changes_since(&document.sample()).expect("all layers are loaded");
    assert!(all.is_empty(), "a document's own sample does not cover it");
    let puts = [("name".to_owned(), Scalar::Text("edited".to_owned()))].into();
    drop(
        document.edit(puts, Author::Server(ServerId(uuid::Uuid::nil())), Timestamp(0), || [7; 16]),
    );
    document.view(KIND, &schema);
}

const SHORT_LAYERS: LayerPolicy = LayerPolicy { max_changes: 1, max_unchunked: 1 };

fn check_load(stored: Stored, document: &Document, schema: &Schema) {
    let (loaded, damaged) = Document::load(&stored, SHORT_LAYERS);
    assert!(!damaged, "a valid document is reported as damaged");
    assert_eq!(loaded.heads(), document.heads(), "the held changes differ after loading");
    assert_eq!(
        loaded.view(KIND, schema),
        document.view(KIND, schema),
        "the view differs after loading"
    );
}
