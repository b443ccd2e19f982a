//! Evaluates the instructions of a Dockerfile as BuildKit does. The resulting steps have no variables.

use std::collections::BTreeMap;

use super::{
    BaseImage,
    copy::Copy,
    names::{Named, Names},
    run::Run,
    settings::{automatic, native_platform, pairs, verbatim},
    state::{Context, ENTRY_BYTES, Needs, State, name},
    syntax::{Instruction, Syntax},
    unsupported,
    words::{self, Scope},
};
use crate::{
    checkout::check_length,
    image::ImageName,
    report::{Error, quote},
    shell::Budget,
    variables::Variables,
};

/// Maximum number of stages.
const MAX_STAGES: usize = 200;

/// The inputs of the evaluation.
pub(super) struct Inputs<'a> {
    pub(super) path: &'a str,
    pub(super) syntax: &'a Syntax,
    pub(super) names: &'a Names,
    /// The build arguments of the configuration.
    pub(super) given: &'a Variables,
    /// The base images whose settings are known.
    pub(super) bases: &'a BTreeMap<&'a ImageName, &'a BaseImage>,
    pub(super) budget: &'a Budget,
}

#[derive(Default)]
pub(super) struct Stage<'a> {
    /// The name in the original file.
    name: Option<String>,
    /// What follows `FROM` in the rewritten file.
    pub(super) base: String,
    /// The user of the base.
    pub(super) first_user: String,
    pub(super) steps: Vec<Step>,
    pub(super) state: State,
    pub(super) needs: Needs,
    /// Why it cannot be built. That matters only if the target needs it.
    pub(super) failure: Option<Error>,
    /// The instructions that `ONBUILD` adds to a stage that is based on this one.
    pub(super) triggers: Vec<&'a Instruction>,
}

