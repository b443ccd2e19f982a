//! Exports documents as ordinary automerge documents, and imports such documents into a declared type.
//!
//! ```
//! use knot_core::{interchange, prelude::*};
//!
//! entity! { struct Note("note") { text: Field<String>, views: Counter } }
//!
//! async fn copy(notes: &Collection<Note>, note: &Doc<Note>) -> Result<(), Box<dyn std::error::Error>> {
//!     let file = interchange::export(note)?; // `Automerge.load(file)` reads `{ text: "…", views: Counter }`
//!     let imported: Note = interchange::import(&file)?;
//!     notes.insert(|note| *note = imported).await?;
//!     Ok(())
//! }
//! ```
//!
//! | Field | In automerge, under the field's key |
//! |---|---|
//! | `Field<T>` | Text for strings, ids, addresses and enums; otherwise a number, a boolean, bytes, a date or null |
//! | `Field<Serde<T>>`, `Field<Vec<String>>` | Maps and lists of such values |
//! | `Set<K>` | A map from each element to `true`. An import also accepts a list. |
//! | `Map<K, T>`, `Nested<S>` | A map |
//! | `Counter` | A counter. An import also accepts an integer. |
//! | `List<T>` | A list |
//!
//! Both directions carry the current values, without history and without the losing values of conflicts. So
//! this is an exchange of files, and no synchronisation.
//!
//! Every version of a type imports the export of any other, and gets what it would read in the document itself. For that, the
//! message of the file's first change repeats the values in their stored form. A field that another program has changed since
//! must fit the importing type.
//!
//! So removing a value from the file does not erase it. An export includes the fields of other
//! versions in their stored form, so an unknown `f64` appears as text. A copy has only the fields
//! of the importing version.

mod export;
mod ignored;
mod import;
mod note;

pub use export::export;
pub(crate) use export::{form_of, take_members};
pub use import::{ImportError, MAX_FILE_LEN, import};
