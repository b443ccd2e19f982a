//! Replaces clap's tip for an unknown command, which offers distant names and only those of one level.

use std::ffi::OsString;

use clap::{
    Command,
    error::{ContextKind, ContextValue, Error, ErrorKind},
};

use knot_api::nearest::{nearest, question};

/// Adds a tip to the error for an unknown command, and returns other errors as they are.
pub(super) fn add(
    mut error: Error,
    program: &Command,
    synonyms: &[(&str, &str)],
    arguments: &[OsString],
) -> Error {
    let is_unknown = error.kind() == ErrorKind::InvalidSubcommand;
    let typed = match error.get(ContextKind::InvalidSubcommand) {
        Some(ContextValue::String(typed)) if is_unknown => typed.clone(),
        _ => return error,
    };
    let mut words = arguments.iter().skip(1).filter_map(|word| word.to_str());
    let (mut parent, mut path) = (program, program.get_name().to_owned());
    for word in words.by_ref().take_while(|word| *word != typed) {
        if let Some(below) = parent.find_subcommand(word).filter(|_| word != "help") {
            (parent, path) = (below, format!("{path} {}", below.get_name()));
        }
    }
    let mistake = Mistake { path: &path, typed: &typed, next: words.next().unwrap_or_default() };
    let tip = question(mistake.meant(&all(program), synonyms))
        .unwrap_or_else(|| format!("`{path} --help` lists the commands"));
    error.remove(ContextKind::SuggestedSubcommand);
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    error
}

/// A command under one of its names.
struct Known {
    /// The path of the command above it.
    parent: String,
    name: String,
    /// Its own path.
    path: String,
}

/// Returns the commands that help shows, level by level.
fn all(program: &Command) -> Vec<Known> {
    let (mut known, mut level) = (Vec::new(), vec![(program, program.get_name().to_owned())]);
    while !level.is_empty() {
        for (command, parent) in std::mem::take(&mut level) {
            let is_shown = |one: &&Command| !one.is_hide_set() && one.get_name() != "help";
            for one in command.get_subcommands().filter(is_shown) {
                let path = format!("{parent} {}", one.get_name());
                for name in one.get_visible_aliases().chain([one.get_name()]) {
                    let (parent, name, path) = (parent.clone(), name.to_owned(), path.clone());
                    known.push(Known { parent, name, path });
                }
                level.push((one, path));
            }
        }
    }
    known
}

/// An unknown word on a command line.
struct Mistake<'a> {
    /// The path of the command before it.
    path: &'a str,
    typed: &'a str,
    /// The word after it.
    next: &'a str,
}

impl Mistake<'_> {
    /// Returns the command lines of the first explanation that fits.
    fn meant(&self, known: &[Known], synonyms: &[(&str, &str)]) -> Vec<String> {
        let Self { path, typed, next } = *self;
        let exact = |fits: &dyn Fn(&Known) -> bool| -> Vec<String> {
            known.iter().filter(|one| fits(one)).map(|one| one.path.clone()).collect()
        };
        let near = |is_candidate: &dyn Fn(&Known) -> bool| {
            let candidates = known.iter().filter(|one| is_candidate(one));
            nearest(typed, candidates.map(|one| (one.name.as_str(), one.path.clone())))
        };
        let is_below = |one: &Known| one.parent.starts_with(&format!("{path} "));
        let is_above = |one: &Known| path.starts_with(&format!("{} ", one.parent));
        // `knot keepers ls` does not mean `knot ls`.
        let is_unique = known.iter().filter(|one| one.name == typed).count() == 1;
        let wanted = format!("{path} {typed}");
        let joined = [format!("{path}-{typed}"), format!("{wanted}-{next}")];
        let swapped = exact(&|one| one.parent == path && one.name == next);
        let synonyms = synonyms.iter().filter(|(wrong, _)| *wrong == wanted);
        let explanations: [Vec<String>; 7] = [
            // `knot port forward`
            exact(&|one| joined.contains(&one.path)),
            // `knot delete template`
            exact(&|one| one.name == typed && swapped.contains(&one.parent)),
            synonyms.map(|(_, line)| (*line).to_owned()).collect(),
            // `knot restart`
            exact(&|one| one.name == typed && is_below(one)),
            // `knot space cp`
            exact(&|one| is_unique && one.name == typed && is_above(one)),
            near(&|one| one.parent == path),
            near(&is_below),
        ];
        explanations.into_iter().find(|lines| !lines.is_empty()).unwrap_or_default()
    }
}
