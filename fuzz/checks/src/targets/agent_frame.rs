//! Frames between agents and servers, in both directions.

use bytes::Bytes;
use knot_core::{
    agent::{
        Answer, Attached, Enrol, Enrolled, FromAgent, FromTerminal, Hello, Incoming, Open,
        TerminalInfo, ToAgent, ToTerminal, Welcome,
        escape_sequences::Scanner,
        files::{Item, Sequence, Written},
    },
    wire::{self, MAX_AGENT_FRAME},
};
use knot_lasting::{Message, Reply, Request};

pub fn check(data: &[u8]) {
    crate::decode_as::<Hello>(data, MAX_AGENT_FRAME);
    crate::decode_as::<Welcome>(data, MAX_AGENT_FRAME);
    crate::decode_as::<Open>(data, MAX_AGENT_FRAME);
    crate::decode_as::<Enrol>(data, MAX_AGENT_FRAME);
    crate::decode_as::<Enrolled>(data, MAX_AGENT_FRAME);
    crate::decode_as::<Answer>(data, MAX_AGENT_FRAME);
    crate::decode_as::<Incoming>(data, MAX_AGENT_FRAME);
    crate::decode_as::<ToAgent>(data, MAX_AGENT_FRAME);
    crate::decode_as::<FromAgent>(data, MAX_AGENT_FRAME);
    crate::decode_as::<Attached>(data, MAX_AGENT_FRAME);
    crate::decode_as::<Vec<TerminalInfo>>(data, MAX_AGENT_FRAME);
    crate::decode_as::<ToTerminal>(data, MAX_AGENT_FRAME);
    crate::decode_as::<FromTerminal>(data, MAX_AGENT_FRAME);
    crate::decode_as::<Request>(data, MAX_AGENT_FRAME);
    crate::decode_as::<Reply>(data, MAX_AGENT_FRAME);
    crate::decode_as::<Message>(data, MAX_AGENT_FRAME);
    crate::decode_as::<Item>(data, MAX_AGENT_FRAME);
    crate::decode_as::<Written>(data, MAX_AGENT_FRAME);
    let mut sequence = Sequence::default();
    for item in wire::decode::<Vec<Item>>(data).unwrap_or_default() {
        sequence.accept(&item).ok();
    }
    // A value that shares the memory of its frame equals a copied one.
    let frame = Bytes::copy_from_slice(data);
    if let Ok(shared) = ToAgent::from_frame(&frame) {
        assert_eq!(wire::decode(data).ok(), Some(shared));
    }
    if let Ok(shared) = FromAgent::from_frame(&frame) {
        assert_eq!(wire::decode(data).ok(), Some(shared));
    }
    if let Ok(shared) = Message::from_frame(&frame) {
        assert_eq!(wire::decode(data).ok(), Some(shared));
    }
    // Terminal output comes from arbitrary programs, so the scanner must accept any bytes, and
    // never emit more than it receives.
    let (mut scanner, mut pieces) = (Scanner::default(), Vec::new());
    scanner.scan(data, |piece| pieces.extend_from_slice(piece.bytes()));
    assert!(pieces.len() <= data.len());
}
