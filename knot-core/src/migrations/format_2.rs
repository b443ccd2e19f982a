//! Translates the data of format 2, which release `0fe145f` wrote, to format 4. The SQLite store reads and writes the rows.
//!
//! Servers migrate on their own, and may hold different changes when they do. They converge because
//! each turns a change or a record into the same bytes. So the results of this module must never change.

pub(crate) mod documents;
pub(crate) mod records;

use std::collections::BTreeMap;

use crate::{
    clock::Timestamp,
    id::{DocId, Kind},
    model,
    schema::Schema,
};

/// The documents of a database, with the time of the deletion for deleted ones.
pub(crate) type Documents = BTreeMap<DocId, Option<Timestamp>>;

/// Returns the kinds that a program declares itself. They may have the name of one of knot's kinds.
pub(crate) fn foreign_kinds(schema: &Schema) -> Vec<Kind> {
    let knots: Vec<_> = model::schema().declarations().collect();
    let own = schema.declarations().filter(|declaration| !knots.contains(declaration));
    own.map(|(kind, ..)| kind).collect()
}
