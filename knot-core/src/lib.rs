//! Leaderless replication of typed documents. Any server can edit any document at any time, and all
//! servers converge once they can reach each other.
//!
//! A [`Replica`](replica::Replica) is one server's database. An edit returns once it is durable on
//! this server; it never waits for others. Changes by other servers arrive in the background and
//! appear in reads and watches.
//!
//! Documents are flat, declared with [`entity!`], and merged field by field. If servers write a
//! field concurrently, all of them read the same value and show the others as a conflict until a
//! later write resolves it. Deletion is permanent. Each change records its author and time.
//!
//! This crate does *not* depend on:
//!
//! - **Agreement.** Nothing waits for a majority, a leader or another server. So there are no locks
//!   and no unique names; [`names`] handles names that clash.
//! - **Clocks.** Timestamps are for display. They decide no order, winner or deletion.
//! - **Transport.** A link accepts frames and sends them to an [`Outbox`](replica::Outbox). [`net`]
//!   provides QUIC with mutual TLS; using it is optional.
//! - **Storage.** Implement [`Store`](store::Store), or use the SQLite or in-memory store.
//! - **Document types.** knot's own are in [`model`]; other programs declare theirs. Documents of
//!   unknown kinds and unknown fields are stored and forwarded.
//!
//! ```
//! use std::time::Duration;
//!
//! use knot_core::{
//!     id::{Author, ServerId},
//!     replica::{DurableError, Event, Service},
//!     schema::Schema,
//!     store::memory::MemoryStore,
//! };
//! use uuid::Uuid;
//!
//! knot_core::entity! {
//!     /// A task.
//!     pub struct Task("task", 1) {
//!         /// The task in one line.
//!         title: Field<String>,
//!         /// Users who work on it.
//!         assignees: Set<String>,
//!     }
//! }
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let me = ServerId(Uuid::now_v7());
//!     let schema = Schema::new().with::<Task>();
//!     let (service, replica) = Service::start(me, schema, Box::new(MemoryStore::new()))?;
//!
//!     let task = replica
//!         .create::<Task, _>(Author::Server(me), |task| {
//!             task.set(Task::title, "write the front page".to_owned());
//!             task.insert(Task::assignees, &"anna".to_owned());
//!             Ok(())
//!         })
//!         .await?;
//!
//!     let read = replica.get(task.id).ok_or("the task was deleted")?;
//!     assert_eq!(read.title, "write the front page");
//!     assert!(read.assignees.contains("anna"));
//!
//!     // The current documents, and a stream of later changes by any server.
//!     let (tasks, mut changes) = replica.watch_all::<Task>();
//!     assert_eq!(tasks.len(), 1);
//!     let deleted = replica.delete(task.id, Author::Server(me)).await?;
//!     assert!(matches!(changes.next().await, Event::Deleted(_)));
//!
//!     // The deletion is on this server's disk. This asks whether a second server holds it too.
//!     let on_two = replica.durable_on(&deleted, 2, Duration::from_secs(1)).await;
//!     assert_eq!(on_two, Err(DurableError::TooFew { wanted: 2, linked: 1 }));
//!     service.stop().await;
//!     Ok(())
//! }
//! ```
//!
//! The chapter on embedding in knot's book continues with conflicts, links and simulation.
//! `examples/` has a program for each.
//!
//! # Features
//!
//! - `net` (default): keys, TLS, QUIC and the links between servers. Disable it if your program has
//!   its own transport.
//! - `sim`: a virtual clock, network and disk for convergence tests.

#![forbid(unsafe_code)]

pub use causes::with_causes;
pub use error::Error;
/// The fingerprint of a public key, which documents contain also without feature `net`.
pub use knot_protocol::net::KeyFingerprint;
pub use knot_protocol::{agent, clock, generation, version, wire};
#[cfg(feature = "net")]
pub use node::Node;

mod causes;
pub mod collection;
mod compat;
pub mod doc;
mod error;
pub mod file;
pub mod id;
pub mod lines;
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

/// The book's chapter on embedding, included so that the doctests compile and run its code.
#[cfg(doctest)]
#[doc = include_str!("../../docs/src/embed.md")]
struct Embedding;
