//! Compares both command lines with those of the baseline, in `tests/baseline/commands.txt`.

use std::{fs, path::Path};

use clap::{Arg, Command};

/// Returns both programs, with the options that their commands inherit.
fn programs() -> [Command; 2] {
    [knot_cli::definition(), crate::definition()].map(|mut program| {
        program.build();
        program
    })
}

fn has_name(option: &Arg, name: &str) -> bool {
    let longs = option.get_long().into_iter().chain(option.get_all_aliases().unwrap_or_default());
    let shorts =
        option.get_short().into_iter().chain(option.get_all_short_aliases().unwrap_or_default());
    longs
        .map(|long| format!("--{long}"))
        .chain(shorts.map(|short| format!("-{short}")))
        .chain(option.get_env().map(|variable| format!("${}", variable.display())))
        .any(|known| known == name)
}

/// Returns what no longer works of a line such as `knot cp : <SOURCE> <TARGET> [--recursive|-r]`.
fn faults(programs: &[Command], line: &str) -> Vec<String> {
    let (path, parts) = line.split_once(" :").unwrap();
    let mut words = path.split(' ');
    let program = words.next().unwrap();
    let program = programs.iter().find(|one| one.get_name() == program).unwrap();
    let Some(command) = words.try_fold(program, Command::find_subcommand) else {
        return vec![format!("`{path}` is gone")];
    };
    let mut faults = Vec::new();
    let mut positionals = command.get_positionals();
    // What a user of the release always writes.
    let mut required = Vec::new();
    for part in parts.split_whitespace() {
        let names = part.trim_matches(['[', ']']);
        let found: Vec<_> = if names.starts_with('-') {
            let takes_value = names.ends_with('=');
            let find = |name| {
                let option = command.get_arguments().find(|option| has_name(option, name));
                (name, option.filter(|option| option.get_action().takes_values() == takes_value))
            };
            names.trim_end_matches('=').split('|').map(find).collect()
        } else {
            let takes_all = |one: &&Arg| {
                !part.ends_with("...") || one.get_num_args().is_some_and(|n| n.max_values() > 1)
            };
            vec![(part, positionals.next().filter(takes_all))]
        };
        for (name, argument) in found {
            match argument {
                None => faults.push(format!("`{path}` no longer accepts {name}")),
                Some(argument) if !part.starts_with('[') => required.push(argument.get_id()),
                Some(_) => {}
            }
        }
    }
    let is_new = |one: &&Arg| one.is_required_set() && !required.contains(&one.get_id());
    let new = command.get_arguments().filter(is_new);
    faults.extend(new.map(|argument| format!("`{path}` now requires {argument}")));
    faults
}

#[test]
fn the_command_lines_of_the_baseline_work() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/baseline/commands.txt");
    let (lines, programs) = (fs::read_to_string(file).unwrap(), programs());
    let faults: Vec<_> = lines.lines().flat_map(|line| faults(&programs, line)).collect();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
