//! The views that an observer copies and keeps while it applies patches.

use uuid::Uuid;

use super::*;
use crate::{
    clock::Timestamp,
    id::{Author, ChangeHash, DocId, Id},
    net::identity::Secret,
    record::Tombstone,
    schema::{Scalar, View},
    sync::observing::Summary,
};

const DOC: DocId = DocId { kind: Kind::new("page"), uuid: Uuid::nil() };

fn heads(state: u8) -> Vec<ChangeHash> {
    vec![ChangeHash([state; 32])]
}

/// Returns a view that is too large to be packed. Each state differs from the one before in a few keys.
fn view(state: u8) -> View {
    let filler = (0..1_000).map(|n| (format!("filler/{n}"), Scalar::Bool(true)));
    let own = (format!("state/{state}"), Scalar::Int(state.into()));
    View {
        fields: filler.chain([own]).collect(),
        conflicts: [(format!("conflict/{state}"), Vec::new())].into(),
        unapplied: state.into(),
    }
}

/// Returns an observer that holds the state 0.
fn observer() -> Holdings {
    let (grant, secret) = (Id::from_uuid(Uuid::nil()), Secret([0; 32]));
    let ticket = ObserverTicket { authority: [0; 32], grant, secret, addresses: Vec::new() };
    let declared = [(DOC.kind, Rules::new())].into();
    let mut holdings = Holdings::open(None, Some(ticket), Schema::new(), declared).unwrap();
    let item = Item::Document { doc: DOC, heads: heads(0), view: Arc::new(view(0)) };
    holdings.apply(KeyFingerprint::default(), vec![Update::Item { item }]).unwrap();
    holdings
}

/// Applies the patch that leads to a state, and returns the view that the observer then shows.
fn advance(holdings: &mut Holdings, state: u8) -> Arc<View> {
    let (base, before, next, after) =
        (heads(state - 1), view(state - 1), heads(state), view(state));
    let (from, to) = ((base.as_slice(), &before), (next.as_slice(), &after));
    let patch = Patch::between(DOC, from, to, None, &mut Summary::of(&before.fields));
    holdings.apply(KeyFingerprint::default(), vec![Update::Patch { patch }]).unwrap();
    let Some(Item::Document { view: shown, .. }) = holdings.replica().item(Key::Document(DOC))
    else {
        panic!("the document is missing");
    };
    assert_eq!(*shown, after);
    shown
}

#[test]
fn a_patched_document_alternates_between_two_views_without_copying() {
    let mut holdings = observer();
    // Like a watch, the test holds the shown view during each patch.
    let mut shown = advance(&mut holdings, 1);
    let mut addresses = Vec::new();
    for state in 2..8 {
        // A copy would allocate each key again.
        addresses.push(shown.fields.first_key_value().unwrap().0.as_ptr());
        let before = mem::replace(&mut shown, advance(&mut holdings, state));
        assert_eq!(*before, view(state - 1));
        assert_eq!(Arc::strong_count(&before), 2, "it is the spare");
    }
    assert_eq!(addresses[..4], addresses[2..]);
}

#[test]
fn patches_leave_the_view_of_a_slow_reader_as_it_is() {
    let mut holdings = observer();
    let held = advance(&mut holdings, 1);
    (2..5).for_each(|state| drop(advance(&mut holdings, state)));
    assert_eq!(*held, view(1));
}

#[test]
fn nothing_stays_in_memory_of_a_deleted_document() {
    let mut holdings = observer();
    let views = [1, 2].map(|state| advance(&mut holdings, state));
    assert_eq!(holdings.fitting.len(), 1);
    let deleted_by = Author::User(Uuid::nil());
    let item = Item::Deleted(Tombstone { doc: DOC, deleted_by, deleted_at: Timestamp(1) });
    holdings.apply(KeyFingerprint::default(), vec![Update::Item { item }]).unwrap();
    assert!(holdings.fitting.is_empty());
    assert!(views.iter().all(|view| Arc::strong_count(view) == 1));
}
