//! Reads what earlier releases have stored. These are pure functions, which run where a value is loaded.

pub(crate) mod format_2;

use std::sync::Arc;

use crate::schema::{View, is_seed};

/// Returns a stored view, unless it must be computed again. In the views of 0.2.0, a seed can have beaten an edit.
pub(crate) fn stored_view(view: Arc<View>) -> Option<Arc<View>> {
    let mut values = view.conflicts.values().flatten();
    let has_seed = values.any(|one| is_seed((one.author, one.time)));
    (!has_seed).then_some(view)
}
