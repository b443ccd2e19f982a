//! Messages between servers, as single values and as streams of frames, and the replies to them.

use knot_core::{sync::Message, wire, wire::MAX_PEER_FRAME};

pub fn check(data: &[u8]) {
    crate::decode_as::<Message>(data, MAX_PEER_FRAME);
    if let Ok(message) = wire::decode::<Message>(data) {
        crate::check_replies(message);
    }
}
