//! Turns the steps of stages into instructions for the classic builder.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Preparation, owners,
    stages::{Stage, Step},
    state::{self, State},
    writer::{Writer, escaped, json},
};
use crate::checkout::below;

pub(super) fn write_stages(
    writer: &mut Writer<'_>,
    stages: &BTreeMap<usize, &Stage<'_>>,
    preparation: &Preparation,
) -> Result<(), String> {
    let mut prepared = BTreeSet::<String>::new();
    for (index, stage) in stages {
        let name = state::name(*index);
        writer.begin(&stage.first_user, stage.state.image.as_ref());
        writer.line(&format!("FROM {} AS {name}", stage.base))?;
        if write_stage(writer, stage, preparation, prepared.contains(&stage.base))? {
            prepared.insert(name);
        }
    }
    Ok(())
}

/// Returns whether the scripts of the preparation have run, in this stage or in its base.
fn write_stage(
    writer: &mut Writer<'_>,
    stage: &Stage<'_>,
    preparation: &Preparation,
    mut is_prepared: bool,
) -> Result<bool, String> {
    if stage.steps.iter().any(|step| matches!(step, Step::Run(_))) {
        preparation.variables.chunks(1).try_for_each(|pair| writer.pairs("ARG", pair))?;
    }
    let has_shell =
        stage.state.image.as_ref().is_some_and(|image| preparation.shells.contains(image));
    for step in &stage.steps {
        let can_prepare = matches!(step, Step::Run(run) if has_shell || run.needs_usual_shell);
        if can_prepare && !is_prepared {
            preparation.scripts.chunks(1).try_for_each(|script| writer.script(script))?;
            is_prepared = true;
        }
        write_step(writer, step, preparation)?;
    }
    // An argument overrides a variable only until the end of its stage.
    let State { environment, arguments, .. } = &stage.state;
    let overridden = environment.iter().filter(|(name, _)| arguments.contains_key(*name));
    let overridden: Vec<_> = overridden.map(|(a, b)| (a.clone(), b.clone())).collect();
    write_step(writer, &Step::Pairs("ENV", overridden), preparation).map(|()| is_prepared)
}

/// Completes the last stage, which has this state, and returns the file.
pub(super) fn finish(mut writer: Writer<'_>, state: &State) -> Result<String, String> {
    // The classic builder discards what a later `RUN` writes to a volume.
    if !state.volumes.is_empty() {
        writer.line(&format!("VOLUME {}", json(state.volumes.iter().map(|it| escaped(it)))))?;
    }
    Ok(writer.finish())
}

fn write_step(
    writer: &mut Writer<'_>,
    step: &Step,
    preparation: &Preparation,
) -> Result<(), String> {
    match step {
        Step::Line(line) => writer.line(line),
        Step::Pairs(keyword, pairs) => match preparation.filter(keyword, pairs) {
            pairs if pairs.is_empty() => Ok(()),
            pairs
                if *keyword == "ARG" && pairs.iter().all(|(name, _)| writer.has_argument(name)) =>
            {
                pairs.iter().try_for_each(|(name, _)| writer.line(&format!("ARG {name}")))
            }
            pairs => writer.pairs(keyword, &pairs),
        },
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
        Step::Copy(all) => {
            let mut needed = all.iter().filter(|copy| !copy.is_void(&preparation.unmatched));
            needed.try_for_each(|copy| copy.write(writer))
        }
        Step::Run(run) => run.write(writer),
    }
}