pub(super) enum Step {
    /// An instruction without variables, which both builders treat alike.
    Line(String),
    /// `ARG`, `ENV` or `LABEL`, with names and values.
    Pairs(&'static str, Vec<(String, String)>),
    /// `EXPOSE` or `STOPSIGNAL`, with its words.
    Words(&'static str, Vec<String>),
    User(String),
    /// `WORKDIR`, with an absolute path.
    Directory(String),
    /// `COPY` or `ADD`. Each URL is a copy of its own.
    Copy(Vec<Copy>),
    Run(Run),
}

/// Returns the index of the stage with a name of the original file.
pub(super) fn find(stages: &[Stage<'_>], name: &str) -> Option<usize> {
    stages
        .iter()
        .position(|stage| stage.name.as_ref().is_some_and(|own| own.eq_ignore_ascii_case(name)))
}

pub(super) fn read<'a>(inputs: &'a Inputs<'a>) -> Result<Vec<Stage<'a>>, Error> {
    let failure = |at: &Instruction, why: String| Error::at(inputs.path, at.line, &why);
    let mut reader = Reader { inputs, global: automatic(inputs.given), stages: Vec::new() };
    let mut instructions = inputs.syntax.instructions.iter().peekable();
    while let Some(argument) = instructions.next_if(|next| next.keyword != "FROM") {
        reader.global_argument(argument).map_err(|why| failure(argument, why))?;
    }
    while let Some(from) = instructions.next() {
        let mut stage = Stage::default();
        let triggers = reader.from(&mut stage, from).unwrap_or_else(|why| {
            stage.failure = Some(failure(from, why));
            Vec::new()
        });
        let (later, own): (Vec<_>, Vec<_>) =
            std::iter::from_fn(|| instructions.next_if(|next| next.keyword != "FROM"))
                .partition(|instruction| instruction.is_trigger);
        for instruction in triggers.into_iter().chain(own) {
            if stage.failure.is_none() {
                let result = reader.instruction(&mut stage, instruction);
                stage.failure = result.err().map(|why| failure(instruction, why));
            }
        }
        reader.stages.push(Stage { triggers: later, ..stage });
        if reader.stages.len() > MAX_STAGES {
            return Err(failure(from, format!("too long: expected at most {MAX_STAGES} stages")));
        }
    }
    Ok(reader.stages)
}

struct Reader<'a> {
    inputs: &'a Inputs<'a>,
    /// The arguments that `FROM` can use.
    global: Variables,
    stages: Vec<Stage<'a>>,
}

impl<'a> Reader<'a> {
    fn global_scope(&self) -> Scope<'_> {
        let Inputs { syntax, budget, .. } = self.inputs;
        Scope { escape: syntax.escape, variables: [&self.global; 2], is_incomplete: false, budget }
    }

    fn global_argument(&mut self, instruction: &Instruction) -> Result<(), String> {
        if instruction.keyword != "ARG" || instruction.is_trigger {
            return Err("invalid Dockerfile: expected FROM or ARG as first instruction".to_owned());
        }
        for word in words::split(&instruction.arguments, self.inputs.syntax.escape) {
            let pair = self.argument(word, &self.global_scope())?;
            self.global.extend(pair);
        }
        Ok(())
    }

    /// Returns the name and the value that a word of `ARG` declares, if there is a value.
    fn argument(&self, word: &str, scope: &Scope<'_>) -> Result<Option<(String, String)>, String> {
        let (name, default) = word.split_once('=').map_or((word, None), |(a, b)| (a, Some(b)));
        let is_plain = |c: char| c.is_alphanumeric() || "_.-".contains(c);
        if name.is_empty() || name.starts_with('-') || !name.chars().all(is_plain) {
            return Err(format!("invalid argument `{}`: expected NAME[=VALUE]", quote(word)));
        }
        let value = match (self.inputs.given.get(name), default) {
            (None, Some(default)) => Some(scope.expand(default)?),
            (given, _) => given.or_else(|| self.global.get(name)).cloned(),
        };
        scope.budget.spend(value.as_ref().map_or(0, String::len))?;
        Ok(value.map(|value| (name.to_owned(), value)))
    }

    /// Begins a stage, and returns the triggers of its base.
    fn from(
        &self,
        stage: &mut Stage<'a>,
        from: &Instruction,
    ) -> Result<Vec<&'a Instruction>, String> {
        let scope = self.global_scope();
        let base = match words::split(&from.arguments, scope.escape)[..] {
            [base] => base,
            [base, word, name] if word.eq_ignore_ascii_case("AS") => {
                stage.name = Some(name.to_owned());
                base
            }
            _ => return Err("invalid Dockerfile: expected FROM IMAGE [AS NAME]".to_owned()),
        };
        for (name, value) in &from.flags {
            let platform = scope.expand(value)?;
            if name != "platform" {
                return Err(unsupported(&format!("FROM --{}", quote(name))));
            } else if !platform.is_empty() && !platform.starts_with(&native_platform()) {
                let why = "knot builds for the architecture of the space's host";
                let what = format!("FROM --platform={platform}");
                stage.needs.omissions.add(self.inputs.path, &what, why);
            }
        }
        let base = scope.expand(base)?;
        let named = self.inputs.names.context(&base)?;
        let index = find(&self.stages, &base).filter(|_| named.is_none());
        let mut triggers = Vec::new();
        if let Some((index, earlier)) = index.zip(index.and_then(|index| self.stages.get(index))) {
            scope.budget.spend(earlier.state.size())?;
            (stage.base, stage.state) = (name(index), earlier.state.clone());
            stage.needs.stages.insert(index);
            triggers.clone_from(&earlier.triggers);
            let State { arguments, environment, .. } = &mut stage.state;
            arguments.retain(|name, _| !environment.contains_key(name));
            // The classic builder forgets arguments between stages.
            let steps = arguments.clone().into_iter().map(|pair| Step::Pairs("ARG", vec![pair]));
            stage.steps.extend(steps);
        } else {
            let (base, image) = match named {
                Some(Named::Image(image)) => (base, Some(image.clone())),
                Some(Named::Directory(directory)) => {
                    stage.needs.contexts.insert(directory.name.clone(), [String::new()].into());
                    (directory.name.clone(), None)
                }
                None if base == "scratch" => (base, None),
                None => (String::new(), Some(self.inputs.names.image(&base)?)),
            };
            stage.base = image.as_ref().map_or(base, |image| image.full.clone());
            stage.needs.images.extend(image.clone());
            let settings = image.as_ref().and_then(|image| self.inputs.bases.get(image));
            stage.state = State::new(image, settings.copied().cloned().unwrap_or_default());
            scope.budget.spend(stage.state.size())?;
        }
        stage.first_user.clone_from(&stage.state.user);
        Ok(triggers)
    }

