//! Membership datagrams: decodes them, and passes them to a server.

use std::time::Duration;

use crate::{linked_member, server};
use bytes::Bytes;
use knot_core::membership::{self, Input};

pub fn check(bytes: &[u8]) {
    let Ok((root, packet)) = membership::decode(Bytes::copy_from_slice(bytes)) else { return };
    assert_eq!(membership::encode(root, &packet), bytes);
    let mut membership = linked_member();
    let before = format!("{membership:?}");
    for from in [2, 3].map(server) {
        if membership.receive(Duration::ZERO, from, &packet).is_err() && from == server(2) {
            assert_eq!(format!("{membership:?}"), before);
        }
    }
    for seconds in 0..20 {
        membership.handle(Duration::from_secs(seconds), Input::Due);
    }
}
