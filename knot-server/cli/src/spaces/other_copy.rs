//! The notices about a space that was created on both sides of a partition, or whose old home has newer work.

use knot_api::{Space, short};

use crate::text::{Cell, Colour};

/// Returns the lines of `knot space show` about the other copies.
pub(super) fn lines(space: &Space) -> Vec<(&'static str, Cell)> {
    let name = &space.name;
    let mut lines = Vec::new();
    for copy in &space.other_copies {
        let is_twin = copy.backup.is_none() && !copy.files.is_empty();
        lines.push(("Other copy", Cell::coloured(copy.text(), Some(Colour::Busy))));
        if let Some(why) = &copy.refusal {
            lines.push(("Withheld", why.clone().into()));
        } else if copy.backup.is_some() {
            lines.push(("To fetch it", copy.command(name).into()));
        } else if is_twin {
            lines.push(("To use its files", copy.command(name).into()));
        }
        let label = if is_twin { "To delete them" } else { "To dismiss" };
        lines.push((label, format!("knot backup rm {name} {}", short(&copy.id)).into()));
    }
    lines
}
