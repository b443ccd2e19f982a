//! Extractors, middleware and connections for the handlers of the API, the pages and SCIM.

pub(crate) mod body;
pub(crate) mod causality;
pub(crate) mod compression;
pub(crate) mod copies;
pub(crate) mod etag;
pub(crate) mod extract;
pub(crate) mod idempotency;
pub(crate) mod json;
pub(crate) mod list;
pub(crate) mod prefer;
pub(crate) mod serve;
pub(crate) mod session;
pub(crate) mod trace;

pub use serve::serve;
