//! Waiting until other servers hold an edit.

use std::time::Duration;

use tokio::sync::oneshot;

use super::{Committed, DurableError, Input, Replica};
use crate::{schema::Entity, sync::DocHeads};

impl Replica {
    /// Waits until `servers` servers hold an edit, including this one.
    ///
    /// A server counts if it has confirmed the edit after its own commit, is linked, and is a
    /// member of the cluster. It then also holds everything that the edit depends on, or knows that
    /// the document was deleted. A deletion is held where its tombstone is.
    ///
    /// A confirmation counts until this server notices that the link is gone. It cannot show
    /// whether the other server loses its data later.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use knot_core::{id::{Author, Id}, model::Template, replica::{DurableError, EditError, Replica}};
    /// # async fn rename(replica: &Replica, id: Id<Template>, author: Author) -> Result<(), EditError> {
    /// let edit = replica.edit(id, author, |template| {
    ///     template.set(Template::description, "for tests".to_owned());
    ///     Ok(())
    /// });
    /// let committed = edit.await?;
    /// match replica.durable_on(&committed, 2, Duration::from_secs(5)).await {
    ///     Ok(()) => println!("the edit survives the loss of this server"),
    ///     Err(not_yet) => println!("{not_yet}"),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails if too few servers are linked, if the time is up, or if too many edits are waiting.
    /// The edit remains valid in each case.
    pub async fn durable_on<E: Entity>(
        &self,
        committed: &Committed<E>,
        servers: usize,
        bound: Duration,
    ) -> Result<(), DurableError> {
        let (reply, response) = oneshot::channel();
        let input = Input::DurableOn {
            edit: DocHeads { doc: committed.id.into(), heads: committed.heads.clone() },
            servers,
            bound,
            reply: Box::new(move |outcome| {
                reply.send(outcome).ok();
            }),
        };
        self.send(input).await.map_err(|_| DurableError::Stopped)?;
        response.await.map_err(|_| DurableError::Stopped)?
    }
}
