//! Turns the steps of stages into instructions for the classic builder.

use super::{
    owners,
    stages::{Stage, Step},
    state::{self, State},
    writer::{Writer, escaped, json},
};
use crate::checkout::below;

pub(super) fn write_stage(
    writer: &mut Writer<'_>,
    index: usize,
    stage: &Stage<'_>,
) -> Result<(), String> {
    writer.begin(&stage.first_user, stage.state.image.as_ref());
    writer.line(&format!("FROM {} AS {}", stage.base, state::name(index)))?;
    stage.steps.iter().try_for_each(|step| write_step(writer, step))?;
    // An argument overrides a variable only until the end of its stage.
    let State { environment, arguments, .. } = &stage.state;
    let overridden = environment.iter().filter(|(name, _)| arguments.contains_key(*name));
    let overridden: Vec<_> = overridden.map(|(a, b)| (a.clone(), b.clone())).collect();
    if overridden.is_empty() { Ok(()) } else { writer.pairs("ENV", &overridden) }
}

/// Completes the last stage, which has this state, and returns the file.
pub(super) fn finish(mut writer: Writer<'_>, state: &State) -> Result<String, String> {
    // The classic builder discards what a later `RUN` writes to a volume.
    if !state.volumes.is_empty() {
        writer.line(&format!("VOLUME {}", json(state.volumes.iter().map(|it| escaped(it)))))?;
    }
    Ok(writer.finish())
}

fn write_step(writer: &mut Writer<'_>, step: &Step) -> Result<(), String> {
    match step {
        Step::Line(line) => writer.line(line),
        Step::Pairs("ARG", pairs) if pairs.iter().all(|(name, _)| writer.has_argument(name)) => {
            pairs.iter().try_for_each(|(name, _)| writer.line(&format!("ARG {name}")))
        }
        Step::Pairs(keyword, pairs) => writer.pairs(keyword, pairs),
        Step::Words(_, words) if words.is_empty() => Ok(()),
        Step::Words(keyword, words) => writer.words(keyword, words),
        Step::User(user) => writer.set_user(user),
        Step::Directory(path) => {
            // The classic builder would create the directory for root.
            if !writer.is_root() && below(writer.directory(), path.trim_end_matches('/')).is_none()
            {
                owners::create_directories(writer, &[path])?;
            }
            writer.set_directory(path)
        }
        Step::Copy(copy) => copy.write(writer),
        Step::Run(run) => run.write(writer),
    }
}
