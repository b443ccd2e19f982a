//! Extractors, middleware and connections for the handlers of the API, the pages and SCIM.

pub mod acknowledgements;
pub mod body;
pub mod causality;
pub mod compression;
pub mod controls;
pub mod erased;
pub mod etag;
pub mod extract;
pub mod idempotency;
pub mod json;
pub mod list;
pub(crate) mod prefer;
mod serve;
pub mod session;
pub mod trace;

pub(crate) use serve::Upload;
pub use serve::{serve, serve_with};
