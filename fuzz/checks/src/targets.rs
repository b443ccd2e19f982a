//! The check of each fuzz target, which takes one input and fails by panicking.

pub mod agent_frame;
pub mod causality_token;
pub mod cbor;
pub mod change;
pub mod compose;
pub mod devcontainer;
pub mod dockerfile;
pub mod features;
pub mod git_push;
pub mod input;
pub mod join_token;
pub mod log_messages;
pub mod membership;
pub mod message;
pub mod repository;
pub mod scim_filter;
pub mod sftp;
pub mod stored;
pub mod template_file;
