//! What most programs need: `use knot_core::prelude::*;`.

pub use crate::{
    collection::{Collection, Documents, Edits, Saved, Update, Updates},
    entity,
    error::Error,
    field_enum,
    id::Id,
    live::{Live, LiveEntries, LiveEntry, LiveGuard, LiveUpdate, LiveValue},
    nested,
    replica::{Doc, Index},
    schema::{Items, Nested, Serde},
};
#[cfg(feature = "net")]
pub use crate::{
    node::{Member, Node, Ticket},
    observer::Observer,
};
