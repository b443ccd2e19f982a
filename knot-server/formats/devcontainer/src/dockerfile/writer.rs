//! Writes instructions for the classic builder.

use std::collections::BTreeSet;

use super::CLASSIC;
use crate::{image::ImageName, report::quote, shell::Budget, variables::Variables};

/// Maximum length of a line that engines read, in bytes.
const MAX_LINE: usize = 65_000;
/// The beginning of knot's own scripts. A Dockerfile can set any `PATH`.
const PROLOGUE: &str = "PATH=/usr/sbin:/usr/bin:/sbin:/bin:$PATH; cd /; umask 22";

pub(super) struct Writer<'a> {
    /// The complete stages. Auxiliary stages come before the stage that uses them.
    text: String,
    /// The lines of the current stage.
    current: String,
    /// The user at the end of the current stage.
    user: String,
    /// The last `WORKDIR` of the current stage, which is known to exist; empty if there is none.
    directory: String,
    /// The stage without files, once there is one.
    empty: Option<String>,
    /// The image at the bottom of the current stage.
    image: Option<ImageName>,
    /// The images at the bottom of all stages.
    bases: &'a BTreeSet<ImageName>,
    /// The images that are known to have a shell.
    shells: &'a BTreeSet<ImageName>,
    arguments: &'a mut Variables,
    /// The last number in a name of knot's own.
    count: usize,
    budget: &'a Budget,
}

impl<'a> Writer<'a> {
    /// `arguments` are the build arguments. The writer adds values that do not fit into a line.
    pub(super) fn new(
        bases: &'a BTreeSet<ImageName>,
        shells: &'a BTreeSet<ImageName>,
        arguments: &'a mut Variables,
        budget: &'a Budget,
    ) -> Self {
        let (text, current, user, directory, empty, image, count) = Default::default();
        Self {
            text,
            current,
            user,
            directory,
            empty,
            image,
            bases,
            shells,
            arguments,
            count,
            budget,
        }
    }

    /// Ends the current stage, and begins one whose base has this user and this image at its bottom.
    pub(super) fn begin(&mut self, user: &str, image: Option<&ImageName>) {
        self.text += &std::mem::take(&mut self.current);
        (self.user, self.image) = (user.to_owned(), image.cloned());
        self.directory.clear();
    }

    /// Returns the file.
    pub(super) fn finish(self) -> String {
        self.text + &self.current
    }

    pub(super) fn set_user(&mut self, user: &str) -> Result<(), String> {
        user.clone_into(&mut self.user);
        self.words("USER", &[user])
    }

    pub(super) fn set_directory(&mut self, path: &str) -> Result<(), String> {
        path.clone_into(&mut self.directory);
        self.words("WORKDIR", &[path])
    }

    /// Returns whether the engine gets a value for an `ARG`.
    pub(super) fn has_argument(&self, name: &str) -> bool {
        self.arguments.contains_key(name)
    }

    pub(super) fn line(&mut self, line: &str) -> Result<(), String> {
        if line.len() > MAX_LINE {
            return Err(format!(
                "`{}` is too long: {CLASSIC}, which reads at most {MAX_LINE} bytes in an \
                 instruction; move the text into a file",
                quote(line)
            ));
        }
        self.current.extend([line, "\n"]);
        self.budget.spend(line.len())
    }

    pub(super) fn pairs(
        &mut self,
        keyword: &str,
        pairs: &[(String, String)],
    ) -> Result<(), String> {
        let mut line = keyword.to_owned();
        for (name, value) in pairs {
            line += &format!(" {}={}", self.literal(name)?, self.literal(value)?);
        }
        self.line(&line)
    }

    pub(super) fn words(&mut self, keyword: &str, words: &[impl AsRef<str>]) -> Result<(), String> {
        let words: Result<Vec<_>, _> = words.iter().map(|it| self.literal(it.as_ref())).collect();
        self.line(&format!("{keyword} {}", words?.join(" ")))
    }

