//! The command lines that the manual quotes.

use std::fs;

use clap::{Command, builder::ValueParser, error::ErrorKind};

use super::{in_repository, read};

/// Commands of the small `knot` that the agent brings into a space.
const INSIDE: [&str; 3] = ["status", "ports", "postpone"];

/// Returns the command lines in a page's blocks of code and between its backticks.
fn quoted(page: &str) -> Vec<String> {
    let (mut code, mut prose, mut is_fenced) = (Vec::new(), String::new(), false);
    let page = page.replace("\\\n", " ");
    for line in page.lines() {
        match line.trim_start().starts_with("```") {
            true => is_fenced = !is_fenced,
            false if is_fenced || line.starts_with("    ") => code.push(line),
            false => prose += &format!("{line} "),
        }
    }
    let spans = prose.split('`').skip(1).step_by(2);
    let parts =
        code.into_iter().chain(spans).flat_map(|line| line.split(['|', ';', '&', '(', ')']));
    let commands = parts.filter_map(|part| {
        let part = part.split_once("$ ").map_or(part, |(_, typed)| typed).trim();
        let part = part.strip_prefix("sudo ").unwrap_or(part);
        let part = [" >", " <", " 2>", " …"]
            .iter()
            .fold(part, |part, end| part.split(end).next().unwrap());
        let rest = part.strip_prefix("knot ").or(part.strip_prefix("knot-server "))?;
        // A diagram has a line after the name.
        rest.trim_start().starts_with(|c: char| c.is_ascii()).then(|| part.to_owned())
    });
    commands.collect()
}

/// Lets each option accept a placeholder as its value.
fn lenient(command: Command) -> Command {
    let command = command.mut_args(|option| match option.get_action().takes_values() {
        true => option.value_parser(ValueParser::string()),
        false => option,
    });
    command.mut_subcommands(lenient)
}

/// Returns why a command line is wrong. Prose may leave out its end.
fn fault(programs: &mut [Command], line: &str) -> Option<String> {
    let words = shlex::split(line).unwrap_or_else(|| line.split(' ').map(str::to_owned).collect());
    let words: Vec<_> =
        words.into_iter().filter(|word| word != "--all" && word != "OPTIONS").collect();
    let is_inside =
        words[0] == "knot" && words.get(1).is_some_and(|word| INSIDE.contains(&&**word));
    if is_inside || words.iter().any(|word| word == "COMMAND") && !line.contains(" -- ") {
        return None;
    }
    let program = programs.iter_mut().find(|program| program.get_name() == words[0]).unwrap();
    let error = program.try_get_matches_from_mut(words).err()?;
    let is_incomplete = matches!(
        error.kind(),
        ErrorKind::MissingRequiredArgument
            | ErrorKind::MissingSubcommand
            | ErrorKind::InvalidValue
            | ErrorKind::DisplayHelp
            | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
            | ErrorKind::DisplayVersion
    );
    (!is_incomplete).then(|| format!("`{line}`: {}", error.to_string().lines().next().unwrap()))
}

fn programs() -> [Command; 2] {
    [knot_cli::definition(), crate::definition()].map(lenient)
}

#[test]
fn each_command_line_in_the_manual_parses() {
    let mut files = vec!["README.md".to_owned()];
    for directory in ["docs", "docs/src", "docs/src/decisions"] {
        let entries = fs::read_dir(in_repository(directory)).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        files.extend(
            names.filter(|name| name.ends_with(".md")).map(|name| format!("{directory}/{name}")),
        );
    }
    let (mut programs, mut faults, mut count) = (programs(), Vec::new(), 0);
    for file in files {
        let page = read(&file);
        // The usage lines of generated pages are not commands to run.
        if page.lines().next().unwrap().contains("generated") {
            continue;
        }
        for line in quoted(&page) {
            count += 1;
            faults.extend(fault(&mut programs, &line).map(|fault| format!("{file}: {fault}")));
        }
    }
    assert!(count > 100 && faults.is_empty(), "of {count} lines:\n{}", faults.join("\n"));
}

#[test]
fn wrong_commands_and_options_are_found() {
    let page = "Run `knot space\nstpo` or `knot start`.\n\n    knot1$ sudo knot-server drain --wait TIME --now\n\n\
                ```sh\nknot ls --json | knot template aply -\nknot stop a # b --c\n```\n";
    let mut programs = programs();
    let wrong = quoted(page).into_iter().filter(|line| fault(&mut programs, line).is_some());
    let expected =
        ["knot-server drain --wait TIME --now", "knot template aply -", "knot space stpo"];
    assert_eq!(Vec::from_iter(wrong), expected);
}