    fn instruction(&self, stage: &mut Stage<'_>, instruction: &Instruction) -> Result<(), String> {
        let Instruction { is_trigger, keyword, flags, arguments, documents, .. } = instruction;
        if *is_trigger {
            // It is evaluated once for each stage that inherits it.
            let flags = flags.iter().map(|(_, value)| value);
            let texts = flags.chain(documents.iter().map(|it| &it.content)).chain([arguments]);
            self.inputs.budget.spend(texts.map(|text| ENTRY_BYTES * (text.len() + 1)).sum())?;
        }
        if let Some((name, _)) = flags.first()
            && !["ADD", "COPY", "HEALTHCHECK", "RUN"].contains(keyword)
        {
            return Err(format!("invalid Dockerfile: {keyword} has no flag --{}", quote(name)));
        }
        let parts = match *keyword {
            // Each argument can use the one before it.
            "ARG" => words::split(arguments, self.inputs.syntax.escape),
            _ => vec![arguments.as_str()],
        };
        self.inputs.budget.spend(ENTRY_BYTES * (parts.len() + flags.len()))?;
        for part in parts {
            let Stage { state, needs, .. } = stage;
            let variables = [&state.arguments, &state.environment];
            let is_incomplete = state.image.is_some() && self.inputs.bases.is_empty();
            let scope = Scope { variables, is_incomplete, ..self.global_scope() };
            let (path, earlier) = (self.inputs.path, self.stages.len());
            let find = &|name: &str| find(&self.stages, name);
            let mut context =
                Context { scope, state, path, names: self.inputs.names, earlier, find, needs };
            match self.evaluate(instruction, part, &mut context)? {
                Effect::Step(step) => self.apply(stage, step)?,
                Effect::Volumes(paths) => stage.state.volumes.extend(paths),
                Effect::Shell(shell) => {
                    stage.steps.push(Step::Line(format!("SHELL {arguments}")));
                    stage.state.shell = Some(shell);
                }
                Effect::None => {}
            }
        }
        Ok(())
    }

    fn evaluate(
        &self,
        instruction: &Instruction,
        text: &str,
        context: &mut Context<'_>,
    ) -> Result<Effect, String> {
        let (keyword, scope) = (instruction.keyword, &context.scope);
        let list = || instruction.list(scope.escape).into_iter().map(|word| scope.expand(&word));
        Ok(Effect::Step(match keyword {
            "ADD" | "COPY" => Step::Copy(Copy::read(instruction, context)?),
            "RUN" => Step::Run(Run::read(instruction, context)?),
            "ARG" => match self.argument(text, scope)? {
                Some(pair) => Step::Pairs(keyword, vec![pair]),
                None => return Ok(Effect::None),
            },
            "ENV" | "LABEL" => Step::Pairs(keyword, pairs(keyword, text, scope)?),
            "EXPOSE" | "STOPSIGNAL" => {
                let words = list().collect::<Result<Vec<_>, _>>()?.join(" ");
                Step::Words(keyword, words.split_whitespace().map(str::to_owned).collect())
            }
            "USER" => Step::User(scope.expand(text)?),
            "WORKDIR" => Step::Directory(context.absolute(&scope.expand(text)?)?),
            "VOLUME" => return Ok(Effect::Volumes(list().collect::<Result<_, _>>()?)),
            "SHELL" => {
                let shell = instruction.json().filter(|shell| !shell.is_empty());
                let why = r#"invalid SHELL: expected a list such as ["bash", "-c"]"#;
                return Ok(Effect::Shell(shell.ok_or(why)?));
            }
            _ => Step::Line(verbatim(instruction, context)?),
        }))
    }

    /// Adds a step to a stage, and changes the state accordingly.
    fn apply(&self, stage: &mut Stage<'_>, mut step: Step) -> Result<(), String> {
        let Stage { state, needs, .. } = stage;
        match &mut step {
            Step::Pairs("ENV", pairs) => {
                pairs.iter().for_each(|(name, _)| drop(state.arguments.remove(name)));
                state.environment.extend(pairs.iter().cloned());
            }
            Step::Pairs(keyword @ "ARG", pairs) => {
                // The classic builder ignores an argument that the environment has too.
                if pairs.iter().any(|(name, _)| state.environment.contains_key(name)) {
                    *keyword = "ENV";
                }
                state.arguments.extend(pairs.iter().cloned());
            }
            Step::User(user) => {
                check_length(user)?;
                state.user.clone_from(user);
            }
            Step::Directory(path) => state.directory.clone_from(path),
            Step::Copy(all) => state.has_copied_shell |= all.iter().any(Copy::has_shell),
            Step::Run(run) => {
                if run.needs_usual_shell && needs.shell.is_none() {
                    needs.shell = state.image_with_shell();
                }
                let base = state.image.as_ref().and_then(|image| self.inputs.bases.get(image));
                for volume in base.iter().flat_map(|base| &base.volumes) {
                    let is_used = run.mentions(volume, state, self.inputs.budget)?;
                    needs.volumes.extend(is_used.then(|| volume.clone()));
                }
            }
            _ => {}
        }
        stage.steps.push(step);
        Ok(())
    }
}

/// The result of an instruction.
enum Effect {
    Step(Step),
    Volumes(Vec<String>),
    Shell(Vec<String>),
    None,
}
