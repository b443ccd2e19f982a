//! The overviews, the examples and the hidden settings.

use std::{convert::identity, ffi::OsString};

use clap::{Command, error::ErrorKind};
use knot_cli::help::Help;

use super::commands;
use crate::{definition, guide, parse};

fn programs() -> [(Command, Help); 2] {
    [(knot_cli::definition(), knot_cli::HELP), (definition(), guide::HELP)]
}

fn words(line: &str) -> Vec<OsString> {
    shlex::split(line).unwrap().into_iter().map(OsString::from).collect()
}

/// Returns the message of a command line that does not run.
fn answer(line: &str) -> clap::Error {
    match line.starts_with("knot-server") {
        true => parse(&words(line)).err(),
        false => knot_cli::HELP.parse(knot_cli::definition(), identity, &words(line)).err(),
    }
    .expect(line)
}

fn help(line: &str) -> String {
    let answer = answer(line);
    assert_eq!(answer.kind(), ErrorKind::DisplayHelp, "{line}: {answer}");
    answer.to_string()
}

#[test]
fn each_overview_fits_one_screen_and_names_each_command_once() {
    for (program, guide) in programs() {
        let all = commands(&program);
        for overview in guide.overviews {
            let text = help(&format!("{} --help", overview.path));
            assert!(text.lines().count() <= 24, "{text}");
            assert!(text.lines().all(|line| line.len() <= 80), "{text}");

            let lists = text.split_once("Everyday commands:\n").unwrap().1;
            let [everyday, groups, _] = lists.split("\n\n").collect::<Vec<_>>()[..] else {
                panic!("{text}")
            };
            let everyday = everyday.lines().filter_map(|line| line.split_whitespace().next());
            let groups = groups.lines().flat_map(|line| line.rsplit(':').next());
            let mut named = Vec::from_iter(everyday.chain(groups.flat_map(str::split_whitespace)));
            let below = |path: &'_ str| path.rsplit_once(' ').is_some_and(|p| p.0 == overview.path);
            let existing = all.iter().filter(|(path, _)| below(path));
            let mut existing = Vec::from_iter(existing.map(|(_, command)| command.get_name()));
            named.sort_unstable();
            existing.sort_unstable();
            assert_eq!(named, existing);
        }
    }
}

#[test]
fn each_everyday_command_has_examples_and_all_examples_parse() {
    for (program, guide) in programs() {
        for overview in guide.overviews {
            for name in overview.everyday {
                let text = help(&format!("{} {name} --help", overview.path));
                assert!(text.contains("\nExamples:\n  knot"), "{text}");
            }
        }
        for (path, lines) in guide.examples {
            let text = help(&format!("{path} --help"));
            for line in *lines {
                assert!(text.contains(line), "{text}");
                let parsed = program.clone().try_get_matches_from(words(line));
                parsed.unwrap_or_else(|error| panic!("{line}: {error}"));
            }
        }
    }
}

#[test]
fn each_synonym_leads_to_a_command() {
    for (typed, meant) in programs().into_iter().flat_map(|(_, guide)| guide.synonyms) {
        let message = answer(typed).to_string();
        assert!(message.contains(&format!("did you mean `{meant}`?")), "{typed}: {message}");
        help(&format!("{meant} --help"));
    }
}

#[test]
fn commands_hide_the_settings_that_they_do_not_use_and_still_accept_them() {
    let program = definition();
    let showing = commands(&program).into_iter().map(|(path, _)| path);
    let showing = showing.filter(|path| help(&format!("{path} --help")).contains("--http-key <"));
    let expected = ["init", "join", "run", "restore", "config check"];
    assert_eq!(Vec::from_iter(showing), expected.map(|name| format!("knot-server {name}")));

    assert!(help("knot-server doctor --help").contains("--data <DIR>"));
    assert!(help("knot-server dev --help").contains("--http <ADDR>"));
    assert!(help("knot-server help --all doctor").contains("--http-key <"));
    assert!(parse(&words("knot-server doctor --http-key key.pem --zone a")).is_ok());
}
