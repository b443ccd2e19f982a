//! The handlers of the HTTP API and of SCIM. Each one calls a rule, and responds with a view.

#![forbid(unsafe_code)]

pub mod api;
pub mod scim;
