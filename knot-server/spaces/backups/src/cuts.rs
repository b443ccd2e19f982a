//! Backups of cluster data.
//!
//! A *cut* is everything that one server held at one moment. A *base* stores a complete cut, and a
//! *log* what has changed since the cut before the last. So one lost log loses nothing. A base and
//! the logs that follow it form a *series*.
//!
//! ```text
//! cut/TIME-WRITER/base-N.age   the parts of the base
//! cut/TIME-WRITER/manifest     describes the base, once all parts are stored
//! cut/TIME-WRITER/log-N.age    the logs
//! server/SERVER/N.age          a server's identity and configuration
//! claim/SERVER/NUMBER          says who restored a server
//! void/RANDOM                  names the objects that an intruder may have written
//! pin/RANDOM                   suspends pruning during a restore
//! ```
//!
//! These objects are below `PREFIX/CLUSTER`, and knot never gives a name other content. A manifest
//! is not encrypted, so that pruning needs no key. No server can read the backups of identities.
//! Each object names the heads of its documents, and a restore is complete if it holds all of them.

pub mod claim;
mod error;
mod format;
mod kit;
mod object;
pub mod read;
pub mod retention;
mod series;
pub mod server_files;
pub mod sharing;
pub mod status;
pub(crate) mod void;
mod write;

pub use error::Error;
pub use format::{Manifest, Moment};
pub use kit::Kit;
pub use object::{Signer, Source, Target, parse_recipient};
pub use series::{Series, SeriesId};
pub use write::{Writer, write_base};
