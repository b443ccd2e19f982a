//! The checks of the fuzz targets, their initial inputs, and helpers: decoding frames as a connection does,
//! splitting an input into changes, writing and checking log messages, and a panic hook for code that
//! catches its own panics.
//!
//! Run the targets from the root of the repository, on stable Rust and with a C++ compiler:
//!
//! ```text
//! cargo fuzz run -s none seeds
//! cargo fuzz run -s none change -- -max_total_time=60
//! ```
//!
//! The first command writes the initial inputs to `fuzz/corpus`, then exits.
//!
//! The targets run without a sanitizer: knot has no unsafe code, so what is left to find are
//! panics, hangs and excessive memory use. Corpora are not committed. All targets share one crate,
//! because a second one would compile knot-core twice. `fuzz/all` fails if a target contains
//! SQLite, which none of them calls. Keep the lock file of `fuzz` in step with the main one:
//! `.ci/run` fails if a build changes either.
//!
//! The parsers of SCIM filters, syslog, GELF, links and the messages of observers are private modules of
//! large crates. Their targets include these source files with `#[path]`, because depending on the
//! server would compile its hundreds of crates again. So these files must import little from their
//! own crates.
//!
//! To add a target, write its check in `checks/src/targets`, its seeds in `checks/src/seeds.rs`,
//! and its line in `fuzz_targets`. List it in `checks/tests/checks/seeds.rs`, `Cargo.toml` and
//! `all`.

// The unit tests of included source files belong to their own crates.
#![cfg(not(test))]

mod devcontainer;
pub mod observers;
mod presence;
pub mod seeds;
pub mod targets;

use std::{
    backtrace::Backtrace,
    future::Future,
    io::Read as _,
    panic,
    pin::pin,
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::Bytes;
use flate2::{
    Compression,
    read::{GzEncoder, ZlibEncoder},
};
use knot_core::{
    id::ServerId,
    membership::{self, Membership},
    sync::{AntiEntropy, Input, ItemKey, Message, Output, plumtree::Plumtree},
};
// For the source files that `observers` and `presence` include.
use knot_core::{KeyFingerprint, id, record, schema, wire};
use serde::{Serialize, de::DeserializeOwned};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

/// Replaces the panic hook of libFuzzer, which aborts the process at every panic, even if the code
/// under test catches it.
///
/// Uncaught panics still abort the process when they leave the target, but without a message. Set
/// `KNOT_FUZZ_PANICS` to print all panics, and `RUST_BACKTRACE` to add their backtraces.
pub fn replace_panic_hook() {
    if std::env::var_os("KNOT_FUZZ_PANICS").is_some() {
        panic::set_hook(Box::new(|panic| eprintln!("{panic}\n{}", Backtrace::capture())));
    } else {
        panic::set_hook(Box::new(|_| {}));
    }
}

/// Polls a future that only reads from memory, and so completes at once.
pub fn poll_ready<F: Future>(future: F) -> F::Output {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => panic!("a read from memory did not complete at once"),
    }
}

/// Decodes the input as one value, and as a stream of frames. Checks that `serde_cbor` agrees, and
/// that a decoded value survives encoding.
pub fn decode_as<T>(data: &[u8], limit: usize)
where
    T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug,
{
    targets::cbor::compare::<T>(data);
    if let Ok(value) = wire::decode::<T>(data) {
        let bytes = wire::encode(&value).expect("a decoded value can be encoded");
        let decoded = wire::decode::<T>(&bytes).expect("an encoded value can be decoded");
        assert_eq!(decoded, value);
    }
    let mut stream = data;
    while let Ok(Some(_)) = poll_ready(wire::read_frame::<_, T>(&mut stream, limit)) {}
}

/// Returns the id of the server with this number.
pub fn server(n: u128) -> ServerId {
    ServerId(Uuid::from_u128(n))
}

