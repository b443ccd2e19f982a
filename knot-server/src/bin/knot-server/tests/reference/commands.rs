//! The page of a program's commands, from its command line.

use clap::{Arg, Command};

use super::{escaped, table};
use crate::tests::commands;

pub(super) fn page(program: &Command) -> String {
    let mut built = program.clone();
    built.build();
    let (mut page, mut described) = (String::new(), Vec::<(String, String)>::new());
    for (path, command) in commands(&built) {
        let level = path.split(' ').count().min(3);
        if level > 1 {
            page += &format!("{} `{path}`\n\n", "#".repeat(level));
        }
        let text = describe(command, level == 1);
        let is_shortcut = |(short, same): &&(String, String)| {
            *same == text
                && short.split_once(' ').is_some_and(|(_, name)| name == command.get_name())
        };
        match described.iter().find(is_shortcut) {
            Some((short, _)) => {
                page += &format!("The same as [`{short}`](#{}).\n\n", short.replace(' ', "-"));
            }
            None => {
                let usage = command.clone().render_usage().to_string();
                let (about, rest) = text.split_once("\n\n").unwrap();
                let usage = usage.trim_start_matches("Usage: ");
                page += &format!("{about}\n\n```text\n{usage}\n```\n\n{rest}");
            }
        }
        described.push((path, text));
    }
    page
}

/// Returns the help of a command without its usage. Only the program lists its global options.
fn describe(command: &Command, is_program: bool) -> String {
    let about = command.get_long_about().or(command.get_about()).unwrap().to_string();
    let about = about.split("\n\n").map(|paragraph| paragraph.trim_end_matches('.'));
    let mut text = escaped(&about.collect::<Vec<_>>().join(". ")) + ".";
    for alias in command.get_visible_aliases() {
        text += &format!(" Alias: `{alias}`.");
    }
    let shown = command.get_arguments().filter(|one| {
        !one.is_hide_set() && one.get_id() != "help" && (is_program || !one.is_global_set())
    });
    text += "\n\n";
    text += &table(["Argument", "Description"], shown.map(|one| [names(one), description(one)]));
    if let Some(more) = command.get_after_help() {
        text += &format!("```text\n{more}\n```\n\n");
    }
    text
}

/// Returns the spellings of an argument of a built command.
pub(super) fn names(argument: &Arg) -> String {
    let short = argument.get_short().map(|short| format!("`-{short}`"));
    let aliases = argument.get_visible_aliases().unwrap_or_default();
    let aliases = aliases.iter().map(|alias| format!("`--{alias}`"));
    let all: Vec<_> = short.into_iter().chain([format!("`{argument}`")]).chain(aliases).collect();
    all.join(", ")
}

/// Returns the help of an argument, with the default and the values that clap adds.
pub(super) fn help(argument: &Arg) -> String {
    let mut text = argument.get_help().map(ToString::to_string).unwrap_or_default();
    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        let values: Vec<_> = values.iter().map(|value| value.get_name()).collect();
        if !values.is_empty() {
            text += &format!(": `{}`", values.join("`, `"));
        }
        for default in argument.get_default_values() {
            text += &format!(" [default: {}]", default.display());
        }
    }
    text
}

fn description(argument: &Arg) -> String {
    let variable = argument.get_env().map(|name| format!(" [env: {}]", name.display()));
    help(argument) + &variable.unwrap_or_default()
}
