//! Makes a command line explain itself: short overviews, examples, and tips for unknown commands.
//! `knot-server` uses this too.

mod tips;

use std::ffi::OsString;

use clap::{ArgMatches, Command};

/// The width of an overview, in columns.
const WIDTH: usize = 80;

/// What a program's help has in addition to the comments of its commands.
///
/// A path is a command with the name of the program, such as `knot space exec`.
#[derive(Clone, Copy, Debug)]
pub struct Help {
    /// The commands whose help is an overview.
    pub overviews: &'static [Overview],
    /// Paths with their examples. Each is a command line, perhaps with a comment after `#`.
    pub examples: &'static [(&'static str, &'static [&'static str])],
    /// Paths that do not exist, each with the command line for that task.
    pub synonyms: &'static [(&'static str, &'static str)],
}

/// The subcommands of a command, grouped by use so that they fit one screen.
#[derive(Clone, Copy, Debug)]
pub struct Overview {
    /// The path of the command.
    pub path: &'static str,
    /// The subcommands that come first, with their descriptions.
    pub everyday: &'static [&'static str],
    /// Headings with the names of subcommands. All remaining ones follow as `Other`.
    pub groups: &'static [(&'static str, &'static [&'static str])],
    /// What `help --all` has, such as `all commands and options`.
    pub complete: &'static str,
}

impl Help {
    /// Adds the examples to a program.
    pub fn with_examples(&self, program: Command) -> Command {
        self.examples.iter().fold(program, |program, (path, lines)| {
            change_at(program, path, &|command| {
                let examples = format!("Examples:\n  {}", lines.join("\n  "));
                match command.get_after_help().map(ToString::to_string) {
                    Some(rest) => command.after_help(format!("{examples}\n\n{rest}")),
                    None => command.after_help(examples),
                }
            })
        })
    }

    /// Parses a command line, including the program's name.
    ///
    /// Help has the overviews, and lacks what `hide` hides. Only `PROGRAM help --all [COMMAND]` shows
    /// `program` as it is.
    ///
    /// # Errors
    /// The command line is invalid, or asks for help or for the version.
    pub fn parse(
        &self,
        program: Command,
        hide: fn(Command) -> Command,
        arguments: &[OsString],
    ) -> Result<ArgMatches, clap::Error> {
        let is_all = |word: &OsString| word == "--all";
        if arguments.get(1).is_some_and(|word| word == "help") && arguments.iter().any(is_all) {
            return program.try_get_matches_from(arguments.iter().filter(|word| !is_all(word)));
        }
        let mut program = self.overviews.iter().fold(hide(program), |program, overview| {
            change_at(program, overview.path, &|command| {
                let template = overview.template(&command);
                command.help_template(template)
            })
        });
        let parsed = program.try_get_matches_from_mut(arguments);
        parsed.map_err(|error| tips::add(error, &program, self.synonyms, arguments))
    }
}

impl Overview {
    fn template(&self, command: &Command) -> String {
        let mut text =
            "{about-with-newline}\n{usage-heading} {usage}\n\nEveryday commands:\n".to_owned();
        let width = self.everyday.iter().map(|name| name.len()).max().unwrap_or(0);
        for one in self.everyday.iter().filter_map(|name| command.find_subcommand(name)) {
            let about = one.get_about().map(ToString::to_string).unwrap_or_default();
            text += &format!("  {:width$}  {about}\n", one.get_name());
        }
        let grouped = self.groups.iter().flat_map(|(_, names)| *names);
        let listed: Vec<&str> = grouped.chain(self.everyday).copied().collect();
        let shown = command.get_subcommands().filter(|one| !one.is_hide_set());
        let others: Vec<&str> =
            shown.map(Command::get_name).filter(|name| !listed.contains(name)).collect();
        let mut groups: Vec<(&str, &[&str])> = self.groups.to_vec();
        groups.push(("Other", &others));
        let indent = groups.iter().map(|(heading, _)| heading.len() + 1).max().unwrap_or(0);
        text.push('\n');
        for (heading, names) in groups.into_iter().filter(|(_, names)| !names.is_empty()) {
            text += &fill(&format!("{heading}:"), indent, names);
        }
        let Self { path, complete, .. } = self;
        let (program, below) = path.split_at(path.find(' ').unwrap_or(path.len()));
        text + &format!(
            "\n`{path} COMMAND --help` explains a command.\n\
             `{program} help --all{below}` describes {complete}.\n"
        )
    }
}

/// Returns lines with a heading in the first `indent` columns, and the names next to it.
fn fill(heading: &str, indent: usize, names: &[&str]) -> String {
    let (mut text, mut line) = (String::new(), format!("{heading:indent$}"));
    for name in names {
        if line.len() + 2 + name.len() > WIDTH {
            text += &format!("{line}\n");
            line = " ".repeat(indent);
        }
        line += &format!("  {name}");
    }
    format!("{text}{line}\n")
}

/// Changes the command that has a path. The first word is the name of `command`.
fn change_at(command: Command, path: &str, change: &dyn Fn(Command) -> Command) -> Command {
    match path.split_once(' ') {
        None if command.get_name() == path => change(command),
        Some((first, rest)) if command.get_name() == first => {
            command.mut_subcommands(|below| change_at(below, rest, change))
        }
        _ => command,
    }
}