/// Returns the membership state of server 1, which is linked to its fellow members 2 and 3.
pub fn linked_member() -> Membership {
    let mut membership = Membership::new(server(1), 1, [1; 32]);
    membership.handle(Duration::ZERO, membership::Input::Members([1, 2, 3].map(server).into()));
    for peer in [2, 3].map(server) {
        membership.handle(Duration::ZERO, membership::Input::Linked { peer, run: 1 });
    }
    membership
}

/// Passes a message to a server that holds some items, and checks that its replies are within the
/// size limit.
pub fn check_replies(message: Message) {
    if let Message::Presence(records) = &message {
        presence::check(records);
    }
    let (me, peer) = (server(2), server(1));
    let mut anti_entropy = AntiEntropy::new(me);
    for n in 0..64_u8 {
        let key = ItemKey::from_bytes(Sha256::digest([n])[..16].try_into().expect("16 bytes"));
        anti_entropy.handle(Duration::ZERO, Input::Put(key, [n; 32]));
    }
    anti_entropy.handle(Duration::ZERO, Input::PeerUp(peer));
    let mut plumtree = Plumtree::new([0; 32]);
    plumtree.peer_up(Duration::ZERO, peer);
    if let Message::IHave(items) = &message {
        plumtree.i_have(Duration::ZERO, peer, items);
        plumtree.tick(Duration::from_secs(1));
    }
    for output in anti_entropy.handle(Duration::ZERO, Input::Message(peer, message)) {
        if let Output::Send(_, message) = output {
            let frame = wire::encode_frame(&message, wire::MAX_PEER_FRAME);
            frame.expect("a reply is within the limit");
        }
    }
}

/// Checks that a line of a space's log is short, and cannot control a terminal.
pub fn check_log_line(line: &str) {
    assert!(line.len() < 9_000, "{} bytes", line.len());
    assert!(line.chars().all(|character| character == '\t' || !character.is_control()), "{line:?}");
}

/// Returns a message compressed with gzip, and with zlib.
pub fn compressed(message: &[u8]) -> [Vec<u8>; 2] {
    let (mut gzip, mut zlib) = (Vec::new(), Vec::new());
    GzEncoder::new(message, Compression::fast()).read_to_end(&mut gzip).expect("it is in memory");
    ZlibEncoder::new(message, Compression::fast()).read_to_end(&mut zlib).expect("it is in memory");
    [gzip, zlib]
}

/// Returns the datagram with one of the `count` chunks of a GELF message.
pub fn gelf_chunk(id: u8, number: u8, count: u8, content: &[u8]) -> Vec<u8> {
    [&[0x1e, 0x0f][..], &[id; 8], &[number, count], content].concat()
}

/// The header of an automerge change: magic bytes, checksum and type.
const MAGIC: [u8; 4] = [0x85, 0x6f, 0x4a, 0x83];
const TYPE_CHANGE: u8 = 1;

/// Splits an input into changes.
///
/// The input has two bytes for the length of each change, then its body. The header and the
/// checksum are added here, because random bytes would never have a valid checksum, and the code
/// behind that check would never run.
pub fn changes(mut data: &[u8]) -> Vec<Bytes> {
    let mut changes = Vec::new();
    while let Some((length, rest)) = data.split_first_chunk::<2>() {
        let length = usize::from(u16::from_le_bytes(*length)).min(rest.len());
        let (body, rest) = rest.split_at(length);
        changes.push(with_header(body));
        data = rest;
    }
    changes
}

fn with_header(body: &[u8]) -> Bytes {
    let mut content = vec![TYPE_CHANGE];
    content.extend_from_slice(body);
    let sum = Sha256::digest(&content);
    let mut bytes = MAGIC.to_vec();
    bytes.extend_from_slice(&sum[..4]);
    bytes.extend_from_slice(&content);
    bytes.into()
}

/// Returns the input that [`changes`] splits into these changes.
pub fn to_input(changes: &[Bytes]) -> Vec<u8> {
    let mut input = Vec::new();
    for change in changes {
        let body = &change[MAGIC.len() + 4 + 1..];
        let length = u16::try_from(body.len()).expect("seeds are short");
        input.extend_from_slice(&length.to_le_bytes());
        input.extend_from_slice(body);
    }
    input
}
