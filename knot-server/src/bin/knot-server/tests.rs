//! Tests of both programs' help, and of what the manual says about them.

mod baseline;
mod help;
mod quoted;
mod reference;

use std::{
    fs,
    path::{Path, PathBuf},
};

use clap::Command;

/// Returns the path of a file in the repository. Tests run in the directory of their package.
fn in_repository(file: &str) -> PathBuf {
    Path::new("..").join(file)
}

fn read(file: &str) -> String {
    fs::read_to_string(in_repository(file)).expect(file)
}

/// Returns a program and the commands that its help shows, each with its path, in the order of the help.
fn commands(program: &Command) -> Vec<(String, &Command)> {
    let mut below: Vec<_> = program.get_subcommands().filter(|one| !one.is_hide_set()).collect();
    below.sort_by_key(|one| one.get_display_order());
    let name = program.get_name();
    let below = below.into_iter().filter(|one| one.get_name() != "help").flat_map(commands);
    let below = below.map(|(path, command)| (format!("{name} {path}"), command));
    [(name.to_owned(), program)].into_iter().chain(below).collect()
}
