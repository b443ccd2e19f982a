//! Proposals: a conflict of a text, merged by line.

use super::{HistoryError, Replica};
use crate::{
    id::Id,
    schema::{Entity, Field},
};

impl Replica {
    /// Returns a text with the edits of all concurrent values of a field, to offer as a further
    /// choice. Writes nothing.
    ///
    /// Check the proposal, because edits of different lines can be wrong together. To accept it,
    /// set the field. All servers with the same changes propose the same text, so accepting it on
    /// several of them causes no new conflict.
    ///
    /// Returns `None` if the field has no conflict, if the values change the same or adjacent lines,
    /// or if they have no single base.
    /// [`History::merge_text`](crate::doc::history::History::merge_text) also returns the lines that
    /// overlap.
    ///
    /// # Errors
    /// The same as for [`Replica::history`].
    pub async fn propose<E: Entity>(
        &self,
        id: Id<E>,
        field: Field<E, String>,
    ) -> Result<Option<String>, HistoryError> {
        let (history, key) = (self.history(id).await?, field.key());
        let merged = tokio::task::spawn_blocking(move || history.merge_text(key)?.ok());
        merged.await.map_err(|_| HistoryError::Stopped)
    }
}
