//! The frames between members and observers, and the tickets of observers.

#[allow(dead_code)]
#[path = "../../../knot-core/src/sync/observing.rs"]
mod observing;

use std::{collections::BTreeSet, sync::Arc};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use knot_core::{
    clock::Timestamp,
    id::{Author, ChangeHash, DocId, Kind},
    net::ObserverTicket,
    record::{Record, Tombstone},
    schema::{Scalar, View},
    wire,
};
use observing::{
    CutOff, Hello, Item, Key, MAX_OBSERVER_FRAME, Members, Page, Patch, Summary, Update, Version,
};
use serde::Serialize;
use uuid::Uuid;

use crate::{decode_as, server};

const DOC: DocId = DocId { kind: Kind::new("flag"), uuid: Uuid::from_u128(7) };

/// Reads the input as each kind of frame, and as a ticket.
pub fn check(data: &[u8]) {
    decode_as::<Hello>(data, MAX_OBSERVER_FRAME);
    decode_as::<Page>(data, MAX_OBSERVER_FRAME);
    decode_as::<Update>(data, MAX_OBSERVER_FRAME);
    let after = Key::Document(DocId { uuid: Uuid::from_u128(1), ..DOC });
    if let Ok(page) = wire::decode::<Page>(data)
        && page.is_valid(Some(after), &[DOC.kind].into())
    {
        // A member that accepts a page reveals nothing of other kinds, and makes progress.
        let keys: BTreeSet<_> = page.held.iter().map(|(key, _)| *key).collect();
        assert!(keys.len() == page.held.len() && keys.iter().all(|key| key.kind() == DOC.kind));
        assert!(page.is_last || page.end() > Some(after));
    }
    if let Ok(Update::Members { members, .. }) = wire::decode(data) {
        let mut known = Members { removed: [server(2)].into(), ..Members::default() };
        known.merge(members);
        assert!(known.keys.values().all(|member| *member != server(2)));
    }
    if let Ok(Update::Patch { patch }) = wire::decode(data) {
        // Whatever view a patch leads to, a member's patches lead there and back.
        let (before, mut after) = (view(), view());
        patch.apply(&mut after);
        for (from, to) in [(&before, &after), (&after, &before)] {
            let (mut patched, mut summary) = (from.clone(), Summary::of(&from.fields));
            Patch::between(DOC, (&[], from), (&[], to), None, &mut summary).apply(&mut patched);
            assert_eq!((&patched, summary), (to, Summary::of(&to.fields)));
        }
    }
    if let Ok(ticket) = String::from_utf8_lossy(data).parse::<ObserverTicket>() {
        assert_eq!(ticket.to_string().parse(), Ok(ticket));
    }
}

/// Returns one frame of each kind, and a ticket.
pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let heads = vec![ChangeHash([1; 32])];
    let rules = [("users".to_owned(), "RemovalWins".to_owned())].into();
    let held = vec![
        (Key::Document(DOC), Version::Heads(heads.clone())),
        (Key::Record(DOC, server(1)), Version::Record(1, 2)),
    ];
    let members = Members {
        addresses: [(server(2), "127.0.0.1:7400".to_owned())].into(),
        keys: [(Default::default(), server(2))].into(),
        ..Members::default()
    };
    let fields = [("uses".to_owned(), Scalar::Int(1))].into();
    let later = View { fields, conflicts: [("uses".to_owned(), Vec::new())].into(), unapplied: 1 };
    let (next, mut summary) = ([ChangeHash([2; 32])], Summary::of(&view().fields));
    let patch = Patch::between(DOC, (&heads, &view()), (&next, &later), None, &mut summary);
    let deleted_by = Author::Server(server(1));
    let items = [
        Item::Document { doc: DOC, heads, view: Arc::new(view()) },
        Item::Deleted(Tombstone { doc: DOC, deleted_by, deleted_at: Timestamp(1) }),
        Item::Record(Record { subject: DOC, server: server(1), run: 1, n: 2, value: None }),
    ];
    let updates = [
        Update::Members { members, cut_off: Some(CutOff::Unreachable) },
        Update::Patch { patch },
        Update::NextPage {},
        Update::Compared { awaited: 1 },
    ];
    let updates = updates.into_iter().chain(items.map(|item| Update::Item { item }));
    let mut seeds: Vec<_> = updates.map(|update| encoded(&update)).collect();
    seeds.push(encoded(&Hello {
        kinds: [(DOC.kind, rules)].into(),
        live: [DOC.kind].into(),
        fields: vec!["flag.on\0Field<bool>\0false".to_owned()],
        patches: true,
        hashes: true,
    }));
    seeds.push(encoded(&Update::Live {
        subject: DOC,
        owners: [(server(1), encoded(&("key", 1)).into())].into(),
    }));
    seeds.push(encoded(&Update::LiveListed {}));
    seeds.push(encoded(&Page { held, is_last: false }));
    seeds.push(ticket().into_bytes());
    seeds
}

fn view() -> View {
    View { fields: [("on".to_owned(), Scalar::Bool(true))].into(), ..View::default() }
}

fn ticket() -> String {
    /// The content of a ticket, whose fields are private.
    #[derive(Serialize)]
    struct Parts {
        authority: [u8; 32],
        grant: Uuid,
        secret: [u8; 32],
        addresses: [&'static str; 1],
    }
    let addresses = ["127.0.0.1:7400"];
    let parts = Parts { authority: [1; 32], grant: DOC.uuid, secret: [2; 32], addresses };
    let ticket = format!("knot-observer1.{}", BASE64_URL_SAFE_NO_PAD.encode(encoded(&parts)));
    assert!(ticket.parse::<ObserverTicket>().is_ok(), "the fields of ObserverTicket have changed");
    ticket
}

fn encoded(value: &impl Serialize) -> Vec<u8> {
    wire::encode(value).expect("a seed can be encoded")
}
