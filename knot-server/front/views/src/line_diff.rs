//! Compares two strings line by line, as a unified diff.

use std::time::Duration;

use similar::TextDiff;

/// How long to search for a short diff. After that, the diff replaces the complete differing part.
const MAX_SEARCH: Duration = Duration::from_millis(200);

/// Returns the unified diff of two strings, with three lines of context; empty if they are equal.
pub(crate) fn diff(old: &str, new: &str) -> String {
    let (old, new): (Vec<&str>, Vec<&str>) = (old.lines().collect(), new.lines().collect());
    TextDiff::configure().timeout(MAX_SEARCH).diff_slices(&old, &new).unified_diff().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_diff_shows_the_lines_around_each_difference() {
        let old: String = (1..=20).map(|n| format!("{n}\n")).collect();
        let new = old.replace("\n10\n", "\nten\n").replace("\n20\n", "\n20\n21\n");
        let expected = "@@ -7,7 +7,7 @@\n 7\n 8\n 9\n-10\n+ten\n 11\n 12\n 13\n@@ -18,3 +18,4 @@\n \
                        18\n 19\n 20\n+21\n";
        assert_eq!(diff(&old, &new), expected);
        assert_eq!(diff(&old, &old), "");
        assert_eq!(diff("", "a\n"), "@@ -0,0 +1 @@\n+a\n");
        assert_eq!(diff("a", "a\nb"), "@@ -1 +1,2 @@\n a\n+b\n");
    }
}
