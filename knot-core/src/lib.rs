//! Leaderless replication of typed documents. Any server can edit any document at any time, and all
//! servers converge once they can reach each other.
//!
//! # For your program
//!
//! Start with the [tutorial]. Most programs need only the [`prelude`].
//!
//! | To | Use |
//! |---|---|
//! | Declare types | [`entity!`], [`nested!`], [`field_enum!`]; the fields are in [`schema`] |
//! | Open the database and the network | `Node`; for a program that only reads, `observer` |
//! | Read, edit, watch and erase documents | [`Collection`](collection::Collection) |
//! | Announce values that end with their node | [`live`] |
//! | Exchange files with other automerge programs | [`interchange`] |
//! | Test your invariants under faults | `sim` |
//! | Bring your own store or transport; read history | [`replica`], [`store`] |
//!
//! An edit returns once it is durable on this server; it never waits for others. Documents merge field by field. If
//! servers write a field concurrently, all of them read the same value and show the others as a conflict until a
//! later write resolves it. Deletion is permanent. Each change records its author and time.
//!
//! # knot's own model
//!
//! knot's servers run development environments on this crate. Their types are public too, and **your program needs
//! none of them:** [`model`] (spaces, templates and users), [`agent`], [`generation`], [`secrets`], and the agents in
//! `net`.
//!
//! # Design
//!
//! This crate does *not* depend on:
//!
//! - **Agreement.** Nothing waits for a majority, a leader or another server. So there are no locks
//!   and no unique names; [`names`] handles names that clash.
//! - **Clocks.** Timestamps are for display. They decide no order, winner or deletion.
//! - **Transport.** A link accepts frames and sends them to an [`Outbox`](replica::Outbox). `net`
//!   provides QUIC with mutual TLS; using it is optional.
//! - **Storage.** Implement [`Store`](store::Store), or use the SQLite or in-memory store.
//! - **Document types.** Documents of unknown kinds and unknown fields are stored and forwarded.
//!
//! # Features
//!
//! - `net` (default): `Node`, observers, keys, TLS and QUIC. Disable it if your program has its own
//!   transport.
//! - `sim`: a virtual clock, network and disk for convergence tests.

#![forbid(unsafe_code)]

pub use causes::with_causes;
pub use error::Error;
/// The fingerprint of a public key, which documents contain also without feature `net`.
pub use knot_protocol::net::KeyFingerprint;
#[doc(hidden)]
pub use knot_protocol::sftp;
pub use knot_protocol::{agent, backoff, clock, generation, version, wire};
#[cfg(feature = "net")]
pub use node::Node;

mod causes;
pub mod collection;
mod compat;
mod digest;
pub mod doc;
mod error;
pub mod file;
pub mod id;
pub mod interchange;
pub mod lines;
pub mod live;
pub mod membership;
pub mod model;
pub mod names;
#[cfg(feature = "net")]
pub mod net;
#[cfg(feature = "net")]
pub mod node;
#[cfg(feature = "net")]
pub mod observer;
pub mod prelude;
pub mod record;
pub mod replica;
pub mod schema;
mod sealing;
pub mod secrets;
#[cfg(feature = "sim")]
pub mod sim;
pub mod store;
pub mod sync;

#[cfg(any(doc, doctest))]
#[doc = include_str!("../TUTORIAL.md")]
pub mod tutorial {}

/// Lets the doctests compile the program in the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
