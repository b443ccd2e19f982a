//! The current values of a document, as an automerge file that other programs can open.

use automerge::{AutoCommit, ROOT, transaction::Transactable as _};

use super::{EditError, scalar::to_automerge};
use crate::schema::Fields;

/// Returns an automerge file with these values, in one change of one layer.
pub(crate) fn snapshot(fields: &Fields) -> Result<Vec<u8>, EditError> {
    let mut document = AutoCommit::new();
    for (key, value) in fields {
        document.put(ROOT, key.as_str(), to_automerge(value.clone()))?;
    }
    Ok(document.save())
}
