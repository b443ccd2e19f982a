//! Deprecated names of requests.

pub(crate) mod requests;
