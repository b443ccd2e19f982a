//! The diffs that a journal keeps, for a review while the space gives none. These are pure functions.
//!
//! A kept diff belongs to one commit of one branch, and never stands in for another.

use std::collections::BTreeMap;

use knot_api::review::{ProposedBranch, ReviewChanges};
use knot_core::clock::Timestamp;
use knot_facts::{
    journal::{Line, MAX_DIFFS},
    mask::Mask,
};
use serde::{Deserialize, Serialize};

use super::pushes::Repository;

/// A branch whose changes are an answer of the space, and the time of that answer.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Diff {
    at: Timestamp,
    branch: ProposedBranch,
}

impl Diff {
    /// Appends a line of JSON to the text to keep, if it fits.
    fn write(&self, text: &mut String) {
        if let Ok(json) = serde_json::to_string(self)
            && text.len() + json.len() < MAX_DIFFS
        {
            text.push_str(&json);
            text.push('\n');
        }
    }
}

/// The kept diffs in some lines of a journal.
pub(super) struct Kept(Vec<Diff>);

impl Kept {
    pub(super) fn of(lines: &[Line]) -> Self {
        let all = lines.iter().filter_map(Line::diffs).flat_map(str::lines);
        Self(all.filter_map(|json| serde_json::from_str(json).ok()).collect())
    }

    fn find(&self, wanted: &ProposedBranch) -> Option<&Diff> {
        let same = self.0.iter().filter(|Diff { branch, .. }| {
            (&branch.repository, &branch.branch, &branch.commit)
                == (&wanted.repository, &wanted.branch, &wanted.commit)
        });
        same.max_by_key(|diff| (diff.branch.target_commit == wanted.target_commit, diff.at))
    }

    /// Returns whether an answer has a diff that differs from the kept one, or is for another commit of the target.
    pub(super) fn lacks(&self, branches: &[ProposedBranch], answers: &[ReviewChanges]) -> bool {
        branches.iter().zip(answers).any(|(branch, answer)| {
            answer.diff.is_some()
                && self.find(branch).is_none_or(|Diff { branch: then, .. }| {
                    then.changes != *answer || then.target_commit != branch.target_commit
                })
        })
    }

    /// Returns the text to keep from now on: a line of JSON for each branch that fits. An earlier diff replaces a
    /// missing answer.
    pub(super) fn renewed(
        &self,
        branches: &[ProposedBranch],
        answers: Vec<ReviewChanges>,
        at: Timestamp,
    ) -> String {
        let mut text = String::new();
        for (branch, changes) in branches.iter().zip(answers) {
            let mut new = Diff { at, branch: branch.clone() };
            new.branch.changes = changes;
            let diff = match self.find(branch) {
                Some(earlier) if new.branch.changes.problem.is_some() => earlier,
                _ if new.branch.changes.diff.is_none() => continue,
                _ => &new,
            };
            diff.write(&mut text);
        }
        text
    }

    /// Like [`Self::renewed`], for branches that were just pushed. The diffs of the other branches follow, unless the
    /// space has deleted these.
    pub(super) fn with_pushes(
        &self,
        branches: &[ProposedBranch],
        answers: Vec<ReviewChanges>,
        pushed: &BTreeMap<String, Repository>,
        at: Timestamp,
    ) -> String {
        let mut text = self.renewed(branches, answers, at);
        for diff in &self.0 {
            let (url, name) = (&diff.branch.repository, &diff.branch.branch);
            let span = pushed.get(url).and_then(|repository| repository.branches.get(name));
            if span.is_none_or(|span| span.after.is_some())
                && !branches.iter().any(|new| new.repository == *url && new.branch == *name)
            {
                diff.write(&mut text);
            }
        }
        text
    }

