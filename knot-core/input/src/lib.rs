//! Reads what users write: the one reader of text, and one grammar for each kind of value.
//!
//! Every field, flag, file and standard input goes through these modules. They accept each usual
//! spelling and refuse ambiguous ones. Callers store the parsed value or its canonical form, which
//! older servers understand too.

#![forbid(unsafe_code)]

pub mod address;
pub mod advice;
pub mod days;
pub mod duration;
mod invalid;
pub mod keyword;
pub mod lookalike;
mod number;
pub mod outbound;
pub mod outgoing;
pub mod path;
pub mod pem;
pub mod repository;
pub mod size;
pub mod ssh_keys;
pub mod text;

pub use invalid::Invalid;
