//! Releases up to 0.3 did not record the origins of archives, so only names tell which ones a generation has used.

use knot_core::{
    generation::Generation,
    model::{Placement, Tree},
};
use knot_engine::HomeDirectory;
use knot_facts::backups::due::Facts;

use crate::context::Context;

/// Returns the archive that generation `last` has probably used, among `all` those of a tree.
pub(crate) fn guess<'a>(
    context: &Context,
    facts: &Facts,
    last: Generation,
    tree: &Tree,
    all: &[&'a str],
) -> Option<&'a str> {
    let find = |name: String| all.iter().copied().find(|one| *one == name);
    if *tree == Tree::Home {
        // Files that never ran here are archived under the term of the previous run.
        let term = if last.n > 0 { last.term } else { facts.status.generation.term };
        return find(HomeDirectory::archive_name(facts.id.uuid(), term));
    }
    let (id, used) = (tree.volume(facts.id), Placement { term: last.term, server: context.me });
    let named_after =
        |placement| find(context.replica.get(id)?.engine_id_since(id, placement).to_string());
    let noted = facts.space.recoveries.keys().filter_map(|key| key.parse::<Placement>().ok());
    named_after(used)
        .or_else(|| named_after(noted.filter(|key| *key < used).max()?))
        // Attached volumes have ids of their own.
        .or_else(|| all.first().copied().filter(|_| all.len() == 1))
}