    /// Returns the space's answer about a branch if that has a diff, and otherwise the kept one with its origin.
    pub(super) fn complete(
        &self,
        branch: &ProposedBranch,
        mut answer: ReviewChanges,
        mask: &Mask,
    ) -> ReviewChanges {
        if answer.diff.is_some() {
            return answer;
        }
        let why = answer.problem.take().unwrap_or_default();
        let Some(Diff { at, branch: then }) = self.find(branch) else {
            answer.problem = Some(format!("no diff of this commit was kept, and {why}"));
            return answer;
        };
        let mut changes = then.changes.clone();
        // The mask can have grown since.
        let texts = changes.diff.iter_mut().chain(&mut changes.problem).chain(&mut changes.notes);
        for text in texts.chain([&mut changes.submodule_diff]) {
            *text = mask.text(text);
        }
        changes.notes.push(format!("This diff of the commit was kept at {at}. At present, {why}."));
        if then.target_commit != branch.target_commit {
            // After a push, the space can have named the branch.
            let name = then
                .target
                .as_deref()
                .map_or_else(|| "The target".to_owned(), |name| mask.text(name));
            changes.notes.push(match &then.target_commit {
                Some(commit) => format!(
                    "{name} was then at {commit}, which is not the target's confirmed commit now. If the target was \
                     rewritten, or has merged a part of the branch, a merge changes something else."
                ),
                None => "The git host had then named no commit of the target, so a merge can change something else.".to_owned(),
            });
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use knot_core::id::Id;

    use super::{super::pushes::Span, *};

    fn branch(commit: &str, target: &str) -> ProposedBranch {
        let mut branch = ProposedBranch::default();
        (branch.commit, branch.target_commit) = (commit.to_owned(), Some(target.to_owned()));
        branch
    }

    fn answer(diff: Option<&str>) -> ReviewChanges {
        let mut changes = ReviewChanges::default();
        changes.diff = diff.map(str::to_owned);
        changes.problem = diff.is_none().then(|| "stopped".to_owned());
        changes
    }

    fn renew(kept: &Kept, answers: &[(&str, Option<&str>)]) -> Kept {
        let branches = Vec::from_iter(answers.iter().map(|(commit, _)| branch(commit, "0a")));
        let answers = answers.iter().map(|(_, diff)| answer(*diff)).collect();
        Kept::of(&[Line::default().with_diffs(kept.renewed(&branches, answers, Timestamp(1)))])
    }

    #[test]
    fn a_kept_diff_serves_only_its_commit_and_names_a_moved_target() {
        let kept = renew(&Kept::of(&[]), &[("1a", Some("+hidden\n"))]);
        let mut mask = Mask::default();
        mask.add_whole("hidden");
        let shown =
            |commit, target, diff| kept.complete(&branch(commit, target), answer(diff), &mask);
        assert_eq!(shown("1a", "0a", Some("+new\n")), answer(Some("+new\n")));
        let same = shown("1a", "0a", None);
        assert_eq!((same.lines(), same.notes.len(), &same.problem), (vec!["+***"], 1, &None));
        assert!(shown("1a", "0b", None).notes[1].contains("was then at 0a"));
        let other = shown("1b", "0a", None);
        assert!(other.diff.is_none() && other.problem.unwrap().contains("no diff of this commit"));
    }

    #[test]
    fn a_review_renews_the_diffs_only_if_it_has_a_new_one() {
        let kept = renew(&Kept::of(&[]), &[("1a", Some("+a\n"))]);
        let lacks = |commit, target, diff| kept.lacks(&[branch(commit, target)], &[answer(diff)]);
        assert!(!lacks("1a", "0a", Some("+a\n")) && !lacks("1b", "0b", None));
        assert!(lacks("1a", "0a", Some("+b\n")) && lacks("1a", "0b", Some("+a\n")));
        assert!(lacks("1b", "0a", Some("+a\n")));
    }

    #[test]
    fn a_push_replaces_only_the_diffs_of_its_branches() {
        let push = |kept: &Kept, name: &str, commit: &str, deleted: &str| {
            let mut new = branch(commit, "0a");
            new.branch = name.to_owned();
            let branches =
                BTreeMap::from([(deleted.to_owned(), Span { before: None, after: None })]);
            let pushed =
                BTreeMap::from([(String::new(), Repository { pusher: Id::default(), branches })]);
            let text = kept.with_pushes(&[new], vec![answer(Some("+a\n"))], &pushed, Timestamp(1));
            Kept::of(&[Line::default().with_diffs(text)])
        };
        let mut kept = Kept::of(&[]);
        for (name, commit, deleted) in
            [("a", "1a", ""), ("b", "1b", ""), ("c", "1c", ""), ("a", "2a", "b")]
        {
            kept = push(&kept, name, commit, deleted);
        }
        assert_eq!(
            Vec::from_iter(kept.0.iter().map(|diff| diff.branch.commit.as_str())),
            ["2a", "1c"]
        );
    }

    #[test]
    fn neither_a_failure_nor_a_long_diff_displaces_another() {
        let long = "x".repeat(MAX_DIFFS);
        let first = renew(&Kept::of(&[]), &[("1a", Some("+a\n")), ("1b", Some("+b\n"))]);
        let second = renew(&first, &[("1c", Some(long.as_str())), ("1d", None), ("1a", None)]);
        let diffs = second.0.iter().map(|diff| diff.branch.changes.diff.as_deref());
        assert_eq!(Vec::from_iter(diffs), [Some("+a\n")]);
    }
}
