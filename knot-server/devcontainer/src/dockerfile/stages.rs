//! Evaluates the instructions of a Dockerfile, and rewrites them stage by stage.

use std::{cell::Cell, collections::BTreeSet};

use parse_dockerfile::{Flag, FromInstruction, Instruction, Source};

use super::run::{self, needs_buildkit};
use crate::{
    checkout::join,
    image::ImageName,
    report::{Error, quote},
    shell::{self, Budget, Dialect},
    variables::Variables,
};

/// Maximum number of stages.
const MAX_STAGES: usize = 200;
/// Maximum number of instructions.
const MAX_INSTRUCTIONS: usize = 5_000;

pub(super) struct File {
    /// The lines before the first stage.
    pub(super) head: Vec<String>,
    pub(super) stages: Vec<Stage>,
    /// The arguments that only BuildKit sets by itself, as far as the file declares them.
    pub(super) automatic: Variables,
}

#[derive(Default)]
pub(super) struct Stage {
    /// The name in the original file, in lower case.
    name: Option<String>,
    pub(super) lines: Vec<String>,
    /// The earlier stages that it needs, by index.
    pub(super) uses: BTreeSet<usize>,
    pub(super) images: Vec<ImageName>,
    /// The paths in the context that it can read; an empty one stands for all.
    pub(super) paths: Vec<String>,
    /// The platform that it asks for, if that is not the host's.
    pub(super) platform: Option<String>,
    /// The mounts of `RUN` that it does without.
    pub(super) mounts: Vec<String>,
    /// Why it cannot be built. That matters only if the target needs it.
    pub(super) failure: Option<Error>,
    /// The instructions that `ONBUILD` would add to a stage that is based on this one.
    has_triggers: bool,
    arguments: Variables,
    environment: Variables,
}

impl Stage {
    pub(super) fn is_named(&self, name: &str) -> bool {
        self.name.as_ref().is_some_and(|own| own.eq_ignore_ascii_case(name))
    }
}

/// Returns the name of a stage in the rewritten file. The original one could be the id of an image.
pub(super) fn name(index: usize) -> String {
    format!("knot-stage-{index}")
}

struct Reader<'a> {
    file: File,
    escape: char,
    /// The build arguments of the configuration.
    given: &'a Variables,
    /// The arguments that `FROM` can use.
    global: Variables,
    budget: &'a Budget,
}

pub(super) fn read(
    path: &str,
    text: &str,
    given: &Variables,
    budget: &Budget,
) -> Result<File, Error> {
    if let Some(offset) = text.find(['\0', '\r']) {
        let why = "the line has a NUL or a carriage return: remove it";
        return Err(Error::at(path, knot_input::text::line_at(text, offset).0, why));
    }
    let text = &run::inline_documents(text);
    let parsed = parse_dockerfile::parse(text).map_err(|error| {
        Error::syntax(
            path,
            text,
            error.line(),
            &format!("invalid Dockerfile: {error:#}; correct it"),
        )
    })?;
    if parsed.stages().len() > MAX_STAGES || parsed.instructions.len() > MAX_INSTRUCTIONS {
        let why = format!(
            "too long: expected at most {MAX_STAGES} stages and {MAX_INSTRUCTIONS} instructions"
        );
        return Err(Error::new(path, &why));
    }
    let escape = parsed.parser_directives.escape.as_ref().map_or('\\', |escape| escape.value.value);
    let head = vec![format!("# escape={escape}")];
    let file = File { head, stages: Vec::new(), automatic: Variables::new() };
    let mut global = automatic();
    global.iter_mut().for_each(|(name, value)| *value = given.get(name).unwrap_or(value).clone());
    let mut reader = Reader { file, escape, given, global, budget };
    let mut stage = None;
    for instruction in &parsed.instructions {
        let unknown =
            || Error::new(path, "it has an instruction that knot does not know; remove that");
        let start = start(instruction).ok_or_else(unknown)?;
        let failure = |why: String| Error::at(path, knot_input::text::line_at(text, start).0, &why);
        let line = logical_line(text.get(start..).unwrap_or_default(), escape);
        if matches!(instruction, Instruction::From(_)) {
            reader.file.stages.extend(stage.replace(Stage::default()));
        }
        match &mut stage {
            None => reader.global_argument(line).map_err(failure)?,
            Some(stage) => match reader.instruction(stage, instruction, line) {
                Ok(line) => stage.lines.extend(line),
                Err(why) if stage.failure.is_none() => stage.failure = Some(failure(why)),
                Err(_) => {}
            },
        }
    }
    reader.file.stages.extend(stage);
    Ok(reader.file)
}

