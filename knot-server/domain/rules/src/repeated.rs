//! Tells a repeated request from another one with the same idempotency key.

use knot_core::{replica::Doc, schema::Entity};
use knot_server_state::{
    app::App,
    problem::{Code, Problem},
};

use crate::merge::unreadable;

/// Returns an error unless a document `fits` a request, now or as it was created. `what` names the document.
pub(crate) async fn check<E: Entity>(
    app: &App,
    doc: &Doc<E>,
    what: &str,
    fits: impl Fn(&E) -> bool,
) -> Result<(), Problem> {
    let now: &E = doc;
    if fits(now) {
        return Ok(());
    }
    let first = app.replica.history(doc.id()).await.map_err(unreadable)?.ranked().pop();
    let created = app.replica.at(doc.id(), first.as_slice()).await.map_err(unreadable)?;
    if fits(&created) {
        return Ok(());
    }
    let detail =
        format!("a different request with this idempotency key has created {what}: use a new key");
    Err(Problem::new(Code::InvalidValue, detail))
}
