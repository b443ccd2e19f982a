//! The order in which Features are installed: in rounds, as the specification says.

use std::collections::BTreeSet;

use super::{Feature, id::Id};
use crate::{
    node::Node,
    project::Project,
    report::{Error, Omissions},
};

/// Maximum number of entries of a list that is about the order.
const MAX_ENTRIES: usize = 256;

/// Returns the indexes of the Features to install. Those that lack a dependency become omissions.
pub(super) fn order(
    features: &mut [Feature],
    project: &Project,
    omissions: &mut Omissions,
) -> Result<Vec<usize>, Error> {
    let path = &project.stored.path;
    spread_lacks(features);
    let mut waiting = Vec::new();
    for (index, feature) in features.iter().enumerate() {
        match &feature.lacks {
            Some(other) => {
                let what = format!("Feature {}", feature.id.written);
                omissions.add(path, &what, &format!("it depends on {other}, which is left out"));
            }
            None => waiting.push((index, feature)),
        }
    }
    let ids = |list: &Node| -> Vec<Id> {
        let texts = list.items().iter().take(MAX_ENTRIES).filter_map(Node::text);
        texts.filter_map(|text| Id::parse(text, project).ok()).collect()
    };
    let preferred = ids(&project.order);
    let mut candidates = Vec::new();
    for (index, feature) in &waiting {
        // Each entry is a choice of Features, of which one must come first.
        let mut after: Vec<Vec<_>> = feature.depends_on.iter().map(|other| vec![*other]).collect();
        for id in ids(feature.metadata.get("installsAfter")) {
            let named = waiting
                .iter()
                .filter(|(other, candidate)| other != index && has_name(candidate, &id));
            after.extend(
                Some(named.map(|(other, _)| *other).collect::<Vec<_>>())
                    .filter(|all| !all.is_empty()),
            );
        }
        let rank = preferred.iter().position(|id| has_name(feature, id)).unwrap_or(usize::MAX);
        candidates.push((*index, *feature, rank, after));
    }
    candidates.sort_by_cached_key(|(_, feature, ..)| sort_key(feature));
    let mut order = Vec::new();
    while !candidates.is_empty() {
        let done: BTreeSet<_> = order.iter().copied().collect();
        let is_ready = |after: &[Vec<usize>]| {
            after.iter().all(|choice| choice.iter().any(|other| done.contains(other)))
        };
        let ranks =
            candidates.iter().filter(|(.., after)| is_ready(after)).map(|(_, _, rank, _)| *rank);
        let Some(best) = ranks.min() else {
            let names: Vec<_> =
                candidates.iter().map(|(_, feature, ..)| feature.id.written.as_str()).collect();
            let why = format!(
                "Features wait for each other in a circle; remove a dependsOn or installsAfter among {}",
                names.join(", ")
            );
            return Err(Error::new(path, &why));
        };
        let round =
            candidates.extract_if(.., |(_, _, rank, after)| *rank == best && is_ready(after));
        order.extend(round.map(|(index, ..)| index));
    }
    Ok(order)
}

/// Marks the Features that lack a dependency through another one.
fn spread_lacks(features: &mut [Feature]) {
    for _ in 0..features.len() {
        let lacking: Vec<_> =
            features.iter().map(|it| it.lacks.as_ref().map(|_| it.id.written.clone())).collect();
        for feature in features.iter_mut().filter(|feature| feature.lacks.is_none()) {
            feature.lacks =
                feature.depends_on.iter().find_map(|other| lacking.get(*other)?.clone());
        }
    }
}

/// Returns whether an id means a Feature, whatever its version, by its current name or an earlier one.
fn has_name(feature: &Feature, id: &Id) -> bool {
    let metadata = &feature.metadata;
    let aliases = metadata
        .get("legacyIds")
        .items()
        .iter()
        .take(16)
        .chain([metadata.get("currentId"), metadata.get("id")]);
    let mut names = aliases.filter_map(Node::text).chain([feature.id.name.as_str()]);
    feature.id.collection == id.collection && names.any(|name| name == id.name)
}

/// Returns the key that sorts a round as a dictionary does: punctuation, digits, then letters of either case.
fn sort_key(feature: &Feature) -> (Vec<Vec<u32>>, String) {
    let weight = |c: char| match "_-,:./".find(c) {
        Some(position) => u32::try_from(position).unwrap_or_default(),
        None => u32::from(c.to_ascii_lowercase()) + 8,
    };
    let Feature { id, options, digest, .. } = feature;
    let count = format!("{:05}", options.len());
    let parts = [&id.collection, &id.name, &id.version, &count].into_iter();
    let parts = parts.chain(options.iter().flat_map(|(name, value)| [name, value]));
    (parts.map(|part| part.chars().map(weight).collect()).collect(), digest.clone())
}
