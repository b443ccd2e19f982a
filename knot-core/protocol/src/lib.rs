//! Code shared by servers and agents: frames, keys, TLS, and the protocol between them.
//!
//! The agent links this crate and nothing else of the workspace. So it is built again only if something that it uses
//! changes. [knot-core](https://docs.rs/knot-core) exports these modules as its own.
//!
//! # Features
//!
//! - `net` (default): keys, TLS and QUIC sockets. Without it, only [`net::KeyFingerprint`] exists, because documents
//!   contain it.

#![forbid(unsafe_code)]

pub mod agent;
pub mod backoff;
pub mod clock;
pub mod generation;
pub mod net;
mod parse_error;
pub mod sftp;
pub mod version;
pub mod wire;

pub use parse_error::ParseError;
