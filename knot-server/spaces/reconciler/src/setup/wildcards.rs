//! Finds the wildcards of `COPY` that match nothing. BuildKit accepts them, and the classic builder does not.

use std::collections::BTreeSet;

use knot_core::agent::builder::Pack;
use knot_devcontainer::{Build, Prepared};
use knot_engine::Progress;

use super::builder::Builder;

/// Maximum number of wildcards to check in one build.
const MAX_WILDCARDS: usize = 32;
/// Maximum size of an archive without a match, in bytes.
const MAX_ARCHIVE: usize = 256 << 10;

impl Builder {
    /// Returns the wildcards that certainly match nothing. The engine judges the others.
    pub(super) async fn unmatched(
        &self,
        prepared: &Prepared,
        progress: &Progress,
    ) -> BTreeSet<String> {
        let mut unmatched = BTreeSet::new();
        for pattern in prepared.wildcards.iter().take(MAX_WILDCARDS) {
            let Some(pack) = candidates(&prepared.build, pattern) else { continue };
            let Ok(replies) = self.pack(pack).await else { continue };
            if let Ok(Some(archive)) = replies.collect(MAX_ARCHIVE).await
                && has_only_parents(&archive, pattern)
            {
                progress.line(format!("no file matches .{pattern}"));
                unmatched.insert(pattern.clone());
            }
        }
        unmatched
    }
}

/// Returns the request for the matches of a pattern, and for the directories and links on the way to them.
fn candidates(build: &Build, pattern: &str) -> Option<Pack> {
    // A `.dockerignore` reads these differently.
    if pattern.contains(char::is_whitespace) || pattern.contains("**") {
        return None;
    }
    let (mut rules, mut path) = (Vec::new(), String::new());
    for name in pattern.split('/').skip(1) {
        rules.push(format!("{path}/*"));
        path.extend(["/", name]);
        rules.push(format!("!{path}"));
    }
    // No exception overrides these lines.
    let last = build.ignore.lines().rev().take_while(|line| !line.trim().starts_with('!'));
    rules.extend(last.map(str::to_owned));
    let (directory, only) = (build.context.clone(), build.only.clone());
    Some(Pack { directory, only, ignore: rules.join("\n") })
}

/// Returns whether an archive has only directories above the depth of a pattern.
fn has_only_parents(archive: &[u8], pattern: &str) -> bool {
    let (mut archive, depth) = (tar::Archive::new(archive), pattern.matches('/').count());
    let Ok(mut entries) = archive.entries() else { return false };
    entries.all(|entry| {
        entry.is_ok_and(|entry| {
            entry.header().entry_type().is_dir()
                && entry.path().is_ok_and(|path| path.components().count() < depth)
        })
    })
}

#[cfg(test)]
mod tests {
    use tar::EntryType;

    use super::*;

    #[test]
    fn the_request_hides_no_match() {
        let build = Build { ignore: "a\n!a/b.pem\n**/c.pem\n".into(), ..Build::default() };
        assert_eq!(
            candidates(&build, "/a/*.pem").unwrap().ignore,
            "/*\n!/a\n/a/*\n!/a/*.pem\n**/c.pem"
        );
        assert_eq!(candidates(&build, "/a*\nb"), None);
    }

    #[test]
    fn a_link_on_the_way_may_lead_to_a_match() {
        for (path, kind, expected) in [
            ("a", EntryType::Directory, true),
            ("a", EntryType::Symlink, false),
            ("a/b", EntryType::Directory, false),
        ] {
            let (mut archive, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
            header.set_entry_type(kind);
            header.set_size(0);
            archive.append_data(&mut header, path, std::io::empty()).unwrap();
            assert_eq!(has_only_parents(&archive.into_inner().unwrap(), "/a/*"), expected);
        }
    }
}
