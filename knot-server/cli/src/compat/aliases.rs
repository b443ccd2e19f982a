//! Adds hidden aliases to a command line. `knot-server` uses this too.

use clap::{Arg, ArgAction, Command};

use crate::help::change_at;

/// A deprecated name in a command. `new` is the long name of an option.
#[derive(Clone, Copy, Debug)]
pub enum Old {
    /// The name of the command itself.
    Command(&'static str),
    /// The long name of an option.
    Long {
        /// The deprecated name.
        old: &'static str,
        /// The option.
        new: &'static str,
    },
    /// The letter of an option.
    Short {
        /// The deprecated letter.
        old: char,
        /// The option.
        new: &'static str,
    },
    /// The environment variable of an option. It replaces the current one, since clap reads only one.
    Variable {
        /// The deprecated variable.
        old: &'static str,
        /// The option.
        new: &'static str,
    },
    /// A flag that no longer has an effect.
    Ignored(&'static str),
}

/// Returns a program's command line with aliases. Each comes with the current path of its command,
/// such as `knot space exec`, and also applies to the options of subcommands.
pub fn with_aliases(program: Command, aliases: &[(&str, Old)]) -> Command {
    aliases.iter().fold(program, |program, (path, old)| {
        change_at(program, path, &|command| add(command, *old))
    })
}

fn add(command: Command, old: Old) -> Command {
    match old {
        Old::Command(old) => command.alias(old),
        Old::Long { old, new } => change(command, new, &|option| option.alias(old)),
        Old::Short { old, new } => change(command, new, &|option| option.short_alias(old)),
        Old::Variable { old, new } => {
            change(command, new, &|option| option.env(old).hide_env(true))
        }
        Old::Ignored(old) => {
            command.arg(Arg::new(old).long(old).action(ArgAction::SetTrue).hide(true))
        }
    }
}

/// Changes an option in a command and in all its subcommands.
fn change(command: Command, long: &str, edit: &dyn Fn(Arg) -> Arg) -> Command {
    command
        .mut_args(|option| if option.get_long() == Some(long) { edit(option) } else { option })
        .mut_subcommands(|sub| change(sub, long, edit))
}
