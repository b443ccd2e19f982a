//! Arranges the lines of all servers as the lists of a review. This is a pure function.

use std::collections::{BTreeMap, BTreeSet};

use knot_api::review::{Review, ReviewEntry};
use knot_facts::journal::{Kind, Line, UNCONFIRMED};

pub(super) fn arrange(mut lines: Vec<Line>) -> Review {
    lines.sort_by_key(|line| line.at);
    let mut ends = BTreeMap::<_, Vec<&Line>>::new();
    for end in lines.iter().filter(|line| line.kind == Kind::End) {
        ends.entry(end.id).or_default().push(end);
    }
    let mut review = Review::default();
    let mut fetched = BTreeSet::new();
    for line in &lines {
        if line.outcome == "fetched" && !fetched.insert((&line.token, &line.text)) {
            continue;
        }
        let mut entry = ReviewEntry::default();
        (entry.time, entry.token) = (line.at.to_string(), line.token.clone());
        (entry.text, entry.detail) = (line.text.clone(), line.detail.clone());
        entry.outcome.clone_from(&line.outcome);
        match line.kind {
            Kind::Base => review.base = review.base.take().or(Some(entry.text)),
            Kind::Command => {
                // A client can use the id of a terminal again. A server with a slower clock can see the end.
                let own = ends.get(&line.id).map(Vec::as_slice).unwrap_or_default();
                if let Some(end) = own.iter().find(|end| end.at >= line.at).or(own.last()) {
                    (entry.outcome, entry.exit_code) = (end.outcome.clone(), end.exit_code);
                    entry.detail = format!("{}\n{}", line.detail, end.detail).trim().to_owned();
                }
                review.commands.push(entry);
            }
            Kind::Input => review.commands.push(entry),
            Kind::End => {}
            Kind::File => review.files.push(entry),
            Kind::Host | Kind::RefusedHost => review.hosts.push(entry),
            Kind::Push | Kind::RefusedPush | Kind::Upload => review.pushes.push(entry),
            _ => review.has_gaps = true,
        }
    }
    let mut of_homes =
        lines.iter().filter(|line| line.kind == Kind::Base && line.outcome != UNCONFIRMED);
    review.is_base_unconfirmed =
        review.base.as_ref().is_some_and(|base| !of_homes.any(|line| line.text == *base));
    review
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arranged(kind: Kind, lines: &[(&str, &str)]) -> Review {
        let lines = lines.iter().map(|&(text, outcome)| {
            let mut line = Line::default();
            (line.kind, line.text, line.outcome) = (kind, text.to_owned(), outcome.to_owned());
            line
        });
        arrange(lines.collect())
    }

    #[test]
    fn only_a_home_confirms_the_starting_commit() {
        assert!(arranged(Kind::Base, &[("a", UNCONFIRMED), ("b", "")]).is_base_unconfirmed);
        assert!(!arranged(Kind::Base, &[("a", UNCONFIRMED), ("a", "")]).is_base_unconfirmed);
        assert!(!arranged(Kind::Base, &[("a", ""), ("b", UNCONFIRMED)]).is_base_unconfirmed);
    }

    #[test]
    fn a_fetched_repository_is_listed_once() {
        let lines = ["a", "b", "a"].map(|url| (url, "fetched"));
        assert_eq!(arranged(Kind::Host, &lines).hosts.len(), 2);
    }

    #[test]
    fn an_id_that_is_used_again_replaces_no_command() {
        let line = |(at, kind, exit_code)| {
            let mut line = Line::default();
            (line.at.0, line.kind, line.exit_code) = (at, kind, exit_code);
            line
        };
        let lines = [
            (4, Kind::End, Some(0)),
            (1, Kind::Command, None),
            (2, Kind::End, Some(3)),
            (3, Kind::Command, None),
        ];
        let commands = arrange(lines.map(line).into()).commands;
        assert_eq!(Vec::from_iter(commands.iter().map(|one| one.exit_code)), [Some(3), Some(0)]);
    }
}
