//! The rules for changes to accounts, spaces, templates and secrets. The API, the pages, SSH and the control socket
//! share them.

#![forbid(unsafe_code)]

pub mod accounts;
pub mod cluster;
pub mod grants;
pub mod merge;
mod repeated;
pub mod review;
pub mod secrets;
pub mod spaces;
pub mod templates;
pub mod undo;
pub mod unseen_creations;
