//! Causality tokens let clients read their own writes through any server. Each response carries a
//! token of what it shows. A server that receives the token fetches the same data. If it cannot, it
//! replies that it is behind, or marks its response.

mod cookies;
mod track;

use std::time::Duration;

use knot_core::{
    id::{ChangeHash, DocId, Id},
    replica::{CausalityToken, Replica},
    schema::Entity,
};

pub use self::{cookies::clear_cookies, track::track};
pub(crate) use knot_server_state::access::answer::Shown;
pub use knot_server_state::access::answer::WithToken;

/// How long a change counts as recent.
const RECENT: Duration = Duration::from_secs(60);

/// Returns a token that a server satisfies once it knows that the document is deleted.
pub fn tombstone_token(doc: DocId) -> CausalityToken {
    let mut token = CausalityToken::new();
    token.add(doc, &[ChangeHash::TOMBSTONE]);
    token
}

/// Returns the token of a document, as it was read.
pub fn document_token<E: Entity>(doc: &knot_core::replica::Doc<E>) -> CausalityToken {
    let mut token = CausalityToken::new();
    token.add(doc.id().into(), doc.heads());
    token
}

/// Returns a token for a list: for the documents of type `E` that changed or were deleted recently,
/// as far as `wanted` selects them.
pub fn recent<E: Entity>(replica: &Replica, wanted: impl Fn(Id<E>) -> bool) -> CausalityToken {
    replica.recent(RECENT, wanted)
}