impl Reader<'_> {
    fn expand(&self, word: &str, lookup: shell::Lookup<'_>) -> Result<String, String> {
        shell::expand(word, Dialect::Word(self.escape), lookup, self.budget)
    }

    /// Expands a word of a stage. Returns `None` if it has a variable that only the base image can set.
    fn expand_in(&self, stage: &Stage, word: &str) -> Option<String> {
        let is_known = Cell::new(true);
        let lookup = |name: &str| {
            let value = stage.environment.get(name).or_else(|| stage.arguments.get(name));
            is_known.set(is_known.get() && value.is_some());
            value.cloned()
        };
        self.expand(word, &lookup).ok().filter(|_| is_known.get())
    }

    fn global_argument(&mut self, line: String) -> Result<(), String> {
        for word in words(&line, self.escape) {
            let (name, default) = word.split_once('=').map_or((word, None), |(a, b)| (a, Some(b)));
            let default =
                default.map(|word| self.expand(word, &|name| self.global.get(name).cloned()));
            let value = self.declare(name, default.transpose()?)?;
            self.global.extend(value.map(|value| (name.to_owned(), value)));
        }
        self.file.head.push(self.checked(line)?);
        Ok(())
    }

    /// Returns the value of an argument that `ARG` declares.
    fn declare(&mut self, name: &str, default: Option<String>) -> Result<Option<String>, String> {
        if default.is_none() {
            self.file.automatic.extend(automatic().remove_entry(name));
        }
        let value =
            self.given.get(name).cloned().or(default).or_else(|| self.global.get(name).cloned());
        self.budget.spend(value.as_ref().map_or(0, String::len)).map(|()| value)
    }

    /// Returns the line for an instruction, if it needs one.
    fn instruction(
        &mut self,
        stage: &mut Stage,
        instruction: &Instruction<'_>,
        line: String,
    ) -> Result<Option<String>, String> {
        match instruction {
            Instruction::From(from) => return self.from(stage, from).map(Some),
            Instruction::Copy(copy) => {
                return self
                    .copy(stage, "COPY", &copy.options, &copy.src, &copy.dest.value)
                    .map(Some);
            }
            Instruction::Add(add) => {
                return self.copy(stage, "ADD", &add.options, &add.src, &add.dest.value).map(Some);
            }
            Instruction::Onbuild(_) => {
                stage.has_triggers = true;
                return Ok(None);
            }
            Instruction::Run(run) if !run.here_docs.is_empty() => {
                return Err(needs_buildkit("this here-document (<<EOF)"));
            }
            Instruction::Run(_) => {
                let (line, mounts) = run::without_mounts(&line)?;
                stage.mounts.extend(mounts);
                return self.checked(line).map(Some);
            }
            Instruction::Arg(_) => {
                for word in words(&line, self.escape) {
                    let (name, default) =
                        word.split_once('=').map_or((word, None), |(a, b)| (a, Some(b)));
                    let value = match default.map(|word| self.expand_in(stage, word)) {
                        Some(None) => self
                            .given
                            .get(name)
                            .map(|_| self.declare(name, None))
                            .transpose()?
                            .flatten(),
                        default => self.declare(name, default.flatten())?,
                    };
                    set(&mut stage.arguments, name, value);
                }
            }
            Instruction::Env(_) => {
                let words = words(&line, self.escape);
                let pairs: Vec<_> = match words.split_first() {
                    Some((name, rest)) if !name.contains('=') => {
                        vec![(*name, self.expand_in(stage, &rest.join(" ")))]
                    }
                    _ => {
                        let pairs = words.iter().filter_map(|word| word.split_once('='));
                        pairs.map(|(name, word)| (name, self.expand_in(stage, word))).collect()
                    }
                };
                for (name, value) in pairs {
                    stage.arguments.remove(name);
                    set(&mut stage.environment, name, value);
                }
            }
            _ => {}
        }
        self.checked(line).map(Some)
    }

    /// Returns a line, unless the engine would join it with the next one.
    fn checked(&self, line: String) -> Result<String, String> {
        if line.ends_with(self.escape) {
            return Err(format!(
                "the instruction ends with {}: remove that character",
                self.escape
            ));
        }
        Ok(line)
    }

    fn from(&self, stage: &mut Stage, from: &FromInstruction<'_>) -> Result<String, String> {
        stage.name = from.as_.as_ref().map(|(_, name)| name.value.to_ascii_lowercase());
        let expand = |word| self.expand(word, &|name| self.global.get(name).cloned());
        for flag in &from.options {
            let platform = expand(flag.value.as_ref().map_or("", |value| &value.value))?;
            let native = format!("linux/{}", architecture());
            if flag.name.value != "platform" {
                return Err(needs_buildkit(&format!("FROM --{}", quote(&flag.name.value))));
            } else if !platform.starts_with(&native) && !platform.is_empty() {
                stage.platform = Some(platform);
            }
        }
        let base = expand(&from.image.value)?;
        let earlier = self.file.stages.iter().enumerate().find(|(_, stage)| stage.is_named(&base));
        let base = match earlier {
            Some((_, earlier)) if earlier.has_triggers => {
                return Err("the base stage has ONBUILD, which knot does not run; move those instructions here".into());
            }
            Some((index, earlier)) => {
                self.budget
                    .spend(earlier.environment.iter().map(|(a, b)| 64 + a.len() + b.len()).sum())?;
                stage.environment.clone_from(&earlier.environment);
                stage.uses.insert(index);
                name(index)
            }
            None if base == "scratch" => base,
            None => use_image(stage, &base)?,
        };
        Ok(format!("FROM {base} AS {}", name(self.file.stages.len())))
    }

    /// Returns the line for `COPY` or `ADD`.
    fn copy(
        &self,
        stage: &mut Stage,
        keyword: &str,
        flags: &[Flag<'_>],
        sources: &[Source<'_>],
        destination: &str,
    ) -> Result<String, String> {
        let (mut line, mut reads_context) = (keyword.to_owned(), true);
        for flag in flags {
            let value =
                flag.value.as_ref().map_or("", |value| value.value.trim_matches(['"', '\'']));
            match &*flag.name.value {
                "from" if keyword == "COPY" => {
                    line += &format!(" --from={}", self.origin(stage, value)?);
                    reads_context = false;
                }
                "chown" if !value.contains(|c: char| c.is_whitespace() || c == '\\') => {
                    line += &format!(" --chown={}", value.replace(['"', '\''], ""));
                }
                // It only decides how the engine stores the layer.
                "link" => {}
                "chown" => return Err("invalid --chown: expected USER[:GROUP]".to_owned()),
                other => return Err(needs_buildkit(&format!("{keyword} --{}", quote(other)))),
            }
        }
        let mut words = Vec::new();
        for source in sources {
            let Source::Path(word) = source else {
                return Err(needs_buildkit(&format!("{keyword} with a here-document (<<EOF)")));
            };
            let (word, mut path) = (&*word.value, String::new());
            match self.expand_in(stage, word) {
                Some(value) if keyword == "ADD" => {
                    if value.contains("://") || value.starts_with("git@") {
                        return Err(ADD_URL.to_owned());
                    }
                    let escaped =
                        |c| ['$', '"', '\'', self.escape].contains(&c).then_some(self.escape);
                    words.push(
                        value.chars().flat_map(|c| escaped(c).into_iter().chain([c])).collect(),
                    );
                    path = value;
                }
                None if keyword == "ADD" && word.contains("://") => return Err(ADD_URL.to_owned()),
                None if keyword == "ADD" => {
                    return Err("the source of ADD has a variable without a known value, and could be a URL; \
                                use COPY, or RUN with curl".to_owned());
                }
                value => {
                    // The base image can override an argument.
                    path.extend(value.filter(|_| !word.contains('$')));
                    words.push(word.to_owned());
                }
            }
            stage.paths.extend(reads_context.then(|| without_wildcards(&path)));
        }
        words.push(destination.to_owned());
        Ok(format!("{line} {}", serde_json::Value::from(words)))
    }

    /// Returns the stage or image that `COPY --from` names.
    fn origin(&self, stage: &mut Stage, word: &str) -> Result<String, String> {
        let lookup =
            |name: &str| stage.arguments.get(name).or_else(|| self.global.get(name)).cloned();
        let origin = self.expand(word, &lookup)?;
        let index = self.file.stages.iter().position(|stage| stage.is_named(&origin));
        match index.or_else(|| origin.parse().ok()) {
            Some(index) if index < self.file.stages.len() => {
                stage.uses.insert(index);
                Ok(name(index))
            }
            Some(_) => {
                Err(format!("--from={} is not an earlier stage: correct it", quote(&origin)))
            }
            None => use_image(stage, &origin),
        }
    }
}

const ADD_URL: &str = "ADD with a URL is not allowed, because the engine would download it \
                       outside the space's network; use RUN with curl";

fn use_image(stage: &mut Stage, text: &str) -> Result<String, String> {
    let image = ImageName::parse(text)?;
    stage.images.push(image.clone());
    Ok(image.full)
}

fn set(variables: &mut Variables, name: &str, value: Option<String>) {
    match value {
        Some(value) => variables.insert(name.to_owned(), value),
        None => variables.remove(name),
    };
}

/// Returns the part of a path in the context that comes before its first wildcard.
fn without_wildcards(path: &str) -> String {
    let path = join("", path);
    let segments =
        path.split('/').skip(1).take_while(|segment| !segment.contains(['*', '?', '[', '\\']));
    segments.collect::<Vec<_>>().join("/")
}

fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// Returns the arguments that BuildKit sets by itself.
fn automatic() -> Variables {
    let platform = format!("linux/{}", architecture());
    let values = [("PLATFORM", &*platform), ("OS", "linux"), ("ARCH", architecture())];
    let of = |side| values.map(|(name, value)| (format!("{side}{name}"), value.to_owned()));
    ["BUILD", "TARGET"].into_iter().flat_map(of).collect()
}

/// Returns the offset at which an instruction begins.
fn start(instruction: &Instruction<'_>) -> Option<usize> {
    let keyword = match instruction {
        Instruction::Add(it) => &it.add,
        Instruction::Arg(it) => &it.arg,
        Instruction::Cmd(it) => &it.cmd,
        Instruction::Copy(it) => &it.copy,
        Instruction::Entrypoint(it) => &it.entrypoint,
        Instruction::Env(it) => &it.env,
        Instruction::Expose(it) => &it.expose,
        Instruction::From(it) => &it.from,
        Instruction::Healthcheck(it) => &it.healthcheck,
        Instruction::Label(it) => &it.label,
        Instruction::Maintainer(it) => &it.maintainer,
        Instruction::Onbuild(it) => &it.onbuild,
        Instruction::Run(it) => &it.run,
        Instruction::Shell(it) => &it.shell,
        Instruction::Stopsignal(it) => &it.stopsignal,
        Instruction::User(it) => &it.user,
        Instruction::Volume(it) => &it.volume,
        Instruction::Workdir(it) => &it.workdir,
        _ => return None,
    };
    Some(keyword.span.start)
}

/// Joins the first line of a text with those that continue it, as the engine does.
fn logical_line(text: &str, escape: char) -> String {
    let mut joined = String::new();
    let is_code = |line: &&str| line.trim_start().starts_with(|first| first != '#');
    for line in text.split('\n').filter(is_code) {
        let continued = line.trim_end_matches([' ', '\t']).strip_suffix(escape);
        joined.push_str(continued.unwrap_or(line));
        if continued.is_none() {
            break;
        }
    }
    joined.trim_end().to_owned()
}

/// Returns the words of a line after its keyword. They keep their quotes.
fn words(line: &str, escape: char) -> Vec<&str> {
    let (mut quote, mut is_escaped) = (None, false);
    let ends_word = |c: char| {
        match quote {
            _ if std::mem::take(&mut is_escaped) => {}
            None | Some('"') if c == escape => is_escaped = true,
            None if c == '"' || c == '\'' => quote = Some(c),
            None => return c.is_whitespace(),
            Some(open) => quote = Some(open).filter(|open| *open != c),
        }
        false
    };
    line.split(ends_word).filter(|word| !word.is_empty()).skip(1).collect()
}
