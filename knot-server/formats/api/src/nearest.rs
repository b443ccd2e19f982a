//! Finds the name that a user has probably meant.

/// The fewest letters that count as an abbreviation.
const MIN_PREFIX_LEN: usize = 3;

/// Returns the candidates that are nearest to `typed`, in their order; none if all are far.
///
/// A name is near if a third of its letters at most are wrong, missing or swapped, or else if it
/// begins with `typed`. Case does not count.
pub fn nearest<T, N: AsRef<str>>(
    typed: &str,
    candidates: impl IntoIterator<Item = (N, T)>,
) -> Vec<T> {
    let typed = typed.to_lowercase();
    let distance = |name: &str| {
        let (name, length) = (name.to_lowercase(), typed.chars().count());
        let edits = strsim::osa_distance(&typed, &name);
        let is_prefix = length >= MIN_PREFIX_LEN && name.starts_with(&typed);
        match edits * 3 <= length.max(name.chars().count()) {
            true => Some(edits),
            false => is_prefix.then_some(usize::MAX),
        }
    };
    let near = candidates
        .into_iter()
        .filter_map(|(name, candidate)| Some((distance(name.as_ref())?, candidate)));
    let near: Vec<_> = near.collect();
    let least = near.iter().map(|(distance, _)| *distance).min();
    near.into_iter().filter(|(distance, _)| Some(*distance) == least).map(|(_, one)| one).collect()
}

/// Returns the question that offers the first few of these names; `None` if there is none.
pub fn question(names: impl IntoIterator<Item = String>) -> Option<String> {
    const MAX_OFFERED: usize = 3;
    let mut offered = Vec::new();
    for name in names.into_iter().map(|name| format!("`{name}`")) {
        if offered.len() < MAX_OFFERED && !offered.contains(&name) {
            offered.push(name);
        }
    }
    (!offered.is_empty()).then(|| format!("did you mean {}?", offered.join(" or ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_nearest_names_are_found() {
        let names = ["shop", "shop-2", "ship", "database", "a"];
        let find = |typed| nearest(typed, names.map(|name| (name, name)));
        assert_eq!(find("shpo"), ["shop"]);
        assert_eq!(find("SHOP"), ["shop"]);
        assert_eq!(find("shp"), ["shop", "ship"]);
        assert_eq!(find("data"), ["database"]);
        for far in ["b", "", "da", "stats", "лавка"] {
            assert!(find(far).is_empty(), "{far}");
        }
    }
}
