//! Names the spaces that a warning concerns.

use knot_api::counted;

/// Maximum number of spaces that a sentence names.
const MAX_NAMED: usize = 5;

pub(super) fn some_of(spaces: &[String]) -> String {
    let more = if spaces.len() > MAX_NAMED { ", …" } else { "" };
    let named = spaces.get(..MAX_NAMED).unwrap_or(spaces).join(", ");
    format!("{} ({named}{more})", counted(spaces.len(), "space"))
}