    /// Returns a word that the engine expands to a value.
    fn literal(&mut self, value: &str) -> Result<String, String> {
        if !value.contains(char::is_control) {
            return Ok(quoted(value));
        }
        let name = format!("knot_value_{}", self.number());
        self.line(&format!("ARG {name}"))?;
        self.arguments.insert(name.clone(), value.to_owned());
        Ok(format!("\"${name}\""))
    }

    /// Returns a number for a name of knot's own.
    pub(super) fn number(&mut self) -> usize {
        self.count += 1;
        self.count
    }

    pub(super) fn user(&self) -> &str {
        &self.user
    }

    pub(super) fn directory(&self) -> &str {
        &self.directory
    }

    pub(super) fn is_root(&self) -> bool {
        self.user.split(':').all(|name| ["", "0", "root"].contains(&name))
    }

    /// Returns whether the current stage is known to have a shell.
    pub(super) fn has_shell(&self) -> bool {
        self.image.as_ref().is_some_and(|image| self.shells.contains(image))
    }

    /// Returns whether any image of the build is known to have a shell.
    pub(super) fn knows_a_shell(&self) -> bool {
        !self.shells.is_empty()
    }

    /// Runs commands as root in the current stage.
    pub(super) fn script(&mut self, commands: &[String]) -> Result<(), String> {
        if commands.is_empty() {
            return Ok(());
        }
        let script = format!("{PROLOGUE}; {}", commands.join("; "));
        let run = format!("RUN {}", json(["/bin/sh", "-ec", &script]));
        if self.is_root() {
            return self.line(&run);
        }
        self.line("USER 0")?;
        self.line(&run)?;
        let user = self.literal(&self.user.clone())?;
        self.line(&format!("USER {user}"))
    }

    /// Writes an auxiliary stage that has a shell, and returns its name. `what` is the cause.
    pub(super) fn with_tools(
        &mut self,
        what: &str,
        write: impl FnOnce(&mut Self) -> Result<(), String>,
    ) -> Result<String, String> {
        let own = self.image.as_ref();
        let certain = own.filter(|_| self.has_shell()).or(self.shells.first());
        let image = certain.or(own).or(self.bases.first()).ok_or_else(|| {
            format!(
                "{what} needs an image with a shell, because {CLASSIC}; do without it, or copy \
                 the files in a stage that has such an image"
            )
        })?;
        self.auxiliary(&image.full.clone(), |writer| {
            writer.line("USER 0")?;
            write(writer)
        })
    }

    /// Returns the name of a stage without files.
    pub(super) fn empty_stage(&mut self) -> Result<String, String> {
        let name = match self.empty.take() {
            Some(name) => name,
            None => self.auxiliary("scratch", |writer| writer.line("USER 0"))?,
        };
        Ok(self.empty.insert(name).clone())
    }

    fn auxiliary(
        &mut self,
        base: &str,
        write: impl FnOnce(&mut Self) -> Result<(), String>,
    ) -> Result<String, String> {
        let name = format!("knot-stage-files-{}", self.number());
        let outer = (std::mem::take(&mut self.current), std::mem::take(&mut self.user));
        self.line(&format!("FROM {base} AS {name}"))?;
        write(self)?;
        self.text += &self.current;
        (self.current, self.user) = outer;
        Ok(name)
    }
}

/// Returns a word that stands for a text, both in a shell and in an instruction.
pub(super) fn quoted(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_/.:-".contains(c);
    match text.starts_with(|first| first != '-') && text.chars().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r#"'"'"'"#)),
    }
}

/// Returns an element of a list that the engine expands to a text.
pub(super) fn escaped(text: &str) -> String {
    let escape = |c| ['$', '"', '\'', '\\'].contains(&c).then_some('\\');
    text.chars().flat_map(|c| escape(c).into_iter().chain([c])).collect()
}

/// Returns a list in one line, in which no engine finds a here-document.
pub(super) fn json(words: impl IntoIterator<Item = impl Into<String>>) -> String {
    let words: Vec<String> = words.into_iter().map(Into::into).collect();
    serde_json::Value::from(words).to_string().replace("<<", r"\u003c\u003c")
}
