//! The review of a confined space: its journal, and the changes in its checkout.

mod changes;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use self::changes::{ChangedFile, FileChange, ReviewChanges, ReviewCommit};

/// The work of a confined token in a space. The token or the space has chosen most strings: show them only as text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Review {
    /// The space's name.
    pub name: String,
    /// The branches that the space has pushed through the git gate, by repository and name.
    pub branches: Vec<ProposedBranch>,
    /// The files and commits of the checkout that are not pushed, including those of submodules and nested
    /// repositories; null if no diff was requested, or if the space has no work of a confined token.
    pub unpushed: Option<ReviewChanges>,
    /// The token's commands and their input, oldest first.
    pub commands: Vec<ReviewEntry>,
    /// The files that the token has changed through the API, but not those that its commands have changed.
    pub files: Vec<ReviewEntry>,
    /// The hosts and repositories that the gate has reached or refused.
    pub hosts: Vec<ReviewEntry>,
    /// The pushes that the gate has passed on or refused.
    pub pushes: Vec<ReviewEntry>,
    /// Whether entries are missing, because of a limit, failure or loss.
    pub has_gaps: bool,
    /// Whether the lists leave out entries that the caller may not read.
    pub has_withheld: bool,
    /// The names of the servers that have not sent their entries.
    pub unreachable: Vec<String>,
    /// The names of the servers that were removed, with any entries that no other server had copied.
    pub removed: Vec<String>,
    /// The starting commit; null if it is unknown.
    pub base: Option<String>,
    /// Whether no home has confirmed that commit, so that the true one may be earlier.
    pub is_base_unconfirmed: bool,
    /// The changes since that commit, including uncommitted ones. The space computes them, so they can be forged.
    /// Null once the space has pushed a branch: use `branches` and `unpushed`.
    pub diff: Option<String>,
    /// The reason why the diff is missing or incomplete.
    pub diff_problem: Option<String>,
}

/// A pushed branch. Its names, commits and changes come from the git gate and the git host, so the space cannot forge them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ProposedBranch {
    /// The repository's address.
    pub repository: String,
    /// The branch's name, without `refs/heads/`.
    pub branch: String,
    /// Its commit on the git host, or else the last one that the gate has seen.
    pub commit: String,
    /// The branch that the space began on, or else the default branch; null if it is unknown.
    pub target: Option<String>,
    /// The target's commit on the git host; null if it is unknown.
    pub target_commit: Option<String>,
    /// Whether the target has the branch's commit, or has each file that the branch changes just as the branch does.
    pub is_merged: bool,
    /// The changes that a merge would bring into the target, as `git diff TARGET...BRANCH` shows them.
    pub changes: ReviewChanges,
}

impl ProposedBranch {
    /// Returns the branch and its target, such as `bot/fix into main`.
    pub fn title(&self) -> String {
        format!("{} into {}", self.branch, self.target.as_deref().unwrap_or("the default branch"))
    }
}

/// An observation of a server or of the gate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ReviewEntry {
    /// The time, by the observer's clock.
    pub time: String,
    /// The name of the confined token.
    pub token: String,
    /// The command line, input, path, host, repository or reference.
    pub text: String,
    /// Further facts, such as a command's directory or the reason for a refusal. For display only.
    pub detail: String,
    /// The result, such as `exit code 0`, `input`, `written`, `connected`, `accepted` or `refused`.
    pub outcome: String,
    /// The exit code of a command, or 128 plus its signal; null if no server has seen its end.
    pub exit_code: Option<i32>,
}

impl Review {
    /// Returns the lists with their headings.
    pub fn sections(&self) -> [(&'static str, &[ReviewEntry]); 4] {
        [
            ("Pushes through the gate", self.pushes.as_slice()),
            ("Hosts through the gate", self.hosts.as_slice()),
            ("Written files", self.files.as_slice()),
            ("Commands", self.commands.as_slice()),
        ]
    }

    /// Returns a sentence for each reason why the review may be incomplete.
    pub fn warnings(&self) -> Vec<String> {
        let gaps = "Some entries are missing: there were too many, a write failed, or no reachable server still has them.";
        let withheld =
            "Entries of another user's token are withheld. Ask that user or an administrator.";
        let base = "The home has not confirmed the starting commit, so the diff may lack earlier commits. Check with `knot space fetch`.";
        let notes = [
            (self.has_gaps, gaps),
            (self.has_withheld, withheld),
            (self.is_base_unconfirmed, base),
        ];
        let notes = notes.into_iter().filter(|note| note.0).map(|note| note.1.to_owned());
        let servers = self.unreachable.iter().map(|server| {
            format!("{server} has not sent its entries, and other servers may lack copies. Try again when it is online and upgraded.")
        });
        let removed = self.removed.iter().map(|server| {
            format!("{server} was removed, with any entries that no other server had copied.")
        });
        servers.chain(removed).chain(notes).collect()
    }
}

/// Escapes the characters that could hide or reorder text on a screen. Line breaks and tabs remain.
pub fn visible(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\n' | '\t' => shown.push(character),
            '\u{61c}'
            | '\u{200b}'..='\u{200f}'
            | '\u{2028}'..='\u{202e}'
            | '\u{2060}'..='\u{2069}'
            | '\u{feff}'
            | '\u{e0000}'..='\u{e007f}' => shown.extend(character.escape_default()),
            _ if character.is_control() => shown.extend(character.escape_default()),
            _ => shown.push(character),
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    #[test]
    fn no_character_hides_another() {
        assert_eq!(super::visible("é\r\x1b[K\u{202e}\n"), "é\\r\\u{1b}[K\\u{202e}\n");
    }
}
